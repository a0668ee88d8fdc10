//! Step handling that all operations share: waiting, failing, retrying and ending.

use muster_model::ids::{MemberId, Name, OperationId};
use muster_model::observed::TaskOutcome;
use muster_model::reason::{Reason, Signal};
use muster_model::spec::{OnFailure, UpdateSpec};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::MemberFailure;
use serde_json::{Value, json};

use super::reason::{step as reason, update};
use super::rollback::{rollback_of, rollback_refusal};
use crate::facts::{settings, soak};
use crate::reconcile::members::retire::only_hosts_are_down;
use crate::state::command::{Act, Advance};
use crate::state::{
    ATTEMPTS_MAX, FAILURE_KEY, Member, NeedsOperator, Operation, OperationKind, Outcome, Rendering, State,
    Step,
};

/// Delay before a retry, multiplied by the number of failed attempts.
const RETRY_BACKOFF: Millis = Millis(2_000);
/// A deadline that is overdue by more than this expired while there was no Raft leader, because a leader checks every
/// operation several times a second.
const LEADERLESS_AFTER: Millis = Millis::seconds(15);

/// Time after a leader's election for agents to reconnect and databases to start, as after a power failure.
const STARTUP_GRACE: Millis = Millis::seconds(60);

/// A copy of the state in which deadlines are postponed to at least one minute after the election at `began`; `None` if
/// none changes. Deadlines that expired without a leader are left for [`Turn::wait`] to reset.
#[must_use]
pub fn since_led(state: &State, began: Timestamp) -> Option<State> {
    let end = began.after(STARTUP_GRACE);
    let early = |id: &OperationId, operation: &Operation| {
        let watched =
            |deadline| !Turn { state, id: *id, operation, now: began }.expired_without_leader(deadline);
        let runs = operation.outcome.is_none() && operation.needs_operator.is_none();
        runs && operation.deadline.is_some_and(|at| at < end && watched(at))
    };
    let found: Vec<OperationId> =
        state.operations.iter().filter(|(id, operation)| early(id, operation)).map(|(id, _)| *id).collect();
    (!found.is_empty()).then(|| {
        let mut extended = state.clone();
        let operations = extended.operations.iter_mut().filter(|(id, _)| found.contains(id));
        operations.for_each(|(_, operation)| operation.deadline = Some(end));
        extended
    })
}

/// The context for computing one operation's next step.
pub struct Turn<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The operation's ID.
    pub id: OperationId,
    /// The operation to advance.
    pub operation: &'a Operation,
    /// The leader's clock.
    pub now: Timestamp,
}

impl<'a> Turn<'a> {
    /// The service's update policy.
    pub fn policy(&self) -> UpdateSpec {
        let service = self.state.services.get(&self.operation.service);
        service.map(|s| s.spec.update.clone()).unwrap_or_default()
    }

