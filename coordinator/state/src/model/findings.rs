//! What a member reports beyond its health: warnings, and the size of its data.

use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// A change of it resets no timer, and makes no decision stale.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Conditions that lead to an outage if they last. Their numbers are rounded, and they contain no query text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Reason>,
    /// Present if the engine limits the size of its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<Usage>,
}

impl Findings {
    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.usage.is_none()
    }
}

/// The size of a member's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// An upper bound.
    pub bytes: u64,
    /// The limit that the server runs with, in bytes.
    pub limit: u64,
    /// The server evicts data at the limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub evicts: bool,
    /// When it was measured, by the host's clock.
    pub at: Timestamp,
}
