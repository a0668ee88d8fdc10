//! Host liveness, as the leader derives it from heartbeats.

use muster_model::plan::FENCING;
use muster_model::view;

use super::*;
use crate::facts::mass_failure_hold;
use crate::observe::liveness::{Outages, Tracker};
use crate::state::Silence;
use crate::state::format::PINS_FORMAT;

fn beat_all(tracker: &mut Tracker, now: Timestamp, hosts: std::ops::RangeInclusive<usize>) {
    for number in hosts {
        tracker.beat(&host_id(number), &BootId("boot-1".to_owned()), now);
    }
}

fn downs(commands: &[Command]) -> Vec<HostId> {
    let down = commands.iter().filter_map(|command| match &command.what {
        CommandKind::HostLiveness { host, liveness: Liveness::Down, .. } => Some(host.clone()),
        _ => None,
    });
    down.collect()
}

#[test]
fn a_silent_host_is_suspect_then_down_and_suspicion_moves_nothing() {
    let world = World::new(3);
    let start = world.now;
    let mut tracker = Tracker::new(start);
    beat_all(&mut tracker, start, 1..=3);
    let later = start.after(Millis(2_000));
    beat_all(&mut tracker, later, 2..=3);
    assert_eq!(tracker.shown(&world.state, &host_id(1), later), view::Liveness::Suspect);
    assert_eq!(tracker.transitions(&world.state, later), Vec::new());
    let after = start.after(Millis(5_000));
    assert_eq!(downs(&tracker.transitions(&world.state, after)), [host_id(1)]);
}

#[test]
fn a_closed_session_is_suspect_at_once_and_down_no_sooner() {
    let world = World::new(1);
    let mut tracker = Tracker::new(world.now);
    beat_all(&mut tracker, world.now, 1..=1);
    tracker.closed(&host_id(1), &BootId("an older boot".to_owned()));
    assert_eq!(tracker.shown(&world.state, &host_id(1), world.now), view::Liveness::Ready);
    tracker.closed(&host_id(1), &BootId("boot-1".to_owned()));
    assert_eq!(tracker.shown(&world.state, &host_id(1), world.now), view::Liveness::Suspect);
    assert_eq!(tracker.transitions(&world.state, world.now.after(Millis(4_999))), Vec::new());
}

#[test]
fn a_new_leader_gives_everyone_twice_the_time() {
    let world = World::new(2);
    let mut tracker = Tracker::new(world.now);
    tracker.beat(&host_id(2), &BootId("boot-1".to_owned()), world.now.after(Millis(9_000)));
    assert_eq!(tracker.transitions(&world.state, world.now.after(Millis(9_999))), Vec::new());
    assert_eq!(downs(&tracker.transitions(&world.state, world.now.after(Millis(10_000)))), [host_id(1)]);
}

/// Hosts whose agents report silences, and a leader that was just elected. The detection timeout is 5 s.
struct Witnesses {
    world: World,
    tracker: Tracker,
}

impl Witnesses {
    fn new(hosts: usize) -> Self {
        let mut world = World::new(hosts);
        world.state.format = world.state.format.max(PINS_FORMAT);
        for host in world.state.hosts.values_mut() {
            Arc::make_mut(&mut host.facts).features.push(FENCING.to_owned());
        }
        Self { tracker: Tracker::new(world.now), world }
    }

    /// After `wait` ms these hosts report for how many ms host 1 has been silent. Returns whether it is up, and its silence.
    fn report(&mut self, wait: u64, reports: &[(usize, u64)]) -> (bool, Option<Silence>) {
        self.world.now = self.world.now.after(Millis(wait));
        let now = self.world.now;
        for &(from, silence) in reports {
            beat_all(&mut self.tracker, now, from..=from);
            let silent = (silence > 0).then(|| (host_id(1), Millis(silence)));
            self.tracker.echoes(&host_id(from), silent.into_iter().collect(), now);
        }
        for command in self.tracker.transitions(&self.world.state, now) {
            self.world.command(&command).unwrap();
        }
        assert_eq!(self.tracker.transitions(&self.world.state, now), Vec::new());
        let host = &self.world.state.hosts[&host_id(1)];
        (host.is_up(), host.silence)
    }
}

const UP: (bool, Option<Silence>) = (true, None);
const LOST: (bool, Option<Silence>) = (false, Some(Silence::Lost));

