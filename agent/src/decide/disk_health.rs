//! Measures for how long the disk has completed no test write promptly. Pure.

use muster_model::observed::{Condition, Impairment};
use muster_model::time::Millis;

/// The interval of the test writes, and of the observations of one that waits. Every detection timeout is a multiple of it.
pub const STEP: Millis = Millis(500);
/// A device that completes this much in a step is busy, and the step counts for a tenth.
const BUSY: Work = Work { requests: 5, bytes: 1 << 20 };
/// A test write that takes this long is slow, and heartbeats report a fault from this duration on.
const REPORTED_AFTER: Millis = Millis::seconds(1);
/// Operators see a fault from this duration on.
const SHOWN_AFTER: Millis = Millis::seconds(5);

/// The reads and writes that a device has completed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// Their number.
    pub requests: u64,
    /// Their size.
    pub bytes: u64,
}

/// The default is a disk without a fault. Only observed steps count, so a pause of the whole host does not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskHealth {
    lasted: Millis,
    error: Option<String>,
    /// The number of steps for which the present write has waited, and those in which the device was busy.
    steps: (u32, u32),
}

impl DiskHealth {
    /// Records a step in which the test write did not complete. A device without statistics may have been busy.
    pub fn waited(&mut self, work: Option<Work>) {
        let is_busy = work.is_none_or(|work| work.requests >= BUSY.requests || work.bytes >= BUSY.bytes);
        self.lasted.0 += if is_busy { STEP.0 / 10 } else { STEP.0 };
        self.steps = (self.steps.0 + 1, self.steps.1 + u32::from(is_busy));
        self.error = None;
    }

    /// Records that the test write completed. That ends a fault, unless the write was slow on a device that was mostly idle.
    pub fn completed(&mut self) {
        let (all, busy) = std::mem::take(&mut self.steps);
        if u64::from(all) * STEP.0 < REPORTED_AFTER.0 || 2 * busy >= all {
            *self = Self::default();
        }
    }

    /// Records a step in which the test write failed.
    pub fn failed(&mut self, error: String) {
        self.lasted.0 += STEP.0;
        (self.error, self.steps) = (Some(error), (0, 0));
    }

    /// The fault, and its duration.
    #[must_use]
    pub fn fault(&self) -> Option<(Impairment, Millis)> {
        let cause = if self.error.is_some() { Impairment::DiskFailing } else { Impairment::DiskStalled };
        (self.lasted >= REPORTED_AFTER).then_some((cause, self.lasted))
    }

    /// The condition to report once a fault has lasted long enough.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        let (cause, _) = self.fault().filter(|(_, lasted)| *lasted >= SHOWN_AFTER)?;
        let error = self.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        Some(Condition { code: cause.code().to_owned(), text: format!("{}{error}", cause.text()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_completes_other_requests_is_busy_rather_than_stalled() {
        let work = |requests, bytes| Some(Work { requests, bytes });
        // Each test write takes three seconds, for ten minutes.
        let fault_after = |steps, work| {
            let mut health = DiskHealth::default();
            for _ in 0..200 {
                (0..steps).for_each(|_| health.waited(work));
                health.completed();
            }
            health.fault()
        };
        let fault = |work| fault_after(6, work);
        assert_eq!(fault_after(1, work(0, 0)), None, "each write takes less than a second");
        assert_eq!(fault(work(2, 25 << 20)), None, "large writes");
        assert_eq!(fault(work(50, 400 << 10)), None, "a quota that random reads use up");
        assert_eq!(fault(None), None, "no statistics");
        assert_eq!(fault(work(1, 4_096)), Some((Impairment::DiskStalled, Millis::seconds(600))));
    }

    #[test]
    fn a_write_that_never_completes_is_a_stall_beside_any_load() {
        let mut health = DiskHealth::default();
        (0..160).for_each(|_| health.waited(Some(BUSY)));
        assert_eq!(health.fault(), Some((Impairment::DiskStalled, Millis::seconds(8))));
        health.failed("Read-only file system".to_owned());
        assert_eq!(health.condition().unwrap().code, "disk-failing");
        health.completed();
        assert_eq!(health.fault(), None);
    }
}
