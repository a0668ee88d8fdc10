//! How often a leader hands over whom others elect again each time: nobody takes changes meanwhile.

use std::time::Duration;

/// After the first hand-over; then each pause is twice as long as the one before.
const SHORTEST: Duration = Duration::from_secs(5);
/// And never longer than this. After as much quiet beyond its end the next one is the shortest again.
const LONGEST: Duration = Duration::from_secs(60);

/// The pause after the last hand-over, by the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Pause {
    end: Duration,
    length: Duration,
}

impl Pause {
    /// Whether it is over. If so the next one begins.
    pub fn is_over(&mut self, now: Duration) -> bool {
        let Some(rested) = now.checked_sub(self.end) else { return false };
        let before = if rested > LONGEST { Duration::ZERO } else { self.length };
        self.length = (before * 2).clamp(SHORTEST, LONGEST);
        self.end = now + self.length;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_a_limit_and_begin_anew_after_a_quiet_time() {
        let mut pause = Pause::default();
        let asked = (0..400).filter(|second| pause.is_over(Duration::from_secs(*second)));
        assert_eq!(asked.collect::<Vec<_>>(), [0, 5, 15, 35, 75, 135, 195, 255, 315, 375]);
        assert!(pause.is_over(Duration::from_secs(1_000)) && pause.is_over(Duration::from_secs(1_005)));
    }
}
