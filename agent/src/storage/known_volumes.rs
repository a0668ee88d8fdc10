//! The stored record of a member's volumes, against which lost data is detected.

use std::collections::BTreeSet;

use muster_model::ids::{Name, Slot};
use serde::{Deserialize, Serialize};

/// The data directories of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownVolumes {
    /// Whose they are.
    pub slot: Slot,
    /// Those that were made here.
    pub made: BTreeSet<Name>,
    /// Those in which data was seen: from then on, empty means lost.
    pub with_data: BTreeSet<Name>,
    /// The engine's own system id, once known.
    #[serde(default)]
    pub system_id: Option<String>,
}
