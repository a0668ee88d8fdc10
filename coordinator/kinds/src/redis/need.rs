//! The next piece of work that a Redis service needs, in any mode, and the step that performs it.

use muster_model::ids::MemberId;
use muster_model::plan::{Act, Guard, RespCall, TaskKind};
use muster_model::reason::Reason;
use muster_state::state::command::TaskDraft;

use super::render;
use super::succession::Loss;
use super::term::Term;
use crate::kind::ServiceFacts;

const TASK_TIMEOUT_MS: u64 = 10_000;

/// A pending piece of work.
pub struct Need {
    /// The procedure name shown to operators.
    pub procedure: &'static str,
    /// The status shown to operators.
    pub status: Reason,
    pub step: Step,
}

impl Need {
    /// Work that one task performs. See [`Step::Task`] for the label.
    pub fn task(
        procedure: &'static str,
        label: impl Into<String>,
        status: Reason,
        task: Box<TaskDraft>,
    ) -> Self {
        Self { procedure, status, step: Step::Task { label: label.into(), task } }
    }
}

/// The step that performs a [`Need`].
pub enum Step {
    /// Attempts are counted by their label. Labels are stored and never shown, so their wording must not change.
    Task {
        label: String,
        task: Box<TaskDraft>,
    },
    Record {
        key: String,
        value: String,
    },
    /// Start members that the procedure had stopped.
    Start(Vec<MemberId>),
    /// Fail over, because the primary of this term was lost in this way.
    FailOver(Term, Loss),
    /// Adopt this term, which is in the data but not in the platform state.
    AdoptTerm(Term),
    /// A task that runs only after an operator has confirmed exactly this question.
    Ask {
        reason: Reason,
        remedy: String,
        label: String,
        task: Box<TaskDraft>,
    },
    Wait,
    /// End the procedure: the fix is another operation, which may be waiting for this one.
    Leave,
}

/// A task in which this member's agent runs commands as Muster's admin user.
pub fn commands(
    service: &ServiceFacts<'_>,
    member: MemberId,
    guard: Option<Guard>,
    calls: Vec<RespCall>,
) -> Box<TaskDraft> {
    Box::new(TaskDraft {
        member,
        guard,
        what: TaskKind::Act { act: Act::Resp(render::admin(service.name, calls)) },
        timeout_ms: TASK_TIMEOUT_MS,
    })
}
