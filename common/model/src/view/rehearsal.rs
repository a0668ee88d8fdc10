//! The messages of `muster deploy --rehearse`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// One message of a rehearsal.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RehearsalView {
    /// What the rehearsal is waiting for.
    Progress(String),
    /// Output of the running job.
    Output(String),
    /// The last message: the jobs in their order, up to the first that failed.
    Jobs(Vec<RehearsedJobView>),
}

/// A job that has run against clones of its databases.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RehearsedJobView {
    /// The job's name under `jobs`.
    pub job: Name,
    /// The job's exit code.
    pub exit_code: i64,
    /// How long the job ran, in milliseconds.
    pub duration_ms: u64,
    /// The tables that the job locked, the longest lock first.
    pub locks: Vec<TableLockView>,
}

/// The locks on a table that existed before a job, and on its indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct TableLockView {
    /// The name of the database service.
    pub service: String,
    /// The database that contains the table.
    pub database: String,
    /// The table, with its schema.
    pub table: String,
    /// How long a lock would have blocked reads, in milliseconds.
    pub reads_blocked_ms: u64,
    /// How long a lock would have blocked writes, in milliseconds.
    pub writes_blocked_ms: u64,
    /// How long a transaction held changed or locked rows of the table, in milliseconds.
    pub rows_locked_ms: u64,
}
