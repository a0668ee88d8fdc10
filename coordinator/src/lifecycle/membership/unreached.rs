//! Tracks whether peers can connect to this leader. It cannot test that itself: outgoing connections still work after its
//! address has changed, and some hosts cannot reach their own public address.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_consensus::Status;

use crate::cluster::group;

/// Consecutive failures that a peer must report, to rule out occasional packet loss.
const FAILURE_THRESHOLD: u32 = 2;
/// Minimum time between transfers. If only this node can be elected, each transfer merely causes a period without a leader.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(60);

/// The peers' reports that they cannot connect.
#[derive(Debug, Default)]
pub(super) struct Unreached {
    /// Consecutive failures, by the peer's key.
    failing: BTreeMap<String, u32>,
    /// The monotonic time of the last transfer.
    last_transfer: Option<Duration>,
}

impl Unreached {
    /// Records whether a peer can connect. Returns `true` when its failures reach the threshold.
    pub fn record(&mut self, key: &str, can: bool) -> bool {
        if can {
            self.failing.remove(key);
            return false;
        }
        let times = self.failing.entry(key.to_owned()).or_default();
        *times += 1;
        *times == FAILURE_THRESHOLD
    }

    /// Discards the reports; called while this node is not the leader.
    pub fn forget(&mut self) {
        self.failing.clear();
    }

    /// The node to transfer leadership to. `None` unless the peers that cannot connect form a quorum, or if the last
    /// transfer was too recent.
    pub fn transfer_target(&mut self, status: &Status, now: Duration) -> Option<u64> {
        if self.last_transfer.is_some_and(|at| now.saturating_sub(at) < TRANSFER_INTERVAL) {
            return None;
        }
        let sure = |key: &str| self.failing.get(key).is_some_and(|times| *times >= FAILURE_THRESHOLD);
        let failing = status.members.iter().filter(|member| sure(&member.node.key));
        let failing: Vec<u64> = failing.map(|member| member.node.id).collect();
        let next = group::successor(status, &failing)?;
        *self = Self { last_transfer: Some(now), ..Self::default() };
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::group::tests::status;

    /// Reachable voters with the keys `k1`, `k2` and so on. The first is the leader.
    const ALL: [(bool, Option<u64>); 5] = [(true, Some(0)); 5];

    #[test]
    fn leadership_is_transferred_once_a_majority_cannot_connect() {
        let (mut unreached, three, now) = (Unreached::default(), status(&ALL[..3]), Duration::ZERO);
        let confirmed = ["k2", "k3", "k2"].map(|key| unreached.record(key, false));
        assert_eq!((confirmed, unreached.transfer_target(&three, now)), ([false, false, true], None));
        assert!(unreached.record("k3", false));
        assert_eq!(unreached.transfer_target(&status(&ALL), now), None, "two of five agree on nothing");
        assert!(!unreached.record("k2", true));
        assert_eq!(unreached.transfer_target(&three, now), None);
        assert!(!unreached.record("k2", false), "it starts again");
        assert!(unreached.record("k2", false));
        assert_eq!(unreached.transfer_target(&three, now), Some(2));
    }

    #[test]
    fn a_leader_that_was_elected_again_at_once_stays_for_a_while() {
        let (mut unreached, three) = (Unreached::default(), status(&ALL[..3]));
        let report =
            |unreached: &mut Unreached| ["k2", "k2", "k3", "k3"].map(|key| unreached.record(key, false));
        report(&mut unreached);
        assert_eq!(unreached.transfer_target(&three, TRANSFER_INTERVAL), Some(2));
        unreached.forget();
        report(&mut unreached);
        assert_eq!(unreached.transfer_target(&three, TRANSFER_INTERVAL * 2 - Duration::from_secs(1)), None);
        assert_eq!(unreached.transfer_target(&three, TRANSFER_INTERVAL * 2), Some(2));
    }
}
