//! The commands of the Raft log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use muster_model::ids::{BootId, Generation, HostId, LogIndex, MemberId, Name, OperationId, Revision};
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::observed::{Condition, DiskReport, HostFacts, TaskAnswer};
use muster_model::plan::{Guard, TaskKind};
use muster_model::reason::Reason;
use muster_model::spec::{NetworkSpec, PlatformSpec};
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use serde::{Deserialize, Serialize};

pub use super::act::Act;
pub use super::reply::{Rejected, Reply};
use crate::model::drill::DrillProgress;
use crate::model::observed::Observed;
use crate::model::procedure::ProcedureProgress;
use crate::state::{
    CaFollower, CertificateNote, Liveness, Member, NeedsOperator, OperationKind, Outcome, SecretRow, Service,
    Step, TokenRole,
};

/// The index and time of a log entry. They come with the entry, because `apply` must be deterministic and reads no clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogMeta {
    /// Position in the log.
    pub index: LogIndex,
    /// The proposing leader's clock; `apply` never lets it go back.
    pub at: Timestamp,
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The idempotency key: a retried call has no second effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<Caller>,
    /// The identity for the audit log. The platform's own commands have none, and are not audited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actor: Option<String>,
    pub what: CommandKind,
}

/// Identifies one call of one client, for deduplication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// A random ID of the client process.
    pub client: String,
    /// A number that the client never reuses.
    pub serial: u64,
}

impl Command {
    /// A command of the platform itself.
    #[must_use]
    pub const fn internal(what: CommandKind) -> Self {
        Self { caller: None, actor: None, what }
    }

    /// A command of a person or another program.
    #[must_use]
    pub fn from_actor(actor: impl Into<String>, caller: Option<Caller>, what: CommandKind) -> Self {
        Self { caller, actor: Some(actor.into()), what }
    }
}

