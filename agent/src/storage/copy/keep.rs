//! Turns a copy that may be the only good data into kept data, which only an operator deletes.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use muster_model::ids::{MemberId, Slot};
use muster_model::time::Timestamp;
use muster_runtime::state_dir::{PRIVATE, write_atomic};
use serde::{Deserialize, Serialize};

use super::store::Store;
use crate::container::profile::data_dir;
use crate::storage::volume_check::Marker;
use crate::storage::volumes::{MARKER, QUARANTINE};

const OWNER: &str = "owner.json";
/// Where the volumes are put together in the layout of a member's directory. A takeover uses the same one.
const ASSEMBLED: &str = "member";

/// Whose volumes a copy has. It is stored with the copy, because a later plan may not know the member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The platform's id.
    pub platform: String,
    /// The member's slot.
    pub slot: Slot,
}

impl Store {
    /// Records the owner, unless the copy has one.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn label(&self, owner: &Owner) -> io::Result<()> {
        if self.path.join(OWNER).exists() { Ok(()) } else { self.write(OWNER, owner) }
    }

    /// Moves the volumes of a complete copy into the quarantine below the agent's directory `state`. Returns whether
    /// there were any. This can be repeated after an interruption.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn quarantine(&self, state: &Path, member: MemberId, now: Timestamp) -> io::Result<bool> {
        let assembled = self.path.join(ASSEMBLED);
        let owner: Option<Owner> = self.read(OWNER).ok().flatten();
        let volumes = if self.stamp()?.is_some() { self.volumes()? } else { Vec::new() };
        for (volume, data) in volumes {
            let (directory, target) =
                (assembled.join(volume.as_str()), data_dir(&assembled, volume.as_str()));
            fs::create_dir_all(&directory)?;
            if let Some(Owner { platform, slot }) = owner.clone() {
                let marker = serde_json::to_vec(&Marker { platform, slot, member, volume, system_id: None })?;
                write_atomic(&directory.join(MARKER), &marker, PRIVATE).map_err(io::Error::other)?;
            }
            fs::rename(data, target)?;
        }
        if !assembled.exists() {
            return Ok(false);
        }
        let quarantine = state.join(QUARANTINE);
        fs::rename(assembled, quarantine.join(format!("{member}-{}", now.0)))?;
        File::open(quarantine)?.sync_all().map(|()| true)
    }
}
