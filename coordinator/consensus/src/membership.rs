//! Membership changes, leadership transfer and group status. Must not choose the members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::time::{Instant, timeout, timeout_at};

use crate::consensus::Consensus;
use crate::error::ChangeError;
use crate::succession;
use crate::types::{Address, Node, NodeId, Types};

/// The free log space required for a membership change.
const CHANGE_BYTES: u64 = 64 << 10;
/// A voter that is silent for this many times `election_max` is the last choice for a leadership transfer.
const UNRESPONSIVE_TIMEOUTS: u32 = 3;

/// A member of the group, as seen by the local node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub node: Node,
    pub voter: bool,
    /// Last log index known to be on that node; only the leader knows.
    pub matched: Option<u64>,
    /// The time since its last response. Known only to the leader, and only for other nodes.
    pub heard: Option<Duration>,
}

/// What one node knows about itself and the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub node: NodeId,
    pub leader: Option<NodeId>,
    pub term: u64,
    pub am_leader: bool,
    pub last_log: u64,
    pub applied: u64,
    /// Last index in the newest snapshot, 0 when there is none.
    pub snapshot: u64,
    /// The log cannot grow. This node rejects entries, now or soon, until space is freed.
    pub disk_full: bool,
    pub members: Vec<Member>,
}

type Written = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

