//! A platform snapshot: the spec, the secrets and the backup history, in a form that a new platform can import.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::BackupError;
use crate::ids::Name;
use crate::image::query::Pin;
use crate::spec::{BackupSpec, DEFAULT_REGION, InvalidRepository, PlatformSpec, Repository};
use crate::time::{Millis, Timestamp};
use crate::view::Diagnostic;

/// The newest format of [`PlatformExport`] that this version reads and writes.
pub const EXPORT_FORMAT: u32 = 1;

/// The content of a snapshot.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlatformExport {
    /// See [`EXPORT_FORMAT`].
    pub format: u32,
    /// The version of Muster that wrote it.
    pub version: String,
    /// The platform's id.
    pub id: String,
    /// The ids of the platforms that it was recovered from.
    pub ancestors: Vec<String>,
    /// When it was read from the state.
    pub at: Timestamp,
    /// The stored spec.
    pub spec: PlatformSpec,
    /// The last file that was applied; commands may have changed the spec since.
    pub yaml: String,
    /// The hosts by name.
    pub hosts: BTreeMap<Name, ExportedHost>,
    /// The content of each image that the spec names, by service.
    pub pins: BTreeMap<Name, Pin>,
    /// The backup method of each service that has one, whether or not it is backed up.
    pub methods: BTreeMap<Name, String>,
    /// The lineages and verification results by service, in the coordinator's format.
    pub backups: BTreeMap<Name, Value>,
    /// The secrets by their stored names.
    pub secrets: BTreeMap<String, ExportedSecret>,
}

/// What a replacement for a host must provide.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedHost {
    /// Its failure domain.
    pub zone: String,
    pub labels: BTreeMap<String, String>,
    /// In Docker's spelling.
    pub architecture: String,
    /// Its memory, rounded to GiB.
    pub memory_gib: u64,
}

/// A secret with its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedSecret {
    pub value: HexSecret,
    /// For a gateway's certificate or account: its origin and dates, in the coordinator's format.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub details: Value,
}

/// Secret bytes, as hexadecimal digits in JSON.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HexSecret(String);

impl HexSecret {
    /// Encodes a value.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self(hex::encode(bytes))
    }

    /// The value; `None` if the digits are invalid.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        hex::decode(&self.0).ok()
    }
}

impl fmt::Debug for HexSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

/// Everything that opens the platform's snapshots. It travels with each request, so it is never outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RepositoryAccess {
    endpoint: String,
    bucket: String,
    path: String,
    region: String,
    ca: Option<String>,
    /// The repository's access key.
    pub access_key: HexSecret,
    /// The repository's secret key.
    pub secret_key: HexSecret,
    pub passphrase: HexSecret,
}

impl RepositoryAccess {
    /// The access to the repository of `spec`, with its access key, secret key and passphrase.
    ///
    /// # Errors
    /// The repository's address is invalid.
    pub fn new(spec: &BackupSpec, secrets: [HexSecret; 3]) -> Result<Self, InvalidRepository> {
        let (repository, [access_key, secret_key, passphrase]) =
            (Repository::parse(&spec.repository)?, secrets);
        Ok(Self {
            endpoint: repository.endpoint(),
            bucket: repository.bucket,
            path: repository.path,
            region: spec.region.clone().unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            ca: spec.ca.clone(),
            access_key,
            secret_key,
            passphrase,
        })
    }
}

/// The output of a `muster-backup` command that failed.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct CommandFailure {
    pub error: BackupError,
}

/// The snapshot that a platform is recovered from.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryOrigin {
    /// The ids of the platforms that had written to the repository.
    pub ancestors: Vec<String>,
    /// restic's id of the snapshot.
    pub snapshot: String,
    /// The source repository, if the recovered platform must never write to it, so that the original platform can continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only: Option<String>,
    /// The platform is the copy of a recovery drill: its members cannot reach the outside, and its schedules are held.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
}

/// The result of a `muster recover --drill`, as the original platform records it.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoveryDrill {
    /// When it ended.
    pub at: Timestamp,
    /// How long it took.
    pub duration_ms: Millis,
    /// The platform snapshot that it recovered.
    pub snapshot: String,
    /// Why it failed; null if it passed.
    pub failure: Option<String>,
}

/// One call of the RPC `ImportPlatform`. A snapshot is imported in parts, because messages and log entries are limited.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportStep {
    /// Changes nothing.
    Status,
    /// Validates and plans the spec, and looks for images on the hosts. Changes nothing.
    Check {
        /// The stored spec.
        spec: Box<PlatformSpec>,
        /// Images that only an operator can supply.
        pushed: BTreeSet<String>,
    },
    /// Stores secrets and backup histories.
    Store {
        /// Where they are from.
        origin: RecoveryOrigin,
        /// Some of [`PlatformExport::secrets`].
        secrets: BTreeMap<String, ExportedSecret>,
        /// Some of [`PlatformExport::backups`].
        backups: BTreeMap<Name, Value>,
    },
    /// Applies the spec. No further import is possible afterwards.
    Apply {
        /// The stored spec.
        spec: Box<PlatformSpec>,
        /// See [`PlatformExport::yaml`].
        yaml: String,
        /// Pins of images in registries or in the repository.
        pins: BTreeMap<Name, Pin>,
        /// The services that must not start before their data is restored.
        hold: BTreeSet<Name>,
    },
}

/// The result of one step of importing a platform snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportView {
    /// Whether the platform has any services.
    pub has_services: bool,
    /// The snapshot being recovered; present once a part of it was imported.
    pub origin: Option<RecoveryOrigin>,
    /// The services that wait for a restore.
    pub held: BTreeSet<Name>,
    /// After a check: why the spec cannot be applied.
    pub refusals: Vec<Diagnostic>,
    /// After a check: the plan's warnings, and the settings in which the platform overrides the spec.
    pub warnings: Vec<String>,
    /// After a check: the images that the spec needs.
    pub images: BTreeSet<String>,
    /// The images that no host has: the pushed ones after a check, and the deployed ones of the apps in a status.
    pub absent: BTreeSet<String>,
    /// In a status, by fingerprint: why an image could not be restored from the repository.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unrestored: BTreeMap<String, String>,
}
