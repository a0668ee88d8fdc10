//! Pins for revisions that have none: what their members run comes before what the name stands for now.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::image::pin::Content;
use muster_model::image::reference::Reference;

use super::{Need, Survey, honours_pins};
use crate::state::{Member, State};

/// What the members of a revision without a pin run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adoption {
    /// This content; the most common one if they differ.
    Running(Content),
    /// A host that may have a container has not responded yet.
    Wait,
    /// No container is known: the name is looked up.
    Nothing,
}

fn members<'a>(state: &'a State, need: &'a Need) -> impl Iterator<Item = (MemberId, &'a Member)> {
    state.members.of(&need.service).filter(|(_, member)| member.is_planned())
}

/// Fingerprints of the service's containers that were created for the image name.
pub(crate) fn running<'a>(
    state: &'a State,
    survey: &'a Survey,
    need: &'a Need,
) -> impl Iterator<Item = (&'a Member, &'a str)> {
    members(state, need).filter_map(|(id, member)| {
        let container = survey.0.get(&member.host)?.members.get(&id)?;
        (container.image == need.image).then_some((member, container.fingerprint.as_str()))
    })
}

fn is_awaited(state: &State, survey: &Survey, member: &Member) -> bool {
    let up = state.hosts.get(&member.host).is_some_and(|host| host.is_up() && host.engine.0);
    up && honours_pins(state, &member.host) && !survey.0.contains_key(&member.host)
}

/// The content that an unpinned revision adopts.
#[must_use]
pub fn adopt(state: &State, survey: &Survey, need: &Need) -> Adoption {
    if Reference::parse(&need.image).digest().is_some() {
        return Adoption::Nothing;
    }
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, fingerprint) in running(state, survey, need) {
        *counts.entry(fingerprint).or_default() += 1;
    }
    if members(state, need).any(|(_, member)| member.started && is_awaited(state, survey, member)) {
        return Adoption::Wait;
    }
    let common = counts.into_iter().max_by_key(|(_, count)| *count);
    common
        .and_then(|(fingerprint, _)| survey.content(fingerprint))
        .map_or(Adoption::Nothing, Adoption::Running)
}

/// Whether pinned content is on no host, and no container of that name exists that a new pin would differ from.
#[must_use]
pub fn is_lost(state: &State, survey: &Survey, need: &Need) -> bool {
    let Some(Content::Local { fingerprint, .. }) = &need.pinned else { return false };
    let mut up = state.hosts.iter().filter(|(id, host)| host.is_up() && honours_pins(state, id));
    up.all(|(id, _)| survey.0.contains_key(id))
        && members(state, need).all(|(_, member)| survey.0.contains_key(&member.host))
        && survey.content(fingerprint).is_none()
        && running(state, survey, need).next().is_none()
}
