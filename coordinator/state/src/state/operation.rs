//! Multi-step operations. Their progress is replicated, so that a new leader can resume them.

use muster_model::compat;
use muster_model::ids::{HostId, LogIndex, MemberId, Name, OperationId, Revision, TaskId};
use muster_model::observed::TaskOutcome;
use muster_model::plan::Task;
use muster_model::reason::{Reason, Signal};
use muster_model::time::Timestamp;
use muster_model::view::OperationState;
use serde::{Deserialize, Serialize};

use crate::model::drill::{DrillProgress, DrillSpec, DrillStep};
use crate::model::procedure::{Procedure, ProcedureProgress};
use crate::model::rollback::Scope;

/// The number of attempts at one step before the operation pauses for an operator.
pub const ATTEMPTS_MAX: u32 = 5;
/// The number of operations beyond which the oldest ended ones are deleted.
pub const OPERATIONS_KEPT: usize = 100;
/// The key of [`Operation::result`] under which the failure of a member is kept. A drill's report has a `failure` of its own.
pub const FAILURE_KEY: &str = "member_failure";
/// Lines kept of an operation's log.
const LOG_KEPT: usize = 200;

/// The type of an operation, with its parameters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// Brings every member to the newest revision, one after the other.
    Update,
    /// Makes the previous spec the newest revision and rolls it out. It is never rolled back automatically.
    Rollback,
    /// Like [`Self::Rollback`], to a given revision, for example to skip revisions that never served.
    RollbackTo {
        /// The revision whose spec becomes the newest one.
        revision: Revision,
        /// The part of that spec to restore.
        #[serde(default, skip_serializing_if = "Scope::is_default")]
        scope: Scope,
    },
    /// Moves the primary role to another member.
    Switchover {
        /// The slot of the new primary; `None` for the best candidate.
        to: Option<u32>,
    },
    /// Restarts members, one after the other.
    Restart {
        /// The slot to restart; `None` for all.
        slot: Option<u32>,
    },
    /// Puts a new member into a slot, on another host if one fits.
    Replace {
        slot: u32,
        /// An operator confirmed that the old member is permanently lost, so its stop need not be confirmed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        confirm_lost: bool,
    },
    /// Moves a database to a new major version, or rehearses that.
    Upgrade(Box<super::UpgradeSpec>),
    /// Marks the service as stopped, and waits until its members have stopped.
    Stop,
    /// Lets the members of a stopped service start again.
    Start,
    /// Replaces the service's data with a backup.
    Restore(Box<super::RestoreSpec>),
    /// Replaces the service's data with a kept set.
    Recall { set: u64 },
    /// Retires all members and forgets the service.
    Remove,
    /// Injects a fault and measures its effect.
    Drill(Box<DrillSpec>),
    /// Work that the service's kind carries out step by step.
    Procedure(Procedure),
}

impl OperationKind {
    /// It brings members to the newest revision.
    #[must_use]
    pub const fn is_rollout(&self) -> bool {
        matches!(self, Self::Update | Self::Rollback | Self::RollbackTo { .. })
    }

    /// It may replace the service's data.
    #[must_use]
    pub const fn swaps_data(&self) -> bool {
        matches!(self, Self::Restore(_) | Self::Recall { .. } | Self::Upgrade(_))
    }

    /// Its name in messages.
    #[must_use]
    pub fn title(&self) -> &str {
        muster_model::view::operation_name(self.name())
    }

    /// Its name in JSON and in the audit log.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Update => "update",
            Self::Rollback | Self::RollbackTo { .. } => "rollback",
            Self::Switchover { .. } => "switchover",
            Self::Upgrade(_) => "upgrade",
            Self::Restart { .. } => "restart",
            Self::Replace { .. } => "replace",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Restore(_) => "restore",
            Self::Recall { .. } => "recall",
            Self::Remove => "remove",
            Self::Drill(_) => "drill",
            Self::Procedure(procedure) => &procedure.name,
        }
    }
}

/// The current step of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Selects the next action.
    Choose,
    /// Waits until a member that was stopped and started again serves, and stays so for the soak time.
    Settle {
        member: MemberId,
        /// Since when it serves.
        good_since: Option<Timestamp>,
    },
    /// Waits until an incoming member serves, and stays so for the soak time.
    Surge {
        member: MemberId,
        /// Since when it serves.
        good_since: Option<Timestamp>,
    },
    /// Waits for the tasks that create the users and databases of the service's dependencies.
    Accounts {
        /// The revision that needs them.
        revision: Revision,
    },
    /// Waits for the task that checks a database's new settings. Only in state format 3.
    Check {
        /// The revision that has them.
        revision: Revision,
    },
    /// Waits until a database's servers have loaded the new settings. Only in state format 3.
    Confirm {
        /// The revision that has them.
        revision: Revision,
    },
    /// A major upgrade's steps before its swap.
    Upgrade(super::UpgradeStep),
    /// Waits for the end of a job that runs before the rollout.
    Job {
        /// The job.
        service: Name,
        /// The revision that it runs for.
        revision: Revision,
    },
    /// Waits for a switchover: first for the task's result, then until the new primary is observed.
    Switching {
        /// The slot of the old primary.
        from: Option<u32>,
        /// The slot of the new primary; `None` for any other.
        to: Option<u32>,
    },
    /// Waits until the members of a removed service are gone.
    Removing,
    /// The steps that replace a service's data.
    Swap(super::SwapStep),
    /// A drill's steps.
    Drill(DrillStep),
    /// Work of a kind, on its own or in the middle of another operation.
    Procedure {
        /// The service of the group that it acts on.
        service: Name,
        procedure: Procedure,
        /// The step that follows.
        then: Box<Self>,
        /// The deadline of that step.
        until: Option<Timestamp>,
        /// The pause that the procedure interrupted, which is restored afterwards.
        paused: Option<NeedsOperator>,
    },
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Done,
    Failed,
    /// Cancelled by an operator, or superseded by another operation.
    Cancelled,
    /// Rolled back automatically.
    RolledBack,
}

