//! The mark on a status that no quorum has confirmed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Millis;

/// What to do without a quorum.
pub const NO_QUORUM_HINT: &str = "start the missing coordinators or their hosts (`systemctl status muster-coordinator`); \
    if a majority is permanently lost, follow docs/troubleshooting/control-plane-recovery.md";

/// The origin and the age of a last known state.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Staleness {
    /// The address of the coordinator that responded.
    pub coordinator: String,
    /// The time since a quorum last confirmed the coordinator's state, in milliseconds.
    pub age_ms: Millis,
    /// How long the coordinator has tried to reach a quorum, in milliseconds.
    pub waited_ms: Millis,
    /// The hosts whose agents are in contact with the coordinator now.
    pub reachable_hosts: Vec<Name>,
}
