//! The state of a scheduled drill, as operators are shown it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{Name, OperationId};
use crate::time::Timestamp;

/// One entry of the spec's `drills`.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DrillScheduleView {
    /// The name of the scheduled drill.
    pub name: Name,
    /// The service that the drill tests.
    pub service: Name,
    /// The drill's cron expression, followed by its time zone if it has one.
    pub schedule: String,
    /// When the drill's next window opens; in the past while it waits for another drill.
    pub next: Option<Timestamp>,
    /// The operation of the run in progress.
    pub running: Option<OperationId>,
    /// The last run that had a result.
    pub last: Option<DrillRun>,
    /// The last window without a result, if it is newer than `last`.
    pub skipped: Option<DrillSkip>,
    /// Whether the drill has had no result for too long.
    pub overdue: bool,
}

/// The result of a scheduled run.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DrillRun {
    /// The run's operation, which identifies its report.
    pub operation: OperationId,
    /// When the run ended.
    pub ended: Timestamp,
    /// The outcome of the run.
    pub result: DrillVerdict,
    /// The longest time without an acknowledged write, in milliseconds.
    pub rto_ms: Option<u64>,
    /// The number of acknowledged writes that were lost.
    pub lost: Option<u64>,
    /// The missed thresholds or the failure; empty if it passed.
    pub detail: String,
}

/// How a scheduled run ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrillVerdict {
    /// The drill met its thresholds.
    Passed,
    /// The drill missed a threshold.
    Missed,
    /// The drill could not complete its measurement.
    Failed,
}

impl DrillVerdict {
    /// Every value.
    pub const ALL: [Self; 3] = [Self::Passed, Self::Missed, Self::Failed];

    /// Its name in JSON and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Missed => "missed",
            Self::Failed => "failed",
        }
    }
}

/// A window in which the drill did not run, or was cancelled.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DrillSkip {
    /// When the window was skipped.
    pub at: Timestamp,
    /// The stable code of `text`.
    pub code: String,
    /// Why the window was skipped.
    pub text: String,
}
