//! When this coordinator last reached a quorum, and which agents have contacted it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_consensus::Consensus;
use muster_core::state::State;
use muster_model::ids::HostId;
use muster_model::time::Millis;
use muster_model::view::Staleness;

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

/// The current state, or the last known one if no quorum confirms it in time.
pub async fn read(parts: &Parts, within: Duration) -> (Arc<State>, Option<Staleness>) {
    let is_current = parts.consensus.linearizable(within).await.is_ok();
    let (state, now) = (parts.replica.state(), parts.clock.monotonic());
    let mut records = parts.quorum.records();
    if is_current {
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
    let stale = Staleness {
        coordinator: own_endpoint(&parts.consensus),
        age_ms: records.confirmed.map_or(since_entry, |at| since_entry.min(now.saturating_sub(at).into())),
        waited_ms: Millis::from(now.saturating_sub(lost)),
        reachable_hosts: reachable.map(|(_, host)| host.name.clone()).collect(),
    };
    (state, Some(stale))
}

fn own_endpoint(consensus: &Consensus) -> String {
    let status = consensus.status();
    status
        .members
        .into_iter()
        .find(|member| member.node.id == status.node)
        .map(|member| member.node.endpoint)
        .unwrap_or_default()
}
