//! The platform's problems, and the notifications about them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::time::Timestamp;

/// A problem of a host, a service or another part of the platform.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ProblemView {
    /// An ID that stays the same while the problem lasts.
    pub id: String,
    /// The type of problem.
    pub code: ProblemType,
    /// The host, service, operation or other object that has the problem.
    pub about: String,
    /// Whether clients are affected, or an operator must act now.
    pub urgent: bool,
    /// When the problem started, if known.
    pub since: Option<Timestamp>,
    /// A one-line description of the problem.
    pub summary: String,
    /// The reasons for the problem. They contain no log lines.
    pub details: Vec<String>,
    /// Whether the problem is expected, is being repaired, or needs an operator.
    pub handling: Handling,
    /// The next command to run.
    pub command: String,
    /// The `id` of the problem that caused this one. That problem may have ended.
    pub cause: Option<String>,
}

/// The types of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemType {
    /// A host's agent sends no heartbeats.
    HostDown,
    /// A host's disk, network or Docker daemon is failing.
    HostImpaired,
    /// A host's disk is full, or nearly so.
    DiskFull,
    /// The leader does not reach a coordinator.
    CoordinatorDown,
    /// A coordinator does not reach a majority.
    QuorumLost,
    /// A service is unavailable.
    ServiceDown,
    /// A service has lost redundancy.
    ServiceDegraded,
    /// A primary has just changed without a request.
    Failover,
    /// A member exits repeatedly.
    CrashLoop,
    /// The last run of a job or of a refresh failed, or it does not run.
    JobFailed,
    /// An operation waits for an operator.
    OperationPaused,
    /// A backup or its verification is late or has failed.
    Backup,
    /// A standby volume is older than its limit.
    StandbyStale,
    /// A scheduled drill is overdue, has failed, or has missed a threshold.
    Drill,
    /// A certificate has not arrived, expires soon, or was not renewed.
    Certificate,
    /// Visitors may not reach a route: its DNS records are wrong, it is disabled, or the provider of the entry point is failing.
    EntryPoint,
    /// A standby took over without the latest writes, which are in kept data.
    WritesLeftBehind,
    /// A process was killed at its container's memory limit.
    OutOfMemory,
    /// A condition of a database that leads to an outage if it lasts.
    EngineWarning,
    /// A repair that could discard data waits for a host or for an operator.
    RepairDeferred,
    /// A deployed or pushed image is on fewer than two hosts.
    ImageAtRisk,
    /// A receiver of notifications does not accept them.
    ReceiverFailing,
    /// An update against data loss or a vulnerability is pending.
    UpdatePending,
    /// An image is old, or a host's security updates have been pending for a week.
    PatchDue,
    /// A host has returned with an earlier state of its disk.
    DiskRestored,
    /// Something to know or to improve, which is not sent to receivers. Its ID starts with the name of its check.
    Advice,
    /// A type that only a newer version knows.
    #[serde(other)]
    Other,
}

/// Who acts on a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Handling {
    /// The problem is an expected effect of an update or of maintenance.
    Planned,
    /// Muster is repairing the problem.
    Repairing,
    /// The problem requires an operator's action.
    #[serde(other)]
    NeedsOperator,
}

impl ProblemView {
    /// A problem that waits for an operator and is not urgent. `group` distinguishes the problems of one object.
    #[must_use]
    pub fn new(code: ProblemType, group: &str, about: &str, summary: String, command: String) -> Self {
        Self {
            id: format!("{group}/{about}"),
            code,
            about: about.to_owned(),
            urgent: false,
            since: None,
            summary,
            details: Vec::new(),
            handling: Handling::NeedsOperator,
            command,
            cause: None,
        }
    }

    /// The summary and the details on one line.
    #[must_use]
    pub fn description(&self) -> String {
        let separator = if self.details.is_empty() { "" } else { ": " };
        format!("{}{separator}{}", self.summary, self.details.join("; "))
    }

    /// The same with the command.
    #[must_use]
    pub fn line(&self) -> String {
        format!("{}; run `{}`", self.description(), self.command)
    }

    /// Whether it only repeats a service's health, whose reasons are its details.
    #[must_use]
    pub const fn is_health(&self) -> bool {
        matches!(self.code, ProblemType::ServiceDown | ProblemType::ServiceDegraded)
    }

    /// The problems that this one caused.
    pub fn effects<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        all.iter().filter(|other| other.cause.as_ref() == Some(&self.id))
    }
}

/// One message, and the body of a webhook request. A test message has no problems.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Notification {
    /// The notification's ID, which stays the same when a delivery is retried.
    pub id: String,
    /// The name of the platform.
    pub platform: Name,
    /// When the notification was created.
    pub at: Timestamp,
    /// The problems that started.
    pub started: Vec<ProblemView>,
    /// The problems that ended.
    pub resolved: Vec<ProblemView>,
}

/// The result of a test message.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct DeliveryView {
    /// The name of the receiver.
    pub receiver: Name,
    /// Why the message was not delivered; absent on success.
    pub error: Option<String>,
}
