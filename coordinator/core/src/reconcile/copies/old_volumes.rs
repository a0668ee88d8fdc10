//! Reuses or deletes the volumes that a planned move has left on the old host (ADR 60).

use muster_model::ids::HostId;
use muster_model::plan::Purge;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use super::{reason, target};
use crate::facts::copies::{Group, is_usable};
use crate::facts::superseded::directory;
use crate::facts::{policy_of, prerequisites, soak};
use crate::state::command::{Command, CommandKind};
use crate::state::{Host, Member, OperationKind, Phase, State, Superseded};

/// The longest time for which a standby waits for the old volumes. Its `max_loss` can shorten it.
const AWAITED_FOR: Millis = Millis::seconds(300);
/// How long old volumes stay if no other copy protects the data.
const KEPT_FOR: Millis = Millis::seconds(24 * 3_600);
/// How long the successor must have run by then. It counts from the leader's election: after an outage, the stored
/// observations say nothing about the successor's host.
const RUNNING_FOR: Millis = Millis::seconds(600);

/// The old host, if the volumes there become the standby; an error while that is not known yet.
pub fn standby_host<'a>(
    state: &'a State,
    group: &Group<'a>,
    now: Timestamp,
) -> Option<Result<&'a HostId, Reason>> {
    let standby = group.standby().filter(|_| group.replacements().next().is_none())?;
    let moved = group.owners.iter().map(|(_, row)| Some((*row, row.superseded.last()?)));
    let moved: Vec<(&Member, &Superseded)> = moved.collect::<Option<_>>()?;
    let (first, last_move) = *moved.first()?;
    let (id, host) = state.hosts.get_key_value(&last_move.host)?;
    let is_candidate = is_usable(state, id)
        && matches!(host.scheduling, Scheduling::Open | Scheduling::Maintenance)
        && target::is_allowed(state, group, host)
        && moved.iter().all(|(_, old)| old.host == *id && !is_unusable(host, old));
    if !is_candidate {
        return None;
    }
    // The old member's resources are reserved until its row is gone.
    let is_ready = |(row, old): &(&Member, &Superseded)| {
        serves(state, row, now) && directory(state, old).is_some() && !state.members.contains_key(&old.member)
    };
    if moved.iter().all(is_ready) {
        let mut reopened = state.clone();
        reopened.hosts.get_mut(id)?.scheduling = Scheduling::Open;
        return target::relocation(&reopened, group, id).is_ok().then_some(Ok(id));
    }
    let waits = now.since(last_move.at) < AWAITED_FOR.min(standby.max_loss)
        && !prerequisites::is_dormant(state, &first.slot.service);
    waits.then(|| Err(reason::awaiting_old_volumes(&host.name)))
}

/// Whether the host has examined the directory, and does not confirm it. An agent of 0.4 never does.
fn is_unusable(host: &Host, old: &Superseded) -> bool {
    let mut own = host.facts.quarantine.iter().filter(|found| found.member == old.member && !found.foreign);
    own.any(|found| found.bytes > 0 && found.seal != Some(old.seal))
}

/// Whether a successor is ready, has passed its soak, and has not exited recently.
fn serves(state: &State, member: &Member, now: Timestamp) -> bool {
    let holder = state.holder(&member.slot.service);
    member.phase == Phase::Active
        && member.seen().is_some_and(|seen| seen.ready)
        && !soak::is_unstable(member, now)
        && holder.is_none_or(|(_, operation)| !matches!(operation.kind, OperationKind::Replace { .. }))
        && is_reliable(state, &member.host)
}

fn is_reliable(state: &State, id: &HostId) -> bool {
    state.hosts.get(id).is_some_and(|host| host.is_up() && host.inventory.is_none())
        && !state.suspects.contains(id)
}

/// Deletes the old volumes that no longer protect anything.
pub fn discards(state: &State, now: Timestamp) -> Vec<Command> {
    let mut commands = Vec::new();
    for member in state.members.values().filter(|row| !row.superseded.is_empty() && serves(state, row, now)) {
        let mut is_protected = has_standby(state, member, now);
        let runs_for = |span| {
            member.last_start.is_some_and(|start| now.since(start.first_seen.max(start.counts_from)) >= span)
        };
        for old in member.superseded.iter().rev().filter(|old| is_reliable(state, &old.host)) {
            let Some(found) = directory(state, old) else { continue };
            if is_protected || now.since(old.at) >= KEPT_FOR && runs_for(RUNNING_FOR) {
                let purge = Purge { member: found.member, since: Some(found.since) };
                commands
                    .push(Command::internal(CommandKind::DiscardDirectory { host: old.host.clone(), purge }));
            }
            // It is a complete copy of the earlier ones.
            is_protected = true;
        }
    }
    commands
}

/// Whether a member has a fresh standby with a pass since its start.
fn has_standby(state: &State, member: &Member, now: Timestamp) -> bool {
    let standby = state.services.get(&member.slot.service).and_then(|row| policy_of(row).standby);
    let copy = member.copy.as_ref().filter(|copy| is_reliable(state, &copy.host));
    let (Some(standby), Some(as_of), Some(start)) =
        (standby, copy.and_then(|it| it.as_of), member.last_start)
    else {
        return false;
    };
    as_of > start.first_seen && now.since(as_of) <= standby.max_loss
}
