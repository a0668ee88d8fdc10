//! The backup settings of a platform and of a service.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Span;

/// The service that saves the platform's spec and secrets, and reads the repository for commands.
pub const BACKUP_SERVICE: &str = "muster-backup";
/// The declared secret with the repository's access key.
pub const BACKUP_ACCESS_KEY: &str = "backup-access-key";
/// The declared secret with the repository's secret key.
pub const BACKUP_SECRET_KEY: &str = "backup-secret-key";
/// The declared secret that encrypts the platform's snapshots, which hold the keys of all other backups.
pub const BACKUP_PASSPHRASE: &str = "backup-passphrase";

/// Where and when every service with data is backed up.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupSpec {
    /// An S3-compatible repository: `https://HOST[:PORT]/BUCKET[/PATH]`.
    pub repository: String,
    /// The bucket's region. The default is `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The certificate (PEM) of the CA that signed the repository's certificate, if it is not a public one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// When to back up, as a cron expression. The default is `0 3 * * *`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// When to restore the newest backup as a test, as a cron expression, or `never`. The default is `0 5 * * 0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<String>,
    /// The time zone of both schedules. The default is `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// How far back a restore must be possible. The default is `14d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Span>,
}

/// Whether and how one service is backed up.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ServiceBackup {
    /// `true` backs the service up with the platform's settings; `false` excludes it.
    Enabled(bool),
    /// Backs the service up with these settings in place of the platform's.
    Custom(BackupOverrides),
}

/// A service's own backup settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupOverrides {
    /// Overrides the platform's `backup.schedule` for this service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// Overrides the platform's `backup.verify` for this service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verify: Option<String>,
    /// Overrides the platform's `backup.retention` for this service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Span>,
    /// For an app: copy its volumes while it runs, instead of stopping it for a final pass.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub live: bool,
    /// For MariaDB: archive the binary log, for point-in-time recovery.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub binary_log: bool,
    /// The image of the backup containers, for a service with an image of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

impl super::ServiceSpec {
    /// Whether it is backed up. A stored spec has `backup: true` where the platform's settings apply.
    #[must_use]
    pub fn is_backed_up(&self) -> bool {
        !matches!(self.backup, None | Some(ServiceBackup::Enabled(false)))
    }

    /// Its own backup settings, if it has any.
    #[must_use]
    pub const fn backup_overrides(&self) -> Option<&BackupOverrides> {
        match &self.backup {
            Some(ServiceBackup::Custom(overrides)) => Some(overrides),
            _ => None,
        }
    }
}
