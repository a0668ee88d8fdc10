//! Tells the hosts that failed together with this one from those that failed alone. Pure.

use std::collections::BTreeSet;

use muster_model::ids::HostId;
use muster_model::plan::OUTAGE_WAIT;
use muster_model::time::{Millis, Timestamp};

/// A time without any response from which this host counts as having been down, paused or partitioned itself.
const INTERRUPTION: Millis = Millis(2_500);

/// The responses since this host's last interruption. The start of the agent is one.
#[derive(Debug)]
pub struct Outage {
    ended: Timestamp,
    last_response: Timestamp,
    responded: BTreeSet<HostId>,
}

impl Outage {
    /// For an agent that starts now.
    #[must_use]
    pub const fn new(now: Timestamp) -> Self {
        Self { ended: now, last_response: now, responded: BTreeSet::new() }
    }

    /// Records a response to ping.
    pub fn answered(&mut self, host: &HostId, now: Timestamp) {
        if now.since(self.last_response) >= INTERRUPTION {
            *self = Self::new(now);
        }
        self.last_response = now;
        if !self.responded.contains(host) {
            self.responded.insert(host.clone());
        }
    }

    /// The peers that have not responded since a recent or present interruption. The silence of an only peer is no
    /// evidence of one.
    #[must_use]
    pub fn awaited(&self, peers: &BTreeSet<HostId>, now: Timestamp) -> BTreeSet<HostId> {
        if peers.len() > 1 && (INTERRUPTION..OUTAGE_WAIT).contains(&now.since(self.last_response)) {
            return peers.clone();
        }
        let is_recent = now.since(self.ended) < OUTAGE_WAIT;
        peers.difference(&self.responded).filter(|_| is_recent).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_that_was_lost_in_an_interruption_of_this_one_is_awaited() {
        let [near, far] = ["0123456789abcdef", "fedcba9876543210"].map(|id| HostId::new(id).unwrap());
        let (peers, mut outage, mut now) =
            (BTreeSet::from([near.clone(), far.clone()]), Outage::new(Timestamp(0)), 0);
        let mut after = |seconds: u64, responding: &[&HostId]| {
            for _ in 0..seconds {
                now += 1_000;
                responding.iter().for_each(|host| outage.answered(host, Timestamp(now)));
            }
            Vec::from_iter(outage.awaited(&peers, Timestamp(now)))
        };
        assert_eq!(after(40, &[&near]), std::slice::from_ref(&far), "it boots late");
        assert_eq!(after(1, &[&near, &far]), []);
        assert_eq!(after(10, &[&near]), [], "it fails alone");
        assert_eq!(after(1, &[&near, &far]), []);
        assert_eq!(after(15, &[]).len(), 2);
        assert_eq!(after(10, &[&near]), std::slice::from_ref(&far), "its network returns late");
        assert_eq!(after(300, &[&near]), []);
    }
}
