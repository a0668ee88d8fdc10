//! The wall clock, without large steps that the majority of coordinators did not make.
//!
//! A clock that jumps far ahead does lasting damage: the log's time never decreases, and renewed certificates are not yet
//! valid. But a step can also be a correction, after a suspension or a boot with an unset clock, so the peers decide.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_consensus::Consensus;
use muster_model::time::Millis;
use muster_runtime::certificate::BACKDATED;
use muster_runtime::clock::{Clock, SharedClock};
use muster_runtime::tls::Tls;

use crate::cluster::checks::Checks;
use crate::cluster::hello::{HelloOutcome, WAIT, check};

/// The largest step accepted without confirmation. Certificates signed after it are still valid on a clock five minutes
/// slow.
const STEP_MAX_MS: u64 = (BACKDATED.as_secs() - 300) * 1_000;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Both clocks of the machine at one moment.
#[derive(Debug, Clone, Copy)]
struct Reading {
    wall_ms: u64,
    monotonic: Duration,
}

impl Reading {
    fn of(clock: &dyn Clock) -> Self {
        Self { wall_ms: clock.now_ms(), monotonic: clock.monotonic() }
    }

    /// The wall time expected at a later reading if the clock was not stepped.
    fn extrapolate(self, later: Self) -> u64 {
        self.wall_ms.saturating_add(Millis::from(later.monotonic.saturating_sub(self.monotonic)).0)
    }

    fn fits(self, later: Self) -> bool {
        self.extrapolate(later).abs_diff(later.wall_ms) <= STEP_MAX_MS
    }
}

/// A clock that ignores large steps of the system clock, and advances by the monotonic clock instead.
#[derive(Debug)]
pub struct FilteredClock {
    machine: SharedClock,
    accepted: Mutex<Reading>,
}

impl FilteredClock {
    /// Accepts the system clock's current time as correct.
    #[must_use]
    pub fn new(machine: SharedClock) -> Self {
        Self { accepted: Mutex::new(Reading::of(machine.as_ref())), machine }
    }

    /// Whether the system clock, unfiltered, is close to another coordinator's time.
    #[must_use]
    pub fn confirms(&self, wall_ms: u64) -> bool {
        wall_ms.abs_diff(self.machine.now_ms()) <= STEP_MAX_MS
    }

    /// The system clock's reading, if it is being ignored.
    fn unconfirmed(&self) -> Option<Reading> {
        let (accepted, now) = (self.accepted(), Reading::of(self.machine.as_ref()));
        (!accepted.fits(now)).then_some(now)
    }

    fn accepted(&self) -> MutexGuard<'_, Reading> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Clock for FilteredClock {
    fn now_ms(&self) -> u64 {
        let mut accepted = self.accepted();
        let now = Reading::of(self.machine.as_ref());
        if accepted.fits(now) {
            *accepted = now;
        }
        accepted.extrapolate(now)
    }

    fn monotonic(&self) -> Duration {
        self.machine.monotonic()
    }
}

/// Has the peers confirm large steps, until the future is dropped.
pub async fn confirm_steps(clock: Arc<FilteredClock>, consensus: Consensus, tls: Arc<Tls>) {
    let mut previous: Option<Reading> = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let unconfirmed = clock.unconfirmed();
        let before = std::mem::replace(&mut previous, unconfirmed);
        let Some(reading) = unconfirmed else { continue };
        let by_s = (i128::from(reading.wall_ms) - i128::from(clock.now_ms())) / 1_000;
        if majority_confirms(&clock, &consensus, &tls, reading).await {
            *clock.accepted() = reading;
            tracing::info!(%by_s, "the system clock was stepped; accepting the new time, which a majority of coordinators \
                 confirms");
        } else if before.is_none_or(|before| !before.fits(reading)) {
            tracing::warn!(
                %by_s,
                "the system clock was stepped; ignoring the new time, which no majority of coordinators \
                 confirms. Correct the clock before restarting this coordinator"
            );
        }
    }
}

/// Whether a majority of the voters, counting this node, confirms a reading. Always true for a single coordinator.
async fn majority_confirms(
    clock: &FilteredClock,
    consensus: &Consensus,
    tls: &Tls,
    reading: Reading,
) -> bool {
    // TLS uses the new time: if the old one was far behind, no certificate is valid by it yet.
    let (trust, pins) = (Arc::clone(tls.trust()), Arc::clone(tls.pins()));
    let tls = Tls::new(None, trust, pins, Arc::clone(&clock.machine));
    let status = consensus.status();
    let checks = Checks { clock_ms: Some(reading.wall_ms), ..Checks::default() };
    let (mut agree, mut all) = (1, 1);
    for other in status.members.iter().filter(|member| member.voter && member.node.id != status.node) {
        let answer = check(&other.node.endpoint, &other.node.key, &tls, &checks, WAIT).await;
        agree += usize::from(matches!(answer, HelloOutcome::Hello(_, findings) if findings.clock_agrees));
        all += 1;
    }
    2 * agree > all
}

#[cfg(test)]
mod tests {
    use muster_runtime::clock::ManualClock;

    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const HOUR: u64 = 3_600_000;
    const TEN_YEARS: u64 = 3_652 * 24 * HOUR;

    fn clocks() -> (Arc<ManualClock>, FilteredClock) {
        let machine = Arc::new(ManualClock::new(NOW));
        (Arc::clone(&machine), FilteredClock::new(machine))
    }

    #[test]
    fn a_large_step_is_ignored() {
        for wrong in [NOW + HOUR, NOW - HOUR, NOW + TEN_YEARS, NOW - TEN_YEARS] {
            let (machine, clock) = clocks();
            machine.set_wall_ms(wrong);
            assert_eq!(clock.now_ms(), NOW);
            machine.advance(Duration::from_millis(2 * HOUR));
            assert_eq!(clock.now_ms(), NOW + 2 * HOUR);
            assert_eq!(clock.unconfirmed().map(|reading| reading.wall_ms), Some(wrong + 2 * HOUR));
            machine.set_wall_ms(NOW + 2 * HOUR + 7);
            assert!(clock.unconfirmed().is_none());
            assert_eq!(clock.now_ms(), NOW + 2 * HOUR + 7);
        }
    }

    #[test]
    fn a_short_step_is_followed_at_once() {
        let (machine, clock) = clocks();
        for wall_ms in [NOW + STEP_MAX_MS, NOW, NOW - STEP_MAX_MS] {
            machine.set_wall_ms(wall_ms);
            assert_eq!(clock.now_ms(), wall_ms);
        }
    }

    #[test]
    fn a_peers_time_is_compared_with_the_unfiltered_clock() {
        let (machine, clock) = clocks();
        let (now, later) = (NOW + 5_000, NOW + 2 * HOUR);
        assert!(clock.confirms(now) && !clock.confirms(later));
        machine.set_wall_ms(later);
        assert!(!clock.confirms(now) && clock.confirms(later));
    }
}
