//! When this coordinator last had a current state, and which agents have contacted it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_consensus::{Consensus, ReadError};
use muster_core::state::State;
use muster_model::ids::HostId;
use muster_model::time::Millis;
use muster_model::view::{StaleCause, Staleness};

use crate::shared::Parts;

/// An agent without a leader tries every coordinator within this time.
const CONTACT: Duration = Duration::from_secs(12);

/// Clones share their records. All times are monotonic.
#[derive(Clone, Default)]
pub struct Quorum(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    confirmed: Option<Duration>,
    /// The start of the first read that failed after `confirmed`.
    lost: Option<Duration>,
    agents: BTreeMap<HostId, Duration>,
}

impl Quorum {
    fn records(&self) -> MutexGuard<'_, Records> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that an agent requested a session.
    pub fn contacted_by(&self, host: &HostId, now: Duration) {
        self.records().agents.insert(host.clone(), now);
    }
}

/// The current state, or the last known one if no quorum confirms it in time or the leader cannot commit.
pub async fn read(parts: &Parts, within: Duration) -> (Arc<State>, Option<Staleness>) {
    let outcome = parts.consensus.linearizable(within).await;
    after_read(parts, outcome.err().as_ref(), within)
}

/// The same after a linearizable read that took up to `within`, and ended with this error or succeeded.
pub fn after_read(
    parts: &Parts,
    error: Option<&ReadError>,
    within: Duration,
) -> (Arc<State>, Option<Staleness>) {
    let has_leader = matches!(error, None | Some(ReadError::Behind { .. }));
    let stall = parts.consensus.leader_stall().filter(|_| has_leader);
    let (state, now) = (parts.replica.state(), parts.clock.monotonic());
    let mut records = parts.quorum.records();
    if error.is_none() && stall.is_none() {
        (records.confirmed, records.lost) = (Some(now), None);
        return (state, None);
    }
    // The time for which this process was suspended does not count as waiting.
    let start = now.saturating_sub(within).max(records.confirmed.unwrap_or_default());
    let lost = *records.lost.get_or_insert(start);
    let heartbeats = parts.sessions.heartbeats();
    let reachable = state.hosts.iter().filter(|(id, _)| {
        let last = records.agents.get(id).copied().max(heartbeats.get(id).map(|heartbeat| heartbeat.at));
        last.is_some_and(|at| at > lost && now.saturating_sub(at) < CONTACT)
    });
    // After a restart, only the time of the last entry is known.
    let since_entry = parts.time.now().since(state.at);
    // Reads are still confirmed at the start of a stall.
    let backlog = stall.map(|stall| stall.waited).unwrap_or_default();
    let since_confirmed = records.confirmed.map(|at| now.saturating_sub(at).max(backlog));
    let stale = Staleness {
        coordinator: endpoint(&parts.consensus, Some(parts.consensus.status().node)).unwrap_or_default(),
        age_ms: since_confirmed.map_or(since_entry, |age| since_entry.min(age.into())),
        cause: match stall {
            Some(_) => StaleCause::CannotCommit,
            None if has_leader => StaleCause::Behind,
            None => StaleCause::NoQuorum,
        },
        full_disks: full_disks(&parts.consensus, stall.is_some_and(|stall| stall.disk_full)),
        waited_ms: Millis::from(now.saturating_sub(lost)),
        reachable_hosts: reachable.map(|(_, host)| host.name.clone()).collect(),
    };
    (state, Some(stale))
}

fn endpoint(consensus: &Consensus, node: Option<u64>) -> Option<String> {
    let members = consensus.status().members;
    members.into_iter().find(|member| Some(member.node.id) == node).map(|member| member.node.endpoint)
}

/// Those of this coordinator and the leader whose disks are full.
fn full_disks(consensus: &Consensus, is_leader_full: bool) -> Vec<String> {
    let status = consensus.status();
    let own = (status.disk_full || consensus.is_log_full()).then_some(status.node);
    let leader = status.leader.filter(|leader| is_leader_full && own != Some(*leader));
    [own, leader].into_iter().filter_map(|node| endpoint(consensus, node)).collect()
}
