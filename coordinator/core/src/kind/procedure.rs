//! Procedures: multi-step work that a kind defines, and the steps that it can take.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;

use super::ServiceFacts;
use crate::model::procedure::{OPERATORS_WORD, Procedure};
use crate::state::command::TaskDraft;

/// Multi-step work that a kind starts automatically, such as a cold start.
pub trait Procedures: Sync {
    /// Work that must be done now and that this kind carries out itself: a cold start, a node to be made known.
    ///
    /// Asked whenever no operation holds the service, and between the steps of one that does. Observations may be some
    /// seconds old, so a procedure begins by asking again what it relies on.
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure>;

    /// The next step of a procedure, given the answers of its tasks so far by their labels, oldest first.
    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep;

    /// Whether a procedure that waits for an operator is judged anew all the same, and goes on by itself when what it
    /// waited for has changed.
    fn resumes_automatically(&self, _service: &ServiceFacts<'_>, _procedure: &Procedure) -> bool {
        false
    }
}

/// The next step of a procedure.
#[derive(Debug, Clone, PartialEq)]
pub enum ProcedureStep {
    /// Give this to the agent of the member's host. Its answer comes back under the label, also a refusal or a failure.
    Task {
        /// Identifies the answer. Labels are stored and never shown, so a released label must not change. What follows
        /// ` @` is the kind's own data: labels that differ only there name repetitions of one task.
        label: String,
        /// What people are shown while it runs.
        status: Reason,
        /// The task.
        task: Box<TaskDraft>,
    },
    /// Stop these members' containers, keep their data. They stay so until `Start`, or until the operation ends.
    Stop(Vec<MemberId>),
    /// Start these members.
    Start(Vec<MemberId>),
    /// These members' hosts are gone for good, as an operator said: others get their slots, whatever they still run.
    GiveUp(Vec<MemberId>),
    /// Stop this member, and let it start next as its newest revision: for one that serves nothing as it is.
    Renew(MemberId),
    /// Keep a fact about the service for good, in [`super::ServiceFacts::records`].
    Record {
        /// Its name.
        key: String,
        /// Its value.
        value: String,
    },
    /// The next values of these secrets become the present ones. Those before are still known to the agents.
    Promote(Vec<String>),
    /// The values before the present ones of these secrets are forgotten.
    ForgetPrevious(Vec<String>),
    /// Not yet, for this reason.
    Wait(Reason),
    /// It is done.
    Done(Reason),
    /// It cannot be done now. Not tried again for a minute.
    Failed(Reason),
    /// Only an operator can say how it goes on.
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
    /// Whether an operator's word was given for exactly this question.
    ///
    /// Safety: one that waited in vain, or is stuck, is told to go on in the same way. That is no word for
    /// anything: only a question that says what the word means is answered by it.
    #[must_use]
    pub fn is_answered(&self, answers: &[(String, TaskOutcome)]) -> bool {
        let Self::NeedsOperator { reason, confirms: true, .. } = self else { return false };
        answers.iter().any(|(label, outcome)| {
            label == OPERATORS_WORD
                && matches!(outcome, TaskOutcome::Done { answer } if reason.is_identified_by(answer))
        })
    }

    /// What was tried several times failed each time: an operator looks why, and it is tried again when told to continue.
    #[must_use]
    pub fn stuck(service: &str, slot: u32, reason: Reason) -> Self {
        let remedy = format!("check the members' logs, for example with `muster logs {service}/{slot}`");
        Self::NeedsOperator { reason, remedy, confirms: false }
    }
}