#[test]
fn a_host_is_lost_only_when_it_is_down_and_all_others_have_missed_it_for_the_whole_timeout() {
    let mut it = Witnesses::new(3);
    assert_eq!(it.report(0, &[(1, 0), (2, 9_000), (3, 9_000)]), UP, "only its mesh is broken");
    assert_eq!(it.report(5_000, &[(2, 14_000), (3, 0)]), (false, None), "host 3 reaches it");
    assert_eq!(it.report(100, &[(2, 14_100), (3, 4_999)]), (false, Some(Silence::Unreachable)));
    assert_eq!(it.report(100, &[(3, 5_000)]), LOST);
    assert_eq!(it.report(100, &[(2, 0)]), (false, None), "it responds again");
    assert_eq!(it.report(100, &[(1, 0), (2, 5_000)]), UP);
}

#[test]
fn a_new_leader_does_not_wait_for_a_host_that_all_others_report_as_lost() {
    let mut it = Witnesses::new(3);
    assert_eq!(it.report(500, &[(2, 9_000), (3, 9_000)]), UP, "its agent may still be connecting");
    assert_eq!(it.report(1_500, &[(2, 10_500)]), UP, "the report of host 3 is too old");
    assert_eq!(it.report(100, &[(3, 4_999)]), UP);
    assert_eq!(it.report(100, &[(3, 5_000)]), LOST);
}

#[test]
fn an_election_neither_loses_a_host_nor_revokes_a_loss() {
    let mut it = Witnesses::new(3);
    assert_eq!(it.report(9_000, &[(2, 0), (3, 0)]), UP);
    assert_eq!(it.report(500, &[(2, 5_000), (3, 5_000)]), LOST);
    it.tracker = Tracker::new(it.world.now);
    assert_eq!(it.report(100, &[]), LOST);
    assert_eq!(it.report(100, &[(2, 5_200)]), LOST);
}

#[test]
fn older_agents_are_no_witnesses_and_older_coordinators_are_told_of_no_silence() {
    let mut it = Witnesses::new(3);
    let downgrade = |it: &mut Witnesses, number| {
        Arc::make_mut(&mut it.world.state.hosts.get_mut(&host_id(number)).unwrap().facts).features.clear();
    };
    downgrade(&mut it, 3);
    assert_eq!(it.report(2_000, &[(2, 5_000), (3, 0)]), LOST);
    downgrade(&mut it, 2);
    assert_eq!(it.report(100, &[(2, 0), (3, 0)]), (false, None));
    let mut it = Witnesses::new(2);
    it.world.state.format = BASE_FORMAT;
    assert_eq!(it.report(2_000, &[(2, 5_000)]), (false, None));
}

#[test]
fn a_new_boot_of_a_live_host_is_recorded() {
    let mut world = World::new(1);
    let mut tracker = Tracker::new(world.now);
    tracker.beat(&host_id(1), &BootId("boot-2".to_owned()), world.now);
    let commands = tracker.transitions(&world.state, world.now);
    assert_eq!(commands.len(), 1);
    world.command(&commands[0]).unwrap();
    assert_eq!(tracker.transitions(&world.state, world.now), Vec::new());
    assert_eq!(world.state.hosts[&host_id(1)].boot, Some(BootId("boot-2".to_owned())));
}

#[test]
fn outage_duration_is_measured_across_leader_changes() {
    let mut world = World::new(2);
    world.down(1);
    let since = world.state.hosts[&host_id(1)].since;
    let mut outages = Outages::default();
    outages.follow(&world.state, Millis::seconds(100));
    outages.follow(&world.state, Millis::seconds(130));
    // The term starts a minute after the host went down, on a clock that is `ahead` seconds ahead of the log.
    let began = |ahead: u64| (since.after(Millis::seconds(60 + ahead)), Millis::seconds(160));
    assert_eq!(outages.corrected(&world.state, began(0)), None);
    let corrected = outages.corrected(&world.state, began(1_200)).unwrap();
    assert_eq!(corrected.hosts[&host_id(1)].since, since.after(Millis::seconds(1_200)));
    assert_eq!(corrected.hosts[&host_id(2)], world.state.hosts[&host_id(2)]);
    let unseen = Outages::default().corrected(&world.state, began(0)).unwrap();
    assert_eq!(unseen.hosts[&host_id(1)].since, began(0).0, "it was started only now");
    world.up(1, "boot-1");
    assert_eq!(outages.corrected(&world.state, began(1_200)), None);
}

#[test]
fn a_later_coordinator_holds_replacements_only_for_hosts_that_failed_together() {
    let is_held = |apart: u64| {
        let mut world = World::new(4);
        world.down(1);
        world.now = world.now.after(Millis::seconds(apart));
        world.down(2);
        let began = (world.now.after(Millis::seconds(3_600)), Millis(0));
        mass_failure_hold(&Outages::default().corrected(&world.state, began).unwrap()).is_some()
    };
    assert_eq!([30, 3_600].map(is_held), [true, false]);
}
