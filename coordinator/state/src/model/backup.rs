//! What the state machine, the reconcilers and the kind `backup` all know about backups (ADR 45).

use muster_model::ids::Name;
use muster_model::spec::{BACKUP_SERVICE, ServiceSpec};
use serde::{Deserialize, Serialize};

/// The kind of all backup containers.
pub const KIND: &str = "backup";
/// The role of the child service that backs up its owner.
pub const BACKUP_ROLE: &str = "backup";
/// The role of the temporary child service that verifies a backup.
pub const VERIFY_ROLE: &str = "verify";
/// The role of the temporary child service that prepares the data of a restore or an upgrade.
pub const RESTORE_ROLE: &str = "restore";
/// The role of the temporary child service that serves a restored backup to `muster deploy --rehearse`.
pub const REHEARSAL_ROLE: &str = "rehearsal";
/// The fact of an observation that holds the container's report as JSON.
pub const REPORT_FACT: &str = "report";

/// How a service is backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// pgBackRest, beside each member; the primary's takes the backup.
    Postgres,
    /// mariadb-backup and restic, beside each member; one takes the backup.
    Mariadb,
    /// RDB files and restic, from one container over the network.
    Redis,
    /// rclone, from one container over the network.
    S3,
    /// restic, beside each member; each saves its own slot.
    Volumes,
}

impl Method {
    /// Whether each member has a backup container that mounts its volumes.
    #[must_use]
    pub const fn is_local(self) -> bool {
        matches!(self, Self::Postgres | Self::Mariadb | Self::Volumes)
    }
}

/// The secret that encrypts a service's backups. It outlives the service.
#[must_use]
pub fn key_secret(service: &Name) -> String {
    format!("{BACKUP_SERVICE}/key-{service}")
}

/// The service whose key is stored under this name, if it is a backup key.
#[must_use]
pub fn key_owner(secret: &str) -> Option<Name> {
    Name::new(secret.strip_prefix(BACKUP_SERVICE)?.strip_prefix("/key-")?).ok()
}

/// What a temporary backup service is created for.
#[derive(Debug, Clone, PartialEq)]
pub struct WorkerNeed<'a> {
    /// The service whose backups it reads.
    pub source: &'a Name,
    /// The spec of the service that the data is for.
    pub spec: &'a ServiceSpec,
    /// For an upgrade or its rehearsal: the spec at the old version.
    pub upgrade_from: Option<&'a ServiceSpec>,
    /// Run on the host of the owner's member in this slot, with its volumes read-only under `/source`.
    pub mounts_slot: Option<u32>,
    /// Join the owner's network, with its credentials, to load data into it.
    pub loads: bool,
}
