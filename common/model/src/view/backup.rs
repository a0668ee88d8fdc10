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
    /// The lineage that new backups are written to.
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
    /// When the next scheduled backup or retry is due.
    pub next: Option<Timestamp>,
    /// When the next scheduled verification is due.
    pub next_verification: Option<Timestamp>,
    /// The log index of the newest backup request that has ended.
    pub completed_request: LogIndex,
    /// The latest verifications, oldest first.
    pub verifications: Vec<Verification>,
    /// Whether a member is stopped for the backup, or starting again. That lowers the health only if no other one serves.
    pub planned_stop: bool,
    /// The backup problems that need attention.
    pub problems: Vec<BackupProblem>,
}

/// The snapshots of the platform's spec and secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct PlatformBackupView {
    /// The repository's address, from `backup.repository`.
    pub repository: String,
    /// The id of the newest snapshot.
    pub snapshot: Option<String>,
    /// When the newest snapshot was taken.
    pub saved: Option<Timestamp>,
    /// Whether a requested snapshot is still pending.
    pub requested: bool,
    /// Why the last attempt failed.
    pub failure: Option<BackupError>,
    /// The snapshot problems that need attention.
    pub problems: Vec<BackupProblem>,
    /// The last recovery drill that passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_drill: Option<crate::backup::RecoveryDrill>,
    /// The last recovery drill, if it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_drill: Option<crate::backup::RecoveryDrill>,
}

/// The instants that a restore can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Window {
    /// The earliest time that can be restored.
    pub from: Timestamp,
    /// The latest time that can be restored.
    pub to: Timestamp,
    /// Whether any point in the window can be restored, and not only the times of backups.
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
    /// When the backup or verification started; absent while it is queued.
    pub started: Option<Timestamp>,
    /// The current phase, or what the backup or verification waits for.
    pub phase: String,
    /// The progress of the current phase in percent, if known.
    pub percent: Option<u8>,
}

/// The result of restoring a backup as a test.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// The ID of the verified backup.
    pub backup: String,
    /// The lineage of the verified backup.
    pub lineage: String,
    /// When the backup was complete, if known.
    pub taken: Option<Timestamp>,
    /// When the verification ended.
    pub at: Timestamp,
    /// How long restoring and checking took, in milliseconds.
    pub duration_ms: Millis,
    /// The checks that passed.
    pub checks: Vec<String>,
    /// What was not restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Why the verification failed; absent if it passed.
    pub error: Option<BackupError>,
    /// The log index of the verification request.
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
    /// The type of backup problem.
    pub kind: ProblemKind,
    /// What happened and what to do.
    pub text: String,
}

/// The types of backup problem.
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
