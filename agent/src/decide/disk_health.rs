//! Measures for how long the disk has completed no test write promptly. Pure.

use muster_model::observed::{Condition, Impairment};
use muster_model::time::Millis;

/// The time in which a test write must complete, and the interval of the observations.
pub const STEP: Millis = Millis::seconds(1);
/// A device that writes this many bytes in a step is busy, and the step counts for a tenth.
const BUSY_BYTES: u64 = 2 << 20;
/// Heartbeats report a fault from this duration on, and operators see it from the second one on.
const REPORTED_AFTER: Millis = Millis::seconds(2);
const SHOWN_AFTER: Millis = Millis::seconds(5);

/// The default is a disk without a fault. Only observed steps count, so a pause of the whole host does not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskHealth {
    lasted: Millis,
    error: Option<String>,
}

impl DiskHealth {
    /// Records a step in which the test write did not complete, while the device wrote this much.
    pub fn waited(&mut self, device_bytes: u64) {
        self.lasted.0 += if device_bytes < BUSY_BYTES { STEP.0 } else { STEP.0 / 10 };
        self.error = None;
    }

    /// Records a step in which the test write failed.
    pub fn failed(&mut self, error: String) {
        self.lasted.0 += STEP.0;
        self.error = Some(error);
    }

    /// The fault, and its duration.
    #[must_use]
    pub fn fault(&self) -> Option<(Impairment, Millis)> {
        let cause = if self.error.is_some() { Impairment::DiskFailing } else { Impairment::DiskStalled };
        (self.lasted >= REPORTED_AFTER).then_some((cause, self.lasted))
    }

    /// What an operator should know.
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
    fn a_device_that_completes_other_writes_is_busy_rather_than_stalled() {
        let (mut busy, mut stalled) = (DiskHealth::default(), DiskHealth::default());
        for _ in 0..15 {
            busy.waited(50 << 20);
            stalled.waited(4_096);
        }
        assert_eq!(busy.fault(), None);
        assert_eq!(stalled.fault(), Some((Impairment::DiskStalled, Millis::seconds(15))));
        stalled.failed("Read-only file system".to_owned());
        assert_eq!(stalled.condition().unwrap().code, "disk-failing");
    }
}
