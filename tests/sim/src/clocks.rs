//! Clocks that are wrong, and run fast or slow. Whoever leads stamps the log by its own, but never behind the log, as the coordinators'
//! `LogTime` does, and counts silence by its monotonic one; hosts report times by theirs.

use muster_core::kind::GETS_TO_KNOW;
use muster_core::observe::liveness::{Outages, down_since, seen_since};
use muster_core::reconcile::since_led;
use muster_core::state::State;
use muster_model::time::{Millis, Timestamp};

use crate::host::FakeHost;
use crate::rate::Rate;
use crate::rng::Rng;
use crate::world::stamp;

/// How wrong a clock is, milliseconds.
const SECONDS: (u64, u64) = (2_000, 60_000);
const MINUTES: (u64, u64) = (60_000, 300_000);

/// Whether the clocks of a seed are wrong.
#[must_use]
pub const fn are_wrong(seed: u64) -> bool {
    seed % 13 == 8
}

/// Whether they run fast or slow as well, in two of three such seeds.
const fn run_wrong(seed: u64) -> bool {
    seed % 39 != 34
}

/// A time that was known at some moment, and runs on from there.
#[derive(Debug, Clone, Copy)]
struct Known {
    at: Timestamp,
    since: u64,
}

impl Known {
    const fn now(self, now: u64, rate: Rate) -> Timestamp {
        self.at.after(rate.counted(now.saturating_sub(self.since)))
    }
}

/// What a coordinator knows of time, whoever leads.
#[derive(Debug)]
struct Coordinator {
    /// Of all its clocks.
    rate: Rate,
    /// The time of the log, as it heard it with its entries.
    log: Known,
    /// How long hosts have been down, as it has seen it.
    outages: Outages,
}

impl Coordinator {
    /// It applies an entry, which led to this State.
    fn follow(&mut self, state: &State, now: u64) {
        if state.at > self.log.now(now, self.rate) {
            self.log = Known { at: state.at, since: now };
        }
        self.outages.follow(state, self.rate.counted(now));
    }

    /// It is started only then, and takes the newest entry for one of that moment.
    fn start(&mut self, state: &State, since: u64) {
        self.log = Known { at: state.at, since };
        self.outages = Outages::default();
        self.outages.follow(state, self.rate.counted(since));
    }
}

/// The clocks of the coordinators that lead one after another.
#[derive(Debug)]
pub struct Clocks {
    chance: Rng,
    /// The leader's own.
    wall: Known,
    /// When the leadership began.
    began: Known,
    /// The one that leads, then those that lead next.
    coordinators: [Coordinator; 3],
}

impl Clocks {
    /// Of a seed: the first leader's is set right, those of half of the hosts are not.
    pub fn new(seed: u64, hosts: &mut [FakeHost]) -> Self {
        let mut chance = Rng::new(!seed ^ 5);
        // A chance of its own: seeds whose clocks run right stay what they were without it.
        let mut rates = run_wrong(seed).then(|| Rng::new(!seed ^ 7));
        let mut rate = || rates.as_mut().map_or(Rate::RIGHT, Rate::wrong);
        for host in hosts {
            if chance.chance(500) {
                host.clock = wrong(host.clock, 500, &mut chance);
            }
            host.rate = rate();
        }
        let right = Known { at: stamp(0), since: 0 };
        let coordinator = |_| Coordinator { rate: rate(), log: right, outages: Outages::default() };
        Self { chance, wall: right, began: right, coordinators: std::array::from_fn(coordinator) }
    }

    /// The time of the platform.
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

    /// Everybody applies an entry, which led to this State, and hears its time.
    pub fn follow(&mut self, state: &State, now: u64) {
        self.coordinators.iter_mut().for_each(|one| one.follow(state, now));
    }

    /// Another coordinator leads from then on.
    pub fn change(&mut self, state: &State, since: u64) {
        self.wall = Known { at: wrong(self.now(since), 750, &mut self.chance), since };
        self.coordinators.rotate_left(1);
        // All of them were away until now.
        if self.chance.chance(250) {
            self.coordinators.iter_mut().for_each(|one| one.start(state, since));
        }
        self.began = Known { at: self.now(since), since };
    }

    /// The State as a new leader decides on it, which gives hosts and operations more time at first: as `doubted` of the coordinators
    /// does. Absent = nothing is different.
    #[must_use]
    pub fn doubted(&self, state: &State, now: u64) -> Option<State> {
        let patient = since_led(state, self.began.at);
        let detection = state.spec().map(|spec| spec.detection).unwrap_or_default();
        let known = patient.as_ref().unwrap_or(state);
        let since = self.monotonic(self.began.since);
        let led = self.monotonic(now).0.saturating_sub(since.0);
        let doubted = if led < 2 * detection.down_after().0 {
            down_since(known, self.began.at)
        } else {
            self.coordinators[0].outages.corrected(known, (self.began.at, since))
        };
        let doubted = doubted.or(patient);
        let seen = || seen_since(doubted.as_ref().unwrap_or(state), self.began.at);
        (led < GETS_TO_KNOW.0).then(seen).flatten().or(doubted)
    }
}

/// Seconds or minutes away from the right time, ahead of it in `ahead` of 1,000 cases.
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
        (0..500).filter(|seed| are_wrong(*seed))
    }

    #[test]
    fn the_log_jumps_ahead_and_never_goes_back_whoever_leads() {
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

    /// Another one's would be far off after a quarter of an hour.
    #[test]
    fn each_coordinator_counts_an_outage_by_its_own_clock() {
        for seed in wrong_seeds() {
            // Its hosts are down until they beat.
            let mut world = World::new(seed, 3, None);
            let mut clocks = Clocks::new(seed, &mut world.hosts);
            clocks.follow(&world.state, 900_000);
            clocks.change(&world.state, 910_000);
            let doubted = clocks.doubted(&world.state, 1_210_000).unwrap();
            let down = doubted.hosts.values().map(|host| clocks.began.at.since(host.since));
            let longest = down.max().unwrap();
            assert!(longest < Millis(12_000), "seed {seed}: {longest}");
        }
    }
}
