//! The snapshots of the platform's spec and secrets in the backup repository, and the recovery from one.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::backup::{BackupError, RecoveryDrill, RecoveryOrigin};
use muster_model::ids::Name;
use muster_model::spec::{BACKUP_PASSPHRASE, DECLARED_SECRET_PREFIX};
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{CertificateNote, RouteSecret, SecretRow, ServiceBackups, State};

/// The error code for a repository that another platform writes to.
pub const FOREIGN_REPOSITORY: &str = "foreign-repository";
/// The error code for a deployed image that could not be saved. The spec and the secrets were.
pub const IMAGE_NOT_SAVED: &str = "image-not-saved";

/// What is known about the snapshots in the spec's repository. A change of the repository resets it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlatformBackup {
    /// The newest saved snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<PlatformSnapshot>,
    /// The last attempt, if it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<PlatformFailure>,
    /// Counts the snapshots that operators requested.
    pub requests: u64,
    /// Another platform has taken over the repository, so this one must not write to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// Present if this platform was created by `muster recover`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered: Option<RecoveryOrigin>,
    /// By fingerprint: why an image that no host has could not be restored. Only in state format 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unrestored: BTreeMap<String, String>,
    /// The last recovery drill that passed. Only in state format 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_drill: Option<RecoveryDrill>,
    /// The last recovery drill, if it failed. Only in state format 6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_drill: Option<RecoveryDrill>,
}

/// A saved snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlatformSnapshot {
    /// restic's short id.
    pub id: String,
    /// When its content was read.
    pub at: Timestamp,
    /// Identifies its content, without depending on the plain value of any secret.
    pub digest: String,
    /// The services whose backup keys it holds.
    pub keys: BTreeSet<Name>,
    /// [`PlatformBackup::requests`] when its content was read.
    pub requests: u64,
    /// The fingerprints of its deployed images that are in the repository. Only in state format 5.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub images: BTreeSet<String>,
}

/// A failed attempt to save a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlatformFailure {
    /// What happened.
    pub error: BackupError,
    /// When the first of the consecutive attempts failed.
    pub since: Timestamp,
    /// [`PlatformBackup::requests`] at the last attempt.
    pub requests: u64,
}

impl PlatformFailure {
    /// What was not saved.
    #[must_use]
    pub fn subject(&self) -> &'static str {
        if self.error.code == IMAGE_NOT_SAVED {
            "a deployed image"
        } else {
            "the platform's spec and secrets"
        }
    }
}

/// What is stored about a gateway's secret besides its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretDetails {
    /// Its names and dates, if it is a certificate.
    pub certificate: Option<CertificateNote>,
    /// Its origin.
    pub route: Option<RouteSecret>,
}

/// A part of a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Import {
    /// Where it is from.
    pub origin: RecoveryOrigin,
    /// Each secret's value, sealed by this platform, and its details.
    pub secrets: BTreeMap<String, (String, SecretDetails)>,
    /// Backup histories by service.
    pub backups: BTreeMap<Name, ServiceBackups>,
}

/// A change to [`PlatformBackup`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlatformBackupChange {
    /// An operator wants a snapshot now.
    Request,
    /// A snapshot was saved.
    Saved {
        /// Where. Refused if the spec names another repository by now.
        repository: String,
        snapshot: PlatformSnapshot,
        /// The passphrase that opens it.
        passphrase: SecretRow,
    },
    /// An attempt failed.
    Failed {
        /// As in [`Self::Saved`].
        repository: String,
        /// What happened.
        error: BackupError,
        /// See [`PlatformFailure::requests`].
        requests: u64,
    },
    /// Imports a part of another platform's snapshot. Refused once there are services.
    Import(Import),
    /// Sets [`PlatformBackup::unrestored`].
    Unrestored(BTreeMap<String, String>),
    /// Records a recovery drill. Only in state format 6.
    Drilled(RecoveryDrill),
}

/// The secret that holds the passphrase of the last snapshot. After an operator sets another one, this one re-keys the
/// repository.
#[must_use]
pub fn saved_passphrase() -> String {
    format!("{DECLARED_SECRET_PREFIX}{BACKUP_PASSPHRASE}@saved")
}

impl State {
    /// Whether this platform is the copy that `muster recover --drill` created (ADR 66).
    #[must_use]
    pub fn is_drill_copy(&self) -> bool {
        self.platform_backup.recovered.as_ref().is_some_and(|origin| origin.drill)
    }

    /// Whether secrets were imported, and the spec that uses them is not applied yet.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        self.platform_backup.recovered.is_some() && self.services.is_empty()
    }
}

impl PlatformBackup {
    /// Whether a saved snapshot holds the service's backup key. Without that, its backups could not be decrypted after a
    /// disaster.
    #[must_use]
    pub fn has_key(&self, service: &Name) -> bool {
        !self.superseded && self.last.as_ref().is_some_and(|last| last.keys.contains(service))
    }

    /// Whether a requested snapshot has neither been saved nor failed yet.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        let saved = self.last.as_ref().map_or(0, |last| last.requests);
        self.requests > saved.max(self.failure.as_ref().map_or(0, |failure| failure.requests))
    }

    /// Whether there is nothing to store.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
