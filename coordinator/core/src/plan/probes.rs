//! The probes and restrictions that a member gets in its host plan. They are never stored, so they change no rendering.

use muster_model::capabilities::CLASSES;
use muster_model::plan::{ProbeSpec, Rendered};

use super::secret_versions::retained_of;
use crate::facts::{comparisons, fences, kind_of, restriction};
use crate::kind::overlap::user_of;
use crate::kind::restriction::probe;
use crate::state::format::FORMAT_5;
use crate::state::{Member, State};

pub fn added(state: &State, member: &Member) -> impl Iterator<Item = ProbeSpec> + use<> {
    let restriction = restriction(state, member).or_else(|| owners_restriction(state, member));
    fences::probe(state, member)
        .into_iter()
        .chain(monitor(state, member))
        .chain(restriction)
        .chain(super::watches::probes(state, member))
        .chain(comparisons::is_reporting(state, member).then(crate::kinds::gateway::rollout::probe))
}

/// The plan's hash covers these edits through the name of the restriction's probe, and the versions of the secrets.
pub fn edit_files(state: &State, member: &Member, rendered: &mut Rendered) {
    let name = &member.slot.service;
    if let Some(kind) = restriction::of_kind(state, name) {
        kind.edit(rendered, restriction::limit(state, name).is_some());
    }
    let root = state.root(name);
    for (_, user) in retained_of(state, root).filter_map(|(secret, _)| user_of(secret)) {
        if let Some(kind) = state.services.get(root).and_then(|row| kind_of(row)?.secret_rotation()) {
            kind.accept_retained(rendered, root, user);
        }
    }
}

fn monitor(state: &State, member: &Member) -> Option<ProbeSpec> {
    let name = &member.slot.service;
    let service = state.services.get(name).filter(|_| state.format >= FORMAT_5)?;
    kind_of(service)?.monitor()?.probe(name, &service.spec)
}

fn restriction(state: &State, member: &Member) -> Option<ProbeSpec> {
    let name = &member.slot.service;
    let kind = restriction::of_kind(state, name)?;
    let is_current = CLASSES.is_available(state.format, &state.hosts.get(&member.host)?.facts);
    let limit = restriction::limit(state, name);
    (is_current || !kind.needs_current_agent()).then(|| probe(limit.is_some(), kind.ask(name, limit)))
}

fn owners_restriction(state: &State, member: &Member) -> Option<ProbeSpec> {
    let child = state.services.get(&member.slot.service)?;
    let owner = &child.parent.as_ref()?.owner;
    let kind = restriction::of_kind(state, owner)?;
    let is_in_force = restriction::is_in_force(state, owner);
    Some(probe(is_in_force, kind.ask_child(&child.spec, is_in_force)?))
}
