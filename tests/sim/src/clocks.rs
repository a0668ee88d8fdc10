//! Clocks with an offset and drift. The leader timestamps entries with its wall clock, but never earlier than the log, as
//! the coordinators' `LogTime` does. It measures silence with its monotonic clock. Hosts report times by their own clocks.

use muster_core::kind::NEW_LEADER_GRACE;
use muster_core::observe::liveness::{Outages, down_since, seen_since};
use muster_core::reconcile::since_led;
use muster_core::state::State;
use muster_model::time::{Millis, Timestamp};

use crate::host::FakeHost;
use crate::rate::Rate;
use crate::rng::Rng;
use crate::world::stamp;

/// Ranges of a clock's offset, in milliseconds.
const SECONDS: (u64, u64) = (2_000, 60_000);
const MINUTES: (u64, u64) = (60_000, 300_000);

/// Whether the clocks of a seed have offsets.
#[must_use]
pub const fn have_offsets(seed: u64) -> bool {
    seed % 13 == 8
}

/// Whether they also drift, which they do in two of three such seeds.
const fn have_drift(seed: u64) -> bool {
    seed % 39 != 34
}

/// A clock reading `at`, taken at the simulated time `since`.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Timestamp,
    since: u64,
}

impl Reading {
    const fn now(self, now: u64, rate: Rate) -> Timestamp {
        self.at.after(rate.counted(now.saturating_sub(self.since)))
    }
}

/// The timekeeping of one coordinator, leader or follower.
#[derive(Debug)]
struct Coordinator {
    /// Applies to both its wall clock and its monotonic clock.
    rate: Rate,
    /// The log's time, extrapolated from the entries that it applied.
    log: Reading,
    /// How long it has seen each host down.
    outages: Outages,
}

impl Coordinator {
    /// Records the application of an entry that resulted in `state`.
    fn follow(&mut self, state: &State, now: u64) {
        if state.at > self.log.now(now, self.rate) {
            self.log = Reading { at: state.at, since: now };
        }
        self.outages.follow(state, self.rate.counted(now));
    }

    /// Restarts it at `since`. It assumes that no time has passed since the newest entry.
    fn start(&mut self, state: &State, since: u64) {
        self.log = Reading { at: state.at, since };
        self.outages = Outages::default();
        self.outages.follow(state, self.rate.counted(since));
    }
}

/// The clocks of three coordinators, which lead in turn.
#[derive(Debug)]
pub struct Clocks {
    chance: Rng,
    /// The leader's wall clock.
    wall: Reading,
    /// The start of the current leadership.
    began: Reading,
    /// The leader, followed by its successors.
    coordinators: [Coordinator; 3],
}

impl Clocks {
    /// The first leader's clock has no offset. About half of the hosts get one.
    pub fn new(seed: u64, hosts: &mut [FakeHost]) -> Self {
        let mut chance = Rng::new(!seed ^ 5);
        // A separate generator, so that seeds without drift keep their sequence.
        let mut rates = have_drift(seed).then(|| Rng::new(!seed ^ 7));
        let mut rate = || rates.as_mut().map_or(Rate::EXACT, Rate::wrong);
        for host in hosts {
            if chance.chance(500) {
                host.clock = wrong(host.clock, 500, &mut chance);
            }
            host.rate = rate();
        }
        let right = Reading { at: stamp(0), since: 0 };
        let coordinator = |_| Coordinator { rate: rate(), log: right, outages: Outages::default() };
        Self { chance, wall: right, began: right, coordinators: std::array::from_fn(coordinator) }
    }

    /// The leader's wall clock, or the log's time if that is later.
    #[must_use]
    pub fn now(&self, now: u64) -> Timestamp {
        let leader = &self.coordinators[0];
        self.wall.now(now, leader.rate).max(leader.log.now(now, leader.rate))
    }

    /// The leader's monotonic clock.
    #[must_use]
    pub const fn monotonic(&self, now: u64) -> Millis {
        self.coordinators[0].rate.counted(now)
    }

    /// Records on every coordinator an entry that resulted in `state`.
    pub fn follow(&mut self, state: &State, now: u64) {
        self.coordinators.iter_mut().for_each(|one| one.follow(state, now));
    }

    /// Makes the next coordinator the leader from `since` on.
    pub fn change(&mut self, state: &State, since: u64) {
        self.wall = Reading { at: wrong(self.now(since), 750, &mut self.chance), since };
        self.coordinators.rotate_left(1);
        // Sometimes all coordinators have restarted.
        if self.chance.chance(250) {
            self.coordinators.iter_mut().for_each(|one| one.start(state, since));
        }
        self.began = Reading { at: self.now(since), since };
    }

    /// The state with the grace periods that a new leader gives hosts and operations, as in the real coordinator. `None` if
    /// they change nothing.
    #[must_use]
    pub fn with_grace(&self, state: &State, now: u64) -> Option<State> {
        let patient = since_led(state, self.began.at);
        let detection = state.spec().map(|spec| spec.detection).unwrap_or_default();
        let known = patient.as_ref().unwrap_or(state);
        let since = self.monotonic(self.began.since);
        let led = self.monotonic(now).0.saturating_sub(since.0);
        let with_grace = if led < 2 * detection.down_after().0 {
            down_since(known, self.began.at)
        } else {
            self.coordinators[0].outages.corrected(known, (self.began.at, since))
        };
        let with_grace = with_grace.or(patient);
        let seen = || seen_since(with_grace.as_ref().unwrap_or(state), self.began.at);
        (led < NEW_LEADER_GRACE.0).then(seen).flatten().or(with_grace)
    }
}

/// Offsets a time by seconds or minutes, forward in `ahead` of 1,000 cases.
fn wrong(right: Timestamp, ahead: u64, chance: &mut Rng) -> Timestamp {
    let (least, most) = if chance.chance(500) { SECONDS } else { MINUTES };
    let off = chance.between(least, most);
    if chance.chance(ahead) { right.after(Millis(off)) } else { Timestamp(right.0.saturating_sub(off)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;

    fn wrong_seeds() -> impl Iterator<Item = u64> {
        (0..500).filter(|seed| have_offsets(*seed))
    }

    #[test]
    fn log_time_never_decreases_across_leader_changes() {
        for seed in wrong_seeds() {
            let mut clocks = Clocks::new(seed, &mut []);
            let (mut state, mut jumps) = (State { at: stamp(0), ..State::default() }, 0);
            for now in (500_u64..600_000).step_by(500) {
                if now.is_multiple_of(20_000) {
                    clocks.change(&state, now);
                }
                let at = clocks.now(now);
                assert!(at >= state.at, "seed {seed}: {at:?} after {:?}", state.at);
                jumps += u32::from(at.since(state.at) > Millis(1_000));
                state.at = at;
                clocks.follow(&state, now);
            }
            assert!(jumps > 5, "seed {seed}: {jumps}");
        }
    }

    /// With drift, another coordinator's clock would be far off after 15 minutes.
    #[test]
    fn each_coordinator_counts_an_outage_by_its_own_clock() {
        for seed in wrong_seeds() {
            // The hosts of a new world are down until their first heartbeat.
            let mut world = World::new(seed, 3, None);
            let mut clocks = Clocks::new(seed, &mut world.hosts);
            clocks.follow(&world.state, 900_000);
            clocks.change(&world.state, 910_000);
            let with_grace = clocks.with_grace(&world.state, 1_210_000).unwrap();
            let down = with_grace.hosts.values().map(|host| clocks.began.at.since(host.since));
            let longest = down.max().unwrap();
            assert!(longest < Millis(12_000), "seed {seed}: {longest}");
        }
    }
}
