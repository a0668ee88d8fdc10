//! The wall clock as the majority of the coordinators has it (ADR 65).
//!
//! A clock that is ahead moves the log's time, and renewed certificates are not yet valid. But a step can also be a
//! correction, after a suspension or a boot with an unset clock, so the peers decide.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use muster_consensus::Consensus;
use muster_model::time::Millis;
use muster_runtime::certificate::BACKDATED;
use muster_runtime::clock::{Clock, SharedClock};
use muster_runtime::tls::Tls;

use crate::cluster::checks::Checks;
use crate::cluster::hello::{HelloOutcome, WAIT, check};

/// The largest step accepted without confirmation, and the largest difference between two clocks that agree.
const STEP_MAX_MS: u64 = 60_000;
/// That difference for coordinators before 0.5.
const AGREEMENT_OF_0_4_MS: u64 = (BACKDATED.as_secs() - 300) * 1_000;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Polls between two comparisons while the clock is right.
const COMPARE_EVERY: u32 = 30;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(6);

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
    compared: AtomicBool,
    agreed: AtomicBool,
}

impl FilteredClock {
    /// Accepts the system clock's current time until the first comparison.
    #[must_use]
    pub fn new(machine: SharedClock) -> Self {
        let accepted = Mutex::new(Reading::of(machine.as_ref()));
        Self { accepted, machine, compared: AtomicBool::new(false), agreed: AtomicBool::new(false) }
    }

    /// Whether the system clock, unfiltered, is close to another coordinator's time.
    #[must_use]
    pub fn confirms(&self, wall_ms: u64) -> bool {
        wall_ms.abs_diff(self.machine.now_ms()) <= AGREEMENT_OF_0_4_MS
    }

    /// The system clock, unfiltered.
    #[must_use]
    pub fn system_ms(&self) -> u64 {
        self.machine.now_ms()
    }

    /// Whether the system clock is being ignored.
    #[must_use]
    pub fn is_wrong(&self) -> bool {
        !self.accepted().fits(Reading::of(self.machine.as_ref()))
    }

    /// Whether the clocks of a majority have been read since the start.
    #[must_use]
    pub fn was_compared(&self) -> bool {
        self.compared.load(Ordering::Relaxed)
    }

    /// Whether a majority agreed with the system clock in the last comparison.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.agreed.load(Ordering::Relaxed) && !self.is_wrong()
    }

    /// Adopts the time that a majority of the voters has, and returns whether there is one. Without it, a coordinator that has
    /// just started takes the earliest, because only a time that is ahead does harm.
    fn adopt(&self, own: Reading, others: &[u64], voters: usize) -> bool {
        let all = || std::iter::once(own.wall_ms).chain(others.iter().copied());
        let agreed = all()
            .find(|time| 2 * all().filter(|other| other.abs_diff(*time) <= STEP_MAX_MS).count() > voters);
        let is_first = 2 * all().count() > voters && !self.compared.swap(true, Ordering::Relaxed);
        if let Some(wall_ms) = agreed.or_else(|| all().min().filter(|_| is_first)) {
            *self.accepted() = Reading { wall_ms, ..own };
        }
        self.agreed.store(agreed.is_some(), Ordering::Relaxed);
        agreed.is_some()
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

/// Compares the clocks at the start, after a step and at intervals, until the future is dropped. A leader whose clock is wrong
/// hands its role over.
pub async fn follow_majority(clock: Arc<FilteredClock>, consensus: Consensus, tls: Arc<Tls>) {
    let (mut reported, mut polls) = (None::<Reading>, 0_u32);
    loop {
        if !clock.was_compared() || clock.is_wrong() || polls.is_multiple_of(COMPARE_EVERY) {
            let has_majority = compare(&clock, &consensus, &tls).await;
            let is_wrong = clock.is_wrong();
            let reading = Reading::of(clock.machine.as_ref());
            if is_wrong && reported.is_none_or(|before| !before.fits(reading)) {
                tracing::warn!(
                    by_s = %((i128::from(reading.wall_ms) - i128::from(clock.now_ms())) / 1_000),
                    "the system clock differs from that of the other coordinators, and is ignored; correct it"
                );
            }
            reported = is_wrong.then_some(reading);
            if has_majority
                && is_wrong
                && consensus.status().am_leader
                && let Err(error) = consensus.transfer_leader(None, TRANSFER_TIMEOUT).await
            {
                tracing::warn!(%error, "cannot transfer leadership away from this coordinator, whose clock is wrong");
            }
        }
        polls = polls.wrapping_add(1);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the other voters' clocks, and adopts the time that they agree on. Returns whether a majority does.
pub async fn compare(clock: &FilteredClock, consensus: &Consensus, tls: &Tls) -> bool {
    // TLS uses the system clock: if the accepted time is far behind, no certificate is valid by it yet.
    let (trust, pins) = (Arc::clone(tls.trust()), Arc::clone(tls.pins()));
    let tls = Tls::new(None, trust, pins, Arc::clone(&clock.machine));
    let (status, before) = (consensus.status(), Reading::of(clock.machine.as_ref()));
    // Raft publishes its membership just after the start. Until then this coordinator would be a majority of one.
    if status.members.is_empty() {
        return false;
    }
    let checks = Checks { clock_ms: Some(before.wall_ms), ..Checks::default() };
    let others =
        Vec::from_iter(status.members.iter().filter(|member| member.voter && member.node.id != status.node));
    let answers = join_all(
        others.iter().map(|other| check(&other.node.endpoint, &other.node.key, &tls, &checks, WAIT)),
    )
    .await;
    let times = answers.into_iter().filter_map(|answer| match answer {
        HelloOutcome::Hello(reply, _) if reply.clock_ms > 0 => Some(reply.clock_ms),
        HelloOutcome::Hello(_, findings) => findings.clock_agrees.then_some(before.wall_ms),
        HelloOutcome::Revoked | HelloOutcome::Nothing => None,
    });
    clock.adopt(before, &Vec::from_iter(times), others.len() + 1)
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
            assert!(clock.is_wrong());
            machine.set_wall_ms(NOW + 2 * HOUR + 7);
            assert!(!clock.is_wrong());
            assert_eq!(clock.now_ms(), NOW + 2 * HOUR + 7);
        }
    }

    #[test]
    fn a_starting_coordinator_takes_the_time_of_the_majority_or_else_the_earliest() {
        let (early, late) = (NOW - 8 * HOUR, NOW + 8 * HOUR);
        for (others, time) in [
            (&[early, early + 900][..], early),
            (&[late, late], late),
            (&[early, NOW + 900], NOW),
            (&[early], early),
            (&[late], NOW),
            (&[], NOW),
        ] {
            let (machine, clock) = clocks();
            clock.adopt(Reading::of(machine.as_ref()), others, 3);
            assert_eq!((clock.now_ms(), clock.is_wrong()), (time, time != NOW), "{others:?}");
            assert!(!clock.adopt(Reading::of(machine.as_ref()), &[NOW - TEN_YEARS], 3));
            assert!(
                others.is_empty() || clock.now_ms() == time,
                "one peer cannot move a running coordinator's time"
            );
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
