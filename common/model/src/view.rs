//! The views that the coordinator builds and the CLI prints. Their fields are the stable keys of `-o json`.

mod backup;
mod disk;
mod drill_schedule;
mod failure;
mod finding;
mod job;
mod kept;
pub mod labels;

pub use backup::*;
pub use disk::*;
pub use drill_schedule::*;
pub use failure::*;
pub use finding::*;
pub use job::*;
pub use kept::*;
pub use labels::operation_name;

mod activity;
mod major_upgrade;
mod per_host;
mod plan_section;
mod problem;
mod rehearsal;
mod revision;
mod secret;
mod site;
mod stale;
mod standby;
mod top;
mod update;

pub use activity::*;
pub use major_upgrade::*;
pub use per_host::*;
pub use plan_section::*;
pub use problem::*;
pub use rehearsal::*;
pub use revision::*;
pub use secret::*;
pub use site::*;
pub use stale::*;
pub use standby::*;
pub use top::*;
pub use update::*;

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{HostId, LogIndex, MemberId, Name, OperationId, Revision, Slot};
use crate::observed::{Condition, Failure, HostFacts};
use crate::reason::{Reason, Signal, UNTYPED};
use crate::time::Timestamp;

/// The health of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthWord {
    /// The service runs as its spec requires.
    Healthy,
    /// The service is available, with less redundancy than its spec requires.
    Degraded,
    /// The service is available, but one more failure stops writes or loses acknowledged data.
    Critical,
    /// The service does not accept writes.
    Down,
    /// Too few members have responded recently.
    Unknown,
}

impl fmt::Display for HealthWord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
            Self::Down => "down",
            Self::Unknown => "unknown",
        })
    }
}

/// Health with its reasons.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(from = "HealthJson", into = "HealthJson")]
pub struct Health {
    /// The level.
    pub word: HealthWord,
    /// Why it is not `healthy`; empty if it is.
    pub reasons: Vec<Reason>,
}

/// The health of a service: its level in `word`, the reasons in `reasons`, and the code of each reason in `codes`.
#[derive(JsonSchema, Serialize, Deserialize)]
struct HealthJson {
    word: HealthWord,
    reasons: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    codes: Vec<String>,
}

impl From<Health> for HealthJson {
    fn from(Health { word, reasons }: Health) -> Self {
        let typed = reasons.iter().any(Reason::is_typed);
        let root_cause = |reason: &Reason| reason.codes().last().unwrap_or(UNTYPED).to_owned();
        let codes = reasons.iter().filter(|_| typed).map(root_cause).collect();
        Self { word, reasons: reasons.iter().map(Reason::to_string).collect(), codes }
    }
}

impl From<HealthJson> for Health {
    fn from(HealthJson { word, reasons, codes }: HealthJson) -> Self {
        let codes = codes.into_iter().chain(std::iter::repeat_with(|| UNTYPED.to_owned()));
        Self { word, reasons: codes.zip(reasons).map(|(code, text)| Reason::received(code, text)).collect() }
    }
}

/// Whether a host's agent sends heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    /// The host's agent sends heartbeats.
    Ready,
    /// The host's heartbeat is late. No member is moved yet.
    Suspect,
    /// The host has sent no heartbeat for longer than the `detection` preset allows.
    Down,
}

/// Whether members can be placed on a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scheduling {
    /// The host accepts new members.
    #[default]
    Open,
    /// The host keeps its members but accepts no new ones.
    Cordoned,
    /// The host's members are being moved to other hosts.
    Draining,
    /// The host's members are stopped for maintenance.
    Maintenance,
}