/// The change that a command requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandKind {
    /// Creates the platform.
    Init {
        /// Random id.
        id: String,
        name: Name,
    },
    /// A host joins, or one that is known joins again with the same key.
    RegisterHost(HostRegistration),
    /// Like [`Self::RegisterHost`], on a recovered platform. The host's members may be newer than the recovered state, so
    /// none is stopped before its agent has reported them.
    RegisterFoundHost(HostRegistration),
    /// A host's heartbeats started or stopped.
    HostLiveness {
        host: HostId,
        /// The new state.
        liveness: Liveness,
        /// The agent's run, if it is up.
        boot: Option<BootId>,
    },
    /// Records which hosts have not reported to the leader yet. Only in state format 5.
    AwaitReports(super::AwaitedReports),
    /// What the other hosts report about a host that is down.
    HostSilence {
        host: HostId,
        /// Absent if one of them reaches it.
        silence: Option<super::Silence>,
        /// See [`super::Host::awaited_since`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        after_outage: bool,
    },
    /// Takes a host out of service. [`Self::HostLiveness`] returns it. Only in state format 4.
    HostImpaired {
        host: HostId,
        /// Absent if it now counts as an ordinary host that is down.
        impaired: Option<super::Impaired>,
        /// The agent's run, if it sends heartbeats.
        boot: Option<BootId>,
    },
    /// An agent's report on its host.
    HostFacts {
        host: HostId,
        /// The agent's run.
        boot: BootId,
        /// Size and addresses.
        facts: Arc<HostFacts>,
        /// Whether Docker responds, and when that last changed.
        engine: (bool, Timestamp),
        /// The host's problems.
        conditions: Vec<Condition>,
    },
    /// An agent's report on its disk space. Only in state format 6.
    HostDisk {
        host: HostId,
        /// The agent's run.
        boot: BootId,
        /// Absent if the agent no longer measures it.
        report: Option<Box<DiskReport>>,
        /// See [`super::HostDisk::forecast`].
        forecast: Option<super::Forecast>,
    },
    /// What was found on a host after a recovery and is not in the spec.
    HostInventory {
        host: HostId,
        /// The members with their slots; `None` if there are none, or an operator has abandoned them.
        found: Option<Vec<String>>,
    },
    /// Adopts a service that was found on hosts after a recovery, as it runs there.
    AdoptService(Box<Adoption>),
    /// Whether a host takes members.
    SetScheduling {
        host: HostId,
        /// The new state.
        scheduling: Scheduling,
        /// For maintenance: accept an outage of the services that cannot tolerate the host's absence.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        outage: bool,
    },
    /// Stops all members of a host that is entering maintenance, once every service is prepared for its absence.
    RestHost {
        host: HostId,
        /// The newest [`crate::state::State::fence`] of the services on it when it was decided.
        seen: LogIndex,
    },
    /// Begins, advances or ends a host's shutdown. Only in state format 6.
    HostShutdown {
        host: HostId,
        /// The run of the agent that announced it.
        boot: BootId,
        change: super::ShutdownChange,
    },
    /// Removes a host permanently. It must be empty, or be down and have no active members.
    RemoveHost { host: HostId },
    /// Revokes a lost host and frees its name. It keeps its members until they are replaced. Only in state format 6.
    GiveUpHost { host: HostId },
    /// Sets the platform's time back, after a leader's clock was ahead. Only in state format 6.
    CorrectTime { to: Timestamp },
    /// Makes a spec the desired state. It was validated before it was proposed, and is not validated again.
    ApplySpec {
        spec: Arc<PlatformSpec>,
        /// The file as written.
        yaml: Arc<str>,
        /// The index of the operator's plan. If given, the command is rejected if the spec has changed since.
        at: Option<LogIndex>,
    },
    /// [`Self::ApplySpec`] with the content that images had at the plan. Other content than a service's present pin starts a new
    /// revision.
    ApplyPinnedSpec {
        spec: Arc<PlatformSpec>,
        /// The file as written.
        yaml: Arc<str>,
        /// As in [`Self::ApplySpec`].
        at: Option<LogIndex>,
        /// By service.
        pins: BTreeMap<Name, Pin>,
    },
    /// Gives apps new images, as one change. Only in state format 4.
    Deploy {
        /// By app.
        pins: BTreeMap<Name, Pin>,
        /// The commit that each was built from, if known.
        commits: BTreeMap<Name, String>,
        /// When the command started, before its build; by default, the entry's time. Only in state format 5.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        began: Option<Timestamp>,
    },
    /// Sets the limits of a deployer's key. Only in state format 4.
    Grant {
        /// The deployer.
        name: Name,
        /// SHA-256 of its public key, hex.
        key_digest: String,
        /// The limits.
        grant: muster_model::view::Grant,
    },
    /// Records what an image name stands for in a revision, without a new revision.
    PinImage {
        service: Name,
        revision: Revision,
        /// The pin that this replaces; refused if it is another one by now.
        replaces: Option<Content>,
        /// The new pin.
        pin: Pin,
    },
    /// Raises the format of the state; every coordinator reads it.
    RaiseFormat {
        /// The new format.
        to: u32,
    },
    /// Records the fingerprint behind a pinned digest. Since format 4.
    RecordPull(super::PulledImage),
    /// Deletes the stored login of a registry.
    RemoveRegistryLogin {
        /// `host[:port]`.
        registry: String,
    },
    /// Steps on one service, decided together on the state of index `seen`.
    Service {
        service: Name,
        /// [`crate::state::State::fence`] when it was decided.
        seen: LogIndex,
        /// The steps; all or none.
        acts: Vec<Act>,
    },
    /// Steps on several services, all or none. Only in state format 4.
    Services {
        /// The index of the state on which they were decided.
        seen: LogIndex,
        /// The steps, in order.
        acts: Vec<(Name, Vec<Act>)>,
    },
    /// The changes that an agent observed in its members.
    Observe(Observation),
    /// The leader is about to send this plan to a host.
    PublishPlan {
        host: HostId,
        /// Counter of this plan: the present one plus one.
        counter: u64,
        /// Hash of its content.
        hash: String,
        /// Retiring members that its content leaves out.
        dropped: Vec<MemberId>,
        /// The members whose current desired state first appears in this plan. See [`Member::told`].
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        told: Vec<MemberId>,
    },
    /// Starts an operation.
    StartOperation {
        service: Name,
        kind: OperationKind,
        /// [`crate::state::State::fence`] when it was decided; `None` for an operator's request, which is valid on any
        /// state.
        seen: Option<LogIndex>,
    },
    /// The next step of an operation.
    Advance(Box<Advance>),
    /// An operator's instruction to an operation.
    SteerOperation { operation: OperationId, verb: Verb },
    /// An operator's `continue` to one question; refused once the operation asks another one.
    ///
    /// It is a separate command, because an older coordinator would ignore a new field and accept what the others reject.
    AnswerOperation {
        operation: OperationId,
        /// [`NeedsOperator::reason`] as the operator read it.
        question: String,
    },
    /// Stores a secret.
    PutSecret {
        /// Full name, `<service>/<what>`.
        name: String,
        /// Sealed bytes, base64.
        sealed: String,
        /// The version that it replaces; 0 if the secret must not exist yet.
        replaces: u64,
        /// Its metadata, if it is a certificate.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        certificate: Option<CertificateNote>,
    },
    /// Deletes the value of a declared secret.
    RemoveSecret {
        /// Its name in the spec.
        name: Name,
    },
    /// Stores, removes or records the failure of a gateway's certificate, user list or ACME account.
    RouteSecret {
        /// Full name, `<gateway>/<what>`.
        name: String,
        change: Box<super::RouteSecretChange>,
    },
    /// Requests, records or imports a snapshot of the spec and the secrets.
    PlatformBackup(Box<super::platform_backup::PlatformBackupChange>),
    /// Stores a join token.
    CreateToken {
        /// Hash of its text, hex.
        hash: String,
        /// What it is for.
        role: TokenRole,
        expires: Timestamp,
    },
    /// Consumes a join token. Of two concurrent users, exactly one succeeds.
    UseToken {
        /// Hash of its text, hex.
        hash: String,
        /// What it is used for.
        role: TokenRole,
        /// Who uses it: digest of the user's key. The same user may repeat it.
        user: String,
    },
    /// Records a certificate before it is handed out.
    RecordCertificate {
        /// Serial, hex.
        serial: String,
        /// The URI of its SAN.
        subject: String,
        /// SHA-256 of its public key, hex.
        key_digest: String,
        expires: Timestamp,
    },
    /// Revokes a certificate.
    RevokeCertificate {
        /// Serial, hex.
        serial: String,
        why: String,
    },
    /// Makes a new CA the signing one. The previous CA stays trusted.
    BeginCaRotation(Box<NewCa>),
    /// An agent or a coordinator trusts the present CAs and has a certificate of the one that signs.
    FollowCa {
        follower: CaFollower,
        /// The fingerprint of the CAs that it trusts; see [`muster_model::ca::mark`].
        mark: String,
    },
    /// The rotation of the CA does not wait for this host.
    CaWithout { host: HostId },
    /// Ends the trust in the previous CA.
    FinishCaRotation {
        /// [`crate::state::CaRow::version`] when it was decided.
        version: u64,
    },
    /// A coordinator's name: Raft knows it by number and address only.
    NameCoordinator { node: u64, name: Name },
    /// Sets [`super::State::raft_group`]. Only in state format 3.
    RaftGroup {
        /// The coordinators.
        members: Vec<muster_model::view::CoordinatorView>,
    },
    /// Revokes the keys of a coordinator that has permanently left the Raft group.
    RemoveCoordinator { node: u64 },
    /// Removes a service. Omitting it from the spec does not.
    RemoveService {
        service: Name,
        /// Deletes its data instead of quarantining it.
        destroy: bool,
    },
    /// An operator's request for a backup or a verification.
    RequestBackup { service: Name, change: super::BackupChange },
    /// Places no member of these services until their data is restored.
    HoldForRestore {
        /// The services; they need not exist yet.
        services: std::collections::BTreeSet<Name>,
    },
    /// Ends that hold without a restore.
    StartEmpty { service: Name },
    /// Adds a held service, and starts the operation that gives it its data.
    AddForRestore(Box<super::Addition>),
    /// Deletes a kept set.
    DiscardKept { set: u64 },
    /// Deletes a quarantined directory that belongs to no set.
    DiscardDirectory {
        host: HostId,
        /// The directory.
        purge: muster_model::plan::Purge,
    },
    /// Makes a quarantined directory a kept set, and starts its recall. Only in state format 5.
    RecallDirectory(Box<super::DirectoryRecall>),
    /// Forgets that the takeovers of a service left writes behind. Only in state format 5.
    DismissLeftBehind {
        /// The service, which may have been removed.
        service: Name,
    },
    /// Plans, starts, skips or records a scheduled drill. Only in state format 3.
    DrillSchedule(Box<super::drill_schedule::ScheduleChange>),
    /// Records problems, messages and their delivery. Only in state format 4.
    Notify(Box<super::notifications::NotifyChange>),
    /// Requests a run of a job.
    RunJob {
        /// The job.
        service: Name,
    },
    /// Releases a host's blocks in a network where it has no members.
    FreeBlocks { network: Name, host: HostId },
    /// Gives a host its first block in a network where it has no member, for its agent. Only in state format 3.
    GiveBlock { host: HostId, block: NewBlock },
    /// Releases the mass-failure hold: hosts that are down now no longer block replacements.
    ReleaseBrake,
    /// Only adds an audit entry, such as for a request that was rejected before it reached the log.
    Audit {
        /// The action and its outcome.
        action: String,
    },
}

