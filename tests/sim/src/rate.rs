//! Clock drift. Slewing a wall clock also changes the monotonic clock, so one rate applies to both.

use muster_model::time::Millis;

use crate::rng::Rng;

const MILLION: u64 = 1_000_000;
/// The largest slew of NTP, in parts per million.
const SLEWED: u64 = 500;
/// The largest drift of a starved or badly calibrated virtual machine, in parts per million.
const STARVED: u64 = 100_000;

/// The milliseconds that a clock counts in a million real ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate(u64);

impl Rate {
    pub const EXACT: Self = Self(MILLION);

    /// A random drift: up to `STARVED` in one of four cases, and otherwise up to `SLEWED`.
    pub const fn wrong(chance: &mut Rng) -> Self {
        let most = if chance.chance(250) { STARVED } else { SLEWED };
        let off = chance.between(1, most);
        Self(if chance.chance(500) { MILLION + off } else { MILLION - off })
    }

    /// The time that this clock measures in `passed` real milliseconds.
    #[must_use]
    pub const fn counted(self, passed: u64) -> Millis {
        let (millions, rest) = (passed / MILLION, passed % MILLION);
        Millis(millions.saturating_mul(self.0).saturating_add(rest * self.0 / MILLION))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_clocks_drift_little_and_none_more_than_a_tenth() {
        let mut chance = Rng::new(1);
        let count = |_| Rate::wrong(&mut chance).counted(10 * MILLION).0;
        let counted: Vec<u64> = (0..1_000).map(count).collect();
        let within = |off: u64| counted.iter().filter(|one| one.abs_diff(10 * MILLION) <= 10 * off).count();
        assert_eq!(within(STARVED), 1_000);
        assert!((600..900).contains(&within(SLEWED)), "{}", within(SLEWED));
    }

    #[test]
    fn an_exact_clock_has_no_drift_and_a_fast_one_saturates() {
        for passed in [0, 1, MILLION - 1, MILLION, 3 * MILLION + 7, u64::MAX] {
            assert_eq!(Rate::EXACT.counted(passed), Millis(passed));
        }
        assert_eq!(Rate(MILLION + STARVED).counted(u64::MAX), Millis(u64::MAX));
        assert_eq!(Rate(MILLION - STARVED).counted(2_000), Millis(1_800));
    }
}