/// The status of the platform at one index of the Raft log.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct PlatformView {
    /// The name of the platform.
    pub platform: Name,
    /// The Raft log index of the state that was read.
    pub index: LogIndex,
    /// When the status was read, by the leader's clock.
    pub at: Timestamp,
    /// All coordinators of the platform.
    pub coordinators: Vec<CoordinatorView>,
    /// All hosts of the platform.
    pub hosts: Vec<HostView>,
    /// All services, each followed by its child services.
    pub services: Vec<ServiceView>,
    /// Operations that have not ended.
    pub operations: Vec<OperationView>,
    /// The snapshots of the platform's spec and secrets, if backups are configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<PlatformBackupView>>,
    /// The status of each scheduled drill.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drills: Vec<DrillScheduleView>,
    /// One line of text for each entry of `problems` and `advice`, the most serious first.
    pub notices: Vec<String>,
    /// The platform's current problems.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ProblemView>,
    /// The entries that are not sent to receivers. Absent before 0.5.0, where only `notices` has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<Vec<ProblemView>>,
    /// The pending updates, the most serious first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updates: Vec<UpdateView>,
    /// The entry point of each gateway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entry_points: Vec<EntryView>,
    /// Present if this is only the last known state: the coordinators have no quorum, or cannot commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<Staleness>,
}

impl PlatformView {
    /// The problems, followed by the advice.
    pub fn entries(&self) -> impl Iterator<Item = &ProblemView> {
        self.problems.iter().chain(self.advice.iter().flatten())
    }
}

/// The summary of one coordinator.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CoordinatorView {
    /// The coordinator's Raft node ID.
    pub id: u64,
    /// The address at which the coordinator listens.
    pub endpoint: String,
    /// Whether the coordinator is the Raft leader.
    pub leader: bool,
    /// Whether the coordinator is a voting member of the Raft group.
    pub voter: bool,
    /// Whether the coordinator responded to the leader recently; absent if unknown.
    pub reachable: Option<bool>,
}

/// The status of the coordinators' Raft group.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct GroupView {
    /// Whether a quorum confirmed this status. If false, it is the last known state of one coordinator.
    pub agreed: bool,
    /// The last entry of the responding coordinator's log.
    pub last_log: u64,
    /// The coordinators, ordered by node ID.
    pub coordinators: Vec<CoordinatorDetail>,
}

/// The detailed status of one coordinator.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CoordinatorDetail {
    /// The coordinator's Raft node ID, which is never reused.
    pub id: u64,
    /// The coordinator's name; absent until it has registered.
    pub name: Option<Name>,
    /// The address at which the coordinator listens.
    pub endpoint: String,
    /// The host that has the coordinator's address, if there is one.
    pub host: Option<Name>,
    /// Whether the coordinator is the Raft leader.
    pub leader: bool,
    /// Whether the coordinator is a voting member of the Raft group.
    pub voter: bool,
    /// Whether the responding coordinator can reach this one.
    pub reachable: bool,
    /// The index of the last log entry that the coordinator is known to have; absent without a leader.
    pub matched: Option<u64>,
    /// The number of log entries by which the coordinator lags behind the leader.
    pub lag: Option<u64>,
    /// The coordinator's version of Muster; absent if it did not respond.
    pub version: Option<String>,
}

/// The status of one host.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct HostView {
    /// The host's ID, derived from its public key.
    pub id: HostId,
    /// The name of the host.
    pub name: Name,
    /// The host's public IP address.
    pub address: String,
    /// The host's zone, which is its failure domain.
    pub zone: String,
    /// The host's labels, which `place.labels` selects.
    pub labels: BTreeMap<String, String>,
    /// Whether the host's agent sends heartbeats.
    pub liveness: Liveness,
    /// When the host last came up or went down.
    pub since: Timestamp,
    /// Whether members can be placed on the host.
    pub scheduling: Scheduling,
    /// Whether the host is in maintenance and all its members have stopped.
    #[serde(default)]
    pub rests: bool,
    /// An ID that changes with each start of the host's agent; empty if the agent never connected.
    #[serde(default)]
    pub run: String,
    /// The host's resources, addresses and capabilities.
    pub facts: HostFacts,
    /// The number of members on the host.
    pub members: u32,
    /// The problems that the host's agent reports.
    pub conditions: Vec<Condition>,
    /// What uses the host's disk space; absent until its agent has measured that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<HostDiskView>,
    /// The name that the host had before `muster host replace` gave it up; absent for other hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_name: Option<Name>,
}

