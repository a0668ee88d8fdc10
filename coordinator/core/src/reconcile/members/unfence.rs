//! Lifts the fence of a member that is no longer going to be retired.

use muster_model::ids::{MemberId, Name};
use muster_model::time::Timestamp;

use super::retire::is_lost;
use crate::facts::mass_failure_hold;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Member, OperationKind, Service, State};

/// One command per service with members to unfence. It ignores operation locks, because it stops nothing.
pub fn admit(state: &State, now: Timestamp) -> Vec<Command> {
    let commands = state.services.iter().filter_map(|(name, service)| {
        let out = state.members_of(name).into_values().filter(|(_, member)| member.shut_out.is_some());
        let back = out.filter(|(id, member)| !leaves(state, name, service, *id, member, now));
        fenced(state, name, back.map(|(member, _)| Act::LetIn { member }).collect())
    });
    commands.collect()
}

/// Whether the member stays fenced: an operation is replacing it, or it is the only lost one. If others are lost too, it may
/// be needed.
fn leaves(
    state: &State,
    name: &Name,
    service: &Service,
    id: MemberId,
    member: &Member,
    now: Timestamp,
) -> bool {
    let replaces = |kind: &OperationKind| matches!(kind, OperationKind::Replace { .. });
    if state.holder(name).is_some_and(|(_, op)| replaces(&op.kind) && op.todo.contains(&id)) {
        return true;
    }
    let up = |host| state.hosts.get(host).is_some_and(|host| host.is_up());
    let others_up = state.members_of(name).values().all(|(other, row)| *other == id || up(&row.host));
    others_up && mass_failure_hold(state).is_none() && is_lost(state, name, service, member, now).is_ok()
}
