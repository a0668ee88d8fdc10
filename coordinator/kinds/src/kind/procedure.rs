//! Procedures: multi-step work that a kind defines, and the steps that it can take.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;
use muster_state::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use muster_state::state::command::TaskDraft;

use super::{ServiceFacts, parts};

/// Multi-step work that a kind starts automatically, such as a cold start.
pub trait Procedures: Sync {
    /// The procedure that must run now, such as a cold start or adding a node to the cluster.
    ///
    /// Called when the service has no operation, and between the steps of one. Observations can be several seconds old,
    /// so a procedure first verifies what it relies on.
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure>;

    /// The next step of a procedure. `answers` holds the outcomes of its tasks by label, oldest first.
    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep;

    /// Whether a paused procedure is still evaluated, and resumes without an operator once its cause has changed.
    fn resumes_automatically(&self, _service: &ServiceFacts<'_>, _procedure: &Procedure) -> bool {
        false
    }
}

/// The next step of a procedure.
#[derive(Debug, Clone, PartialEq)]
pub enum ProcedureStep {
    /// Run a task on the agent of the member's host. Its outcome, including a refusal or failure, is stored under the
    /// label.
    Task {
        /// Identifies the answer. Labels are stored and never shown, so a released label must not change. What follows
        /// ` @` is the kind's own data: labels that differ only there name repetitions of one task.
        label: String,
        /// What people are shown while it runs.
        status: Reason,
        task: Box<TaskDraft>,
    },
    /// Stop these members and keep their data. They stay stopped until `Start`, or until the operation ends.
    Stop(Vec<MemberId>),
    /// Start these members.
    Start(Vec<MemberId>),
    /// Retire these members and refill their slots: an operator confirmed that their hosts are permanently lost.
    GiveUp(Vec<MemberId>),
    /// Stop this member, which serves no clients, and start it next at its newest revision.
    Renew(MemberId),
    /// Store a permanent fact in [`super::ServiceFacts::records`].
    Record { key: String, value: String },
    /// Make the next values of these secrets current. Agents still know the previous values.
    Promote(Vec<String>),
    /// Delete the previous values of these secrets.
    ForgetPrevious(Vec<String>),
    /// Keep the current values of these passwords for the apps that use them.
    Retain(Vec<String>),
    /// Delete the retained values of these passwords.
    ForgetRetained(Vec<String>),
    /// Wait, for this reason.
    Wait(Reason),
    /// The procedure succeeded.
    Done(Reason),
    /// The procedure failed. It is not retried for a minute.
    Failed(Reason),
    /// Pause until an operator resumes the operation.
    NeedsOperator {
        /// What is wrong.
        reason: Reason,
        /// What to do.
        remedy: String,
        /// Resuming confirms what the remedy says, and is not just a retry.
        confirms: bool,
    },
}

impl ProcedureStep {
    /// Whether an operator confirmed exactly this question.
    ///
    /// Safety: the command that confirms also resumes a step that timed out or failed. That must confirm nothing, so
    /// only a question with `confirms` can be answered.
    #[must_use]
    pub fn is_answered(&self, answers: &[(String, TaskOutcome)]) -> bool {
        let Self::NeedsOperator { reason, confirms: true, .. } = self else { return false };
        answers.iter().any(|(label, outcome)| {
            label == OPERATOR_CONFIRMATION
                && matches!(outcome, TaskOutcome::Done { answer } if reason.is_identified_by(answer))
        })
    }

    /// Pauses after repeated failures. Resuming retries the step.
    #[must_use]
    pub fn stuck(service: &ServiceFacts<'_>, slot: u32, reason: Reason) -> Self {
        let has_log = service.members.iter().any(|member| member.slot == slot && parts::has_log(member));
        let remedy = match has_log {
            true => {
                format!("check the members' logs, for example with `muster logs {}/{slot}`", service.name)
            }
            false => format!("see `muster explain {}/{slot}`", service.name),
        };
        Self::NeedsOperator { reason, remedy, confirms: false }
    }
}