impl Consensus {
    /// Makes this node the first and only member of a new platform.
    ///
    /// # Errors
    /// `Refused` when it is a member already.
    pub async fn initialize(&self, node: Node) -> Result<(), ChangeError> {
        let members = std::collections::BTreeMap::from([(node.id, Address::from(node))]);
        match self.core.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                Err(ChangeError::Refused("this node is already initialized".into()))
            }
            Err(RaftError::APIError(error)) => Err(ChangeError::Refused(error.to_string())),
            Err(RaftError::Fatal(_)) => Err(ChangeError::Stopped),
        }
    }

    /// Adds a node that replicates the log but does not vote. It need not be running yet.
    ///
    /// # Errors
    /// See [`ChangeError`]. Leader only.
    pub async fn add_learner(&self, node: Node, within: Duration) -> Result<(), ChangeError> {
        if let Some(known) = self.node(node.id)
            && known != node
        {
            return Err(ChangeError::Refused(format!(
                "node {} is already registered at {}",
                known.id, known.endpoint
            )));
        }
        let id = node.id;
        self.change(within, self.core.raft.add_learner(id, node.into(), false)).await
    }

    /// Promotes learners to voters.
    ///
    /// # Errors
    /// See [`ChangeError`]. Leader only.
    pub async fn promote(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
        within: Duration,
    ) -> Result<(), ChangeError> {
        let ids: BTreeSet<NodeId> = ids.into_iter().collect();
        self.change(within, self.core.raft.change_membership(ChangeMembers::AddVoterIds(ids), true)).await
    }

    /// Removes a voter or learner. The removed node is not notified, and must be stopped separately.
    ///
    /// # Errors
    /// See [`ChangeError`]. Leader only; to be removed itself, the leader must first transfer leadership.
    pub async fn remove(&self, id: NodeId, within: Duration) -> Result<(), ChangeError> {
        if id == self.core.id {
            return Err(ChangeError::Refused(
                "the leader cannot remove itself: transfer leadership first".into(),
            ));
        }
        let status = self.status();
        let Some(member) = status.members.iter().find(|member| member.node.id == id) else {
            return Err(ChangeError::Refused(format!("there is no node {id}")));
        };
        let change = if member.voter {
            ChangeMembers::RemoveVoters(BTreeSet::from([id]))
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([id]))
        };
        self.change(within, self.core.raft.change_membership(change, false)).await
    }

    /// Whether the group is in joint consensus, where commits need a majority of both the old and the new voters.
    pub fn is_half_changed(&self) -> bool {
        let metrics = self.core.raft.metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Leaves joint consensus, completing a change whose leader failed after the first step.
    ///
    /// # Errors
    /// See [`ChangeError`]. Leader only.
    pub async fn finish_change(&self, within: Duration) -> Result<(), ChangeError> {
        let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change(within, self.core.raft.change_membership(no_change, false)).await
    }

    async fn change(&self, within: Duration, work: impl Future<Output = Written>) -> Result<(), ChangeError> {
        if !self.core.raft.is_leader() {
            return Err(ChangeError::NotLeader { leader: self.core.leader_hint() });
        }
        if !self.core.log.admits(CHANGE_BYTES) {
            return Err(ChangeError::DiskFull);
        }
        match timeout(within, work).await {
            Err(_) => Err(ChangeError::Unknown),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::Fatal(_))) => Err(ChangeError::Stopped),
            Ok(Err(RaftError::APIError(error))) => Err(match error {
                // Leadership was just lost, and the joint configuration may already be committed.
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_) => {
                    ChangeError::Unknown
                }
                ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
                ) => ChangeError::Busy,
                other => ChangeError::Refused(other.to_string()),
            }),
        }
    }

    /// Transfers leadership to `to`, or by default to the responsive voter with the longest log. Waits for the new
    /// leader and returns it.
    ///
    /// # Errors
    /// See [`ChangeError`]. Leader only; requires another voter.
    pub async fn transfer_leader(&self, to: Option<NodeId>, within: Duration) -> Result<NodeId, ChangeError> {
        let deadline = Instant::now() + within;
        let status = self.status();
        if !status.am_leader {
            return Err(ChangeError::NotLeader { leader: self.core.leader_hint() });
        }
        let target = successor(&status, to, self.core.timings.election_max * UNRESPONSIVE_TIMEOUTS)
            .ok_or_else(|| {
                ChangeError::Refused("there is no other voter to transfer leadership to".into())
            })?;
        self.core.raft.trigger().transfer_leader(target).await.map_err(|_| ChangeError::Stopped)?;
        // Spawned separately, because the caller may be cancelled or time out first.
        self.spawn(succession::resign(self.core.raft.clone(), target, self.core.timings.append()));
        let mut leadership = self.leadership.clone();
        let changed = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != self.core.id));
        match timeout_at(deadline, changed).await {
            Ok(Ok(now)) => now.leader.ok_or(ChangeError::Unknown),
            Ok(Err(_)) => Err(ChangeError::Stopped),
            Err(_) => Err(ChangeError::Unknown),
        }
    }

    /// The time since each member had last responded to the leader, as of this follower's last linearizable read.
    /// Empty if the leader did not report it.
    pub fn leader_silences(&self) -> BTreeMap<NodeId, Duration> {
        self.core.leader_silences.borrow().clone()
    }

    /// The local view of the group, not confirmed by a quorum.
    pub fn status(&self) -> Status {
        let silences = self.core.silences();
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let matched = |id: &NodeId| {
            let replicated = metrics.replication.as_ref()?.get(id)?.as_ref()?;
            Some(replicated.index)
        };
        let members = membership
            .nodes()
            .map(|(id, address)| Member {
                node: address.node(*id),
                voter: voters.contains(id),
                matched: matched(id),
                heard: silences.get(id).copied(),
            })
            .collect();
        let leadership = *self.leadership.borrow();
        Status {
            node: self.core.id,
            leader: leadership.leader,
            term: leadership.term,
            am_leader: leadership.am_leader,
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: *self.core.applied.borrow(),
            snapshot: metrics.snapshot.as_ref().map_or(0, |id| id.index),
            disk_full: self.core.log.short_of_space(),
            members,
        }
    }
}

/// Chooses the target of a leadership transfer. Responsiveness ranks above log position, because a dead voter appears
/// fully caught up as long as nothing is written.
pub(crate) fn successor(status: &Status, to: Option<NodeId>, silence: Duration) -> Option<NodeId> {
    let others = status.members.iter().filter(|member| member.voter && member.node.id != status.node);
    let candidates = others.filter(|member| to.is_none_or(|to| to == member.node.id));
    let responsive = |member: &Member| member.heard.is_some_and(|ago| ago < silence);
    candidates.max_by_key(|member| (responsive(member), member.matched)).map(|member| member.node.id)
}
