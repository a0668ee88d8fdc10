//! Proposals and reads on the local node. Must not forward them to another node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardReason, LinearizableReadError, RaftError};
use openraft::{Instant as _, ReadPolicy, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::config::{Clock, Timings};
use crate::convert;
use crate::history::WireLogId;
use crate::log::LogStore;
use crate::machine::Machine;
use crate::snapshot::Snapshots;
use crate::stall::{Backlog, Stall};
use crate::state_machine::Check;
use crate::succession::LastContact;
use crate::types::{LogId, NodeId, Payload, Proposal, Types};

/// Largest proposal, bytes.
pub(crate) const PAYLOAD_LIMIT: usize = 2 << 20;

pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// A committed and applied proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub index: u64,
    /// What [`StateMachine::apply`](crate::StateMachine::apply) returned.
    pub reply: Vec<u8>,
}

#[derive(Debug)]
pub(crate) enum ProposeRefusal {
    /// Contains the leader, if one is known.
    NotLeader(Option<NodeId>),
    Unknown,
    DiskFull,
    TooLarge,
    Unreadable,
    Stopped,
}

#[derive(Debug)]
pub(crate) enum ReadRefusal {
    NotLeader(Option<NodeId>),
    NoQuorum,
    Stopped,
}

pub(crate) struct Core {
    pub id: NodeId,
    pub platform: String,
    pub timings: Timings,
    pub raft: Raft,
    pub log: LogStore,
    pub snapshots: Arc<Snapshots>,
    pub applied: watch::Receiver<u64>,
    pub clock: Clock,
    pub check: Check,
    pub check_snapshot: Check,
    pub heard: LastContact,
    /// The leader's [`Self::silences`] at the last read that this node forwarded.
    pub leader_silences: watch::Sender<BTreeMap<NodeId, Duration>>,
    pub backlog: Backlog,
    /// The leader's stall at the last read that it confirmed for this node.
    pub leader_stall: watch::Sender<Option<Stall>>,
}

impl Core {
    /// How long this node's log has had entries without applying one.
    pub fn backlog_age(&self) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        self.backlog.waited(metrics.current_term, *self.applied.borrow(), metrics.last_log_index.unwrap_or(0))
    }

    /// Why this node, as the leader, commits nothing.
    pub fn stall(&self) -> Option<Stall> {
        Stall::of(self.log.is_full(), self.backlog_age())
    }

    /// The time since each member last responded to this node, if it is the leader.
    pub fn silences(&self) -> BTreeMap<NodeId, Duration> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let responses = metrics.heartbeat.iter().flatten();
        responses.filter_map(|(id, at)| Some((*id, at.as_ref()?.elapsed()))).collect()
    }

    /// Whether this node is the leader and has applied an entry of its own term. If so, it has applied everything
    /// acknowledged so far, unless it was deposed, in which case it can no longer commit.
    pub fn is_ready_leader(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let own = |id: &LogId| (id.leader_id.term, id.leader_id.node_id) == (metrics.current_term, self.id);
        metrics.state == ServerState::Leader && metrics.last_applied.as_ref().is_some_and(own)
    }

    /// Waits until [`Self::is_ready_leader`] is true or Raft has stopped.
    pub async fn wait_to_lead(&self) {
        let mut metrics = self.raft.metrics();
        while !self.is_ready_leader() && metrics.changed().await.is_ok() {}
    }

    /// Proposes if this node is the leader.
    pub async fn propose_here(&self, payload: Bytes, wait: Duration) -> Result<Applied, ProposeRefusal> {
        if payload.len() > PAYLOAD_LIMIT {
            return Err(ProposeRefusal::TooLarge);
        }
        if !self.raft.is_leader() {
            return Err(ProposeRefusal::NotLeader(self.leader_hint()));
        }
        if !(self.check)(&payload) {
            return Err(ProposeRefusal::Unreadable);
        }
        // Check for space first: an entry cannot be rejected once it is in the log.
        if !self.log.admits(payload.len() as u64 + 64) {
            return Err(ProposeRefusal::DiskFull);
        }
        // The wait of this entry starts now, unless earlier ones are still waiting.
        self.backlog_age();
        let proposal = Proposal { at_ms: (self.clock)(), payload: Payload(payload) };
        let Ok(written) = timeout(wait, self.raft.client_write(proposal)).await else {
            return Err(ProposeRefusal::Unknown);
        };
        match written {
            Ok(written) => Ok(Applied { index: written.log_id.index, reply: written.data.0.into() }),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                // During a transfer the target is not a leader yet.
                let known = forward.reason == ForwardReason::NotLeader;
                Err(ProposeRefusal::NotLeader(forward.leader_id.filter(|_| known)))
            }
            Err(RaftError::APIError(_)) => Err(ProposeRefusal::Unknown),
            Err(RaftError::Fatal(_)) => Err(ProposeRefusal::Stopped),
        }
    }

    /// Confirms leadership with a quorum; everything acknowledged before is at or below the index.
    pub async fn read_index_here(&self, wait: Duration) -> Result<u64, ReadRefusal> {
        let request = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout(wait, request).await {
            Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                let known = forward.reason == ForwardReason::NotLeader;
                Err(ReadRefusal::NotLeader(forward.leader_id.filter(|_| known)))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                Err(ReadRefusal::NoQuorum)
            }
            Ok(Err(RaftError::Fatal(_))) => Err(ReadRefusal::Stopped),
        }
    }

    /// Waits until this node has applied the index; false when the deadline passes first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|applied| *applied >= index);
        matches!(timeout_at(deadline, reached).await, Ok(Ok(_)))
    }

    pub fn leader_hint(&self) -> Option<NodeId> {
        self.raft.server_metrics().borrow_watched().current_leader.filter(|leader| *leader != self.id)
    }

    pub fn committed(&self) -> Option<WireLogId> {
        self.raft.data_metrics().borrow_watched().local_committed.as_ref().map(convert::log_id)
    }
}
