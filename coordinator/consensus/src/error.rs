//! The crate's public error types. Must not expose openraft.

use std::io;

use crate::types::NodeId;

/// Recovery instructions for a corrupt or missing log.
const RECOVERY_HINT: &str = "If other coordinators are running, remove this one with `muster coordinator remove`, move its \
     directory away and join again. If it is the only one, run `muster-coordinator snapshots`, then \
     `muster-coordinator restore --older --from SNAPSHOT`. Never delete the directory: it contains the \
     snapshots and the encryption key for all secrets";

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{file} is corrupt at offset {offset}: {what}. {RECOVERY_HINT}")]
    Corrupt { file: String, offset: u64, what: String },
    #[error(
        "node {node} was already a member of platform {platform}, but {dir} contains no log: it may have \
         voted and must not vote again. {RECOVERY_HINT}"
    )]
    LogLost { node: NodeId, platform: String, dir: String },
    #[error("{file} belongs to {found}, but this is {expected}")]
    Foreign { file: String, found: String, expected: String },
    #[error("log directory: {0}")]
    Io(#[from] io::Error),
    #[error("settings: {0}")]
    Config(String),
    #[error("starting Raft: {0}")]
    Raft(String),
}

/// Why a proposal has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal is definitely not in the log.
    #[error("timed out waiting for a leader to accept the change")]
    NoLeader,
    /// The proposal may or may not take effect; retry it with the same client ID and serial.
    #[error("the change was not confirmed and may or may not have been committed")]
    Unknown,
    /// The proposal is definitely not in the log.
    #[error("the leader's disk is full")]
    DiskFull,
    #[error("the proposal is larger than {limit} bytes")]
    TooLarge { limit: usize },
    /// The proposal is definitely not in the log.
    #[error(
        "the leading coordinator runs an older version that does not support this change: upgrade it, then \
         try again"
    )]
    Unreadable,
    /// This node stopped; see [`Consensus::failed`](crate::Consensus::failed).
    #[error("this node has stopped")]
    Stopped,
}

/// Why a linearizable read is not possible now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("timed out waiting for a leader with a quorum")]
    NoLeader,
    /// The read index is known but this node did not apply it in time.
    #[error("timed out waiting for this node to catch up to index {index}")]
    Behind { index: u64 },
    #[error("this node has stopped")]
    Stopped,
}

/// Why a change of the membership or of the leader failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("this node is not the leader")]
    NotLeader { leader: Option<NodeId> },
    #[error("another membership change is in progress")]
    Busy,
    #[error("refused: {0}")]
    Refused(String),
    #[error("the leader's disk is full")]
    DiskFull,
    /// The change may or may not take effect; check the status before retrying.
    #[error("timed out waiting for confirmation")]
    Unknown,
    #[error("this node has stopped")]
    Stopped,
}