/// The new CA of a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCa {
    /// Its certificate, PEM.
    pub pem: String,
    /// The cross-certificate of its key, signed by the previous CA, as PEM.
    pub vouched: String,
    /// The previous CA's certificate, as PEM.
    pub former: String,
    /// Its sealed key, base64.
    pub sealed: String,
}

/// A host that joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRegistration {
    pub id: HostId,
    pub name: Name,
    /// Its public address.
    pub address: IpAddr,
    /// Its failure domain.
    pub zone: String,
    pub labels: BTreeMap<String, String>,
    /// SHA-256 of its public key, hex.
    pub key_digest: String,
}

/// A service and its children, reconstructed from the hosts' recovery copies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Adoption {
    /// The top-level service.
    pub service: Name,
    /// The top-level service and its children.
    pub services: BTreeMap<Name, Service>,
    /// Networks that its members join and that are not in the spec.
    pub networks: BTreeMap<Name, NetworkSpec>,
    /// The blocks of its members' addresses that the recovered state has not assigned to their hosts.
    pub blocks: Vec<(HostId, NewBlock)>,
    pub members: BTreeMap<MemberId, Member>,
    pub secrets: BTreeMap<String, SecretRow>,
    /// The declarations of the secrets that they use.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub declared: BTreeMap<Name, muster_model::spec::SecretSpec>,
}

