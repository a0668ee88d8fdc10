//! The backups of a service: its lineages, and the runs that a new leader continues. The row outlives the service.

use std::sync::Arc;

use muster_model::backup::{BackupError, BackupInfo, Source};
use muster_model::ids::{LogIndex, MemberId};
use muster_model::spec::{Repository, ServiceSpec};
use muster_model::time::Timestamp;
use muster_model::view::{Gap, Verification};
use serde::{Deserialize, Serialize};

use super::NextRun;

/// Everything that is remembered about the backups of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceBackups {
    /// Oldest first. Only the last one can be open.
    pub lineages: Vec<Lineage>,
    /// The newest complete backup, of any lineage.
    pub last: Option<BackupInfo>,
    /// The newest order number. Numbers are times in milliseconds, so they do not repeat after a recovery from an older state.
    pub orders: u64,
    /// A backup that has not started.
    pub request: Option<BackupRequest>,
    /// The backup in progress.
    pub run: Option<BackupRun>,
    /// How the last request ended.
    pub attempt: Option<BackupAttempt>,
    /// The next scheduled backup.
    pub next: Option<NextRun>,
    /// Since when a backup has been due without one succeeding.
    pub due: Option<Timestamp>,
    /// MariaDB: the member whose binary log is archived.
    pub archiver: Option<MemberId>,
    /// A verification that has not started.
    pub verify_request: Option<VerifyRequest>,
    /// The verification in progress.
    pub verify_run: Option<VerifyRun>,
    /// The results of verifications, oldest first.
    pub verifications: Vec<Verification>,
    /// The next scheduled verification.
    pub next_verify: Option<NextRun>,
    /// Since when a verification has been due without one passing.
    pub verify_due: Option<Timestamp>,
}

impl ServiceBackups {
    /// The lineage that is written to.
    #[must_use]
    pub fn open_lineage(&self) -> Option<&Lineage> {
        self.lineages.last().filter(|lineage| lineage.closed.is_none())
    }

    /// The lineage with this id.
    #[must_use]
    pub fn lineage(&self, id: &str) -> Option<&Lineage> {
        self.lineages.iter().find(|lineage| lineage.id == id)
    }

    /// Whether a backup is requested or in progress. Once it is not, [`Self::failure`] tells how the request ended.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        self.request.is_some() || self.run.is_some()
    }

    /// Why the last backup failed, if it did.
    #[must_use]
    pub fn failure(&self) -> Option<&BackupError> {
        self.attempt.as_ref()?.error.as_ref()
    }

    /// The history alone, for a platform that is recovered from a snapshot taken at `at`.
    #[must_use]
    pub fn for_recovery(&self, at: Timestamp) -> Self {
        let closed = |lineage: &Lineage| Lineage { closed: lineage.closed.or(Some(at)), ..lineage.clone() };
        // Log indexes start again on the new platform.
        let unnumbered = |result: &Verification| Verification { request: LogIndex(0), ..result.clone() };
        Self {
            lineages: self.lineages.iter().map(closed).collect(),
            last: self.last.clone(),
            orders: self.orders,
            verifications: self.verifications.iter().map(unnumbered).collect(),
            ..Self::default()
        }
    }

    /// The newest backup that passed its latest verification.
    #[must_use]
    pub fn last_verified(&self) -> Option<&Verification> {
        let is_refuted = |index: usize, passed: &Verification| {
            self.verifications
                .iter()
                .skip(index + 1)
                .any(|later| later.is_of(&passed.lineage, &passed.backup))
        };
        let results = self.verifications.iter().enumerate();
        let valid = results.filter(|(index, result)| result.error.is_none() && !is_refuted(*index, result));
        valid.map(|(_, result)| result).max_by_key(|result| (&result.lineage, result.taken))
    }
}

/// A repository path that one cluster writes to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Lineage {
    /// The UTC time of its opening, such as `20260301T030000Z`.
    pub id: String,
    /// When it was opened.
    pub opened: Timestamp,
    /// When it was closed. Nothing writes to it afterwards.
    pub closed: Option<Timestamp>,
    /// The service's spec at the lineage's newest backup.
    pub spec: Arc<ServiceSpec>,
    /// `backup.repository` when it was opened.
    pub repository: String,
    /// The oldest instant that can be restored; absent before its first backup.
    pub oldest: Option<Timestamp>,
    /// When its newest full backup ended.
    pub last_full: Option<Timestamp>,
    /// The latest gaps in its log archive, oldest first.
    pub gaps: Vec<Gap>,
    /// The first lineage of the same data, if that is another one. Only in state format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<String>,
    /// An admin has asked for its deletion. Only in state format 4.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discarded: bool,
}

impl Lineage {
    /// The id of the first lineage of its data. Only a lineage of the same origin can make it obsolete.
    #[must_use]
    pub fn origin(&self) -> &str {
        self.continues.as_deref().unwrap_or(&self.id)
    }

    /// Whether it is in the repository with this address, however that is spelled.
    #[must_use]
    pub fn is_in(&self, repository: &str) -> bool {
        self.repository == repository
            || Repository::parse(repository)
                .is_ok_and(|other| Repository::parse(&self.repository) == Ok(other))
    }
}

/// A backup that is to be taken. Requests that arrive before it starts are merged into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    /// The entry that made the newest of these requests.
    pub index: LogIndex,
    /// When it began to wait.
    pub since: Timestamp,
    /// It must be a full backup.
    pub full: bool,
    /// An operator or an operation waits for it.
    pub awaited: bool,
    /// How often a run for it was interrupted.
    pub interruptions: u32,
}

