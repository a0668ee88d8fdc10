//! Limits how often a leader's duty repeats work whose inputs have not changed.

use std::time::Duration;

use muster_runtime::backoff::Backoff;

/// Repeats work with growing intervals while its inputs stay the same.
pub(super) struct Throttle {
    inputs: u64,
    due: Duration,
    backoff: Backoff,
}

impl Throttle {
    pub(super) const fn new(first: Duration, max: Duration) -> Self {
        Self { inputs: 0, due: Duration::ZERO, backoff: Backoff::new(first, max) }
    }

    /// Whether to do the work now, given a hash of its inputs. If so, starts the next interval.
    pub(super) fn is_due(&mut self, inputs: u64, now: Duration) -> bool {
        if inputs != self.inputs {
            self.inputs = inputs;
            self.backoff.reset();
        } else if now < self.due {
            return false;
        }
        self.due = now + self.backoff.next_delay();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_repeated_less_and_less_often_until_its_inputs_change() {
        let mut throttle = Throttle::new(Duration::from_secs(1), Duration::from_secs(4));
        let due: Vec<u64> =
            (0..12).filter(|second| throttle.is_due(7, Duration::from_secs(*second))).collect();
        assert_eq!(due, [0, 1, 3, 7, 11]);
        assert!(throttle.is_due(8, Duration::from_secs(11)));
    }
}
