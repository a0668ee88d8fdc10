//! What operators are shown; also the stable keys of `-o json`. Made by the coordinator, printed by the CLI.

mod backup;
mod drill_schedule;
mod failure;
mod finding;
mod job;
mod kept;
pub mod labels;

pub use backup::*;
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
    /// As the spec says.
    Healthy,
    /// Serving, with less redundancy than the spec says.
    Degraded,
    /// Serving, but the next single failure stops writes or loses acknowledged data.
    Critical,
    /// No writes.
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

/// [`Health`] in JSON, where `reasons` is a list of texts and `codes` has the code of each.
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

/// Liveness of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    /// Its agent sends heartbeats.
    Ready,
    /// Silent for a moment; nothing moves.
    Suspect,
    /// Silent for longer than the preset.
    Down,
}

/// Whether a host takes members.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scheduling {
    /// Takes new members.
    #[default]
    Open,
    /// Keeps what it has, takes nothing new.
    Cordoned,
    /// Is being emptied.
    Draining,
    /// Members are stopped on purpose.
    Maintenance,
}

/// The whole platform at one index.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct PlatformView {
    /// Its name.
    pub platform: Name,
    /// The state that this was read from.
    pub index: LogIndex,
    /// When, by the leader's clock.
    pub at: Timestamp,
    /// The coordinators.
    pub coordinators: Vec<CoordinatorView>,
    /// The hosts.
    pub hosts: Vec<HostView>,
    /// The services, children after their owner.
    pub services: Vec<ServiceView>,
    /// Operations that have not ended.
    pub operations: Vec<OperationView>,
    /// The snapshots of its spec and secrets, if it has backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<PlatformBackupView>>,
    /// The scheduled drills.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drills: Vec<DrillScheduleView>,
    /// Things an operator should know, most serious first.
    pub notices: Vec<String>,
    /// What is broken.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ProblemView>,
    /// The pending updates, the most serious first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub updates: Vec<UpdateView>,
    /// The entry point of each gateway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entry_points: Vec<EntryView>,
    /// Present if this is the last known state of a coordinator without a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale: Option<Staleness>,
}

/// One coordinator.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CoordinatorView {
    /// Its number.
    pub id: u64,
    /// Where it listens.
    pub endpoint: String,
    /// It is the leader.
    pub leader: bool,
    /// Has a vote.
    pub voter: bool,
    /// It responded to the leader recently; absent if that is unknown.
    pub reachable: Option<bool>,
}

/// The coordinators in detail.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct GroupView {
    /// False without a quorum: this is then the last known state of one coordinator.
    pub agreed: bool,
    /// The last entry of the responding coordinator's log.
    pub last_log: u64,
    /// By number.
    pub coordinators: Vec<CoordinatorDetail>,
}

/// One coordinator in detail.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CoordinatorDetail {
    /// Its number; never used for another one.
    pub id: u64,
    /// Its name; absent until it has registered.
    pub name: Option<Name>,
    /// Where it listens.
    pub endpoint: String,
    /// The host with that address.
    pub host: Option<Name>,
    /// It is the leader.
    pub leader: bool,
    /// Has a vote.
    pub voter: bool,
    /// The responding coordinator reaches it.
    pub reachable: bool,
    /// Last entry of the log that it is known to have; absent without a leader.
    pub matched: Option<u64>,
    /// Entries that it is behind the leader.
    pub lag: Option<u64>,
    /// Its version; absent if it did not respond.
    pub version: Option<String>,
}

/// One host.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct HostView {
    /// Its identity.
    pub id: HostId,
    /// Its name.
    pub name: Name,
    /// Its public address.
    pub address: String,
    /// Its failure domain.
    pub zone: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Whether its agent sends heartbeats.
    pub liveness: Liveness,
    /// Since when.
    pub since: Timestamp,
    /// Whether it takes members.
    pub scheduling: Scheduling,
    /// In maintenance, and nothing of the platform runs on it any more.
    #[serde(default)]
    pub rests: bool,
    /// Its agent's present run, another one after each start; empty = it never connected.
    #[serde(default)]
    pub run: String,
    /// Its size.
    pub facts: HostFacts,
    /// Members placed on it.
    pub members: u32,
    /// What its agent reports.
    pub conditions: Vec<Condition>,
}

