//! The standby copy of a member's volumes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Slot;
use crate::time::{Millis, Timestamp};

/// The standby of one member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct StandbyView {
    /// The slot of the member whose volumes are copied.
    pub slot: Slot,
    /// The host that has the copy; absent if none fits.
    pub host: Option<String>,
    /// The instant that the copy shows; absent until the first one is complete.
    pub as_of: Option<Timestamp>,
    /// Whether the copy is older than `max_loss`, or has been missing for that long.
    pub stale: bool,
    /// Whether the standby would now take over automatically.
    pub automatic: bool,
    /// The disk usage of the volumes, in bytes.
    pub bytes: u64,
    /// The number of files and directories in the volumes.
    pub files: u64,
    /// How long the member was last frozen for the copy, in milliseconds.
    pub freeze_ms: Option<Millis>,
    /// Why the copy is not being updated.
    pub problem: Option<String>,
}
