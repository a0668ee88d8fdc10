//! The statements and sessions of an SQL server. They contain query texts, so they are never stored.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Slot;

/// What one member of a database is doing.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct ActivityView {
    /// The slot of the measured member.
    pub slot: Slot,
    /// Whether the server collects statement statistics. If not, `statements` lists only running statements.
    pub statistics: bool,
    /// The length of the measurement in milliseconds; 0 for the totals of the server's statistics.
    pub interval_ms: u32,
    /// The statements that took the most time, in that order.
    pub statements: Vec<StatementView>,
    /// The sessions that are not idle: first those that block the most others, then the oldest transactions.
    pub sessions: Vec<SqlSessionView>,
}

/// The executions of one statement.
#[derive(Debug, Clone, Default, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct StatementView {
    /// The database in which the statement ran.
    pub database: Option<String>,
    /// The start of the statement's text.
    pub query: String,
    /// The number of completed executions.
    pub calls: u64,
    /// The number of executions in progress.
    pub running: u64,
    /// The total time of completed and running executions in milliseconds, including waits.
    pub total_ms: f64,
    /// The mean time of a completed execution, in milliseconds.
    pub mean_ms: Option<f64>,
    /// The number of rows returned or changed.
    pub rows: u64,
}

/// A session of an SQL server.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SqlSessionView {
    /// Identifies the session together with its present transaction, for a cancellation.
    pub id: String,
    /// The server's number of the session.
    pub number: u64,
    /// The session's database user.
    pub user: Option<String>,
    /// The database that the session uses.
    pub database: Option<String>,
    /// The server's description of the session's state.
    pub state: String,
    /// Whether the session is executing a statement.
    pub active: bool,
    /// The age of the session's transaction, in milliseconds.
    pub transaction_ms: u64,
    /// The numbers of the sessions whose locks this session waits for.
    pub blocked_by: Vec<u64>,
    /// How many sessions wait for this one, directly or indirectly.
    #[serde(default)]
    pub blocks: usize,
    /// The start of the text of the session's current or last statement.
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
