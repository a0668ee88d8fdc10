//! What Raft replicates: the tables, and how they are read. Changed by `apply` only.

mod act;
mod awaited;
mod backups;
mod blocks;
mod ca;
mod check;
pub mod command;
pub mod downgrade;
pub mod drill_schedule;
mod entry;
mod fence;
pub mod format;
mod history;
mod host;
mod job;
mod kept;
pub mod key_holders;
mod member;
mod members;
pub mod notifications;
mod operation;
mod pins;
pub mod platform_backup;
mod primaries;
mod reply;
mod route_secrets;
mod security;
mod service;
mod statements;
mod swap;
mod upgrade;
mod volume_copy;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, LogIndex, MemberId, Name, OperationId, TaskId};
use muster_model::spec::PlatformSpec;
use muster_model::time::Timestamp;
use muster_model::view::EventView;
use serde::{Deserialize, Serialize};

use crate::model::rollback::Scope;

pub use awaited::AwaitedReports;
pub use backups::{
    AppPause, BackupAttempt, BackupChange, BackupRef, BackupRequest, BackupRun, Lineage, PauseStep,
    RunProgress, Runner, ServiceBackups, VerifyRequest, VerifyRun,
};
pub use blocks::{Block, Blocks};
pub use ca::{CA_KEY, CaFollower, CaRotation, CaRow};
pub use check::Violation;
pub use entry::{DnsChallenge, Entry};
pub use fence::{Fence, FenceChange, FenceStage, FenceTimes};
pub use history::{Creation, History, RevisionRecord};
pub use host::{Host, Impaired, Liveness, Silence};
pub use job::{JobChange, JobResult, JobRun, JobState, NextRun, RunEnd, Trigger};
pub use kept::{DirectoryRecall, KEPT_MAX, KeptSet, LeftBehind};
pub use member::{Drain, DrainChange, Member, Phase, Rendering, Start};
pub use members::Members;
pub use operation::{
    ATTEMPTS_MAX, DrillReport, FAILURE_KEY, NeedsOperator, OPERATIONS_KEPT, Operation, OperationKind,
    Outcome, Step, TaskRow,
};
pub use pins::{PinRow, Pins, PulledImage};
pub use primaries::{Primaries, PrimaryChange};
pub use route_secrets::{RouteSecret, RouteSecretChange, RouteSecretFailure};
pub use security::{
    AuditEntry, AuditLog, Certificate, CertificateNote, ClientRow, SecretRow, TokenRole, TokenRow,
    login_secret, registry_of, secret_is_of,
};
pub use service::{
    ChildOrder, PREVIOUS_KEPT, RECORD_LEN_MAX, RECORDS_MAX, Removal, SERVED_IMAGE, SERVED_REVISION, Served,
    Service, ServiceParent, restarted_key,
};
pub use statements::{CleanupChange, StatementCleanup};
pub use swap::{Addition, INCOMPLETE_DATA, RestoreSpec, Staged, SwapChange, SwapStep};
pub use upgrade::{REHEARSAL, Rehearsal, UPGRADE_IMAGE, UpgradeSpec, UpgradeStep};
pub use volume_copy::{CopyLease, LastPass, VolumeCopy};

/// Events kept; older ones are forgotten.
pub const EVENTS_KEPT: usize = 2_000;

/// The platform: what `init` and `apply` said.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Platform {
    /// Random id, made at `init`; never the name.
    pub id: String,
    /// Its name.
    pub name: Name,
    /// How often the control plane was recovered from a disaster.
    pub incarnation: u64,
    /// The spec in force.
    pub spec: Arc<PlatformSpec>,
    /// The last file that was applied, as written; commands may have changed the spec since.
    pub yaml: Arc<str>,
    /// When the spec was last changed.
    pub spec_index: LogIndex,
}

