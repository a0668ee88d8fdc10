//! Proposes a command to Raft and waits for its result. All state changes pass through here.

use std::time::Duration;

use muster_consensus::{Applied, Consensus, ProposeError};
use muster_core::state::command::{Command, Rejected, Reply};
use muster_core::state::downgrade::for_format;
use muster_core::state::format::encode_command;

use crate::cluster::replica::{Outcome, Replica};

/// Timeout of one proposal.
pub const WITHIN: Duration = Duration::from_secs(8);

/// Why a change failed, or has an unknown outcome.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The entry was committed, but the state machine rejected it.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// The entry was not committed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The reply cannot be decoded, because the leader runs another version.
    #[error("cannot decode the leader's response: {0}")]
    Answer(String),
}

/// Proposes commands on any node; followers forward.
#[derive(Clone)]
pub struct Proposer {
    consensus: Consensus,
    replica: Replica,
}

impl Proposer {
    #[must_use]
    pub const fn new(consensus: Consensus, replica: Replica) -> Self {
        Self { consensus, replica }
    }

    /// Commits a command and returns the result of applying it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn propose(&self, command: &Command) -> Result<Reply, ChangeError> {
        answer(&self.consensus.propose(self.entry(command), WITHIN).await?)
    }

    /// Like [`Self::propose`], but never forwards. Returns `None` without proposing, unless this node is the leader and has
    /// applied all acknowledged entries.
    pub async fn propose_as_leader(&self, command: &Command) -> Option<Result<Reply, ChangeError>> {
        let applied = self.consensus.propose_as_leader(self.entry(command), WITHIN).await?;
        Some(applied.map_err(ChangeError::from).and_then(|applied| answer(&applied)))
    }

    /// The log entry, in a form that every coordinator of the group reads. It has no spare capacity, because the log bounds
    /// its memory by the entries' lengths.
    fn entry(&self, command: &Command) -> Box<[u8]> {
        encode_command(&for_format(command, self.replica.state().format)).into_boxed_slice()
    }
}

fn answer(applied: &Applied) -> Result<Reply, ChangeError> {
    let outcome = serde_json::from_slice(&applied.reply);
    match outcome.map_err(|error| ChangeError::Answer(error.to_string()))? {
        Outcome::Done(reply) => Ok(reply),
        Outcome::Rejected(rejected) => Err(rejected.into()),
    }
}
