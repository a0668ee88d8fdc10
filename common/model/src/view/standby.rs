//! The standby copy of a member's volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Slot;
use crate::time::{Millis, Timestamp};

/// The standby of one member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct StandbyView {
    /// The member.
    pub slot: Slot,
    /// The host that has the copy; absent if none fits.
    pub host: Option<String>,
    /// The instant that the copy shows; absent until the first one is complete.
    pub as_of: Option<Timestamp>,
    /// It is older than `max_loss`, or has been missing for that long.
    pub stale: bool,
    /// It would take over without an operator now.
    pub automatic: bool,
    /// The disk space of the volumes.
    pub bytes: u64,
    /// Their files and directories.
    pub files: u64,
    /// The length of the latest freeze.
    pub freeze_ms: Option<Millis>,
    /// Why it is not being updated.
    pub problem: Option<String>,
}
