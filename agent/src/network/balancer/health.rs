//! Decides from the results of health checks which targets get connections, and which are lost. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use muster_model::plan::VirtualAddress;
use tokio::time::Instant;

use super::election::Elections;
use super::probe::Answer;

/// A target is lost after this much silence, and this many checks: a pause of the agent alone proves nothing.
const LOST_AFTER: Duration = Duration::from_secs(4);
const LOST_CHECKS: u32 = 6;

/// The same answer from one target, in a row.
#[derive(Debug, Clone, Copy)]
struct Streak {
    answer: Answer,
    since: Instant,
    checks: u32,
    reported_lost: bool,
}

/// What the checks found.
#[derive(Debug, Default)]
pub struct Health {
    ports: BTreeMap<SocketAddrV4, Streak>,
    pub elections: Elections,
}

/// The ports to check for a virtual address. A single target is used whatever its health, so it is not checked.
pub fn checked(link: &VirtualAddress) -> impl Iterator<Item = SocketAddrV4> + '_ {
    let port = link.ports.first().filter(|_| link.targets.len() > 1).map(|(_, port)| *port);
    link.targets.iter().filter_map(move |target| Some(SocketAddrV4::new(*target, port?)))
}

impl Health {
    /// Takes in one round of checks, and forgets the targets that were not part of it.
    pub fn record(&mut self, results: Vec<(SocketAddrV4, Option<Answer>)>, now: Instant) {
        let before = std::mem::take(&mut self.ports);
        for (target, answer) in results {
            let streak = match (before.get(&target), answer) {
                (Some(last), Some(answer)) if last.answer == answer => {
                    Streak { checks: last.checks.saturating_add(1), ..*last }
                }
                (_, Some(answer)) => Streak { answer, since: now, checks: 1, reported_lost: false },
                (Some(last), None) => *last,
                (None, None) => continue,
            };
            self.ports.insert(target, streak);
        }
    }

    /// The targets that passed their last check.
    pub fn open(&self, link: &VirtualAddress) -> Vec<Ipv4Addr> {
        let open =
            |target: &SocketAddrV4| self.ports.get(target).is_some_and(|last| last.answer == Answer::Open);
        checked(link).filter(open).map(|target| *target.ip()).collect()
    }

    /// The targets for new connections: the open ones, of those the ones with a primary, and of those the ready ones. A
    /// preference that no target meets is ignored.
    pub fn select(&self, link: &VirtualAddress) -> Vec<Ipv4Addr> {
        let (open, mut selected) = (self.open(link), link.targets.clone());
        let mut prefer = |is_preferred: &dyn Fn(&Ipv4Addr) -> bool| {
            if selected.iter().any(is_preferred) {
                selected.retain(is_preferred);
            }
        };
        prefer(&|target| open.contains(target));
        prefer(&|target| self.elections.has_primary(link, *target));
        prefer(&|target| !link.unready.contains(target));
        selected
    }

    /// The primary to which new connections go without a proxy.
    pub fn direct(&self, link: &VirtualAddress) -> Option<SocketAddrV4> {
        let is_open =
            |server: &SocketAddrV4| self.ports.get(server).is_some_and(|last| last.answer == Answer::Open);
        self.elections.unanimous(link).filter(is_open)
    }

    /// Targets that have been silent for long while another one responds. Each is returned once for each outage.
    /// A congested link delays handshakes too, so `is_congested` excludes targets on other hosts that respond to ping.
    pub fn newly_lost<'a>(
        &mut self,
        links: impl Iterator<Item = &'a VirtualAddress>,
        is_congested: impl Fn(Ipv4Addr) -> bool,
        now: Instant,
    ) -> BTreeSet<Ipv4Addr> {
        let replaceable: Vec<_> = links
            .filter(|link| !self.open(link).is_empty())
            .flat_map(|link| checked(link).chain(self.elections.last(link)))
            .collect();
        let mut lost = BTreeSet::new();
        for target in replaceable {
            let Some(last) = self.ports.get_mut(&target) else { continue };
            let long = last.checks >= LOST_CHECKS && now.duration_since(last.since) >= LOST_AFTER;
            if last.answer == Answer::Silent
                && long
                && !is_congested(*target.ip())
                && !std::mem::replace(&mut last.reported_lost, true)
            {
                lost.insert(*target.ip());
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{FIRST, SECOND, link};
    use super::Answer::{Open, Refused, Silent};
    use super::*;

    fn round(health: &mut Health, answers: [Option<Answer>; 2], now: Instant) -> BTreeSet<Ipv4Addr> {
        health.record(checked(&link()).zip(answers).collect(), now);
        health.newly_lost([&link()].into_iter(), |_| false, now)
    }

    #[test]
    fn open_targets_are_preferred_then_ready_ones_and_there_is_always_one() {
        let unready = VirtualAddress { unready: vec![FIRST], ..link() };
        let mut health = Health::default();
        assert_eq!(health.select(&link()), [FIRST, SECOND], "not checked yet");
        for (answers, of_ready, of_unready) in [
            ([Some(Open), Some(Open)], vec![FIRST, SECOND], vec![SECOND]),
            ([Some(Open), Some(Silent)], vec![FIRST], vec![FIRST]),
            ([None, None], vec![FIRST], vec![FIRST]),
            ([Some(Refused), Some(Open)], vec![SECOND], vec![SECOND]),
            ([Some(Silent), Some(Refused)], vec![FIRST, SECOND], vec![SECOND]),
        ] {
            round(&mut health, answers, Instant::now());
            assert_eq!(
                (health.select(&link()), health.select(&unready)),
                (of_ready, of_unready),
                "{answers:?}"
            );
        }
    }

    #[test]
    fn a_single_target_is_not_checked() {
        assert_eq!(checked(&VirtualAddress { targets: vec![FIRST], ..link() }).count(), 0);
    }

    #[test]
    fn only_long_silence_beside_an_open_target_is_a_loss() {
        let start = Instant::now();
        let losses = |answers: [Answer; 2], step_ms: u64, rounds: u64| {
            let mut health = Health::default();
            let at = |number| start + Duration::from_millis(number * step_ms);
            let lost = |number: &u64| !round(&mut health, answers.map(Some), at(*number)).is_empty();
            (0..rounds).filter(lost).collect::<Vec<_>>()
        };
        assert_eq!(losses([Silent, Open], 500, 20), [8]);
        assert!(losses([Silent, Open], 60_000, 5).is_empty(), "the agent stood still");
        assert!(losses([Refused, Open], 500, 20).is_empty(), "it may be finishing its sessions");
        assert!(losses([Silent, Silent], 500, 20).is_empty(), "there is nowhere else to go");
    }
}
