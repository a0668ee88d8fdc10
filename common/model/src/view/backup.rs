//! What operators are shown about backups.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::{Archive, BackupError, BackupInfo};
use crate::ids::LogIndex;
use crate::time::{Millis, Timestamp};

/// The backups of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupView {
    /// The lineage that it writes to.
    pub lineage: Option<String>,
    /// The lineages that do not expire, because the service no longer has their data. Oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<String>,
    /// The newest complete backup.
    pub last: Option<BackupInfo>,
    /// The newest backup that passed verification.
    pub last_verified: Option<Verification>,
    /// What can be restored from the lineage of the newest backup.
    pub window: Option<Window>,
    /// The parts of the window that cannot be restored.
    pub gaps: Vec<Gap>,
    /// Why the last backup failed.
    pub failure: Option<BackupError>,
    /// The WAL or binary log archive.
    pub archive: Option<Archive>,
    /// The backup that is requested or in progress.
    pub running: Option<Activity>,
    /// The verification that is requested or in progress.
    pub verifying: Option<Activity>,
    /// The next backup, scheduled or retried.
    pub next: Option<Timestamp>,
    /// The next scheduled verification.
    pub next_verification: Option<Timestamp>,
    /// The log index of the newest backup request that has ended.
    pub completed_request: LogIndex,
    /// The latest verifications, oldest first.
    pub verifications: Vec<Verification>,
    /// A member is stopped for the backup, or starting again. That lowers the health only if no other one serves.
    pub planned_stop: bool,
    /// What needs attention.
    pub problems: Vec<BackupProblem>,
}

/// The snapshots of the platform's spec and secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct PlatformBackupView {
    /// `backup.repository`.
    pub repository: String,
    /// The id of the newest snapshot.
    pub snapshot: Option<String>,
    /// When it was taken.
    pub saved: Option<Timestamp>,
    /// A requested snapshot has neither been saved nor failed yet.
    pub requested: bool,
    /// Why the last attempt failed.
    pub failure: Option<BackupError>,
    /// What needs attention.
    pub problems: Vec<BackupProblem>,
}

/// The instants that a restore can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Window {
    /// The oldest.
    pub from: Timestamp,
    /// The newest.
    pub to: Timestamp,
    /// Every instant between them, and not only those of backups.
    pub continuous: bool,
}

/// A period for which the archive has no log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Gap {
    /// When log was first lost.
    pub from: Timestamp,
    /// The end of the next backup; absent until there is one.
    pub to: Option<Timestamp>,
}

/// A backup or a verification that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Activity {
    /// When it started; absent while it waits.
    pub started: Option<Timestamp>,
    /// What it does or waits for.
    pub phase: String,
    /// The progress of that phase, if known.
    pub percent: Option<u8>,
}

/// The result of restoring a backup as a test.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// The backup's id.
    pub backup: String,
    /// The backup's lineage.
    pub lineage: String,
    /// When the backup was complete, if known.
    pub taken: Option<Timestamp>,
    /// When the verification ended.
    pub at: Timestamp,
    /// How long restoring and checking took.
    pub duration_ms: Millis,
    /// The checks that passed.
    pub checks: Vec<String>,
    /// What was not restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Why it failed.
    pub error: Option<BackupError>,
    /// The log index of its request.
    pub request: LogIndex,
}

impl Verification {
    /// Whether this is a result for that backup.
    #[must_use]
    pub fn is_of(&self, lineage: &str, backup: &str) -> bool {
        self.lineage == lineage && self.backup == backup
    }
}

/// A condition that raises an alert.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct BackupProblem {
    /// Which one.
    pub kind: ProblemKind,
    /// What happened and what to do.
    pub text: String,
}

/// The kinds of [`BackupProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// The last backup failed.
    Failed,
    /// A scheduled backup is overdue.
    Late,
    /// A scheduled verification is overdue.
    Unverified,
    /// The last verification failed.
    VerificationFailed,
    /// The log archive does not keep up.
    ArchiveLagging,
    /// The log archive lost log, and no backup has been taken since.
    ArchiveGap,
}

impl ProblemKind {
    /// All of them, with their names in JSON and in metrics.
    pub const ALL: [(Self, &'static str); 6] = [
        (Self::Failed, "failed"),
        (Self::Late, "late"),
        (Self::Unverified, "unverified"),
        (Self::VerificationFailed, "verification_failed"),
        (Self::ArchiveLagging, "archive_lagging"),
        (Self::ArchiveGap, "archive_gap"),
    ];
}
