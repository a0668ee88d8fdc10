//! Detects that the leader's process has exited, so that an election need not wait for its lease to expire. Only a
//! refused connection counts as evidence, and a majority must agree in a pre-vote. Also makes a leader step down after
//! a leadership transfer, whether or not the transfer succeeded.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_runtime::net;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::convert;
use crate::history::{VoteMessage, WireVote};
use crate::node::Raft;
use crate::types::{NodeId, Vote};

/// The time of the last append or heartbeat from a leader.
#[derive(Clone)]
pub(crate) struct LastContact(Arc<Mutex<Instant>>);

impl LastContact {
    pub fn now() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    pub fn note(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn age(&self) -> Duration {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }
}

/// The leader that this node follows.
struct FollowedLeader {
    leader: NodeId,
    endpoint: String,
    vote: Vote,
    /// The number of voters with a lower ID, excluding the leader. They stand for election first.
    rank: u32,
}

/// This node's current Raft role.
enum Role {
    /// Raft has stopped.
    Stopped,
    /// A leader, candidate or learner, or a follower without a known leader.
    Other,
    Follower(FollowedLeader),
}

/// Monitors the leader until Raft stops or this node is outdated. Probes its port after two missed heartbeats.
pub(crate) async fn watch(
    raft: Raft,
    heard: LastContact,
    heartbeat: Duration,
    outdated: watch::Receiver<bool>,
) {
    let silence = heartbeat * 9 / 4;
    while !*outdated.borrow() {
        sleep(silence.checked_sub(heard.age()).filter(|left| !left.is_zero()).unwrap_or(heartbeat / 2)).await;
        let followed = match current_role(&raft) {
            Role::Stopped => return,
            // A leader that is heard from now is not silent for another `silence`.
            Role::Other => {
                sleep(heartbeat * 3 / 2).await;
                continue;
            }
            Role::Follower(followed) => followed,
        };
        if heard.age() < silence || !refused(&followed.endpoint, heartbeat).await {
            continue;
        }
        if start_election(&raft, followed, heartbeat).await.is_none() {
            return;
        }
    }
}

/// Disables elections and heartbeats once this node cannot apply a committed entry, so that another node is elected.
pub(crate) async fn abstain(raft: Raft, mut outdated: watch::Receiver<bool>) {
    if outdated.wait_for(|outdated| *outdated).await.is_ok() {
        raft.runtime_config().elect(false);
        raft.runtime_config().heartbeat(false);
    }
}

/// Steps down if this node is still the leader `grace` after a transfer to `to`. After a transfer, an openraft leader
/// proposes nothing until it learns of a new leader or stands for election again. It learns of none if the election fails
/// or the winner cannot connect to it. This function therefore submits a vote request on behalf of `to`, which turns
/// this node into a follower.
pub(crate) async fn resign(raft: Raft, to: NodeId, grace: Duration) {
    let Some(term) = leader_term(&raft) else { return };
    sleep(grace).await;
    if leader_term(&raft) != Some(term) {
        return;
    }
    let last = raft.data_metrics().borrow_watched().last_log.as_ref().map(convert::log_id);
    let vote = WireVote { term: term + 1, node: to, committed: false };
    let request = VoteMessage { pre: false, vote, last, transfer: true };
    let current = raft.metrics().borrow_watched().vote;
    if let Err(error) = raft.vote(convert::to_vote_request(&request, current)).await {
        tracing::debug!(%error, "Raft stopped while this node was the leader");
    }
}

/// The current term, if this node is the leader.
fn leader_term(raft: &Raft) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then_some(metrics.current_term)
}

/// Discards the dead leader's lease and starts a pre-vote; `None` if Raft has stopped. Each other follower rejects the
/// pre-vote until it has detected the failure itself, and a rejected pre-vote does not increase the term.
async fn start_election(raft: &Raft, followed: FollowedLeader, heartbeat: Duration) -> Option<()> {
    let FollowedLeader { leader, vote, rank, .. } = followed;
    tracing::info!(leader, "the leader's process is down: nothing is listening at its address");
    // A transfer from the leader to itself has only one effect here: it clears the lease.
    let forget = TransferLeaderRequest::new(vote, leader, None);
    drop(raft.handle_transfer_leader(forget).await.ok()?);
    // Stagger the candidates to avoid a split vote.
    sleep(heartbeat / 4 + heartbeat / 2 * rank).await;
    match current_role(raft) {
        Role::Stopped => None,
        Role::Follower(now) if now.vote == vote => raft.trigger().elect(true).await.ok(),
        Role::Other | Role::Follower(_) => Some(()),
    }
}

fn current_role(raft: &Raft) -> Role {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.running_state.is_err() {
        return Role::Stopped;
    }
    let Some(leader) = metrics.current_leader.filter(|leader| *leader != metrics.id) else {
        return Role::Other;
    };
    if metrics.state != ServerState::Follower {
        return Role::Other;
    }
    let membership = metrics.membership_config.membership();
    let Some(address) = membership.get_node(&leader) else { return Role::Other };
    let rank = membership.voter_ids().filter(|id| *id != leader && *id < metrics.id).count();
    Role::Follower(FollowedLeader {
        leader,
        endpoint: address.node(leader).endpoint,
        vote: metrics.vote,
        rank: u32::try_from(rank).unwrap_or(u32::MAX),
    })
}

/// Whether the host refuses the connection. A timeout, as with a powered-off, filtered or slow host, does not count.
async fn refused(endpoint: &str, within: Duration) -> bool {
    let tried = timeout(within, net::connect(endpoint, within)).await;
    matches!(tried, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
