//! The runs of a job, stored with its service so that a new leader continues them.

use muster_model::ids::{MemberId, Revision};
use muster_model::image::query::Pin;
use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// Everything that is remembered about a job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobState {
    /// The number of the newest run.
    pub runs: u64,
    /// The newest run, until it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<JobRun>,
    /// The last run that ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<JobResult>,
    /// The next scheduled run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<NextRun>,
    /// The owner's revision that the last container was made from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
    /// [`JobRun::release`] of the last successful run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed: Option<String>,
}

impl JobState {
    /// Whether nothing has been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What requested a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trigger {
    /// A rollout of the owner.
    Rollout,
    Schedule,
    /// An operator.
    Manual,
}

/// A run that has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    /// What requested it.
    pub trigger: Trigger,
    pub requested: Timestamp,
    /// Its member, once one is placed. Every run has a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberId>,
    /// For a job that runs before rollouts: a hash of the owner's settings and image that it runs for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// It is being stopped, and ends like this once the stop is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aborted: Option<RunEnd>,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunEnd {
    /// The program exited.
    Exited {
        /// Its exit code.
        code: i64,
        /// The probable cause of a failure; empty if unknown.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        hint: String,
    },
    /// It was stopped after its timeout.
    TimedOut {
        /// The timeout.
        after: Millis,
    },
    /// Its container did not start in time.
    NotStarted {
        /// What it was waiting for.
        why: String,
    },
    /// Its host went down.
    HostLost {
        /// The host's name.
        host: String,
    },
    /// Its container was removed before its exit code was seen.
    Vanished,
    /// Its rollout was cancelled, or its owner was stopped.
    Cancelled,
}

impl RunEnd {
    /// Whether the run's container has started, and is still there with its log.
    #[must_use]
    pub const fn has_log(&self) -> bool {
        matches!(self, Self::Exited { .. } | Self::TimedOut { .. })
    }

    /// Whether the program exited with code 0.
    #[must_use]
    pub const fn is_success(&self) -> bool {
        matches!(self, Self::Exited { code: 0, .. })
    }
}

/// A run that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobResult {
    pub run: u64,
    /// What requested it.
    pub trigger: Trigger,
    /// When it ended.
    pub at: Timestamp,
    pub end: RunEnd,
}

/// The next time of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextRun {
    /// The schedule that this was computed from.
    pub schedule: String,
    /// When it is due.
    pub at: Timestamp,
}

/// A change to a [`JobState`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobChange {
    /// Begins a run; refused while another one has not ended.
    Request(Trigger),
    /// Gives the run its member.
    Launch {
        member: MemberId,
        /// The owner's revision that it is made from.
        revision: Revision,
        /// See [`JobRun::release`].
        release: Option<String>,
        /// The owner's pin, if the job runs the owner's image.
        pin: Option<Pin>,
    },
    /// Stops the run's member.
    Abort(RunEnd),
    /// Ends the run. Its member is kept, stopped, for its log.
    End(RunEnd),
    /// Sets the next scheduled run.
    Schedule(Option<NextRun>),
    /// Records that a scheduled run was left out because the one before has not ended.
    Skip,
}
