//! Whether the others can connect to this coordinator while it leads. It cannot find out alone: if its host
//! got another address it reaches them as before, and some hosts never reach their own one though others do.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_consensus::Status;

use crate::cluster::group;

/// So often in a row one must say it: packets that are lost now and then look the same.
const SURE: u32 = 2;
/// Between two hand-overs: where only this one can be elected it leads again after each, and nobody did meanwhile.
const AGAIN: Duration = Duration::from_secs(60);

/// What the others say, and what came of it.
#[derive(Debug, Default)]
pub(super) struct Unreached {
    /// Those that cannot, by key, with how often they said so in a row.
    cannot: BTreeMap<String, u32>,
    /// When this one made way last, by the monotonic clock.
    made_way: Option<Duration>,
}

impl Unreached {
    /// The one with this key answered whether it can. True = from now on it is sure that it cannot.
    pub fn hear(&mut self, key: &str, can: bool) -> bool {
        if can {
            self.cannot.remove(key);
            return false;
        }
        let times = self.cannot.entry(key.to_owned()).or_default();
        *times += 1;
        *times == SURE
    }

    /// Forgets what they said, since this one does not lead.
    pub fn forget(&mut self) {
        self.cannot.clear();
    }

    /// Who is to lead instead from now on; absent = enough of them can, nobody else could lead, or another one
    /// was to lead just now.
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

    /// Members that vote and answer. The first one leads; the keys are `k1`, `k2` and so on.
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
