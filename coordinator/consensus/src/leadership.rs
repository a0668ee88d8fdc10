//! Publishes this node's view of the current leader. Must not start elections.

use std::time::Duration;

use muster_runtime::backoff::Backoff;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::node::Raft;
use crate::types::NodeId;

/// How long a leader may go without a quorum's acknowledgement before it reports no leader, in multiples of
/// `election_max`. An openraft leader steps down only when it learns of another. By then the majority has a new leader,
/// which would consider a host down while its agent stays connected here.
const QUORUM_LOSS_TIMEOUTS: u32 = 5;
/// Polls per `election_max` by a leader without a quorum. Acknowledgements cause no change notification.
const POLLS_PER_TIMEOUT: u32 = 10;
/// The first delay before rereading the metrics: Raft signals a change just before all of it is visible.
const REREAD_DELAY: Duration = Duration::from_millis(1);

/// This node's view of the leadership. A partitioned leader learns late that it was deposed, so code that depends on
/// `am_leader` must act through proposals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    pub term: u64,
    pub am_leader: bool,
}

/// Publishes every leadership change until Raft stops, and the error if it fails.
pub(crate) async fn follow(
    raft: Raft,
    election_max: Duration,
    out: watch::Sender<Leadership>,
    failed: watch::Sender<Option<String>>,
) {
    // Wait on the server metrics only: the full metrics change several times per entry.
    let (metrics, mut changes) = (raft.metrics(), raft.server_metrics());
    let (mut reread, mut closed) = (Backoff::new(REREAD_DELAY, election_max), false);
    // The last time this node needed no acknowledgements: it was not the leader, or was the only voter.
    let mut quorum_needed_since = Instant::now();
    loop {
        let (now, running, left) = {
            let metrics = metrics.borrow_watched();
            let am_leader =
                metrics.state == ServerState::Leader && metrics.current_leader == Some(metrics.id);
            let alone = metrics.membership_config.membership().voter_ids().nth(1).is_none();
            if !am_leader || alone {
                quorum_needed_since = Instant::now();
            }
            let ack_age = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
            let silence = ack_age.unwrap_or(Duration::MAX).min(quorum_needed_since.elapsed());
            let now = Leadership { leader: metrics.current_leader, term: metrics.current_term, am_leader };
            (
                now,
                metrics.running_state.clone(),
                (election_max * QUORUM_LOSS_TIMEOUTS).saturating_sub(silence),
            )
        };
        let partitioned = left.is_zero();
        // The final metrics contain the reason for stopping, unless Raft panicked.
        let running = if closed { running.and(Err(Fatal::Panicked)) } else { running };
        let no_leader = partitioned || running.is_err();
        let now = if no_leader { Leadership { term: now.term, ..Leadership::default() } } else { now };
        out.send_if_modified(|before| std::mem::replace(before, now) != now);
        if let Err(error) = running {
            if error != Fatal::Stopped {
                failed.send_if_modified(|known| {
                    let first = known.is_none();
                    known.get_or_insert_with(|| format!("Raft stopped: {error}"));
                    first
                });
            }
            return;
        }
        let due = if partitioned { election_max / POLLS_PER_TIMEOUT } else { left };
        if let Ok(update) = timeout(reread.next_delay().min(due), changes.changed()).await {
            reread.reset();
            closed = update.is_err();
        }
    }
}
