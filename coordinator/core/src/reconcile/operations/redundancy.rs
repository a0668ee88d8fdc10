//! Prevents operations on different services from using up their redundancy at the same time.
//! One lost host would then stop both.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;

use super::reason::step as reason;
use super::step::Turn;
use crate::facts::{kind_of, service_facts};
use crate::reconcile::reason::stop_guard_failed;
use crate::state::{Host, Member, Operation, OperationKind, State, Step};

/// Whether `member` may be taken away for a moment although operations of other services have members away. Not while another one
/// of its own service is about to go, as soon as its agent finds that the rest bears it.
pub fn may_take(turn: &Turn<'_>, service: &Name, member: MemberId) -> Result<(), Reason> {
    // Not to be known is no evidence that it does not serve.
    let serves = |row: &Member| row.observed.as_ref().is_none_or(|seen| seen.ready);
    let mut others = turn.state.members_of(service).into_values().filter(|(id, _)| *id != member);
    if turn.state.members.get(&member).is_some_and(serves)
        && let Some(ordered) = others.find_map(|(_, row)| Some(stop_guard_failed(&row.slot, row.refused()?)))
    {
        return Err(ordered);
    }
    let is_up = |row: &Member| turn.state.hosts.get(&row.host).is_some_and(Host::is_up);
    if turn.state.members.get(&member).is_some_and(|row| is_up(row) && serves(row)) {
        super::host_loss::may_stop(turn, service, member)?;
    }
    may_take_last(turn, service, member)
}

/// The same without regard to orders that stand for other members of its service.
pub fn may_take_last(turn: &Turn<'_>, service: &Name, member: MemberId) -> Result<(), Reason> {
    if !is_last(turn.state, service, Some(member), turn.now) {
        return Ok(());
    }
    let root = turn.root();
    let others = turn.state.operations.iter().filter(|(_, op)| {
        // One that waits for an operator may wait for days.
        op.outcome.is_none() && op.needs_operator.is_none() && turn.state.root(&op.service) != root
    });
    for (id, other) in others {
        if let Some(away) = away(turn.state, other)
            && is_last(turn.state, &other.service, away, turn.now)
        {
            return Err(reason::redundancy_in_use(*id, other.kind.title(), &other.service));
        }
    }
    Ok(())
}

/// The member that an operation has taken away for now; the inner option: its slot may be empty.
fn away(state: &State, operation: &Operation) -> Option<Option<MemberId>> {
    let out = |id| state.members.get(id).is_none_or(|member| member.shut_out.is_some());
    // What is done in the middle of a step ends where that was.
    let step = match &operation.step {
        Step::Procedure { then, .. } => then.as_ref(),
        step => step,
    };
    match (step, &operation.kind) {
        (Step::Settle { member, .. }, _) => Some(Some(*member)),
        (_, OperationKind::Replace { .. }) if operation.todo.iter().all(out) => Some(None),
        _ => None,
    }
}

/// Whether a service of several members is without any spare while `member` is away.
fn is_last(state: &State, service: &Name, member: Option<MemberId>, now: Timestamp) -> bool {
    let kind = state.services.get(service).and_then(kind_of);
    let facts = service_facts(state, service, now);
    let (Some(kind), Some(mut facts)) = (kind, facts) else { return false };
    for row in facts.members.iter_mut().filter(|row| Some(row.member) == member) {
        row.seen = None;
    }
    facts.slots > 1 && kind.health(&facts).word >= HealthWord::Critical
}