    /// The result of the operation's task: `None` without a task, and `Some(None)` while it is running.
    pub fn answer(&self) -> Option<Option<&'a TaskOutcome>> {
        let row = self.state.tasks.values().find(|row| row.operation == Some(self.id))?;
        Some(row.answer.as_ref().map(|(_, outcome)| outcome))
    }

    /// An advance that changes nothing.
    pub fn same(&self) -> Advance {
        Advance {
            operation: self.id,
            epoch: self.operation.epoch,
            seen: self.state.fence(&self.operation.service),
            step: None,
            deadline: self.operation.deadline,
            attempts: self.operation.attempts,
            todo: None,
            status: self.operation.status.clone(),
            note: None,
            needs_operator: None,
            drill: None,
            procedure: None,
            result: None,
            outcome: None,
            acts: Vec::new(),
            task: None,
            more_tasks: Vec::new(),
            clear_tasks: false,
        }
    }

    /// Enters a step with a new deadline, and resets the attempts and tasks.
    pub fn to(&self, step: Step, span: Option<Millis>, status: Reason) -> Advance {
        Advance {
            step: Some(step),
            deadline: span.map(|span| self.now.after(span)),
            attempts: 0,
            note: Some(status.clone()),
            status,
            clear_tasks: true,
            ..self.same()
        }
    }

    /// Stays in this step with `why` as its status. Sets a deadline if there is none, and fails once it has passed.
    pub fn wait(&self, span: Millis, why: &Reason) -> Option<Advance> {
        match self.operation.deadline.filter(|deadline| !self.expired_without_leader(*deadline)) {
            Some(deadline) if self.now >= deadline => Some(self.fail(why)),
            None => {
                Some(Advance { deadline: Some(self.now.after(span)), status: why.clone(), ..self.same() })
            }
            Some(_) if self.operation.status.is_same(why) => None,
            Some(_) => Some(Advance { status: why.clone(), ..self.same() }),
        }
    }

    /// Whether a deadline expired while there was no Raft leader, as in a power failure. The observations then predate
    /// the outage and do not prove a failure. The soak time is added because the deadline is not checked during a soak.
    fn expired_without_leader(&self, deadline: Timestamp) -> bool {
        let awaited = self.operation.awaited_member().and_then(|id| self.state.members.get(&id));
        let soak = awaited.map_or_else(|| self.policy().soak.0, |member| soak::of(self.state, member));
        self.now.since(deadline) > Millis(LEADERLESS_AFTER.0 + soak.0)
    }

    /// Fails the step. A deploy rolls back automatically, and an update if its spec says so; otherwise the operation pauses.
    pub fn fail(&self, why: &Reason) -> Advance {
        let may_roll_back = self.operation.kind == OperationKind::Update
            && self.policy().on_failure == OnFailure::Rollback
            && self.brings_revision()
            // No rollback if the previous revision never served or cannot read the data.
&& rollback_of(self.state, self.root()) == OperationKind::Rollback && self.can_roll_back();
        let acts = super::deploy::undo(self)
            .or_else(|| may_roll_back.then(|| vec![(self.root().clone(), vec![Act::GoBack])]));
        if let Some(acts) = acts.filter(|_| !only_hosts_are_down(self.state, self.root())) {
            return Advance {
                acts,
                result: self.evidence(),
                ..self.end(Outcome::RolledBack, update::rolling_back(why))
            };
        }
        self.pause(why)
    }

    /// Stays in this step without a deadline, and says why.
    pub fn show(&self, why: &Reason) -> Option<Advance> {
        let is_shown = self.operation.deadline.is_none() && self.operation.status.is_same(why);
        (!is_shown).then(|| Advance { deadline: None, status: why.clone(), ..self.same() })
    }

    /// Pauses the operation for an operator.
    pub fn pause(&self, why: &Reason) -> Advance {
        let paused =
            NeedsOperator { reason: why.clone(), remedy: self.remedy(), signal: Some(Signal::StepFailed) };
        Advance {
            deadline: None,
            needs_operator: Some(paused),
            note: Some(reason::paused(why)),
            status: why.clone(),
            result: self.evidence(),
            clear_tasks: true,
            ..self.same()
        }
    }

    /// The failure of the member that the step waits for, as the operation's result.
    fn evidence(&self) -> Option<Value> {
        self.evidence_of(match &self.operation.step {
            Step::Settle { member, .. } | Step::Surge { member, .. } => Some(*member),
            _ => None,
        })
    }

    /// The result that records this member's failure, or that removes an earlier one. It outlives the member's container.
    pub fn evidence_of(&self, member: Option<MemberId>) -> Option<Value> {
        let failure = member.and_then(|id| self.state.members.get(&id)).and_then(|row| {
            Some(MemberFailure { slot: row.slot.clone(), failure: row.observed.as_ref()?.failure.clone()? })
        });
        let had_one = self.operation.result.as_ref().is_some_and(|result| result.get(FAILURE_KEY).is_some());
        (failure.is_some() || had_one).then(|| json!({ FAILURE_KEY: failure }))
    }

    /// The hint for a failed step.
    fn remedy(&self) -> String {
        let id = self.id;
        let again = format!("retry with `muster op continue {id}`, or cancel with `muster op cancel {id}`");
        match self.operation.kind {
            OperationKind::Update if self.can_roll_back() => {
                format!("{again}; to roll back, run `muster service rollback {}`", self.root())
            }
            _ => again,
        }
    }

    /// Whether a manual rollback would be accepted.
    fn can_roll_back(&self) -> bool {
        let back = rollback_of(self.state, self.root());
        self.root_has_previous() && rollback_refusal(self.state, self.root(), &back).is_none()
    }

    /// Schedules a retry of a refused or failed attempt, or fails the step after the last one.
    pub fn retry(&self, step: Step, why: &Reason) -> Advance {
        let attempts = self.operation.attempts + 1;
        if attempts >= ATTEMPTS_MAX {
            return self.fail(&match why.has(Signal::RemovalGuardFailed) {
                true => reason::removal_attempts_exhausted(why, attempts),
                false => reason::attempts_exhausted(why, attempts),
            });
        }
        Advance { attempts, ..self.to(step, None, reason::attempt_failed(attempts, why)) }
    }

    /// Whether the delay after a failed attempt has passed. It counts from the last log entry, because a retry within
    /// the same step does not change `step_since`.
    pub fn backoff_elapsed(&self) -> bool {
        let pause = Millis(RETRY_BACKOFF.0 * u64::from(self.operation.attempts));
        let noted = self.operation.log.last().map_or(self.operation.step_since, |(at, _)| *at);
        self.now.since(noted.max(self.operation.step_since)) >= pause
    }

    /// Ends the operation.
    pub fn end(&self, outcome: Outcome, status: Reason) -> Advance {
        Advance { outcome: Some(outcome), deadline: None, status, clear_tasks: true, ..self.same() }
    }

    /// The root service of the operation's service group.
    pub fn root(&self) -> &'a Name {
        self.state.root(&self.operation.service)
    }

    /// Whether this update deploys, or has deployed, a newer revision in the service group. If it does not, as when
    /// only platform settings changed, the last change of the service's spec did not cause the failure.
    fn brings_revision(&self) -> bool {
        let family = self.state.family(self.root());
        let mut members = family.flat_map(|(name, _)| self.state.members_of(name).into_values());
        let name = &self.operation.service;
        let has_new_settings = settings::are_held(self.state, name)
            || self.state.services.get(name).is_some_and(|row| settings::unconfirmed(row).is_some());
        has_new_settings
            || !self.operation.todo.is_empty()
            || members.any(|(_, member)| gets_revision(member))
    }

    fn root_has_previous(&self) -> bool {
        self.state.services.get(self.root()).is_some_and(|root| !root.previous.is_empty())
    }
}

