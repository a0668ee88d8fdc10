//! Measures how long each other host has not responded to ping, for the leader to decide whether it is lost. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use muster_model::ids::HostId;
use muster_model::time::{Millis, Timestamp};

/// Silences from the shortest that is reported to just beyond the longest detection timeout.
pub const DECISIVE: RangeInclusive<Millis> = Millis::seconds(1)..=Millis::seconds(12);
/// A longer time between two requests counts as this much: the agent was paused, and observed nothing.
const GAP_MAX: Millis = Millis(300);
/// A decisive silence is reported at each multiple of this, which every detection timeout is.
const REPORT_STEP_MS: u64 = 100;

/// The silent hosts, and for how long each has been silent.
pub type Silences = BTreeMap<HostId, Millis>;

/// The requests to one host since its last response.
#[derive(Debug)]
struct Unanswered {
    last: Timestamp,
    /// From the first request to the last.
    span: Millis,
    /// From the first request to the one before the last. The response to the last may be on its way.
    proven: Millis,
}

/// The unanswered echo requests of all hosts.
///
/// A silence is a lower bound of the outage, because it spans only requests that were lost. A host that pauses for less
/// than the detection timeout is therefore never reported as silent for that long.
#[derive(Debug, Default)]
pub struct Requests(BTreeMap<HostId, Unanswered>);

impl Requests {
    /// Records an echo request.
    pub fn sent(&mut self, host: &HostId, now: Timestamp) {
        let first = Unanswered { last: now, span: Millis(0), proven: Millis(0) };
        let another = |it: &mut Unanswered| {
            let span = Millis(it.span.0 + now.since(it.last).min(GAP_MAX).0);
            *it = Unanswered { last: now, span, proven: it.span };
        };
        self.0.entry(host.clone()).and_modify(another).or_insert(first);
    }

    /// Records a response to any request, and returns the silence that it ends.
    pub fn answered(&mut self, host: &HostId) -> Millis {
        self.0.remove(host).map_or(Millis(0), |it| it.span)
    }

    /// Forgets the hosts that have left the mesh.
    pub fn retain(&mut self, hosts: &BTreeSet<HostId>) {
        self.0.retain(|host, _| hosts.contains(host));
    }

    /// Hosts to ping more often: that measures their silence precisely, and packet loss alone cannot sustain it.
    pub fn suspects(&self) -> impl Iterator<Item = &HostId> {
        let is_suspect = |it: &Unanswered| it.span > Millis(0) && it.proven <= *DECISIVE.end();
        self.0.iter().filter(move |(_, it)| is_suspect(it)).map(|(host, _)| host)
    }

    /// The silences that are long enough to report.
    #[must_use]
    pub fn silences(&self) -> Silences {
        let long = self.0.iter().filter(|(_, it)| it.proven >= *DECISIVE.start());
        long.map(|(host, it)| (host.clone(), it.proven)).collect()
    }
}

/// Whether the change must reach the leader before the next regular heartbeat.
#[must_use]
pub fn is_urgent(before: &Silences, now: &Silences) -> bool {
    let step = |silence: &Millis| silence.min(DECISIVE.end()).0 / REPORT_STEP_MS;
    !before.keys().eq(now.keys()) || !before.values().map(step).eq(now.values().map(step))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> HostId {
        HostId::new("0123456789abcdef").unwrap()
    }

    /// Pings on the agent's schedule until `end`; the longest silence that was reported, and when.
    fn longest(end: u64, mut is_lost: impl FnMut(u64) -> bool) -> Option<(Millis, u64)> {
        let (mut requests, mut now, mut longest) = (Requests::default(), 0, None);
        while now <= end {
            requests.sent(&host(), Timestamp(now));
            longest = longest.max(requests.silences().get(&host()).map(|silence| (*silence, now)));
            let step = if requests.suspects().next().is_some() { 50 } else { 250 };
            if !is_lost(now) {
                requests.answered(&host());
            }
            now += step;
        }
        longest
    }

    #[test]
    fn a_silence_is_never_longer_than_the_outage_and_not_much_shorter() {
        for start in (1_000..1_250).step_by(7) {
            let (silence, _) = longest(10_000, |at| (start..start + 2_499).contains(&at)).unwrap();
            assert!((2_200..2_500).contains(&silence.0), "from {start}: {silence:?}");
            let (silence, _) = longest(start + 2_800, |at| at >= start).unwrap();
            assert!(silence >= Millis(2_500), "from {start}: {silence:?}");
        }
    }

    #[test]
    fn an_hour_in_which_a_third_of_all_pings_are_lost_is_no_silence() {
        let mut random = 1_u64;
        let is_lost = |_| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33).is_multiple_of(3)
        };
        assert_eq!(longest(3_600_000, is_lost), None);
    }

    #[test]
    fn a_pause_of_this_agent_is_not_counted() {
        let mut requests = Requests::default();
        for at in [0, 60_000, 60_050, 60_100] {
            requests.sent(&host(), Timestamp(at));
        }
        assert_eq!(requests.silences(), Silences::new());
    }

    #[test]
    fn a_host_that_stays_silent_is_pinged_and_reported_at_the_regular_rate_again() {
        let (mut requests, mut before, mut urgent) = (Requests::default(), Silences::new(), Vec::new());
        for at in (0..20_000).step_by(50) {
            requests.sent(&host(), Timestamp(at));
            let now = requests.silences();
            urgent.extend(is_urgent(&before, &now).then(|| now[&host()].0));
            before = now;
        }
        assert_eq!(urgent, (1_000..=12_000).step_by(100).collect::<Vec<_>>());
        assert_eq!(requests.suspects().count(), 0);
        requests.answered(&host());
        assert!(is_urgent(&before, &requests.silences()));
    }
}
