//! What an agent reports after its host has returned with an earlier state of its disk (ADR 63).

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::MemberId;
use crate::time::Timestamp;

/// The latest time that a host's disk was found to be older than the other hosts knew it.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RestoredDisk {
    /// A number that identifies this restore among those of the host.
    pub mark: u64,
    /// The time that the disk's content is from.
    pub as_of: Timestamp,
    /// When the agent noticed it.
    pub noticed: Timestamp,
    /// The members that are not started, because their data is older than it was.
    pub held: BTreeSet<MemberId>,
    /// The members that had already started on that data, because no coordinator responded in time.
    pub started: BTreeSet<MemberId>,
}
