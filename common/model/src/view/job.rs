//! The state of a job, as operators are shown it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The runs of one job.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct JobView {
    /// The number of the newest run; 0 if there has been none.
    pub runs: u64,
    /// Whether the newest run is still in progress.
    pub running: bool,
    /// The last run that ended.
    pub last: Option<JobResultView>,
    /// When the next scheduled run is due.
    pub next: Option<Timestamp>,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct JobResultView {
    /// The number of the run.
    pub run: u64,
    /// When the run ended.
    pub ended: Timestamp,
    /// Whether the job exited with code 0.
    pub succeeded: bool,
    /// The job's exit code, if it exited without being stopped.
    pub exit_code: Option<i64>,
    /// The stable code of `text`.
    pub code: String,
    /// The result for people, such as `exited with code 3`.
    pub text: String,
}
