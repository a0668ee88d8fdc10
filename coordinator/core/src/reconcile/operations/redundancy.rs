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
use crate::state::command::Advance;
use crate::state::{Host, Member, Operation, OperationKind, State, Step};

/// Why a member may not be stopped yet.
pub enum Blocked {
    /// By the state of its own service.
    Service(Reason),
    /// By the operation of another service.
    Operation(Reason),
}

impl Blocked {
    /// Stays in the current step. A wait for another operation has no deadline: it is no failure of this service, and it ends
    /// at the latest when that operation misses its own deadline.
    pub fn wait(&self, turn: &Turn<'_>) -> Option<Advance> {
        match self {
            Self::Service(why) => turn.wait(turn.policy().deadline.0, why),
            Self::Operation(why) => turn.show(why),
        }
    }
}

/// Checks that `member` may be stopped temporarily, given the operations of other services. A serving member must also
/// wait for any peer whose stop is blocked by its guard, because that stop can happen at any moment.
pub fn may_disrupt(turn: &Turn<'_>, service: &Name, member: MemberId) -> Result<(), Blocked> {
    // A member with an unknown status may be serving.
    let serves = |row: &Member| row.observed.as_ref().is_none_or(|seen| seen.ready);
    let mut others = turn.state.members_of(service).into_values().filter(|(id, _)| *id != member);
    if turn.state.members.get(&member).is_some_and(serves)
        && let Some(blocked) = others.find_map(|(_, row)| Some(stop_guard_failed(&row.slot, row.refused()?)))
    {
        return Err(Blocked::Service(blocked));
    }
    let is_up = |row: &Member| turn.state.hosts.get(&row.host).is_some_and(Host::is_up);
    if turn.state.members.get(&member).is_some_and(|row| is_up(row) && serves(row)) {
        super::host_loss::may_stop(turn, service, member).map_err(Blocked::Service)?;
    }
    check_other_services(turn, service, member)
}

/// Like [`may_disrupt`], but considers only the operations of other services.
pub fn check_other_services(turn: &Turn<'_>, service: &Name, member: MemberId) -> Result<(), Blocked> {
    if !lacks_redundancy(turn.state, service, Some(member), turn.now) {
        return Ok(());
    }
    let root = turn.root();
    let others = turn.state.operations.iter().filter(|(_, op)| {
        // Paused operations are ignored, because a pause can last for days.
        op.outcome.is_none() && op.needs_operator.is_none() && turn.state.root(&op.service) != root
    });
    for (id, other) in others {
        if let Some(disrupted) = disrupted(turn.state, other)
            && lacks_redundancy(turn.state, &other.service, disrupted, turn.now)
        {
            return Err(Blocked::Operation(reason::redundancy_in_use(
                *id,
                other.kind.title(),
                &other.service,
            )));
        }
    }
    Ok(())
}

/// The member that an operation has temporarily taken out of service. `Some(None)` means that its slot may be empty.
pub fn disrupted(state: &State, operation: &Operation) -> Option<Option<MemberId>> {
    let out = |id| state.members.get(id).is_none_or(|member| member.parked || member.shut_out.is_some());
    // A nested procedure returns to the step that it interrupted.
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

/// Whether a service with several members has no redundancy while `member` is unavailable.
fn lacks_redundancy(state: &State, service: &Name, member: Option<MemberId>, now: Timestamp) -> bool {
    let kind = state.services.get(service).and_then(kind_of);
    let facts = service_facts(state, service, now);
    let (Some(kind), Some(mut facts)) = (kind, facts) else { return false };
    for row in facts.members.iter_mut().filter(|row| Some(row.member) == member) {
        row.seen = None;
    }
    facts.slots > 1 && kind.health(&facts).word >= HealthWord::Critical
}
