//! Limits the rate of leadership transfers by a node that keeps being re-elected. No change commits during a transfer.

use std::time::Duration;

use muster_runtime::backoff::Backoff;

/// The pause after the first transfer. Each later pause is twice as long.
const SHORTEST: Duration = Duration::from_secs(5);
/// The longest pause. The backoff resets once this much time has passed since a pause ended.
const LONGEST: Duration = Duration::from_secs(60);

/// The pause after the last transfer, by the monotonic clock.
#[derive(Debug)]
pub(super) struct Pause {
    end: Duration,
    backoff: Backoff,
}

impl Default for Pause {
    fn default() -> Self {
        Self { end: Duration::ZERO, backoff: Backoff::new(SHORTEST, LONGEST) }
    }
}

impl Pause {
    /// Whether a transfer is allowed now. If so, starts the next pause.
    pub fn is_over(&mut self, now: Duration) -> bool {
        let Some(idle) = now.checked_sub(self.end) else { return false };
        if idle > LONGEST {
            self.backoff.reset();
        }
        self.end = now + self.backoff.next_delay();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_reset_after_a_quiet_period() {
        let mut pause = Pause::default();
        let asked = (0..400).filter(|second| pause.is_over(Duration::from_secs(*second)));
        assert_eq!(asked.collect::<Vec<_>>(), [0, 5, 15, 35, 75, 135, 195, 255, 315, 375]);
        assert!(pause.is_over(Duration::from_secs(1_000)) && pause.is_over(Duration::from_secs(1_005)));
    }
}