/// The replicated state. Two coordinators at the same log index hold the same value.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// Format of this value, see [`crate::state::format`].
    pub format: u32,
    /// Last applied entry.
    pub index: LogIndex,
    /// Time of the last applied entry; never goes back.
    pub at: Timestamp,
    /// Absent before `init`.
    pub platform: Option<Platform>,
    /// Hosts by identity.
    pub hosts: BTreeMap<HostId, Host>,
    /// The hosts that count as up although their heartbeat is late. Set only in the copy on which the leader decides.
    #[serde(skip)]
    pub suspects: Vec<HostId>,
    /// The hosts that have not reported to the leader yet. Only in state format 5.
    #[serde(default, skip_serializing_if = "AwaitedReports::is_unset")]
    pub awaited: AwaitedReports,
    /// Blocks of each network, by their subnet.
    pub blocks: BTreeMap<Name, Blocks>,
    /// Services by name, children and internal ones too.
    pub services: BTreeMap<Name, Service>,
    /// Members that exist or whose container is not confirmed to be gone.
    pub members: Members,
    /// Number of the next member.
    pub next_member: MemberId,
    /// Operations, the ended ones among them while they are kept.
    pub operations: BTreeMap<OperationId, Operation>,
    /// Number of the next operation.
    pub next_operation: OperationId,
    /// Tasks given to agents, until their operation has read the answer.
    pub tasks: BTreeMap<TaskId, TaskRow>,
    /// Number of the next task.
    pub next_task: TaskId,
    /// Results of drills, oldest first.
    pub drills: VecDeque<Arc<DrillReport>>,
    /// The progress of the spec's scheduled drills, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub drill_schedules: BTreeMap<Name, drill_schedule::DrillSchedule>,
    /// Announced problems and undelivered messages.
    #[serde(default, skip_serializing_if = "notifications::Notifications::is_empty")]
    pub notifications: Arc<notifications::Notifications>,
    /// The backups of each service, also of removed ones.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub backups: BTreeMap<Name, ServiceBackups>,
    /// Sealed secrets by name.
    pub secrets: BTreeMap<String, SecretRow>,
    /// The origins of the secrets that the leader obtains for gateways, by secret name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub route_secrets: BTreeMap<String, RouteSecret>,
    /// The snapshots of the spec and the secrets in the backup repository.
    #[serde(default, skip_serializing_if = "platform_backup::PlatformBackup::is_empty")]
    pub platform_backup: platform_backup::PlatformBackup,
    /// Kept data, by the number of the operation that kept it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<u64, Arc<KeptSet>>,
    /// The takeovers that left writes behind and have not been dismissed, by the member that was replaced. Only in state format 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_behind: BTreeMap<MemberId, LeftBehind>,
    /// The apps whose abandoned statements are being cancelled. Only in state format 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub statements: BTreeMap<Name, StatementCleanup>,
    /// What each host is still to delete from its quarantine.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub purges: BTreeMap<HostId, BTreeSet<muster_model::plan::Purge>>,
    /// Services that get no members until their data is restored. They need not exist yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<Name>,
    /// Join tokens by the hash of their text.
    pub tokens: BTreeMap<String, TokenRow>,
    /// Issued certificates by serial, until they have expired.
    pub certificates: BTreeMap<String, Certificate>,
    /// The limits of deployers, by the digest of their key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<String, muster_model::view::Grant>,
    /// Names of the coordinators by their number; who is one, Raft knows.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub coordinators: BTreeMap<u64, Name>,
    /// Raft's members as the leader sees them; empty unless a drill may need them. Only in state format 3.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub raft_group: Vec<muster_model::view::CoordinatorView>,
    /// The CA, once it was rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<Box<CaRow>>,
    /// What each client was last told, so that a repeated call has no second effect.
    pub clients: BTreeMap<String, ClientRow>,
    /// Who did what. It is long, as `events` is: copies of the state share both until they change them.
    pub audit: Arc<AuditLog>,
    /// What happened, oldest first.
    pub events: Arc<VecDeque<Arc<EventView>>>,
    /// An operator lifted the brake at this time: hosts that went down before no longer count.
    pub brake_released: Option<Timestamp>,
}

impl State {
    /// A service's spec after a rollback to an earlier revision.
    #[must_use]
    pub fn restored(
        &self,
        name: &Name,
        to: muster_model::ids::Revision,
        scope: Scope,
    ) -> Option<muster_model::spec::ServiceSpec> {
        let row = self.services.get(name)?;
        let earlier = row.previous.get(&to)?;
        Some(match self.format {
            ..format::FORMAT_4 => Scope::All.restored(earlier, &row.spec),
            format::FORMAT_4 => scope.restored_in_format_4(earlier, &row.spec),
            _ => scope.restored(earlier, &row.spec),
        })
    }