/// The status of one service.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct ServiceView {
    /// The name of the service.
    pub name: Name,
    /// The kind of service, such as `postgres`.
    pub kind: Name,
    /// The release series of the engine, such as `17`, if the spec determines one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The parent service, if this is a child service.
    pub owner: Option<Name>,
    /// The current revision of the service's spec.
    pub revision: Revision,
    /// The service's health and the reasons for it.
    pub health: Health,
    /// Whether the service has never been available yet. Its health is then displayed as `creating`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creating: bool,
    /// Whether an operator stopped the service. Its health is then `healthy`, and displayed as `stopped`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The runs, if the service is a job. A job's health is `healthy` whatever their results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobView>,
    /// The status of the service's backups, if it is backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<BackupView>>,
    /// The standby copies of the service's volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standby: Vec<StandbyView>,
    /// The host coverage, if the service runs one member on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_host: Option<PerHostView>,
    /// What must still happen before the service's settings take effect, such as restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
    /// The service's members, ordered by slot.
    pub members: Vec<MemberView>,
    /// The service's guarantees: which faults it tolerates, and what may be lost.
    pub promises: Vec<String>,
    /// Sentences about versions, quorum, failover candidates, pending restarts and recent changes.
    #[serde(default)]
    pub details: Vec<String>,
    /// The operation in progress on the service.
    pub operation: Option<OperationId>,
    /// Where clients connect, by role.
    pub endpoints: BTreeMap<String, Vec<String>>,
}

/// The status of one member of a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberView {
    /// The slot that the member occupies.
    pub slot: Slot,
    /// The ID of the member.
    pub member: MemberId,
    /// The name of the member's host.
    pub host: Name,
    /// The member's IP addresses, by network.
    pub addresses: BTreeMap<Name, String>,
    /// The member's state, such as `running`, `stopped`, `waiting` or `unknown`.
    pub state: String,
    /// The role that the engine reports, such as `leader`, `replica` or `sync_standby`.
    pub role: Option<String>,
    /// Whether the member is a primary or a leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub primary: bool,
    /// For a replica: whether it has no significant lag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caught_up: Option<bool>,
    /// Whether the member serves as its role requires.
    pub ready: bool,
    /// The revision that the member runs.
    pub revision: Revision,
    /// When the member's running container started.
    pub running_since: Option<Timestamp>,
    /// How often the agent has restarted the container automatically.
    pub restarts: u32,
    /// Further status, such as the member's lag, its timeline, or what it waits for.
    pub detail: String,
    /// Why the member's container does not work, or how it exited in the last minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The member's disk space; absent until its agent has measured it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<MemberDiskView>,
}

/// The state of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// The operation is in progress.
    Running,
    /// The operation is paused and waits for an operator.
    NeedsOperator,
    /// The operation completed successfully.
    Done,
    /// The operation ended with a failure.
    Failed,
    /// An operator cancelled the operation, or another operation superseded it.
    Cancelled,
    /// The operation was rolled back automatically.
    RolledBack,
}

/// The status of a multi-step operation, such as an update.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OperationView {
    /// The ID of the operation.
    pub id: OperationId,
    /// The kind of operation, such as `update`, `switchover` or `drill`.
    pub kind: String,
    /// The service that the operation acts on.
    pub service: Name,
    /// Whether the operation is running or paused, or how it ended.
    pub state: OperationState,
    /// The operation's current step, or why it ended.
    pub step: String,
    /// The stable code of `step`; empty from a coordinator of 0.1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// The named values in the text of `step`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// The machine-readable conditions of the current step, for clients to react to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<Signal>,
    /// What the operator should do, if the operation is paused.
    pub remedy: Option<String>,
    /// When the operation started.
    pub started: Timestamp,
    /// When the operation ended; absent until then.
    pub ended: Option<Timestamp>,
    /// The operation's log as pairs of time and message, oldest first.
    pub log: Vec<(Timestamp, String)>,
    /// The operation's result, if it has one, such as a drill's report.
    pub result: Option<serde_json::Value>,
    /// The member failure at which the operation paused or rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<MemberFailure>,
}

