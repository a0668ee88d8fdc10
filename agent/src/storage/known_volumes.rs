//! The stored record of a member's volumes, against which lost data is detected.

use std::collections::BTreeSet;

use muster_model::ids::{Name, Slot};
use serde::{Deserialize, Serialize};

/// The data directories of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownVolumes {
    pub slot: Slot,
    /// The volumes that were created on this host.
    pub made: BTreeSet<Name>,
    /// The volumes that have contained data. Finding one empty later means that its data was lost.
    pub with_data: BTreeSet<Name>,
    /// The database's system id, once known.
    #[serde(default)]
    pub system_id: Option<String>,
}