/// One service.
#[derive(Debug, Clone, PartialEq, JsonSchema, Serialize, Deserialize)]
pub struct ServiceView {
    /// Its name.
    pub name: Name,
    /// Its kind.
    pub kind: Name,
    /// The release series of its engine, such as `17`, if its spec determines one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The service that it is a child of.
    pub owner: Option<Name>,
    /// Revision of its spec.
    pub revision: Revision,
    /// Its health.
    pub health: Health,
    /// It has never been available yet. People are shown `creating` in place of its health.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creating: bool,
    /// An operator stopped it. Its health is `healthy`, and people are shown `stopped`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// Its runs, if it is a job. Its health is `healthy` whatever their results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<JobView>,
    /// Its backups, if it is backed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<BackupView>>,
    /// The standby copies of its volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standby: Vec<StandbyView>,
    /// Present if it has one member on every host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per_host: Option<PerHostView>,
    /// What still has to happen before its settings are in effect, such as restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
    /// Its members by slot.
    pub members: Vec<MemberView>,
    /// Its guarantees: which faults it tolerates, and what may be lost.
    pub promises: Vec<String>,
    /// Versions, quorum, who may take over, what waits for a restart, what happened last; one sentence each.
    #[serde(default)]
    pub details: Vec<String>,
    /// The operation that holds it.
    pub operation: Option<OperationId>,
    /// Where clients connect, by role.
    pub endpoints: BTreeMap<String, Vec<String>>,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberView {
    /// Its slot.
    pub slot: Slot,
    /// Its number.
    pub member: MemberId,
    /// Name of its host.
    pub host: Name,
    /// Its addresses by network.
    pub addresses: BTreeMap<Name, String>,
    /// `running`, `stopped`, `waiting`, `unknown`, ...
    pub state: String,
    /// `leader`, `replica`, `sync_standby`, ... as the engine says.
    pub role: Option<String>,
    /// It is a primary or a leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub primary: bool,
    /// For a replica: whether it has no significant lag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caught_up: Option<bool>,
    /// It serves as its role requires.
    pub ready: bool,
    /// Revision that runs.
    pub revision: Revision,
    /// Since when its container runs.
    pub running_since: Option<Timestamp>,
    /// Restarts by the agent.
    pub restarts: u32,
    /// Lag, timeline, or what it waits for.
    pub detail: String,
    /// Why its container does not work, or how it exited in the last minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

/// The state of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// In progress.
    Running,
    /// Waits for an operator.
    NeedsOperator,
    /// Completed.
    Done,
    /// Failed.
    Failed,
    /// Ended by an operator.
    Cancelled,
    /// Rolled back automatically.
    RolledBack,
}

/// One operation.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OperationView {
    /// Its number.
    pub id: OperationId,
    /// `update`, `switchover`, `drill`, ...
    pub kind: String,
    /// The service that it holds.
    pub service: Name,
    /// Its state.
    pub state: OperationState,
    /// What it does now, or why it ended.
    pub step: String,
    /// The stable code of `step`; empty from a coordinator of 0.1.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// The data of `step`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// What a client must react to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<Signal>,
    /// What to do, if it needs an operator.
    pub remedy: Option<String>,
    /// When it started.
    pub started: Timestamp,
    /// When it ended.
    pub ended: Option<Timestamp>,
    /// What it did so far, oldest first.
    pub log: Vec<(Timestamp, String)>,
    /// Its result, if it has one (a drill's report).
    pub result: Option<serde_json::Value>,
    /// The failure of the member at which it paused or rolled back.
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
    /// Pass it to `apply --at` so that nobody's change in between is overwritten.
    pub index: LogIndex,
    /// What changes.
    pub changes: Vec<ChangeView>,
    /// What the scheduler says: where members go, or why they cannot.
    pub placement: Vec<String>,
    /// Which losses stop writes, stop reads or lose data, per service.
    pub survivability: Vec<String>,
    /// What an operator should think about.
    pub warnings: Vec<String>,
    /// What must be decided first, each at its field; an apply is refused (exit 3) while there are any.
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
    /// `+`, `-`, `~` (in place), `+/-` (members are re-created).
    pub mark: String,
    /// What changes, for example `service pg-main: image`.
    pub what: String,
    /// Before.
    pub from: Option<String>,
    /// After.
    pub to: Option<String>,
}

/// One line of the history.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct EventView {
    /// Where in the log.
    pub index: LogIndex,
    /// When.
    pub at: Timestamp,
    /// Host, service, slot or operation that it is about.
    pub about: String,
    /// One sentence.
    pub text: String,
    /// Its stable code; empty for events that 0.1 recorded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub code: String,
    /// What other code must react to.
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

