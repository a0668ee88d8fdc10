//! Decides which addresses this host rejects connections to, and which conditions it reports about them.
//!
//! A host's members are rejected only if the leader reports it as down and it does not respond to this host's pings, so a
//! failed agent alone interrupts no traffic. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, Name};
use muster_model::observed::Condition;
use muster_model::time::{Millis, Timestamp};

/// A host counts as unreachable after this long without a ping reply.
const DARK_AFTER: Millis = Millis(1_000);
/// A longer gap between two rounds of pings means that this agent was suspended or busy, and read no replies either.
const PAUSE: Millis = Millis(500);
/// How long the leader's last list stays valid.
const COUNTS_FOR: Millis = Millis::seconds(60);

/// A host that the leader reports as down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DownHost {
    pub host: HostId,
    pub name: Name,
    /// Addresses of its members.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// It was taken out of service, for a cause that the coordinators report.
    pub impaired: bool,
}

/// Combines the leader's list of down hosts with this host's ping results.
#[derive(Debug, Default)]
pub struct Tracker {
    told: Vec<DownHost>,
    told_at: Timestamp,
    fenced: BTreeSet<Ipv4Addr>,
    /// Since when each host has been pinged without a gap.
    asked: BTreeMap<HostId, Timestamp>,
    asked_last: Timestamp,
    answered: BTreeMap<HostId, Timestamp>,
}

impl Tracker {
    /// Replaces the leader's list of down hosts.
    pub fn tell(&mut self, told: Vec<DownHost>, now: Timestamp) {
        self.told = told;
        self.told_at = now;
    }

    /// Records the addresses that the leader fences although they may respond. They expire like the list of [`Self::tell`].
    pub fn fence(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.fenced = addresses;
    }

    /// Records which hosts are being pinged. Call it before each evaluation: after a gap, hosts that were already
    /// unreachable remain so, and the timeout of all others restarts.
    pub fn asking(&mut self, hosts: &BTreeSet<HostId>, now: Timestamp) {
        let last = std::mem::replace(&mut self.asked_last, now);
        if now.since(last) > PAUSE {
            let dark: BTreeSet<HostId> =
                self.asked.keys().filter(|host| self.dark(host, last)).cloned().collect();
            self.asked.retain(|host, _| dark.contains(host));
        }
        self.asked.retain(|host, _| hosts.contains(host));
        self.answered.retain(|host, _| hosts.contains(host));
        for host in hosts {
            self.asked.entry(host.clone()).or_insert(now);
        }
    }

    /// Restarts all timeouts after a local failure to ping, during which missing replies prove nothing.
    pub fn asked_nobody(&mut self) {
        self.asked.clear();
    }

    /// Records a ping reply.
    pub fn answer(&mut self, host: &HostId, now: Timestamp) {
        self.answered.insert(host.clone(), now);
    }

    /// Whether the host has been pinged for `UNREACHABLE_AFTER` without a reply.
    fn dark(&self, host: &HostId, now: Timestamp) -> bool {
        let Some(asked) = self.asked.get(host) else { return false };
        let heard = self.answered.get(host).map_or(*asked, |answered| *answered.max(asked));
        now.since(heard) >= DARK_AFTER
    }

    fn down(&self, now: Timestamp) -> impl Iterator<Item = &DownHost> {
        let counts = now.since(self.told_at) < COUNTS_FOR;
        self.told.iter().filter(move |_| counts)
    }

    /// Whether the leader says that any other host is down.
    #[must_use]
    pub fn any_down(&self, now: Timestamp) -> bool {
        self.down(now).next().is_some()
    }

    /// Addresses to which connections are refused now.
    #[must_use]
    pub fn reset(&self, now: Timestamp) -> BTreeSet<Ipv4Addr> {
        let dark = self.down(now).filter(|down| self.dark(&down.host, now));
        let fenced = self.fenced.iter().filter(|_| now.since(self.told_at) < COUNTS_FOR);
        dark.flat_map(|down| &down.addresses).chain(fenced).copied().collect()
    }

    /// Conditions that say whether each down host still responds to ping. Impaired hosts are omitted.
    #[must_use]
    pub fn conditions(&self, now: Timestamp) -> Vec<Condition> {
        let condition = |down: &DownHost| {
            let name = &down.name;
            let dark = self.dark(&down.host, now);
            if !dark && !self.answered.contains_key(&down.host) {
                // Reachability is unknown: pinging has just started, or is not possible.
                return None;
            }
            let (code, text) = if dark {
                (
                    "host-dark",
                    format!(
                        "host {name} is down and unreachable from this host; connections to its members \
                         are rejected immediately"
                    ),
                )
            } else {
                (
                    "agent-silent",
                    format!(
                        "host {name} responds to ping but its agent sends no heartbeats, so connections \
                         are not reset; check `systemctl status muster-agent` on it"
                    ),
                )
            };
            Some(Condition { code: code.to_owned(), text })
        };
        self.down(now).filter(|down| !down.impaired).filter_map(condition).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u64) -> HostId {
        HostId::new(format!("{number:016x}")).unwrap()
    }

