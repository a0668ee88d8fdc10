//! The statements and sessions of an SQL server. They contain query texts, so they are never stored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Slot;

/// What one member of a database is doing.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct ActivityView {
    /// The member.
    pub slot: Slot,
    /// The server collects statistics. Otherwise `statements` has only those that are running.
    pub statistics: bool,
    /// The length of the measurement; 0 for the totals of the server's statistics.
    pub interval_ms: u32,
    /// The statements that took the most time, in that order.
    pub statements: Vec<StatementView>,
    /// The sessions that are not idle: first those that block the most others, then the oldest transactions.
    pub sessions: Vec<SqlSessionView>,
}

/// The executions of one statement.
#[derive(Debug, Clone, Default, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct StatementView {
    /// The database.
    pub database: Option<String>,
    /// The start of its text.
    pub query: String,
    /// The executions that have completed.
    pub calls: u64,
    /// The executions in progress.
    pub running: u64,
    /// The time of both, including waits.
    pub total_ms: f64,
    /// The mean time of a completed execution.
    pub mean_ms: Option<f64>,
    /// The rows that were returned or changed.
    pub rows: u64,
}

/// A session of an SQL server.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SqlSessionView {
    /// Identifies the session together with its present transaction, for a cancellation.
    pub id: String,
    /// The server's number of the session.
    pub number: u64,
    /// Its user.
    pub user: Option<String>,
    /// Its database.
    pub database: Option<String>,
    /// The server's description of its state.
    pub state: String,
    /// It is executing a statement.
    pub active: bool,
    /// The age of its transaction.
    pub transaction_ms: u64,
    /// The numbers of the sessions whose locks it waits for.
    pub blocked_by: Vec<u64>,
    /// How many sessions wait for it, directly or not.
    #[serde(default)]
    pub blocks: usize,
    /// The start of its present or last statement.
    pub query: String,
}

impl ActivityView {
    /// Advice for a server without statistics.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        let service = &self.slot.service;
        (!self.statistics).then(|| format!("Only running statements are shown. Set `query_statistics: true`, or run `muster update {service}/query-statistics`."))
    }

    /// The session with the oldest transaction.
    #[must_use]
    pub fn oldest(&self) -> Option<&SqlSessionView> {
        self.sessions.iter().max_by_key(|session| session.transaction_ms)
    }
}