/// Why something is as it is.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ExplainView {
    /// The service or host.
    pub about: String,
    /// What is known, by subject.
    pub sections: Vec<ExplainSection>,
    /// What happened to it last, oldest first.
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
    /// One sentence.
    pub text: String,
    /// It cannot be moved to another host.
    pub stays: bool,
}

/// One subject of an explanation.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ExplainSection {
    /// The subject.
    pub title: String,
    /// One sentence each.
    pub lines: Vec<String>,
}

/// What the loss of hosts, or of coordinators, would do now.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct WhatIfView {
    /// What is lost: names of hosts, or addresses of coordinators.
    pub host: String,
    /// Each service that operators wrote.
    pub services: Vec<LossView>,
    /// What it does to the coordinators, if any of them is lost with it.
    pub control_plane: Option<String>,
}

/// What a loss does to one service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct LossView {
    /// The service.
    pub service: Name,
    /// Its kind.
    pub kind: Name,
    /// Writes continue, perhaps after a failover.
    pub writes: bool,
    /// Reads continue.
    pub reads: bool,
    /// Writes would continue after the loss of any further host.
    #[serde(default)]
    pub bears_another: bool,
    /// When the lost members are replaced; empty if it loses none.
    #[serde(default)]
    pub repair: String,
    /// The primary is on the host, and fails over.
    pub moves: bool,
    /// Its members keep data.
    pub data: bool,
    /// Members that serve now.
    pub copies: u32,
    /// Members that still serve after it.
    pub copies_left: u32,
    /// Why, or what happens first; empty = nothing happens to it.
    pub why: String,
    /// What may be lost although acknowledged; empty = nothing.
    pub may_lose: String,
}

/// One way for clients to connect. Holds a password if the caller may see it.
#[derive(Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ConnView {
    /// `write`, `read`, ...
    pub role: String,
    /// The connection string.
    pub url: String,
}

/// One secret. Never its value.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SecretView {
    /// `<service>/<what>`, or the name under `secrets:` in the spec.
    pub name: String,
    /// The service that it belongs to; absent for a secret of applications and routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Name>,
    /// Present for a secret of applications and routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<Declaration>,
    /// Grows with each change; 0 = it has no value.
    pub version: u64,
    /// When it got its value; 0 = not known.
    pub changed: Timestamp,
    /// All members are stopped and started, together, when it is changed.
    pub stops: bool,
    /// It cannot be changed.
    pub refused: bool,
    /// What a client sees when it is changed, or why it cannot be.
    pub rotation: String,
}

/// A key that an operator's certificate was issued for.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct OperatorView {
    /// The operator.
    pub name: String,
    /// `admin`, `operator`, `deployer` or `viewer`.
    pub role: String,
    /// Beginning of the key's SHA-256, hex.
    pub key: String,
    /// Serial of the newest certificate of that key.
    pub serial: String,
    /// When it expires.
    pub expires: Timestamp,
    /// Why the key was revoked, once it was.
    pub revoked: Option<String>,
    /// The limits of a deployer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
}

/// The CAs that are trusted, and how far a rotation is.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaView {
    /// The one that signs, and the one before during a rotation.
    pub cas: Vec<CaLine>,
    /// When the rotation that is under way began.
    pub begun: Option<Timestamp>,
    /// When the CA that signs took over; absent = it is the first one.
    pub rotated: Option<Timestamp>,
    /// What the rotation waits for.
    pub waits: Vec<CaWait>,
    /// All certificates in use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateView>,
}

/// One CA.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaLine {
    /// SHA-256 of its certificate, hex: what join tokens pin.
    pub digest: String,
    /// It signs; otherwise it is only trusted still.
    pub signs: bool,
    /// When it was created.
    pub made: Timestamp,
    /// When it expires.
    pub expires: Timestamp,
}

/// A certificate holder that has not followed a rotation of the CA yet.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CaWait {
    /// `coordinator`, `host` or `service`.
    pub what: String,
    /// Its name.
    pub name: String,
    /// Why it is waited for.
    pub why: String,
}

/// One entry of the audit chain.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct AuditView {
    /// Where in the log.
    pub index: LogIndex,
    /// When.
    pub at: Timestamp,
    /// Who.
    pub actor: String,
    /// What, and how it ended.
    pub action: String,
}

/// A problem in a spec file, with its position and a hint.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Diagnostic {
    /// Line from 1.
    pub line: u64,
    /// Column from 1.
    pub column: u64,
    /// Path of the field, for example `services.pg-main.members`.
    pub path: String,
    /// What is wrong.
    pub message: String,
    /// What to write instead.
    pub help: String,
}
