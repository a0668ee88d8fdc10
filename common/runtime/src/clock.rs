//! The clock abstraction, which lets tests and the simulator control time.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use muster_model::time::Millis;

use crate::simulated;

/// A source of wall time and of monotonic time.
pub trait Clock: fmt::Debug + Send + Sync {
    /// Wall time in milliseconds since 1970-01-01 UTC. May jump in both directions.
    fn now_ms(&self) -> u64;

    /// Time since an arbitrary fixed point. It never decreases, but does not advance while the machine is suspended.
    fn monotonic(&self) -> Duration;
}

/// A clock shared by the parts of one process.
pub type SharedClock = Arc<dyn Clock>;

/// The machine's clock.
#[derive(Debug)]
pub struct SystemClock {
    // tokio's instant, so that a simulated runtime moves it.
    start: tokio::time::Instant,
}

impl SystemClock {
    /// The machine's clock, ready to share.
    #[must_use]
    pub fn shared() -> SharedClock {
        Arc::new(Self { start: tokio::time::Instant::now() })
    }
}

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        if let Some(world) = simulated::world() {
            return world.now_ms();
        }
        // A clock before 1970 is treated as 1970: certificates are then "not yet valid", which is true.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Millis::from(since).0
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// Sleeps until the wall time is a multiple of `period`, so never for longer than that.
///
/// Polling loops that use this share their wake-ups, which cost more than most polls. It does not guarantee a minimum delay.
pub async fn next_tick(period: Duration) {
    let now = simulated::world().map_or_else(
        || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        |world| Duration::from_millis(world.now_ms()),
    );
    tokio::time::sleep(period - Duration::from_nanos_u128(now.as_nanos() % period.as_nanos().max(1))).await;
}

/// A clock that a test advances explicitly.
#[derive(Debug)]
pub struct ManualClock {
    wall_ms: AtomicU64,
    monotonic_ms: AtomicU64,
}

impl ManualClock {
    /// Starts at `wall_ms` (unix milliseconds) and monotonic zero.
    #[must_use]
    pub const fn new(wall_ms: u64) -> Self {
        Self { wall_ms: AtomicU64::new(wall_ms), monotonic_ms: AtomicU64::new(0) }
    }

    /// Advances both wall time and monotonic time.
    pub fn advance(&self, span: Duration) {
        let ms = Millis::from(span).0;
        self.wall_ms.fetch_add(ms, Ordering::SeqCst);
        self.monotonic_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Sets the wall time without changing the monotonic time.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.wall_ms.store(wall_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.wall_ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic_ms.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_the_wall_clock_leaves_monotonic_time_alone() {
        let clock = ManualClock::new(1_000);
        clock.advance(Duration::from_millis(5));
        clock.set_wall_ms(10);
        assert_eq!((clock.now_ms(), clock.monotonic()), (10, Duration::from_millis(5)));
    }

    #[tokio::test]
    async fn a_tick_ends_in_a_later_period() {
        let clock = SystemClock::shared();
        for _ in 0..5 {
            let period = clock.now_ms() / 20;
            next_tick(Duration::from_millis(20)).await;
            assert!(clock.now_ms() / 20 > period);
        }
    }

    #[test]
    fn system_clock_is_after_2026() {
        assert!(SystemClock::shared().now_ms() > 1_767_225_600_000);
    }
}
