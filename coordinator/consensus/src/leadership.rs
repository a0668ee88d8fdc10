//! Who leads, for those who act on it. Must not elect anybody.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::node::Raft;
use crate::types::NodeId;

/// Longest silence of a majority, in longest waits for an election. Raft's own leader stays one until it hears of another. But
/// those who still hear each other have a new one by then, which takes every host for dead whose agent is kept here.
const SILENCES: u32 = 5;
/// Looks within the longest wait for an election: a leader that hears nobody has no news.
const LOOKS: u32 = 10;
/// Raft tells of a change a moment before all of it can be read.
const MOMENT: Duration = Duration::from_millis(1);

/// What this node believes; a leader that is cut off learns late that it is none any more, so
/// whoever acts on `am_leader` must act through proposals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    pub term: u64,
    pub am_leader: bool,
}

/// Publishes every change until Raft ends, and the reason if it ends by a failure.
pub(crate) async fn follow(
    raft: Raft,
    election_max: Duration,
    out: watch::Sender<Leadership>,
    failed: watch::Sender<Option<String>>,
) {
    // All metrics are written anew at each step of Raft, several times an entry: waiting for them would wake
    // this task as often.
    let (metrics, mut changes) = (raft.metrics(), raft.server_metrics());
    let (mut changed, mut over) = (false, false);
    // The last moment in which this node did not need others to lead.
    let mut free = Instant::now();
    loop {
        let (now, running, cut_off) = {
            let metrics = metrics.borrow_watched();
            let am_leader =
                metrics.state == ServerState::Leader && metrics.current_leader == Some(metrics.id);
            let alone = metrics.membership_config.membership().voter_ids().nth(1).is_none();
            if !am_leader || alone {
                free = Instant::now();
            }
            let answered = metrics.last_quorum_acked.as_ref().map(|at| at.elapsed());
            let silence = answered.unwrap_or(Duration::MAX).min(free.elapsed());
            let now = Leadership { leader: metrics.current_leader, term: metrics.current_term, am_leader };
            (now, metrics.running_state.clone(), silence >= election_max * SILENCES)
        };
        // Its last metrics say why Raft ended, unless it panicked.
        let running = if over { running.and(Err(Fatal::Panicked)) } else { running };
        let nobody = cut_off || running.is_err();
        let now = if nobody { Leadership { term: now.term, ..Leadership::default() } } else { now };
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
        let news = timeout(if changed { MOMENT } else { election_max / LOOKS }, changes.changed()).await;
        (changed, over) = (news.is_ok(), matches!(news, Ok(Err(_))));
    }
}
