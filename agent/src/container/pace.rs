//! The rate limit of bulk transfers (ADR 59).

use std::time::Duration;

use tokio::time::Instant;

const BYTES_PER_SECOND_AND_CORE: u64 = 32 << 20;
/// The rate is raised for a transfer that would take longer.
const SECONDS_MAX: u64 = 3_600;
/// A transfer may be ahead of its rate by this much, so a small one never waits.
const BURST: Duration = Duration::from_secs(1);
/// A computation works for this long between two pauses.
const SLICE: Duration = Duration::from_millis(20);

/// The rate of a transfer of this size, in bytes per second.
#[must_use]
pub fn rate(bytes: u64) -> u64 {
    (BYTES_PER_SECOND_AND_CORE * u64::from(cores())).max(bytes / SECONDS_MAX)
}

fn cores() -> u32 {
    std::thread::available_parallelism().map_or(1, |count| count.get().try_into().unwrap_or(u32::MAX))
}

/// Holds a computation to a quarter of the host's cores. The agent's CPU weight would otherwise let it starve the databases.
pub struct CpuShare {
    /// The pause for each unit of work.
    rest: f64,
    started: Instant,
    /// The end of the last pause.
    resumed: Instant,
}

impl CpuShare {
    /// Starts a computation on one thread.
    #[must_use]
    pub fn start() -> Self {
        Self::of(cores(), Instant::now())
    }

    fn of(cores: u32, now: Instant) -> Self {
        Self { rest: (4.0 / f64::from(cores) - 1.0).max(0.0), started: now, resumed: now }
    }

    /// Blocks the thread if it has worked for long enough.
    pub fn pause(&mut self) {
        let delay = self.delay(Instant::now());
        if !delay.is_zero() {
            std::thread::sleep(delay);
            self.resumed = Instant::now();
        }
    }

    fn delay(&self, now: Instant) -> Duration {
        let worked = now.saturating_duration_since(self.resumed.max(self.started + BURST));
        // A longer stretch was spent waiting for the disk.
        if worked < SLICE { Duration::ZERO } else { worked.min(BURST).mul_f64(self.rest) }
    }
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
    fn a_long_computation_gets_a_quarter_of_the_cores() {
        let start = Instant::now();
        let delay = |cores, worked| CpuShare::of(cores, start).delay(start + worked);
        assert_eq!(delay(1, BURST), Duration::ZERO);
        assert_eq!([1, 2, 4, 8].map(|cores| delay(cores, BURST + SLICE).as_millis()), [60, 20, 0, 0]);
    }

    #[test]
    fn a_large_transfer_ends_within_an_hour() {
        assert_eq!(rate(rate(0) * 2 * SECONDS_MAX), rate(0) * 2);
    }
}
