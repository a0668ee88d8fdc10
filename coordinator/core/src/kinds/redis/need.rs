//! The next piece of work that a Redis service needs, in any mode, and the step that performs it.

use muster_model::ids::MemberId;
use muster_model::plan::{Act, Guard, RespCall, TaskKind};
use muster_model::reason::Reason;

use super::render;
use super::succession::Loss;
use super::term::Term;
use crate::kind::ServiceFacts;
use crate::state::command::TaskDraft;

const TASK_TIMEOUT_MS: u64 = 10_000;

/// One thing that the service needs.
pub struct Need {
    /// What it belongs to, for operators.
    pub procedure: &'static str,
    /// Describes it to people.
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

/// The step towards it.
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
    /// Members that were stopped for it may run again.
    Start(Vec<MemberId>),
    /// Another member must lead, because the master of this term was lost in this way.
    Succeed(Term, Loss),
    /// This term goes on, which the data is of and State knows nothing of.
    TakeUp(Term),
    /// A task that runs only after an operator has confirmed exactly this question.
    Ask {
        reason: Reason,
        remedy: String,
        label: String,
        task: Box<TaskDraft>,
    },
    Wait,
    /// What helps is done elsewhere, and may wait for the end of this.
    Leave,
}

/// Commands as the platform's own user, given by the agent of this member's host.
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
