//! Which slots of a database are primaries, and how often that has changed. Alerts about failovers are derived from this.

use std::collections::BTreeMap;

use muster_model::observed::Impairment;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The history of one service. It is recorded from state format 3 on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Primaries {
    /// The slot that was last the primary, by [`Self::shard`].
    pub slots: BTreeMap<u32, u32>,
    /// Unplanned changes.
    pub failovers: u64,
    /// Changes made by an operation.
    pub switchovers: u64,
    /// The latest of `failovers`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<PrimaryChange>,
    /// Since when each shard has had no ready primary. Recorded from state format 4 on.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub vacant_since: BTreeMap<u32, Timestamp>,
    /// When a host with a primary, or with an app that has an automatic standby, was taken out of service. The latest few,
    /// oldest first. Recorded from state format 5 on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub evictions: Vec<(Timestamp, Impairment)>,
}

/// One change of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryChange {
    /// When the new primary was seen.
    pub at: Timestamp,
    /// The slot that was the primary.
    pub from: u32,
    /// The slot that became it.
    pub to: u32,
}

impl Primaries {
    /// The shard of a slot. A Redis Cluster numbers its slots 11, 12, 21, 22 and so on; other databases have fewer than ten.
    #[must_use]
    pub const fn shard(slot: u32) -> u32 {
        slot / 10
    }

    /// Whether this slot was the last primary of its shard.
    #[must_use]
    pub fn includes(&self, slot: u32) -> bool {
        self.slots.get(&Self::shard(slot)) == Some(&slot)
    }

    /// Whether nothing has been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
