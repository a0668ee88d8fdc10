//! The cancellation of the SQL statements that a failed job or deploy may have left running. Only in state format 5.

use muster_model::ids::TaskId;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::command::TaskDraft;

/// The progress for one app. It consists of passes over the databases that the app uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementCleanup {
    /// When the job or the deploy started. Older statements are left alone.
    pub since: Timestamp,
    /// When the pass in progress, or the pause after the last one, started.
    pub started: Timestamp,
    /// The tasks of the pass in progress.
    pub tasks: Vec<TaskId>,
    /// What the last complete pass could not cancel or check; absent before the first one.
    pub remaining: Option<Vec<Reason>>,
}

/// A change to a [`StatementCleanup`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CleanupChange {
    /// Starts a pass.
    Start(Vec<TaskDraft>),
    /// Ends a pass, with what remains.
    Record(Vec<Reason>),
    /// Ends the cleanup.
    Finish,
}
