//! Completes and ends the maintenance of a host that has announced its shutdown (ADR 62). `maintenance` starts the moves.

use muster_model::ids::HostId;
use muster_model::time::{Millis, Timestamp};

use super::maintenance;
use crate::facts::copies::Group;
use crate::facts::mass_failure_hold;
use crate::state::command::{Command, CommandKind};
use crate::state::{Host, Shutdown, ShutdownChange, State};

/// The time for switchovers, moves and drains. The agent waits 30 s longer, for the stops.
const PREPARE_WITHIN: Millis = Millis::seconds(45);
/// A host whose members were stopped counts as failed if it stays down for this long.
const RETURN_WITHIN: Millis = Millis::seconds(300);

/// At most one command per host.
pub fn shutdown(state: &State, now: Timestamp) -> Vec<Command> {
    state.hosts.iter().filter_map(|(id, host)| next(state, id, host, host.shutdown.as_ref()?, now)).collect()
}

fn next(state: &State, id: &HostId, host: &Host, shutdown: &Shutdown, now: Timestamp) -> Option<Command> {
    let change = |change| {
        Some(Command::internal(CommandKind::HostShutdown {
            host: id.clone(),
            boot: shutdown.boot.clone(),
            change,
        }))
    };
    let has_booted = host.boot.as_ref() != Some(&shutdown.boot);
    let is_lost = !host.is_up() && (!host.resting || now.since(host.since) >= RETURN_WITHIN);
    if has_booted || is_lost {
        return change(ShutdownChange::End);
    }
    if shutdown.released || host.resting {
        return None;
    }
    let has_successor = state.hosts.values().any(|other| other.works() && !other.is_in_maintenance());
    if !has_successor || mass_failure_hold(state).is_some() {
        return change(ShutdownChange::Release);
    }
    if now.since(shutdown.since) < PREPARE_WITHIN && !maintenance::is_ready(state, id, host, now) {
        return None;
    }
    // After a joint shutdown there may be no quorum, and a plan that stops all members would keep them stopped.
    match shutdown.joint || needs_takeover(state, id, now) {
        true => change(ShutdownChange::Release),
        false => Some(maintenance::rest(state, id)),
    }
}

/// Whether an app that could not move depends on its standby, which takes over only from a host that has failed.
fn needs_takeover(state: &State, id: &HostId, now: Timestamp) -> bool {
    state.members_on(id).any(|(member, row)| {
        Group::of(state, member).and_then(|group| group.standby()).is_some_and(|standby| standby.automatic)
            && maintenance::stops(state, &row.slot.service, id, now).is_some()
    })
}

/// Whether a host's agent should keep its system from shutting down.
#[must_use]
pub fn is_being_prepared(state: &State, id: &HostId) -> bool {
    let shutdown = state.hosts.get(id).and_then(|host| host.shutdown.as_ref());
    shutdown.is_some_and(|it| !it.released) && !maintenance::rests(state, id)
}
