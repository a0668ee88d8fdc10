//! Measures lasting packet loss to each other host. A pause or an outage does not count as loss. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use muster_model::ids::HostId;
use muster_model::time::{Millis, Timestamp};

const INTERVAL: Millis = Millis::seconds(5);
const INTERVALS: usize = 5;
/// A link is clean below this mean loss, which is a third of what takes a host out of service.
const CLEAN_PERCENT: usize = 5;

#[derive(Debug, Default)]
struct Link {
    sent: u32,
    answered: u32,
    /// The loss in percent in each of the last intervals.
    history: VecDeque<u32>,
}

/// The pings to all hosts.
#[derive(Debug, Default)]
pub struct PacketLoss {
    links: BTreeMap<HostId, Link>,
    since: Timestamp,
}

impl PacketLoss {
    /// Records an echo request.
    pub fn sent(&mut self, host: &HostId) {
        self.links.entry(host.clone()).or_default().sent += 1;
    }

    /// Records a response.
    pub fn answered(&mut self, host: &HostId) {
        if let Some(link) = self.links.get_mut(host) {
            link.answered = link.answered.saturating_add(1);
        }
    }

    /// At the end of an interval, returns the peers whose links are not known to be clean, each with the loss that it has had
    /// in all of the last intervals but one.
    pub fn evaluate(&mut self, peers: &BTreeSet<HostId>, now: Timestamp) -> Option<BTreeMap<HostId, u32>> {
        if now.since(self.since) < INTERVAL {
            return None;
        }
        self.since = now;
        self.links.retain(|_, link| link.answered > 0 && link.sent > 0);
        for link in self.links.values_mut() {
            link.history.push_front(link.sent.saturating_sub(link.answered) * 100 / link.sent);
            link.history.truncate(INTERVALS);
            (link.sent, link.answered) = (0, 0);
        }
        let doubtful = peers.iter().filter_map(|host| {
            let mut sorted: Vec<u32> =
                self.links.get(host).into_iter().flat_map(|link| &link.history).copied().collect();
            sorted.sort_unstable();
            let lasting = sorted.iter().nth_back(INTERVALS - 2).copied();
            let is_clean =
                lasting == Some(0) && (sorted.iter().sum::<u32>() as usize) < CLEAN_PERCENT * sorted.len();
            (!is_clean).then(|| (host.clone(), lasting.unwrap_or_default()))
        });
        Some(doubtful.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result after intervals with these numbers of responses to 20 pings.
    fn after(responses: &[u32]) -> Option<u32> {
        let (host, mut loss, mut result) =
            (HostId::new("0123456789abcdef").unwrap(), PacketLoss::default(), None);
        for (number, count) in (1..).zip(responses) {
            (0..20).for_each(|_| loss.sent(&host));
            (0..*count).for_each(|_| loss.answered(&host));
            result = loss
                .evaluate(&BTreeSet::from([host.clone()]), Timestamp(number * INTERVAL.0))
                .unwrap()
                .remove(&host);
        }
        result
    }

    #[test]
    fn only_loss_that_lasts_is_reported() {
        assert_eq!(after(&[14, 20, 15, 12, 13]), Some(25));
        assert_eq!(after(&[20, 20, 8, 14, 20]), Some(0), "a pause");
        assert_eq!(after(&[5, 0, 0, 0, 0, 5]), Some(0), "an outage");
        assert_eq!(after(&[14, 14, 14, 14, 20, 20]), Some(0), "it has ended");
    }

    #[test]
    fn a_link_is_clean_only_after_a_whole_measurement() {
        assert_eq!(after(&[20, 20, 20]), Some(0));
        assert_eq!(after(&[20, 19, 20, 20]), None);
        assert_eq!(after(&[20, 20, 20, 14, 15]), Some(0), "the loss has just begun");
    }
}
