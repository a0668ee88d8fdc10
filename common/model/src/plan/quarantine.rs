//! The quarantine: the data directories that a host keeps after their members have left its plan.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{MemberId, Name, Slot};
use crate::time::Timestamp;

/// The agent feature that reports the quarantine, deletes from it, and applies [`super::MemberPlan::inherits`].
pub const QUARANTINE_FEATURE: &str = "quarantine";
/// The agent feature that reports kept volumes by name, reads their files, and applies [`super::MemberPlan::restores`].
pub const KEPT_FILES_FEATURE: &str = "kept-files";
/// The most volumes that are reported of one directory.
pub const KEPT_VOLUMES_MAX: usize = 32;
/// The most directories that a host reports. The newest come first, but those with an image's volumes after all others.
pub const QUARANTINED_MAX: usize = 200;

/// One directory in the quarantine.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Quarantined {
    /// The member that the directory belonged to.
    pub member: MemberId,
    /// When the directory was quarantined, by the host's clock.
    pub since: Timestamp,
    /// The member's slot, if a marker file names it.
    pub slot: Option<Slot>,
    /// Whether the directory is from another platform or holds an image's volumes, instead of being the data directory of
    /// `member`.
    pub foreign: bool,
    /// The directory's disk usage in bytes; 0 until it has been measured.
    pub bytes: u64,
    /// The volumes in the directory. Only in state format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<KeptVolume>,
    /// The number of the last pass that has read all of the directory, if nothing has changed since. It is reported together
    /// with `bytes`. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<u64>,
}

/// One volume in a directory of the quarantine.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptVolume {
    /// The name of the volume.
    pub name: Name,
    /// The path in the container, if it was an image's `VOLUME` that the spec did not mount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_path: Option<String>,
}

impl KeptVolume {
    /// Whether a restore makes it the content of the volume with this name and path.
    #[must_use]
    pub fn fills(&self, name: &Name, path: &str) -> bool {
        self.image_path.as_ref().map_or(self.name == *name, |own| own == path)
    }
}

/// A volume with data that stays with its member, although the member no longer mounts it.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct UnmountedVolume {
    /// The member that owns the volume.
    pub member: MemberId,
    /// The name of the volume.
    pub name: Name,
    /// When the volume was unmounted, by the host's clock.
    pub since: Timestamp,
    /// The volume's disk usage in bytes; 0 until it has been measured.
    pub bytes: u64,
}

impl UnmountedVolume {
    /// Its name among the kept data of its host.
    #[must_use]
    pub fn label(&self) -> String {
        format!("m{}-{}", self.member, self.name)
    }
}

impl Quarantined {
    /// The name of the directory.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{}-{}", self.member, self.since.0)
    }

    /// Whether the member `id` takes it as its volumes. The other arguments are those of [`super::MemberPlan`].
    #[must_use]
    pub fn is_for(&self, id: MemberId, inherits: Option<MemberId>, restores: Option<Timestamp>) -> bool {
        inherits.is_some_and(|from| {
            let is_source =
                self.member == from && restores.map_or(!self.foreign, |since| since == self.since);
            is_source || self.member == id && !self.foreign
        })
    }
}

/// A request to delete from the quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Purge {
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
