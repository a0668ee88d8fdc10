//! Finds a leader whose process is gone, so that its successor need not wait for the end of its lease. Must not guess:
//! only a host that answers "nobody listens here" counts, and a pre-vote of a majority decides. Also ends a leadership that was
//! handed over, whatever came of it.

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

/// When something of a leader last arrived here.
#[derive(Clone)]
pub(crate) struct Heard(Arc<Mutex<Instant>>);

impl Heard {
    /// At this moment.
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
struct Followed {
    leader: NodeId,
    endpoint: String,
    vote: Vote,
    /// How many voters with a smaller number could follow it, too.
    before: u32,
}

/// What a node is just now.
enum Standing {
    /// Raft has ended here.
    Over,
    /// A leader, a candidate, a learner.
    Other,
    Follower(Followed),
}

/// Looks until Raft ends. After two heartbeats that did not come it asks the leader's host whether anybody listens.
pub(crate) async fn watch(raft: Raft, heard: Heard, heartbeat: Duration, outdated: watch::Receiver<bool>) {
    let silence = heartbeat * 9 / 4;
    while !*outdated.borrow() {
        sleep(heartbeat / 2).await;
        let followed = match standing(&raft) {
            Standing::Over => return,
            Standing::Other => continue,
            Standing::Follower(followed) => followed,
        };
        if heard.age() < silence || !refused(&followed.endpoint, heartbeat).await {
            continue;
        }
        if succeed(&raft, followed, heartbeat).await.is_none() {
            return;
        }
    }
}

/// A node that cannot apply what was agreed on asks nobody for a vote, and if it leads falls silent, so that another one is
/// elected.
pub(crate) async fn abstain(raft: Raft, mut outdated: watch::Receiver<bool>) {
    if outdated.wait_for(|outdated| *outdated).await.is_ok() {
        raft.runtime_config().elect(false);
        raft.runtime_config().heartbeat(false);
    }
}

/// Ends a leadership that was handed over to `to`. Raft's own leader neither proposes nor asks for votes from then on, until
/// it hears of another one. It may never: nobody could be elected, or whoever was cannot connect to it. So after a while it
/// gives its vote as if it had been asked for it, and is a follower like the others.
pub(crate) async fn resign(raft: Raft, to: NodeId, patience: Duration) {
    let Some(term) = leads_in(&raft) else { return };
    sleep(patience).await;
    if leads_in(&raft) != Some(term) {
        return;
    }
    let last = raft.data_metrics().borrow_watched().last_log.as_ref().map(convert::log_id);
    let vote = WireVote { term: term + 1, node: to, committed: false };
    let asked = VoteMessage { pre: false, vote, last, transfer: true };
    if let Err(error) = raft.vote(convert::to_vote_request(&asked)).await {
        tracing::debug!(%error, "Raft stopped while this node was the leader");
    }
}

/// The term in which this node leads, if it does.
fn leads_in(raft: &Raft) -> Option<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    (metrics.state == ServerState::Leader).then_some(metrics.current_term)
}

/// Gives up the dead leader's lease here, and asks for votes; `None` when Raft has ended. The others find the same by
/// themselves: until they have, they refuse, and no term is used up.
async fn succeed(raft: &Raft, followed: Followed, heartbeat: Duration) -> Option<()> {
    let Followed { leader, vote, before, .. } = followed;
    tracing::info!(leader, "the leader's process is down: nothing is listening at its address");
    // A hand-over to the leader itself: this node only forgets the lease.
    let forget = TransferLeaderRequest::new(vote, leader, None);
    drop(raft.handle_transfer_leader(forget).await.ok()?);
    // One after the other, so that they do not share the votes.
    sleep(heartbeat / 4 + heartbeat / 2 * before).await;
    match standing(raft) {
        Standing::Over => None,
        Standing::Follower(now) if now.vote == vote => raft.trigger().elect(true).await.ok(),
        Standing::Other | Standing::Follower(_) => Some(()),
    }
}

fn standing(raft: &Raft) -> Standing {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    if metrics.running_state.is_err() {
        return Standing::Over;
    }
    let Some(leader) = metrics.current_leader.filter(|leader| *leader != metrics.id) else {
        return Standing::Other;
    };
    if metrics.state != ServerState::Follower {
        return Standing::Other;
    }
    let membership = metrics.membership_config.membership();
    let Some(address) = membership.get_node(&leader) else { return Standing::Other };
    let before = membership.voter_ids().filter(|id| *id != leader && *id < metrics.id).count();
    Standing::Follower(Followed {
        leader,
        endpoint: address.node(leader).endpoint,
        vote: metrics.vote,
        before: u32::try_from(before).unwrap_or(u32::MAX),
    })
}

/// Whether the host answers that nobody listens. A host without power, behind a filter or far away does not answer that.
async fn refused(endpoint: &str, within: Duration) -> bool {
    let tried = timeout(within, net::connect(endpoint, within)).await;
    matches!(tried, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
