//! The rate limit of bulk transfers (ADR 59).

use std::time::Duration;

use tokio::time::Instant;

const BYTES_PER_SECOND_AND_CORE: u64 = 32 << 20;
/// The rate is raised for a transfer that would take longer.
const SECONDS_MAX: u64 = 3_600;
/// A transfer may be ahead of its rate by this much, so a small one never waits.
const BURST: Duration = Duration::from_secs(1);

/// The rate of a transfer of this size, in bytes per second.
#[must_use]
pub fn rate(bytes: u64) -> u64 {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    (BYTES_PER_SECOND_AND_CORE * cores).max(bytes / SECONDS_MAX)
}

/// Holds one transfer to its rate.
pub struct Pace {
    rate: u64,
    /// When the bytes so far would have been sent at that rate.
    due: Instant,
}

impl Pace {
    /// Starts a transfer of this size.
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        Self { rate: rate(bytes), due: Instant::now() }
    }

    /// Counts a part, and returns how long to wait before the next. A stall earns no credit.
    pub fn delay(&mut self, bytes: usize) -> Duration {
        let now = Instant::now();
        self.due = self.due.max(now) + Duration::from_micros(bytes as u64 * 1_000_000 / self.rate);
        self.due.saturating_duration_since(now + BURST)
    }

    /// Counts a part, and waits if the transfer is ahead.
    pub fn wait(&mut self, bytes: usize) -> impl Future<Output = ()> + use<> {
        let delay = self.delay(bytes);
        async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_waits_only_after_its_burst() {
        let second = usize::try_from(rate(0)).unwrap();
        let mut pace = Pace::new(0);
        assert_eq!(pace.delay(second), Duration::ZERO);
        assert_eq!(pace.delay(600 * second).as_secs().div_ceil(60), 10);
    }

    #[test]
    fn a_large_transfer_ends_within_an_hour() {
        assert_eq!(rate(rate(0) * 2 * SECONDS_MAX), rate(0) * 2);
    }
}