/// Whether a member's pending rendering has a newer revision than its current one.
pub(crate) fn gets_revision(member: &Member) -> bool {
    let revision = |rendering: &Rendering| rendering.revision;
    member.pending.as_ref().map(revision) > member.rendering.as_ref().map(revision)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use muster_model::ids::MemberId;
    use muster_model::spec::PlatformSpec;

    use super::*;
    use crate::tests::{World, all_ready, name};

    fn platform(detection: &str, shop: &serde_json::Value) -> Arc<PlatformSpec> {
        let value = serde_json::json!({ "muster": 1, "platform": "demo", "detection": detection,
            "services": { "shop": shop } });
        Arc::new(serde_json::from_value(value).unwrap())
    }

    /// A failed update of platform settings must not revert an earlier change of the service's spec.
    #[test]
    fn only_an_update_to_another_revision_rolls_back() {
        let update = serde_json::json!({ "on_failure": "rollback" });
        let first = serde_json::json!({ "kind": "mariadb" });
        let second = serde_json::json!({ "kind": "mariadb", "update": update });
        let third =
            serde_json::json!({ "kind": "mariadb", "update": update, "image": "muster/mariadb:next" });
        for (written, rolls_back) in [(&second, false), (&third, true)] {
            let mut world = World::new(3);
            world.apply_spec(&platform("vps", &first));
            world.run_until("ready", |s| s.members_of(&name("shop")).len() == 3 && all_ready(s));
            world.run_for(Millis::seconds(5));
            world.apply_spec(&platform("vps", &second));
            world.run_for(Millis::seconds(5));
            world.apply_spec(&platform("wan", written));
            // At that point, no pending rendering shows what changed.
            world.run_until("the last one comes up", |s| {
                let settles = |op: &Operation| op.outcome.is_none() && matches!(op.step, Step::Settle { .. });
                let waits = |(_, member): &(MemberId, &Member)| member.pending.is_some();
                s.operations.values().any(settles) && !s.members_of(&name("shop")).values().any(waits)
            });
            let (id, operation) = world.state.holder(&name("shop")).unwrap();
            let turn = Turn { state: &world.state, id, operation, now: world.now };
            let failed = turn.fail(&crate::kind::reason::not_ready());
            assert_eq!((failed.outcome.is_some(), failed.needs_operator.is_none()), (rolls_back, rolls_back));
        }
    }
}
