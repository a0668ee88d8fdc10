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
const UNREACHABLE_AFTER: Millis = Millis(1_000);
/// A longer gap between two rounds of pings means that this agent was suspended or busy, and read no replies either.
const GAP_MAX: Millis = Millis(500);
/// How long the leader's last list stays valid.
const LIST_VALID_FOR: Millis = Millis::seconds(60);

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
    reported: Vec<DownHost>,
    reported_at: Timestamp,
    fenced: BTreeSet<Ipv4Addr>,
    /// Since when each host has been pinged without a gap.
    pinged_since: BTreeMap<HostId, Timestamp>,
    last_round: Timestamp,
    last_reply: BTreeMap<HostId, Timestamp>,
}

impl Tracker {
    /// Replaces the leader's list of down hosts.
    pub fn set_down(&mut self, reported: Vec<DownHost>, now: Timestamp) {
        self.reported = reported;
        self.reported_at = now;
    }

    /// Records the addresses that the leader fences although they may respond. They expire like the list of [`Self::set_down`].
    pub fn fence(&mut self, addresses: BTreeSet<Ipv4Addr>) {
        self.fenced = addresses;
    }

    /// Records which hosts are being pinged. Call it before each evaluation: after a gap, hosts that were already
    /// unreachable remain so, and the timeout of all others restarts.
    pub fn pinging(&mut self, hosts: &BTreeSet<HostId>, now: Timestamp) {
        let last = std::mem::replace(&mut self.last_round, now);
        if now.since(last) > GAP_MAX {
            let unreachable: BTreeSet<HostId> =
                self.pinged_since.keys().filter(|host| self.unreachable(host, last)).cloned().collect();
            self.pinged_since.retain(|host, _| unreachable.contains(host));
        }
        self.pinged_since.retain(|host, _| hosts.contains(host));
        self.last_reply.retain(|host, _| hosts.contains(host));
        for host in hosts {
            self.pinged_since.entry(host.clone()).or_insert(now);
        }
    }

    /// Restarts all timeouts after a local failure to ping, during which missing replies prove nothing.
    pub fn ping_failed(&mut self) {
        self.pinged_since.clear();
    }

    /// Records a ping reply.
    pub fn answer(&mut self, host: &HostId, now: Timestamp) {
        self.last_reply.insert(host.clone(), now);
    }

    /// Whether the host has been pinged for `UNREACHABLE_AFTER` without a reply.
    fn unreachable(&self, host: &HostId, now: Timestamp) -> bool {
        let Some(pinged_since) = self.pinged_since.get(host) else { return false };
        let heard =
            self.last_reply.get(host).map_or(*pinged_since, |last_reply| *last_reply.max(pinged_since));
        now.since(heard) >= UNREACHABLE_AFTER
    }

    fn down(&self, now: Timestamp) -> impl Iterator<Item = &DownHost> {
        let counts = now.since(self.reported_at) < LIST_VALID_FOR;
        self.reported.iter().filter(move |_| counts)
    }

    /// Whether the leader says that any other host is down.
    #[must_use]
    pub fn any_down(&self, now: Timestamp) -> bool {
        self.down(now).next().is_some()
    }

    /// Addresses to which connections are refused now.
    #[must_use]
    pub fn reset(&self, now: Timestamp) -> BTreeSet<Ipv4Addr> {
        let unreachable = self.down(now).filter(|down| self.unreachable(&down.host, now));
        let fenced = self.fenced.iter().filter(|_| now.since(self.reported_at) < LIST_VALID_FOR);
        unreachable.flat_map(|down| &down.addresses).chain(fenced).copied().collect()
    }

    /// Conditions that say whether each down host still responds to ping. Impaired hosts are omitted.
    #[must_use]
    pub fn conditions(&self, now: Timestamp) -> Vec<Condition> {
        let condition = |down: &DownHost| {
            let name = &down.name;
            let unreachable = self.unreachable(&down.host, now);
            if !unreachable && !self.last_reply.contains_key(&down.host) {
                // Reachability is unknown: pinging has just started, or is not possible.
                return None;
            }
            let (code, text) = if unreachable {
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
        tracker.pinging(&[host(1), host(2)].into(), Timestamp(0));
        tracker
    }

    #[test]
    fn a_host_is_reset_only_when_both_down_and_unreachable() {
        let mut tracker = tracker();
        tracker.answer(&host(1), Timestamp(5_000));
        tracker.answer(&host(2), Timestamp(5_000));
        assert!(tracker.reset(Timestamp(9_000)).is_empty(), "dark, but not down");
        tracker.set_down(vec![down(1)], Timestamp(5_500));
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
            tracker.set_down(vec![down(1)], Timestamp(at));
            assert!(tracker.reset(Timestamp(at)).is_empty());
        }
    }

    #[test]
    fn a_reset_ends_on_a_reply_a_new_list_or_expiry() {
        let mut tracker = tracker();
        tracker.set_down(vec![down(1)], Timestamp(10_000));
        assert!(!tracker.reset(Timestamp(10_000)).is_empty());
        tracker.answer(&host(1), Timestamp(11_000));
        assert!(tracker.reset(Timestamp(11_000)).is_empty(), "it answers");
        assert!(!tracker.reset(Timestamp(12_000)).is_empty(), "silent again");
        assert!(!tracker.reset(Timestamp(69_999)).is_empty());
        assert!(tracker.reset(Timestamp(70_000)).is_empty(), "not said again for a minute");
        assert!(tracker.conditions(Timestamp(70_000)).is_empty());
        tracker.set_down(vec![down(1)], Timestamp(70_000));
        assert!(!tracker.reset(Timestamp(70_000)).is_empty());
        tracker.set_down(Vec::new(), Timestamp(70_500));
        assert!(tracker.reset(Timestamp(70_500)).is_empty(), "up again");
    }

    #[test]
    fn the_timeout_starts_with_the_first_ping() {
        let mut tracker = Tracker::default();
        tracker.set_down(vec![down(1), down(3)], Timestamp(5_000));
        assert!(tracker.reset(Timestamp(6_000)).is_empty(), "nobody was asked");
        tracker.pinging(&[host(1)].into(), Timestamp(6_000));
        assert!(tracker.reset(Timestamp(6_900)).is_empty());
        assert!(tracker.conditions(Timestamp(6_900)).is_empty(), "nobody says that it answers");
        assert_eq!(tracker.reset(Timestamp(7_000)), down(1).addresses, "host 3 cannot be asked");
        tracker.ping_failed();
        tracker.pinging(&[host(1)].into(), Timestamp(8_000));
        assert!(tracker.reset(Timestamp(8_500)).is_empty());
    }

    #[test]
    fn a_suspension_of_this_agent_changes_no_hosts_reachability() {
        let mut tracker = Tracker::default();
        let both: BTreeSet<HostId> = [host(1), host(2)].into();
        tracker.set_down(vec![down(1), down(2)], Timestamp(10_000));
        for at in (10_000..=12_000).step_by(250) {
            tracker.pinging(&both, Timestamp(at));
            tracker.answer(&host(1), Timestamp(at));
        }
        assert_eq!(tracker.reset(Timestamp(12_000)), down(2).addresses);
        tracker.pinging(&both, Timestamp(15_000));
        assert_eq!(tracker.reset(Timestamp(15_000)), down(2).addresses, "nobody asked host 1 for 3 s");
        for at in (15_250..=16_000).step_by(250) {
            tracker.pinging(&both, Timestamp(at));
        }
        assert_eq!(tracker.reset(Timestamp(16_000)).len(), 2, "asked again, and silent");
    }
}