    /// The services that fail over if this host is taken out of service.
    #[must_use]
    pub fn roles_on(&self, host: &HostId) -> BTreeSet<Name> {
        let has_role = |row: &&Member| {
            row.copy.as_ref().is_some_and(|copy| copy.lease.is_some())
                || self
                    .services
                    .get(&row.slot.service)
                    .is_some_and(|it| it.primaries.includes(row.slot.index))
        };
        let here = self.members_on(host).map(|(_, row)| row).filter(|row| row.is_planned());
        here.filter(has_role).map(|row| row.slot.service.clone()).collect()
    }

    /// The spec in force.
    #[must_use]
    pub fn spec(&self) -> Option<&Arc<PlatformSpec>> {
        self.platform.as_ref().map(|p| &p.spec)
    }

    /// Whether revisions pin their images: every coordinator reads the format that stores pins.
    #[must_use]
    pub const fn pins_images(&self) -> bool {
        self.format >= crate::state::format::PINS_FORMAT
    }

    /// Host of this name that has not gone.
    #[must_use]
    pub fn host_named(&self, name: &Name) -> Option<(&HostId, &Host)> {
        self.hosts.iter().find(|(_, host)| host.name == *name)
    }

    /// Name of a host; its id if it is not known.
    #[must_use]
    pub fn host_name(&self, id: &HostId) -> String {
        self.hosts.get(id).map_or_else(|| id.to_string(), |host| host.name.to_string())
    }

    /// The service that owns `name`, or `name` itself.
    #[must_use]
    pub fn root<'a>(&'a self, name: &'a Name) -> &'a Name {
        self.services.get(name).and_then(|s| s.parent.as_ref()).map_or(name, |parent| &parent.owner)
    }

    /// Direct children of a service.
    pub fn children<'a>(&'a self, owner: &'a Name) -> impl Iterator<Item = (&'a Name, &'a Service)> {
        self.services.iter().filter(move |(_, s)| s.parent.as_ref().is_some_and(|p| p.owner == *owner))
    }

    /// The owner and its children: what decisions about one of them look at.
    pub fn family<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = (&'a Name, &'a Service)> {
        let root = self.root(name);
        self.services.get_key_value(root).into_iter().chain(self.children(root))
    }

    /// The version that decisions about a service are fenced with: the newest change in its family.
    #[must_use]
    pub fn fence(&self, name: &Name) -> LogIndex {
        self.family(name).map(|(_, service)| service.version).max().unwrap_or_default()
    }

    /// Members of a service that are not being retired, by slot.
    #[must_use]
    pub fn members_of(&self, service: &Name) -> BTreeMap<u32, (MemberId, &Member)> {
        self.members
            .of(service)
            .filter(|(_, member)| member.phase == Phase::Active)
            .map(|(id, member)| (member.slot.index, (id, member)))
            .collect()
    }

    /// Every member whose container may exist on a host.
    pub fn members_on<'a>(&'a self, host: &'a HostId) -> impl Iterator<Item = (MemberId, &'a Member)> {
        self.members.on(host)
    }

    /// The running operation that holds a service's family.
    #[must_use]
    pub fn holder(&self, service: &Name) -> Option<(OperationId, &Operation)> {
        let root = self.root(service);
        self.operations
            .iter()
            .find(|(_, op)| op.outcome.is_none() && self.root(&op.service) == root)
            .map(|(id, op)| (*id, op))
    }

    /// Gateway of a host in a network: the first address of its first block.
    #[must_use]
    pub fn gateway(&self, network: &Name, host: &HostId) -> Option<Ipv4Addr> {
        let net = self.blocks_of(network, host).first()?;
        crate::model::addresses::gateway(*net, self.spec()?.network(network)?.subnet)
    }

    /// Whether a container that may exist on a host has an address in a network.
    #[must_use]
    pub fn is_in_network(&self, network: &Name, host: &HostId) -> bool {
        self.members_on(host).any(|(_, member)| member.holds_address_in(network))
    }

    /// Blocks of a host in a network, the first one first.
    #[must_use]
    pub fn blocks_of(&self, network: &Name, host: &HostId) -> &[Ipv4Net] {
        self.blocks.get(network).map(|blocks| blocks.of(host)).unwrap_or_default()
    }
}
