//! Tracks whether peers can connect to this leader. It cannot test that itself: outgoing connections still work after its
//! address has changed, and some hosts cannot reach their own public address.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_consensus::Status;

use crate::cluster::group;

/// Consecutive failures that a peer must report, to rule out occasional packet loss.
const SURE: u32 = 2;
/// Minimum time between transfers. If only this node can be elected, each transfer merely causes a period without a leader.
const AGAIN: Duration = Duration::from_secs(60);

/// The peers' reports that they cannot connect.
#[derive(Debug, Default)]
pub(super) struct Unreached {
    /// Consecutive failures, by the peer's key.
    cannot: BTreeMap<String, u32>,
    /// The monotonic time of the last transfer.
    made_way: Option<Duration>,
}

impl Unreached {
    /// Records whether a peer can connect. Returns `true` when its failures reach the threshold.
    pub fn hear(&mut self, key: &str, can: bool) -> bool {
        if can {
            self.cannot.remove(key);
            return false;
        }
        let times = self.cannot.entry(key.to_owned()).or_default();
        *times += 1;
        *times == SURE
    }

    /// Discards the reports; called while this node is not the leader.
    pub fn forget(&mut self) {
        self.cannot.clear();
    }

    /// The node to transfer leadership to. `None` unless the peers that cannot connect form a quorum, or if the last
    /// transfer was too recent.
    pub fn make_way(&mut self, status: &Status, now: Duration) -> Option<u64> {
        if self.made_way.is_some_and(|at| now.saturating_sub(at) < AGAIN) {
            return None;
        }
        let sure = |key: &str| self.cannot.get(key).is_some_and(|times| *times >= SURE);
        let cannot = status.members.iter().filter(|member| sure(&member.node.key));
        let cannot: Vec<u64> = cannot.map(|member| member.node.id).collect();
        let next = group::successor(status, &cannot)?;
        *self = Self { made_way: Some(now), ..Self::default() };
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
    fn a_leader_makes_way_once_a_majority_without_it_is_sure() {
        let (mut unreached, three, now) = (Unreached::default(), status(&ALL[..3]), Duration::ZERO);
        let said = ["k2", "k3", "k2"].map(|key| unreached.hear(key, false));
        assert_eq!((said, unreached.make_way(&three, now)), ([false, false, true], None));
        assert!(unreached.hear("k3", false));
        assert_eq!(unreached.make_way(&status(&ALL), now), None, "two of five agree on nothing");
        assert!(!unreached.hear("k2", true));
        assert_eq!(unreached.make_way(&three, now), None);
        assert!(!unreached.hear("k2", false), "it begins anew");
        assert!(unreached.hear("k2", false));
        assert_eq!(unreached.make_way(&three, now), Some(2));
    }

    #[test]
    fn a_leader_that_was_elected_again_at_once_stays_for_a_while() {
        let (mut unreached, three) = (Unreached::default(), status(&ALL[..3]));
        let say = |unreached: &mut Unreached| ["k2", "k2", "k3", "k3"].map(|key| unreached.hear(key, false));
        say(&mut unreached);
        assert_eq!(unreached.make_way(&three, AGAIN), Some(2));
        unreached.forget();
        say(&mut unreached);
        assert_eq!(unreached.make_way(&three, AGAIN * 2 - Duration::from_secs(1)), None);
        assert_eq!(unreached.make_way(&three, AGAIN * 2), Some(2));
    }
}