impl OperationView {
    /// Whether its present step has this signal.
    #[must_use]
    pub fn has(&self, signal: Signal) -> bool {
        self.signals.contains(&signal)
    }
}

/// What an apply would change.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PlanView {
    /// The log index of the plan. Pass it to `apply --at` to avoid overwriting a concurrent change.
    pub index: LogIndex,
    /// The changes that applying the spec would make.
    pub changes: Vec<ChangeView>,
    /// Where the scheduler would place members, or why it cannot.
    pub placement: Vec<String>,
    /// Which losses stop writes, stop reads or lose data, per service.
    pub survivability: Vec<String>,
    /// Warnings that do not prevent the apply.
    pub warnings: Vec<String>,
    /// The problems that prevent the apply (exit code 3), each with its field.
    pub refusals: Vec<Diagnostic>,
    /// Further lines by topic, such as the settings that relax a container's protection.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sections: Vec<PlanSection>,
    /// The services that manifests add to those of the file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<Name>,
    /// The services that get a new revision or new containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affected: Option<Vec<Name>>,
}

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ChangeView {
    /// The type of change: `+` (added), `-` (removed), `~` (in place) or `+/-` (members are re-created).
    pub mark: String,
    /// What changes, for example `service pg-main: image`.
    pub what: String,
    /// The value before the change.
    pub from: Option<String>,
    /// The value after the change.
    pub to: Option<String>,
}

/// One event in the platform's history.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct EventView {
    /// The index of the Raft log entry that recorded the event.
    pub index: LogIndex,
    /// When the event was recorded.
    pub at: Timestamp,
    /// The host, service, slot or operation that the event concerns.
    pub about: String,
    /// The description of the event.
    pub text: String,
    /// The event's stable code; empty for events that 0.1 recorded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// The machine-readable conditions of the event, for clients to react to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<Signal>,
}

impl EventView {
    /// Whether it has this signal.
    #[must_use]
    pub fn has(&self, signal: Signal) -> bool {
        match self.code.is_empty() {
            true => crate::compat::reason::has(&self.text, signal),
            false => self.signals.contains(&signal),
        }
    }
}

/// An explanation of the current state of a service or host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ExplainView {
    /// The name of the service or host.
    pub about: String,
    /// The explanation, grouped by subject.
    pub sections: Vec<ExplainSection>,
    /// The recent events of the service or host, oldest first.
    pub events: Vec<EventView>,
    /// For a host: its members, which one of the sections lists too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<HostMember>,
    /// For a host in maintenance: its progress, which one of the sections lists too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub maintenance: Vec<String>,
}

/// What a drain would do with one member of a host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostMember {
    /// The description of the member and of the effect of a drain.
    pub text: String,
    /// Whether the member cannot be moved to another host.
    pub stays: bool,
}

/// One subject of an explanation.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ExplainSection {
    /// The heading of the section.
    pub title: String,
    /// The section's content, one sentence per line.
    pub lines: Vec<String>,
}

/// What the loss of hosts, or of coordinators, would do now.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct WhatIfView {
    /// The names of the hosts, or the addresses of the coordinators, that are assumed lost.
    pub host: String,
    /// The effect on each service of the spec.
    pub services: Vec<LossView>,
    /// The effect on the control plane, if a coordinator is lost.
    pub control_plane: Option<String>,
}

