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
    /// `muster service remove --keep-data`.
    Removal,
    /// A restore replaced it.
    Restore,
    /// A major upgrade replaced it.
    Upgrade,
    /// Other kept data was brought back in its place.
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
    /// The service; absent if the directory does not say.
    pub service: Option<Name>,
    /// The service's kind; empty if unknown.
    pub kind: String,
    /// The engine's version, if it has one.
    pub version: Option<String>,
    /// Why it was kept.
    pub reason: KeptReason,
    /// When.
    pub at: Timestamp,
    /// The hosts that store it.
    pub hosts: Vec<Name>,
    /// The disk space that it takes on all hosts, as far as they have reported it.
    pub bytes: u64,
    /// Whether `muster data restore` can bring it back to its service.
    pub restorable: bool,
    /// The members whose data it is.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<Slot>,
    /// Its volumes, as far as the hosts have reported them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Name>,
    /// What else is known about its origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The most files in one [`KeptFiles`].
pub const KEPT_FILES_MAX: usize = 10_000;

/// The files below a path of kept data.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptFiles {
    /// Sorted by path.
    pub files: Vec<KeptFile>,
    /// There are more; the deepest ones were left out.
    pub truncated: bool,
}

/// One file, directory or link in kept data.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct KeptFile {
    /// Its volume's name, followed by its path in the volume.
    pub path: String,
    /// What it is.
    pub kind: KeptFileKind,
    /// The length of a regular file.
    pub bytes: u64,
    /// When it was last written.
    pub modified: Timestamp,
    /// The target of a symbolic link.
    pub target: Option<String>,
}

/// The type of a [`KeptFile`].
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