/// Why an operation waits for an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeedsOperator {
    /// What is wrong, naming the member and what it waits for.
    pub reason: Reason,
    /// The hint for the operator.
    pub remedy: String,
    /// [`Signal::StepFailed`] or [`Signal::NeedsConfirmation`]. Read it through [`Self::signal`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<Signal>,
}

impl NeedsOperator {
    /// What kind of pause this is for operation `id`, also if 0.1 stored it.
    #[must_use]
    pub fn signal(&self, id: OperationId) -> Option<Signal> {
        match self.reason.is_typed() {
            true => self.signal,
            false => self.signal.or_else(|| compat::reason::hint_signal(id, &self.remedy)),
        }
    }
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// The service whose group it holds exclusively.
    pub service: Name,
    pub kind: OperationKind,
    /// Grows with each advance; an advance decided on an older one is refused.
    pub epoch: u64,
    pub step: Step,
    /// When this step began.
    pub step_since: Timestamp,
    /// The members still to be restarted or replaced, in order. For an update, the member that was updated last.
    pub todo: Vec<MemberId>,
    /// The member that it replaces, if that was in sync with its peers until it left, and the operation never paused. Only in
    /// state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_sync: Option<MemberId>,
    /// The results of its tasks, oldest first.
    pub answers: Vec<(TaskId, TaskOutcome)>,
    /// The number of attempts at this step so far.
    pub attempts: u32,
    /// When this step times out. While the operation is paused, when an agent repeats its check.
    pub deadline: Option<Timestamp>,
    /// Whether an operator requested its cancellation.
    pub cancel: bool,
    /// Set while it is paused.
    pub needs_operator: Option<NeedsOperator>,
    /// Progress of a drill.
    pub drill: Option<Box<DrillProgress>>,
    /// Progress of the procedure that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub procedure: Option<Box<ProcedureProgress>>,
    /// Who started it; `muster` if it started automatically.
    pub actor: String,
    pub started: Timestamp,
    /// When it ended, and how.
    pub outcome: Option<(Timestamp, Outcome)>,
    /// What it does or waits for now.
    pub status: Reason,
    /// What it did, oldest first, bounded.
    pub log: Vec<(Timestamp, String)>,
    /// Its result, if it has one.
    pub result: Option<serde_json::Value>,
}

impl Operation {
    /// The state that operators are shown.
    #[must_use]
    pub const fn state(&self) -> OperationState {
        match (&self.outcome, &self.needs_operator) {
            (Some((_, Outcome::Done)), _) => OperationState::Done,
            (Some((_, Outcome::Failed)), _) => OperationState::Failed,
            (Some((_, Outcome::Cancelled)), _) => OperationState::Cancelled,
            (Some((_, Outcome::RolledBack)), _) => OperationState::RolledBack,
            (None, Some(_)) => OperationState::NeedsOperator,
            (None, None) => OperationState::Running,
        }
    }

    /// Whether it is background work, which can be abandoned at any step in favour of an operator's request.
    #[must_use]
    pub const fn is_housekeeping(&self) -> bool {
        matches!(&self.kind, OperationKind::Procedure(procedure) if procedure.can_wait)
    }

    /// The member that it waits for to become ready, also while a procedure interrupts it.
    #[must_use]
    pub fn awaited_member(&self) -> Option<MemberId> {
        let step = match &self.step {
            Step::Procedure { then, .. } => &**then,
            step => step,
        };
        match step {
            Step::Settle { member, .. } | Step::Surge { member, .. } => Some(*member),
            _ => None,
        }
    }

    /// Adds a line to the log.
    pub(crate) fn note(&mut self, at: Timestamp, text: &str) {
        if self.log.len() >= LOG_KEPT {
            self.log.remove(0);
        }
        self.log.push((at, text.to_owned()));
    }
}

/// A task given to an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskRow {
    pub host: HostId,
    pub task: Task,
    /// Whose it is; absent for the task of a fence or of a [`super::StatementCleanup`].
    pub operation: Option<OperationId>,
    /// The result and its time, once the agent has reported it.
    pub answer: Option<(Timestamp, TaskOutcome)>,
}

/// The stored result of a drill.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DrillReport {
    pub operation: OperationId,
    pub service: Name,
    pub index: LogIndex,
    /// When it ended.
    pub at: Timestamp,
    pub report: serde_json::Value,
}
