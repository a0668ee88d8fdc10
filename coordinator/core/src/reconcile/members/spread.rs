//! Moves a replica without data that had to share a host, once a host without a replica can take it.

use muster_model::ids::{HostId, Name};
use muster_model::observed::TRIAL_FAILED;
use muster_model::time::{Millis, Timestamp};

use crate::facts::{jobs, layout_of, policy_of};
use crate::placement::scheduler::choose;
use crate::reconcile::hosts::drain;
use crate::state::command::{Command, CommandKind};
use crate::state::{Member, OperationKind, Phase, Service, State};

/// For how long the replica must have been on its host, and the other host up. A host that flaps attracts nothing.
const SETTLED: Millis = Millis::seconds(300);

/// At most one replacement, and only while nothing else is changing.
pub fn spread(state: &State, now: Timestamp) -> Vec<Command> {
    let is_calm = || {
        state.hosts.values().all(|host| !host.is_in_maintenance())
            && state.operations.values().all(|it| it.outcome.is_some() || it.needs_operator.is_some())
    };
    let mut crowded = state.members.values().filter(|row| row.crowded && now.since(row.placed_at) >= SETTLED);
    let found = crowded.find_map(|row| replacement(state, row, now));
    Vec::from_iter(found.filter(|_| is_calm()))
}

fn replacement(state: &State, row: &Member, now: Timestamp) -> Option<Command> {
    let (name, slot) = (&row.slot.service, row.slot.index);
    let service = state.services.get(name).filter(|service| may_spread(state, name, service))?;
    let on = |host: &HostId| state.members.of(name).filter(|(_, other)| other.host == *host).count();
    let is_fit = |id: &HostId| {
        state.hosts.get(id).is_some_and(|host| {
            let works =
                host.works() && host.engine.0 && host.conditions.iter().all(|it| it.code != TRIAL_FAILED);
            works && now.since(host.since) >= SETTLED && on(id) == 0
        })
    };
    if on(&row.host) < 2 || !state.hosts.keys().any(is_fit) {
        return None;
    }
    let layout = layout_of(name, service).filter(|layout| !layout.has_data)?;
    let kind = OperationKind::Replace { slot, confirm_lost: false };
    let is_due = is_fit(&choose(state, name, &layout, slot).ok()?.host)
        && drain::stays(state, name, slot, &row.host, now).is_none()
        && !drain::failed_recently(state, name, &kind, now);
    let seen = Some(state.fence(name));
    is_due.then(|| Command::internal(CommandKind::StartOperation { service: name.clone(), kind, seen }))
}

/// Whether it is an app whose replicas all serve at its present revision. A new member would otherwise get one that has failed.
fn may_spread(state: &State, name: &Name, service: &Service) -> bool {
    let is_written = service.parent.is_none() && service.internal.is_none() && !jobs::is_job(state, name);
    let serves = |row: &Member| {
        row.phase == Phase::Active && row.pending.is_none() && row.seen().is_some_and(|seen| seen.ready)
    };
    is_written
        && policy_of(service).independent_members
        && service.removing.is_none()
        && state.holder(name).is_none()
        && state.members.of(name).all(|(_, row)| serves(row))
}