    fn down(number: u64) -> DownHost {
        let address = Ipv4Addr::new(172, 31, 10, u8::try_from(number).unwrap());
        DownHost {
            impaired: false,
            host: host(number),
            name: Name::new(format!("h{number}")).unwrap(),
            addresses: [address].into(),
        }
    }

    /// A tracker that pings hosts 1 and 2 from time 0.
    fn tracker() -> Tracker {
        let mut tracker = Tracker::default();
        tracker.asking(&[host(1), host(2)].into(), Timestamp(0));
        tracker
    }

    #[test]
    fn a_host_is_reset_when_it_is_down_and_dark_and_not_before_both() {
        let mut tracker = tracker();
        tracker.answer(&host(1), Timestamp(5_000));
        tracker.answer(&host(2), Timestamp(5_000));
        assert!(tracker.reset(Timestamp(9_000)).is_empty(), "dark, but not down");
        tracker.tell(vec![down(1)], Timestamp(5_500));
        assert!(tracker.reset(Timestamp(5_900)).is_empty(), "down, but it answered just now");
        assert_eq!(tracker.conditions(Timestamp(5_900))[0].code, "agent-silent");
        assert_eq!(tracker.reset(Timestamp(6_000)), down(1).addresses);
        assert_eq!(tracker.conditions(Timestamp(6_000))[0].code, "host-dark");
    }

    #[test]
    fn a_silent_agent_on_a_host_that_answers_resets_nothing() {
        let mut tracker = tracker();
        for at in (0..70_000).step_by(250) {
            tracker.answer(&host(1), Timestamp(at));
            tracker.tell(vec![down(1)], Timestamp(at));
            assert!(tracker.reset(Timestamp(at)).is_empty());
        }
    }

    #[test]
    fn it_is_lifted_by_an_answer_by_the_leader_and_by_time() {
        let mut tracker = tracker();
        tracker.tell(vec![down(1)], Timestamp(10_000));
        assert!(!tracker.reset(Timestamp(10_000)).is_empty());
        tracker.answer(&host(1), Timestamp(11_000));
        assert!(tracker.reset(Timestamp(11_000)).is_empty(), "it answers");
        assert!(!tracker.reset(Timestamp(12_000)).is_empty(), "silent again");
        assert!(!tracker.reset(Timestamp(69_999)).is_empty());
        assert!(tracker.reset(Timestamp(70_000)).is_empty(), "not said again for a minute");
        assert!(tracker.conditions(Timestamp(70_000)).is_empty());
        tracker.tell(vec![down(1)], Timestamp(70_000));
        assert!(!tracker.reset(Timestamp(70_000)).is_empty());
        tracker.tell(Vec::new(), Timestamp(70_500));
        assert!(tracker.reset(Timestamp(70_500)).is_empty(), "up again");
    }

    #[test]
    fn silence_counts_only_from_the_first_question_on() {
        let mut tracker = Tracker::default();
        tracker.tell(vec![down(1), down(3)], Timestamp(5_000));
        assert!(tracker.reset(Timestamp(6_000)).is_empty(), "nobody was asked");
        tracker.asking(&[host(1)].into(), Timestamp(6_000));
        assert!(tracker.reset(Timestamp(6_900)).is_empty());
        assert!(tracker.conditions(Timestamp(6_900)).is_empty(), "nobody says that it answers");
        assert_eq!(tracker.reset(Timestamp(7_000)), down(1).addresses, "host 3 cannot be asked");
        tracker.asked_nobody();
        tracker.asking(&[host(1)].into(), Timestamp(8_000));
        assert!(tracker.reset(Timestamp(8_500)).is_empty());
    }

    #[test]
    fn a_pause_of_this_agent_makes_no_host_dark_and_lets_none_go() {
        let mut tracker = Tracker::default();
        let both: BTreeSet<HostId> = [host(1), host(2)].into();
        tracker.tell(vec![down(1), down(2)], Timestamp(10_000));
        for at in (10_000..=12_000).step_by(250) {
            tracker.asking(&both, Timestamp(at));
            tracker.answer(&host(1), Timestamp(at));
        }
        assert_eq!(tracker.reset(Timestamp(12_000)), down(2).addresses);
        tracker.asking(&both, Timestamp(15_000));
        assert_eq!(tracker.reset(Timestamp(15_000)), down(2).addresses, "nobody asked host 1 for 3 s");
        for at in (15_250..=16_000).step_by(250) {
            tracker.asking(&both, Timestamp(at));
        }
        assert_eq!(tracker.reset(Timestamp(16_000)).len(), 2, "asked again, and silent");
    }
}