/// The predicted effect of losing hosts on one service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct LossView {
    /// The name of the service.
    pub service: Name,
    /// The kind of service, such as `postgres`.
    pub kind: Name,
    /// Whether writes continue, possibly after a failover.
    pub writes: bool,
    /// Whether reads continue after the loss.
    pub reads: bool,
    /// Whether writes would also survive the loss of any one further host.
    #[serde(default)]
    pub bears_another: bool,
    /// When the lost members are replaced; empty if the service loses none.
    #[serde(default)]
    pub repair: String,
    /// Whether the primary is on a lost host and fails over.
    pub moves: bool,
    /// Whether the service's members store data.
    pub data: bool,
    /// The number of members that serve now.
    pub copies: u32,
    /// The number of members that still serve after the loss.
    pub copies_left: u32,
    /// The reason for the effect, or what happens first; empty if the service is unaffected.
    pub why: String,
    /// The acknowledged data that may be lost; empty if there is none.
    pub may_lose: String,
}

/// One way for clients to connect to a service.
#[derive(Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ConnView {
    /// The purpose of the connection, such as `write` or `read`.
    pub role: String,
    /// The connection string. It includes the password if the caller may see it.
    pub url: String,
}

/// The metadata of a secret, without its value.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SecretView {
    /// The secret's name: `<service>/<what>`, or its key under `secrets:` in the spec.
    pub name: String,
    /// The service that owns the secret; absent for a secret of applications and routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Name>,
    /// The secret's source and users, for a secret of applications and routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<Declaration>,
    /// The secret's version, which each change increments; 0 if it has no value.
    pub version: u64,
    /// When the secret got its current value; 0 if unknown.
    pub changed: Timestamp,
    /// Whether rotating the secret restarts all members at once.
    pub stops: bool,
    /// Whether the secret cannot be rotated.
    pub refused: bool,
    /// How a rotation affects clients, or why the secret cannot be rotated.
    pub rotation: String,
}

/// A key that an operator's certificate was issued for.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OperatorView {
    /// The name of the operator.
    pub name: String,
    /// The operator's role: `admin`, `operator`, `deployer` or `viewer`.
    pub role: String,
    /// The first 16 hex digits of the SHA-256 of the public key.
    pub key: String,
    /// The serial number of the key's newest certificate.
    pub serial: String,
    /// When the key's newest certificate expires.
    pub expires: Timestamp,
    /// Why the key was revoked; absent if it was not.
    pub revoked: Option<String>,
    /// The limits of a deployer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
}

/// The trusted CAs, and the progress of a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaView {
    /// The signing CA and, during a rotation, the previous one.
    pub cas: Vec<CaLine>,
    /// When the rotation in progress started.
    pub begun: Option<Timestamp>,
    /// When the signing CA replaced the previous one; absent if the CA was never rotated.
    pub rotated: Option<Timestamp>,
    /// The certificate holders that the rotation waits for.
    pub waits: Vec<CaWait>,
    /// All certificates in use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateView>,
}

/// One trusted certificate authority.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaLine {
    /// The SHA-256 of the CA's certificate in hex, which join tokens pin.
    pub digest: String,
    /// Whether the CA signs new certificates. Otherwise it is only trusted until the rotation ends.
    pub signs: bool,
    /// When the CA was created.
    pub made: Timestamp,
    /// When the CA's certificate expires.
    pub expires: Timestamp,
}

/// A certificate holder that has not switched to the new CA yet.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaWait {
    /// The type of holder: `coordinator`, `host` or `service`.
    pub what: String,
    /// The name of the certificate holder.
    pub name: String,
    /// Why the rotation waits for this holder.
    pub why: String,
}

/// One entry of the audit log.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct AuditView {
    /// The index of the Raft log entry that recorded the action.
    pub index: LogIndex,
    /// When the action was recorded.
    pub at: Timestamp,
    /// The identity that requested the action.
    pub actor: String,
    /// The action and its outcome.
    pub action: String,
}

/// A problem in a spec file, with its position and a hint.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Diagnostic {
    /// The line number, starting at 1.
    pub line: u64,
    /// The column number, starting at 1.
    pub column: u64,
    /// Path of the field, for example `services.pg-main.members`.
    pub path: String,
    /// The description of the problem.
    pub message: String,
    /// How to correct the spec.
    pub help: String,
}