/// A backup in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRun {
    /// What it was started for.
    pub request: BackupRequest,
    /// Its order number.
    pub number: u64,
    pub started: Timestamp,
    /// It is a full backup.
    pub full: bool,
    /// The container that has the order.
    pub runner: Runner,
    /// The runner's progress.
    pub progress: RunProgress,
    /// How far the stop of the runner's app member is.
    pub pause: Option<AppPause>,
}

/// The backup container that carries out an order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runner {
    pub slot: u32,
    /// The container's member.
    pub member: MemberId,
    /// The container's restarts before it got the order.
    pub restarts: u32,
    /// The member whose volumes it reads, if the method is local.
    pub subject: Option<MemberId>,
    /// The start of that member's container, to detect a restart.
    pub subject_started: Option<Timestamp>,
}

/// The last progress that was recorded, for the time limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunProgress {
    /// The reported phase and percentage; empty until the order is acknowledged.
    pub mark: String,
    /// When it was recorded.
    pub at: Timestamp,
}

/// The stop of an app member for the final pass over its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppPause {
    /// The present step.
    pub step: PauseStep,
    /// When the member was told to stop, or to start again.
    pub since: Timestamp,
}

/// The steps of an [`AppPause`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseStep {
    /// The member leaves the gateways.
    Draining,
    /// It was told to stop.
    Stopping,
    /// Its stop is confirmed.
    Stopped,
    /// It was told to start again.
    Resumed,
}

impl BackupRun {
    /// The app member that this run has stopped and must start again.
    #[must_use]
    pub fn stopped_member(&self) -> Option<MemberId> {
        let step = self.pause?.step;
        self.runner.subject.filter(|_| matches!(step, PauseStep::Stopping | PauseStep::Stopped))
    }
}

/// The end of a [`BackupRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupAttempt {
    /// [`BackupRequest::index`].
    pub request: LogIndex,
    /// When it ended.
    pub at: Timestamp,
    /// Why it failed.
    pub error: Option<BackupError>,
    /// Consecutive failures, including this one.
    pub failures: u32,
}

/// A backup, by its lineage and id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRef {
    pub lineage: String,
    pub id: String,
}

/// A verification that is to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyRequest {
    /// The entry that made the newest request for it.
    pub index: LogIndex,
    /// The backup; by default, the newest one when it starts.
    pub backup: Option<BackupRef>,
    /// An operator waits for it.
    pub awaited: bool,
}

/// A verification in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyRun {
    /// What it was started for.
    pub request: VerifyRequest,
    /// Its order number.
    pub number: u64,
    pub started: Timestamp,
    /// What it restores.
    pub source: Source,
    /// The workers' progress.
    pub progress: RunProgress,
}

/// A change to a [`ServiceBackups`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupChange {
    /// Requests a backup that an operator or an operation waits for. It also runs while an operation holds a database.
    Request {
        /// It must be a full backup.
        full: bool,
    },
    /// Requests a backup that can wait for an operation to end.
    Due,
    /// Opens a lineage for the service's present data.
    OpenLineage {
        /// See [`Lineage::id`].
        id: String,
        /// See [`Lineage::repository`].
        repository: String,
        /// See [`Lineage::continues`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        continues: Option<String>,
    },
    /// Sets [`Lineage::discarded`] of a closed lineage. Only in state format 4.
    DiscardLineage { id: String },
    /// Closes the open lineage, if there is one, and withdraws the backup in progress.
    CloseLineage,
    /// Forgets a closed lineage that was deleted from the repository.
    ForgetLineage { id: String },
    /// Sets the next scheduled backup.
    Schedule(Option<NextRun>),
    /// Chooses [`ServiceBackups::archiver`].
    Archiver(MemberId),
    /// Records that the archive lost log at this time.
    Gap(Timestamp),
    /// Starts the requested backup.
    Begin {
        /// It is a full backup.
        full: bool,
        /// Its first runner.
        runner: Runner,
    },
    /// Passes the order on to the next slot.
    NextSlot(Runner),
    /// Records the runner's progress.
    Progress(String),
    /// Records the next step of the app's stop.
    Pause(PauseStep),
    /// Withdraws the order for this cause, and queues its request again.
    Interrupt(String),
    /// Records a complete backup.
    Finish {
        backup: Box<BackupInfo>,
        /// See [`Lineage::oldest`].
        oldest: Option<Timestamp>,
    },
    /// Ends the backup in progress, or else the request, as failed.
    Fail(Box<BackupError>),
    /// Drops the requested backup and the one in progress, without a result.
    Cancel,
    /// Requests a verification.
    RequestVerification {
        /// See [`VerifyRequest::backup`].
        backup: Option<BackupRef>,
        /// See [`VerifyRequest::awaited`].
        awaited: bool,
    },
    /// Sets the next scheduled verification.
    ScheduleVerification(Option<NextRun>),
    /// Starts the requested verification.
    BeginVerification(Source),
    /// Records the workers' progress.
    VerificationProgress(String),
    /// Withdraws the verification in progress for this cause, and queues its request again.
    PostponeVerification(String),
    /// Drops the requested verification and the one in progress, without a result.
    CancelVerification,
    /// Records the result of the verification in progress.
    EndVerification {
        /// When the restored backup was complete, if known.
        taken: Option<Timestamp>,
        /// The checks that passed.
        checks: Vec<String>,
        /// What was not restored. Only in state format 4.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
        /// Why it failed.
        error: Option<Box<BackupError>>,
    },
}
