//! The messages of `muster deploy --rehearse`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// One message of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RehearsalView {
    /// What it is waiting for.
    Progress(String),
    /// Output of the running job.
    Output(String),
    /// The last message: the jobs in their order, up to the first that failed.
    Jobs(Vec<RehearsedJobView>),
}

/// A job that has run against clones of its databases.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RehearsedJobView {
    /// Its name under `jobs`.
    pub job: Name,
    /// Its exit code.
    pub exit_code: i64,
    /// How long it ran.
    pub duration_ms: u64,
    /// The tables that it locked, the longest first.
    pub locks: Vec<TableLockView>,
}

/// The locks on a table that existed before a job, and on its indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TableLockView {
    /// The database service.
    pub service: String,
    /// The database.
    pub database: String,
    /// The table, with its schema.
    pub table: String,
    /// The time for which a lock would have blocked reads.
    pub reads_blocked_ms: u64,
    /// The time for which a lock would have blocked writes.
    pub writes_blocked_ms: u64,
    /// The time for which a transaction had changed or locked some of its rows.
    pub rows_locked_ms: u64,
}
