//! The progress of scheduled drills, from which a new leader continues.

use muster_model::ids::{LogIndex, Name, OperationId};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::{DrillRun, DrillSkip};
use serde::{Deserialize, Serialize};

use crate::model::drill::DrillSpec;

/// What is remembered about one entry of the spec's `drills`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillSchedule {
    /// The service that the results are about.
    pub service: Name,
    /// The schedule that `next` was computed from.
    pub schedule: String,
    /// When the next unused window opens; absent if the schedule cannot be evaluated.
    pub next: Option<Timestamp>,
    /// The start of the last run with a result, or the last change of the schedule. Being overdue counts from here.
    pub since: Timestamp,
    /// The run in progress.
    pub run: Option<ScheduledRun>,
    /// The last result.
    pub last: Option<DrillRun>,
    /// The last skip since that result.
    pub skipped: Option<DrillSkip>,
    /// The entry that last changed this row.
    pub version: LogIndex,
}

/// A scheduled drill in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    pub operation: OperationId,
    pub started: Timestamp,
    /// When its window closes.
    pub closes: Timestamp,
}

/// One step of one schedule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScheduleChange {
    /// The drill's name in the spec.
    pub name: Name,
    /// The index of the state that this was decided on. It is refused if the row or the spec has changed since.
    pub seen: LogIndex,
    pub step: ScheduleStep,
}

/// What happens to a schedule. `next` becomes [`DrillSchedule::next`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScheduleStep {
    /// Creates the row, or gives it another schedule.
    Plan { service: Name, schedule: String, next: Option<Timestamp> },
    /// Uses up the open window and starts the drill, in one entry, so that no window has two runs.
    Start { drill: Box<DrillSpec>, closes: Timestamp, next: Option<Timestamp> },
    /// Uses up a window without a run.
    Skip { why: Reason, next: Option<Timestamp> },
    /// Ends the run without a result, and cancels its operation if that is still running.
    Abandon { why: Reason },
    /// Ends the run with its result.
    Record(DrillRun),
    /// Deletes the row, and cancels its run.
    Forget,
}
