//! Proposes a command to Raft and waits for its result. All state changes pass through here.

use std::time::Duration;

use muster_consensus::{Applied, Consensus, ProposeError};
use muster_core::state::command::{Command, Rejected, Reply};
use muster_core::state::downgrade::for_format;
use muster_core::state::format::encode_command;

use crate::cluster::replica::{Outcome, Replica};

/// Longest wait for one entry.
pub const WITHIN: Duration = Duration::from_secs(8);

/// Why a change did not happen, or may not have.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The entry was agreed on and had no effect.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// It was not agreed on, or that is not known.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The reply cannot be read: another version leads.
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
    /// Through this node.
    #[must_use]
    pub const fn new(consensus: Consensus, replica: Replica) -> Self {
        Self { consensus, replica }
    }

    /// Agrees on a command and applies it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn propose(&self, command: &Command) -> Result<Reply, ChangeError> {
        answer(&self.consensus.propose(self.entry(command), WITHIN).await?)
    }

    /// The same, but only if this node leads and knows everything that was acknowledged before; `None` means
    /// that it does not, and nothing was proposed.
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
