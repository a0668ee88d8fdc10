//! Data that is kept on hosts without being in use, and the result of a restore.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupInfo;
use crate::ids::Name;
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
            Self::Leftover => "leftover",
        }
    }
}

/// A kept set, or one directory that belongs to none.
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
    /// Whether it can be brought back. A leftover directory can only be deleted.
    pub restorable: bool,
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
