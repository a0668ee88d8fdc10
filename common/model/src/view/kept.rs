//! Data that is kept on hosts without being in use, and the result of a restore.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupInfo;
use crate::ids::{Name, Slot};
use crate::time::Timestamp;

/// Why data was kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeptReason {
    /// The service was removed with `muster service remove --keep-data`.
    Removal,
    /// A restore replaced the data.
    Restore,
    /// A major upgrade replaced the data.
    Upgrade,
    /// Other kept data was restored in place of this data.
    Recall,
    /// A volume that its member no longer mounts.
    Unmounted,
    /// A directory that belongs to no set, such as that of a replaced member.
    #[serde(other)]
    Leftover,
}

impl KeptReason {
    /// As in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Removal => "removal",
            Self::Restore => "restore",
            Self::Upgrade => "upgrade",
            Self::Recall => "recall",
            Self::Unmounted => "unmounted",
            Self::Leftover => "leftover",
        }
    }
}

/// A kept set, a directory that belongs to none, or an unmounted volume.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptView {
    /// The set's number, or `HOST/DIRECTORY`.
    pub id: String,
    /// The service that the data belonged to; absent if unknown.
    pub service: Option<Name>,
    /// The service's kind; empty if unknown.
    pub kind: String,
    /// The engine's version, if it has one.
    pub version: Option<String>,
    /// Why the data was kept.
    pub reason: KeptReason,
    /// When the data was taken out of use.
    pub at: Timestamp,
    /// The hosts that store the data.
    pub hosts: Vec<Name>,
    /// The disk usage in bytes, summed over the hosts that have reported it.
    pub bytes: u64,
    /// Whether `muster data restore` can return the data to its service.
    pub restorable: bool,
    /// The slots of the members that the data belonged to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<Slot>,
    /// The volumes in the data, as far as the hosts have reported them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Name>,
    /// Further information about the data's origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The most files in one [`KeptFiles`].
pub const KEPT_FILES_MAX: usize = 10_000;

/// The files below a path of kept data.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptFiles {
    /// The files, sorted by path.
    pub files: Vec<KeptFile>,
    /// Whether the list is incomplete. The most deeply nested files are omitted.
    pub truncated: bool,
}

/// One file, directory or link in kept data.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptFile {
    /// The volume's name, followed by the file's path in the volume.
    pub path: String,
    /// The type of the file.
    pub kind: KeptFileKind,
    /// The size of a regular file, in bytes.
    pub bytes: u64,
    /// When the file was last modified.
    pub modified: Timestamp,
    /// The target of a symbolic link.
    pub target: Option<String>,
}

/// The type of a file in kept data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeptFileKind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
    /// A socket, pipe or device, which is not copied.
    #[serde(other)]
    Special,
}

/// The result of the operations `restore` and `recall`.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreResult {
    /// The backup that was restored.
    pub backup: Option<BackupInfo>,
    /// The instant that the data has.
    pub restored_to: Option<Timestamp>,
    /// The checks that passed.
    pub checks: Vec<String>,
    /// What was not restored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The kept set with the previous data, if there was any.
    pub kept: Option<u64>,
    /// Why the worker failed.
    pub error: Option<crate::backup::BackupError>,
}
