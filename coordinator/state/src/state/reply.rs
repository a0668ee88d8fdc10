//! The results of commands.

use std::net::Ipv4Addr;

use muster_model::ids::{LogIndex, Name, OperationId};
use serde::{Deserialize, Serialize};

/// The result of an applied command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The index of the command's log entry.
    pub index: LogIndex,
    /// The operation that it created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// The address in the mesh of the host that it registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh_address: Option<Ipv4Addr>,
}

/// Why a command had no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum Rejected {
    /// The state has changed since the command was decided. The caller must decide again.
    #[error("{about} changed at log index {now}, after it was read at {seen}; try again")]
    Stale {
        /// What changed.
        about: String,
        /// The index that the decision was based on.
        seen: LogIndex,
        /// The index of the conflicting change.
        now: LogIndex,
    },
    /// No `init` yet.
    #[error("the platform is not initialized; run `muster-coordinator init`")]
    NotInitialised,
    /// The object that the command names does not exist.
    #[error("{what} `{name}` does not exist")]
    Unknown {
        /// `host`, `service`, ...
        what: String,
        name: String,
    },
    /// The object to create already exists.
    #[error("{what} `{name}` already exists")]
    Exists {
        /// `host`, `service`, ...
        what: String,
        name: String,
    },
    /// Another operation holds the service.
    #[error(
        "operation {operation} ({kind}) is in progress on `{service}`; see `muster op watch {operation}`"
    )]
    Held { service: Name, operation: OperationId, kind: String },
    /// A join token that cannot be used.
    #[error("this join token {why}; create a new one with `muster token`")]
    Token {
        /// `is not known`, `has expired`, `was used already`, `is for a coordinator`.
        why: String,
    },
    /// A precondition of the command is not met.
    #[error("{why}")]
    Unfit {
        why: String,
        /// The code of that reason; empty from a coordinator of 0.1.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        code: String,
    },
}

impl Rejected {
    /// Its stable code.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Stale { .. } => "stale",
            Self::NotInitialised => "not-initialized",
            Self::Unknown { .. } => "not-found",
            Self::Exists { .. } => "already-exists",
            Self::Held { .. } => "operation-in-progress",
            Self::Token { .. } => "invalid-token",
            Self::Unfit { code, .. } if code.is_empty() => muster_model::reason::UNTYPED,
            Self::Unfit { code, .. } => code,
        }
    }
}