/// An agent's observations of its members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Observation {
    pub host: HostId,
    /// The agent's run.
    pub boot: BootId,
    /// The plan that the agent acts on.
    pub generation: Generation,
    /// Members whose condition changed.
    pub members: Vec<(MemberId, Option<Observed>)>,
    /// Retiring members of which nothing is left on the host.
    pub gone: Vec<MemberId>,
    /// The results of tasks.
    pub answers: Vec<TaskAnswer>,
}

/// An additional address block that a host needs for a placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBlock {
    pub network: Name,
    /// The block.
    pub net: Ipv4Net,
}

/// An operator's instruction to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verb {
    /// Resumes a paused operation.
    Continue,
    Cancel,
    /// Reports that a drill's external fault was injected.
    FaultDone,
}

/// A task that an operation gives to an agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskDraft {
    pub member: MemberId,
    /// Must pass immediately before the task.
    pub guard: Option<Guard>,
    pub what: TaskKind,
    /// Milliseconds from its start until it counts as failed.
    pub timeout_ms: u64,
}

/// An operation's next step, with all changes that are applied atomically with it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Advance {
    pub operation: OperationId,
    /// Its epoch when this was decided.
    pub epoch: u64,
    /// [`crate::state::State::fence`] of its service when this was decided.
    pub seen: LogIndex,
    /// The new step, if it changes.
    pub step: Option<Step>,
    /// When that step counts as failed.
    pub deadline: Option<Timestamp>,
    /// The number of attempts at that step so far.
    pub attempts: u32,
    /// The new [`crate::state::Operation::todo`], if it changes.
    pub todo: Option<Vec<MemberId>>,
    /// What it does or waits for now.
    pub status: Reason,
    /// A line for its log and the history.
    pub note: Option<Reason>,
    /// Set to pause the operation.
    pub needs_operator: Option<NeedsOperator>,
    /// The drill's progress, if it changes.
    pub drill: Option<Box<DrillProgress>>,
    /// The procedure's progress, if it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub procedure: Option<Box<ProcedureProgress>>,
    pub result: Option<serde_json::Value>,
    /// Set to end the operation.
    pub outcome: Option<Outcome>,
    /// Steps on services.
    pub acts: Vec<(Name, Vec<Act>)>,
    /// A new task. The operation's earlier tasks are withdrawn.
    pub task: Option<TaskDraft>,
    /// Given at the same time as `task`, to other members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more_tasks: Vec<TaskDraft>,
    /// Withdraws the operation's pending and completed tasks.
    pub clear_tasks: bool,
}

impl Advance {
    /// Adds a task for an agent.
    #[must_use]
    pub fn with_task(self, task: TaskDraft) -> Self {
        Self { task: Some(task), ..self }
    }

    /// Adds changes to a service.
    #[must_use]
    pub fn with_acts(mut self, service: &Name, acts: Vec<Act>) -> Self {
        self.acts.push((service.clone(), acts));
        self
    }

    /// Wraps the advance in a command.
    #[must_use]
    pub fn command(self) -> Command {
        Command::internal(CommandKind::Advance(Box::new(self)))
    }
}
