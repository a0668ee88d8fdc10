//! What plans, views and rollbacks say about host mounts and about services with one member per host.

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PerHostView, PlanSection, PlanView};

use crate::facts::{per_host, policy_of};
use crate::model::host_mounts::{attached, source};
use crate::state::{Member, OperationKind, State};

/// Adds to the plan; `after` is the state once the spec is applied and its members are placed.
pub fn review(state: &State, after: &State, spec: &PlatformSpec, view: &mut PlanView) {
    for (name, service) in &spec.services {
        for (mount, path) in attached(service) {
            let Some(source) = source(spec, mount) else { continue };
            let line = format!("{name}: host mount `{mount}` lets it read {source} at {path}");
            view.note(PlanSection::LESS_PROTECTED, line);
        }
        let is_changed = state.services.get(name).is_none_or(|present| *present.spec != *service);
        match coverage(after, name).map(|coverage| coverage.hosts) {
            Some(0) => view.warnings.push(format!("{name} has no members: `place` allows no available host")),
            Some(hosts) if is_changed => {
                view.placement.push(format!("{name}: one member per host, {hosts} in total"));
                view.warnings.extend(leaving(state, after, name));
            }
            _ => {}
        }
    }
}

/// The members without data that lose their slot. `data_review` names the others.
fn leaving(state: &State, after: &State, name: &Name) -> Vec<String> {
    let members = state.members_of(name).into_values();
    let gone = members.filter(|(id, member)| !after.members.contains_key(id) && !member.has_data);
    let line = |member: &Member| {
        format!("{} will be removed from host {}", member.slot, state.host_name(&member.host))
    };
    gone.map(|(_, member)| line(member)).collect()
}

/// How far a service with one member per host covers its hosts; `None` for other services.
#[must_use]
pub fn coverage(state: &State, name: &Name) -> Option<PerHostView> {
    let service = state.services.get(name).filter(|service| policy_of(service).per_host)?;
    let (slots, members) = (per_host::slots(state, name, service), state.members_of(name));
    let is_absent = |member: &Member| per_host::is_absent(state, member);
    let is_done = |member: &Member| is_absent(member) || member.seen().is_some_and(|seen| seen.ready);
    Some(PerHostView {
        hosts: u32::try_from(slots.len()).unwrap_or(u32::MAX),
        awaits_hosts: slots.keys().eq(members.keys())
            && members.values().all(|(_, member)| is_done(member))
            && members.values().any(|(_, member)| is_absent(member)),
    })
}

/// A granted mount that this rollback would attach again. Only an admin may do that.
#[must_use]
pub fn restored_mount<'a>(state: &'a State, service: &Name, kind: &OperationKind) -> Option<&'a str> {
    let (row, to) =
        (state.services.get(service)?, crate::facts::revisions::restored_by(state, service, kind)?);
    let has = |spec: &ServiceSpec, grant: &str| attached(spec).any(|(name, _)| name == grant);
    state.spec()?.host_mounts.keys().map(Name::as_str).find(|grant| has(&to, grant) && !has(&row.spec, grant))
}
