//! What operations do about members that are stopped for disk space. Waiting never starts such a member again.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;

use super::reason::update;
use super::step::Turn;
use crate::apply::PLATFORM;
use crate::facts::disk_space::{describe, may_move, stop_of};
use crate::facts::jobs;
use crate::facts::restored_disk::holding;
use crate::reconcile::members::restored_disk::accept;
use crate::state::command::{Act, Advance};
use crate::state::{Member, OperationKind, Outcome, State};

/// The members that `muster service start` resumes, with their services.
pub fn resumable<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = (&'a Name, MemberId)> {
    let parts = state.children(name).map(|(child, _)| child).chain([name]);
    parts.filter(|part| !jobs::is_job(state, part)).flat_map(move |part| {
        let stopped = state
            .members
            .of(part)
            .filter(|(id, row)| state.disk_stop(*id).is_some() || is_stranded(state, *id, row));
        stopped.map(move |(id, _)| (part, id))
    })
}

/// Whether a member waits on a restored disk for newer data that is on hosts that are down.
pub fn is_stranded(state: &State, id: MemberId, row: &Member) -> bool {
    let is_down = |host| state.hosts.get(host).is_none_or(|host| !host.is_up());
    let peers =
        state.members_of(&row.slot.service).into_values().filter(|(other, it)| *other != id && it.has_data);
    let mut sources = peers.map(|(_, peer)| &peer.host).chain(row.copy.as_ref().map(|copy| &copy.host));
    holding(state, id, row).is_some() && row.has_lost_data() && sources.any(is_down)
}

/// The operation `start`. The members that an operator stopped start in their usual order.
pub fn start(turn: &Turn<'_>) -> Advance {
    let restart = |(name, member): (&Name, MemberId)| {
        let older = turn.state.members.get(&member).and_then(|row| accept(turn.state, member, row));
        (name.clone(), vec![older.unwrap_or(Act::Restart { member })])
    };
    let acts = resumable(turn.state, &turn.operation.service).map(restart).collect();
    Advance { acts, ..turn.end(Outcome::Done, update::started()) }
}

/// Fails an operation at once if this member, which it waits for, is stopped and has no newer rendering to try. Only a
/// rollout pauses or rolls back: the others have nothing to resume.
pub fn failure(turn: &Turn<'_>, id: MemberId) -> Option<Advance> {
    let is_rollout = turn.operation.kind.is_rollout();
    let row = turn.state.members.get(&id).filter(|row| !is_rollout || row.pending.is_none())?;
    let why = stopped(
        &row.slot,
        &turn.state.host_name(&row.host),
        &describe(stop_of(turn.state, id)?),
        turn.root(),
    );
    Some(if is_rollout { turn.fail(&why) } else { turn.end(Outcome::Failed, why) })
}

/// Ends the move of a member that was stopped after a drain or maintenance began it. An operator's own request continues.
pub fn abort_move(turn: &Turn<'_>) -> Option<Advance> {
    let operation = turn.operation;
    let is_automatic = matches!(operation.kind, OperationKind::Replace { .. }) && operation.actor == PLATFORM;
    let mut members = operation.todo.iter().filter(|_| is_automatic);
    let why: Reason = members.find_map(|id| may_move(turn.state, *id).err())?;
    Some(turn.end(Outcome::Failed, why))
}

muster_model::reasons! {
    "stopped-for-disk-space" fn stopped(member: impl std::fmt::Display, host: &str, cause: &Reason, service: &Name) =>
        "{member} on {host} was {cause}; see `muster status {service}`";
}
