//! Determines the last revision of a service that served. The replacement of a lost member runs it.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name, Revision};
use muster_model::time::Timestamp;

use super::{jobs, kind_of, policy_of, soak};
use crate::state::{Member, Phase, Rendering, Service, State};

/// Whether the service has such a revision. Jobs and sidecars have no rolling updates, and a stopped service starts at its
/// newest revision.
#[must_use]
pub fn is_tracked(service: &Service) -> bool {
    !service.stopped && jobs::policy(service).is_none() && !policy_of(service).sidecar
}

/// The rendering of the newest revision with a ready member that has run for the soak time and that no operation is testing.
#[must_use]
pub fn serving<'a>(state: &'a State, name: &Name, now: Timestamp) -> Option<&'a Rendering> {
    let awaited = state.holder(name).and_then(|(_, operation)| operation.awaited_member());
    let proven = |(id, row): (MemberId, &'a Member)| {
        let (rendering, seen) = row.rendering.as_ref().zip(row.observed.as_ref())?;
        let started = row.last_start.map_or(row.observed_at, |start| start.first_seen);
        let is_ready = row.started && seen.ready && seen.container_hash == rendering.container_hash;
        (is_ready && awaited != Some(id) && now.since(started) >= soak::of(state, row)).then_some(rendering)
    };
    state.members_of(name).into_values().filter_map(proven).max_by_key(|rendering| rendering.revision)
}

/// The last revision that served. It is recorded since state format 4, and otherwise inferred from the members.
#[must_use]
pub fn revision(state: &State, name: &Name) -> Option<Revision> {
    let service = state.services.get(name).filter(|service| is_tracked(service))?;
    let recorded = service.served().map(|served| served.revision);
    recorded
        .or_else(|| Some(serving(state, name, state.at)?.revision))
        .or_else(|| before_update(state, name, service))
}

/// The revision that a service without a ready member had before its unfinished update.
fn before_update(state: &State, name: &Name, service: &Service) -> Option<Revision> {
    let update =
        state.holder(name).map(|(_, it)| it).filter(|it| it.service == *name && it.kind.is_rollout());
    let kind = kind_of(service).filter(|kind| !kind.is_made_once(name, &service.spec))?;
    if update.is_none() && !service.is_held() {
        return None;
    }
    // The latest member of each slot, including one that was retired with its host.
    let ran = state.members.of(name).filter(|(_, row)| row.started && row.phase != Phase::Incoming);
    let by_slot: BTreeMap<u32, Revision> =
        ran.filter_map(|(_, row)| Some((row.slot.index, row.rendering.as_ref()?.revision))).collect();
    let outdated = by_slot.values().copied().filter(|revision| *revision < service.revision).max();
    outdated.or_else(|| {
        update.filter(|it| it.needs_operator.is_some() && !it.todo.is_empty())?;
        let mut earlier = service.previous.iter().rev();
        let cleared =
            earlier.find(|(at, spec)| kind.prerequisites(spec).is_none() || service.cleared.contains(at));
        cleared.map(|(revision, _)| *revision)
    })
}
