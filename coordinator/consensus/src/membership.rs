//! Changes of the membership and of the leader, and the view of both. Must not pick members.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, InitializeError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Instant as _};
use tokio::time::{Instant, timeout, timeout_at};

use crate::consensus::Consensus;
use crate::error::ChangeError;
use crate::succession;
use crate::types::{Address, Node, NodeId, Types};

/// Space asked for before a change of the membership.
const CHANGE_BYTES: u64 = 64 << 10;
/// Silence of a voter, in longest waits for an election, after which another one leads if there is a choice.
const SILENCES: u32 = 3;

/// One node of the membership as the asked node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub node: Node,
    pub voter: bool,
    /// Last log index known to be on that node; only the leader knows.
    pub matched: Option<u64>,
    /// How long ago it answered; only the leader knows, and only of others.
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
    /// There is no space for more log: entries are refused here, at once or soon, until there is.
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

    /// Adds a node that gets the log but has no vote. It need not run yet.
    ///
    /// # Errors
    /// See [`ChangeError`]; only the leader can.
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

    /// Gives learners a vote.
    ///
    /// # Errors
    /// See [`ChangeError`]; only the leader can.
    pub async fn promote(
        &self,
        ids: impl IntoIterator<Item = NodeId>,
        within: Duration,
    ) -> Result<(), ChangeError> {
        let ids: BTreeSet<NodeId> = ids.into_iter().collect();
        self.change(within, self.core.raft.change_membership(ChangeMembers::AddVoterIds(ids), true)).await
    }

    /// Takes a node out, whether voter or learner. The node itself is not told: stop it.
    ///
    /// # Errors
    /// See [`ChangeError`]; only the leader can, and not itself: it hands leadership over first.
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

    /// Whether a change of the votes has only its first step behind it: decisions then take a majority of before and one
    /// of after.
    pub fn is_half_changed(&self) -> bool {
        let metrics = self.core.raft.metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Does the second step of a change whose leader was lost after the first.
    ///
    /// # Errors
    /// See [`ChangeError`]; only the leader can.
    pub async fn finish_change(&self, within: Duration) -> Result<(), ChangeError> {
        let nobody_more = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change(within, self.core.raft.change_membership(nobody_more, false)).await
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
                // It was the leader a moment ago, and the first of two steps may have been done.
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

    /// Hands leadership to `to`, or to the voter that has most of the log among those that answer, and waits for
    /// the new leader, which is returned.
    ///
    /// # Errors
    /// See [`ChangeError`]; only the leader can, and only with another voter.
    pub async fn transfer_leader(&self, to: Option<NodeId>, within: Duration) -> Result<NodeId, ChangeError> {
        let deadline = Instant::now() + within;
        let status = self.status();
        if !status.am_leader {
            return Err(ChangeError::NotLeader { leader: self.core.leader_hint() });
        }
        let target = successor(&status, to, self.core.timings.election_max * SILENCES).ok_or_else(|| {
            ChangeError::Refused("there is no other voter to transfer leadership to".into())
        })?;
        self.core.raft.trigger().transfer_leader(target).await.map_err(|_| ChangeError::Stopped)?;
        // A task of its own: whoever asked may not wait until the end.
        self.spawn(succession::resign(self.core.raft.clone(), target, self.core.timings.append()));
        let mut leadership = self.leadership.clone();
        let changed = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != self.core.id));
        match timeout_at(deadline, changed).await {
            Ok(Ok(now)) => now.leader.ok_or(ChangeError::Unknown),
            Ok(Err(_)) => Err(ChangeError::Stopped),
            Err(_) => Err(ChangeError::Unknown),
        }
    }

    /// What this node knows now; not confirmed with anybody.
    pub fn status(&self) -> Status {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        let matched = |id: &NodeId| {
            let replicated = metrics.replication.as_ref()?.get(id)?.as_ref()?;
            Some(replicated.index)
        };
        let heard = |id: &NodeId| {
            let at = (*metrics.heartbeat.as_ref()?.get(id)?)?;
            Some(at.elapsed())
        };
        let members = membership
            .nodes()
            .map(|(id, address)| Member {
                node: address.node(*id),
                voter: voters.contains(id),
                matched: matched(id),
                heard: heard(id),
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

/// Who leads next. One that died keeps what it had of the log, which is all of it while nothing is written.
pub(crate) fn successor(status: &Status, to: Option<NodeId>, silence: Duration) -> Option<NodeId> {
    let others = status.members.iter().filter(|member| member.voter && member.node.id != status.node);
    let meant = others.filter(|member| to.is_none_or(|to| to == member.node.id));
    let answers = |member: &Member| member.heard.is_some_and(|ago| ago < silence);
    meant.max_by_key(|member| (answers(member), member.matched)).map(|member| member.node.id)
}
