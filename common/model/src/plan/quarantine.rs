//! The quarantine: the data directories that a host keeps after their members have left its plan.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{MemberId, Slot};
use crate::time::Timestamp;

/// The agent feature that reports the quarantine, deletes from it, and applies [`super::MemberPlan::inherits`].
pub const QUARANTINE_FEATURE: &str = "quarantine";
/// The most directories that a host reports; the newest come first.
pub const QUARANTINED_MAX: usize = 200;

/// One directory in the quarantine.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Quarantined {
    /// The member that it belonged to.
    pub member: MemberId,
    /// When it was moved there, by the host's clock.
    pub since: Timestamp,
    /// The member's slot, if a marker file names it.
    pub slot: Option<Slot>,
    /// No marker file names this platform, so `member` is not one of its numbers.
    pub foreign: bool,
    /// The disk space that it takes; 0 until it has been measured.
    pub bytes: u64,
}

impl Quarantined {
    /// The name of the directory.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{}-{}", self.member, self.since.0)
    }
}

/// An operator's request to delete from the quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Purge {
    /// The member.
    pub member: MemberId,
    /// Only the directory with this [`Quarantined::since`]. Absent: all that this platform's member left.
    pub since: Option<Timestamp>,
}

impl Purge {
    /// Whether it selects this directory.
    #[must_use]
    pub fn selects(&self, found: &Quarantined) -> bool {
        self.member == found.member && self.since.map_or(!found.foreign, |since| since == found.since)
    }
}
