//! What the console needs from the platform.

use anyhow::Result;
use muster_model::ids::{MemberId, Name, OperationId, Revision, Slot};
use muster_model::observed::printable;
use muster_model::time::Millis;
use muster_model::view::{
    ActivityView, AuditView, CaView, EventView, HistoryView, OperationView, PlatformView, RollbackView,
    TopView, WhatIfView,
};

use crate::Action;

/// Bytes of a log line that are shown.
const LINE_MAX: usize = 4_096;

/// Who uses the console. The rights only select what is offered; the coordinators enforce the role.
pub struct Session {
    /// The platform's name.
    pub platform: Name,
    /// The operator's name and role.
    pub operator: String,
    /// The role may start operations and read logs.
    pub may_operate: bool,
    /// The role may read the audit log.
    pub may_audit: bool,
    /// The value of `--context`, for the commands of actions.
    pub context: Option<String>,
    /// The name and description of each built-in drill.
    pub drills: Vec<(&'static str, &'static str)>,
}

/// The calls to the coordinators. The console can make no others, so it cannot reveal a secret.
#[async_trait::async_trait(?Send)]
pub trait Backend {
    /// The status, or without a quorum the last known one.
    async fn status(&self) -> Result<PlatformView>;
    /// The latest events.
    async fn events(&self) -> Result<Vec<EventView>>;
    /// The latest entries of the audit log.
    async fn audit(&self) -> Result<Vec<AuditView>>;
    /// All stored operations, oldest first.
    async fn operations(&self) -> Result<Vec<(OperationView, Option<DrillResult>)>>;
    /// The certificates in use.
    async fn certificates(&self) -> Result<CaView>;
    /// What the loss of a host would stop.
    async fn what_if(&self, host: Name) -> Result<WhatIfView>;
    /// The CPU and memory use of a service.
    async fn usage(&self, service: Name) -> Result<TopView>;
    /// The statements and sessions of a database's primary.
    async fn activity(&self, service: Name) -> Result<ActivityView>;
    /// The revisions of a service.
    async fn history(&self, service: Name) -> Result<HistoryView>;
    /// The last lines of a member.
    async fn logs(&self, slot: Slot, member: MemberId) -> Result<Vec<LogLine>>;
    /// What a rollback would change.
    async fn plan_rollback(&self, service: Name, to: Option<Revision>) -> Result<RollbackView>;
    /// Performs an action, and returns its operation; 0 if it has none.
    async fn act(&self, action: Action) -> Result<OperationId>;
    /// The message for an error of these calls.
    fn describe(&self, error: &anyhow::Error) -> String;
}

/// One line of a member's output.
pub struct LogLine {
    pub(crate) at_ns: Option<u64>,
    pub(crate) text: String,
}

impl LogLine {
    /// Removes control characters, and shortens a long line.
    #[must_use]
    pub fn new(at_ns: Option<u64>, bytes: &[u8]) -> Self {
        let text = printable(&String::from_utf8_lossy(&bytes[..bytes.len().min(LINE_MAX)]));
        Self { at_ns, text: if bytes.len() > LINE_MAX { text + "…" } else { text } }
    }
}

/// The result of a drill.
pub struct DrillResult {
    /// The drill's name.
    pub drill: String,
    /// The fault and its target.
    pub fault: String,
    /// `passed`, `missed` or `failed`.
    pub verdict: &'static str,
    /// Why it did not pass.
    pub problem: Option<String>,
    /// The recovery time, if the run completed.
    pub rto: Option<Millis>,
    /// Its threshold.
    pub limit: Option<Millis>,
    /// The lost writes or failed requests, in words.
    pub losses: String,
    /// The phases of the outage, or the outage as one part if it has none.
    pub phases: Vec<(&'static str, Millis)>,
}
