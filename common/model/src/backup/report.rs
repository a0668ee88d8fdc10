//! What a backup container reports.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// The container's condition. It is stored in Raft, so it changes at most every few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The current order.
    pub order: Option<OrderReport>,
    /// The log archive, if this container writes one.
    pub archive: Option<Archive>,
}

/// The progress or result of an order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OrderReport {
    /// [`super::Order::number`].
    pub number: u64,
    /// Whether it has ended.
    pub state: OrderState,
    /// What it is doing, for people.
    pub phase: String,
    /// The progress of that phase, if known.
    pub percent: Option<u8>,
    /// The backup that it created or restored.
    pub backup: Option<BackupInfo>,
    /// After a backup: the oldest instant that can be restored from this lineage.
    pub oldest: Option<Timestamp>,
    /// After a restore: the instant that the data has.
    pub restored_to: Option<Timestamp>,
    /// After a restore: the checks that passed, for people.
    pub checks: Vec<String>,
    /// What it could not save or restore, for people.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// After an upgrade or its rehearsal: the milliseconds that copying and upgrading took.
    pub upgrade_ms: Option<u64>,
    /// Why it failed.
    pub error: Option<BackupError>,
}

/// The states of an order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderState {
    /// In progress.
    #[default]
    Running,
    /// The live pass over an app's volumes is complete, and the final pass needs the app stopped.
    AwaitingStop,
    /// The final pass is complete, and the app can start. The order continues.
    Resumable,
    /// It succeeded.
    Done,
    /// It failed, and left nothing that counts as a backup.
    Failed,
}

/// The metadata of a completed backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupInfo {
    /// The backup's ID, unique in its lineage: pgBackRest's label, or the UTC start time, such as `20260301T030000Z`.
    pub id: String,
    /// The lineage that contains the backup.
    pub lineage: String,
    /// The type of backup: `full`, `differential` or `snapshot`.
    pub kind: String,
    /// When the backup started.
    pub started: Timestamp,
    /// When the backup was completed.
    pub finished: Timestamp,
    /// The size of the backed-up data, in bytes.
    pub bytes: u64,
    /// The number of bytes that the backup added to the repository.
    pub stored_bytes: u64,
    /// The source of the data: `postgres`, `mariadb`, `redis`, `valkey`, `s3`, `volumes` or `platform`.
    pub engine: String,
    /// The engine's version, if it has one.
    pub version: String,
    /// What the backup lacks. Only the coordinators know this, for the newest backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A failure of a backup task or of log archiving.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupError {
    /// A stable code, such as `repository-unreachable`.
    pub code: String,
    /// The description of the failure.
    pub message: String,
    /// How to fix the failure.
    pub hint: String,
}

/// The condition of a WAL or binary log archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct Archive {
    /// The lineage that the archive belongs to.
    pub lineage: String,
    /// Everything up to this instant is in the repository.
    pub archived_to: Option<Timestamp>,
    /// The rounded number of bytes that wait to be archived; 0 while archiving keeps up.
    pub queued_bytes: u64,
    /// Why archiving does not keep up.
    pub error: Option<BackupError>,
    /// Log was discarded or lost at this time, and no backup has been taken since.
    pub gap_since: Option<Timestamp>,
    /// Whether a backup is needed now, after a gap or a promotion.
    pub needs_backup: bool,
    /// Whether a new lineage is needed, because another cluster has written to this one.
    pub needs_lineage: bool,
}
