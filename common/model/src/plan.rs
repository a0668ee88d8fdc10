//! The host plan: the complete list of what one host must have. Execution has no choices left.

mod ask;
mod copies;
mod entry;
mod fencing;
mod host_fault;
mod links;
mod options;
mod quarantine;
mod setup;
mod telemetry;
mod watchdog;

pub use ask::*;
pub use copies::*;
pub use entry::*;
pub use fencing::*;
pub use host_fault::*;
pub use links::*;
pub use options::*;
pub use quarantine::*;
pub use setup::*;
pub use telemetry::*;
pub use watchdog::*;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::OnceLock;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::ids::{Generation, HostId, MemberId, Name, Revision, Slot, TaskId};
use crate::image::pin::{MemberImages, PlannedImage};
use crate::network::{Audience, HostNetwork, Protocol};

/// Longest answer of a probe or task, in bytes. The longest that must be whole is a large Redis Cluster's table of nodes.
pub const ANSWER_LEN_MAX: usize = 16_384;

/// Name under which the value of a secret that comes next is kept, until it is the present one.
#[must_use]
pub fn next_secret(name: &str) -> String {
    format!("{name}@next")
}

/// Name under which the value of a secret before the present one is kept, while servers may still want it.
#[must_use]
pub fn previous_secret(name: &str) -> String {
    format!("{name}@previous")
}

/// Everything a host must have, at one generation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostPlan {
    /// The platform's id: random, made at `init`; never its name.
    pub platform: String,
    /// The host it is for.
    pub host: HostId,
    /// Its age. An agent refuses older plans, and the same generation with other content.
    pub generation: Generation,
    /// Nothing may be stopped or removed by this plan (after a recovery, until the inventory was adopted).
    #[serde(default)]
    pub additive_only: bool,
    /// Mesh, networks, port rules.
    pub network: HostNetwork,
    /// Members that must be on the host.
    pub members: Vec<MemberPlan>,
    /// Members that are not in the plan any more and whose data an operator said to delete. Everybody else's data is
    /// put aside.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discard: Vec<MemberId>,
    /// Directories in the quarantine that an operator said to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purge: Vec<Purge>,
    /// Things to do once.
    #[serde(default)]
    pub tasks: Vec<Task>,
    /// What the agent does for monitoring.
    #[serde(default, skip_serializing_if = "Telemetry::is_empty")]
    pub telemetry: Telemetry,
    /// Copies of volumes, from and to other hosts.
    #[serde(default, skip_serializing_if = "Copies::is_empty")]
    pub copies: Copies,
    /// The floating addresses of its gateways.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floating: Vec<FloatingAddress>,
}

impl HostPlan {
    /// The pinned images that the host must have.
    pub fn images(&self) -> impl Iterator<Item = &PlannedImage> {
        let for_copies = self.copies.receive.values().flat_map(|order| &order.images);
        self.members.iter().flat_map(|member| member.images.iter()).chain(for_copies)
    }

    /// An agent feature that is needed to read this plan correctly and is not among `features`.
    #[must_use]
    pub fn unsupported_feature(&self, features: &[String]) -> Option<&'static str> {
        let pins = self.members.iter().any(|member| member.rendered.content.is_some());
        let options = self.members.iter().any(|member| !member.rendered.options.is_default());
        let needed = [pins.then_some(crate::image::pin::PINS_FEATURE), options.then_some(OPTIONS_FEATURE)];
        let host_access = self.members.iter().any(|member| member.rendered.options.needs_host_access());
        let needed =
            needed.into_iter().chain([host_access.then_some(crate::host_mount::HOST_ACCESS_FEATURE)]);
        let allow_lists = self.network.rules.iter().any(|rule| rule.allow.is_some());
        let allow_lists = allow_lists.then_some(crate::network::ALLOW_LISTS_FEATURE);
        let needed = needed.flatten().chain(allow_lists);
        let setup = self.members.iter().any(|member| member.rendered.has_setup()).then_some(SETUP_FEATURE);
        let inherits = self.members.iter().any(|member| member.inherits.is_some());
        let needed = needed.chain(inherits.then_some(QUARANTINE_FEATURE));
        let restores = self.members.iter().any(|member| member.restores.is_some());
        let needed = needed.chain(restores.then_some(KEPT_FILES_FEATURE));
        let ledger = self.members.iter().any(|member| member.rendered.has_ledger()).then_some(LEDGER_FEATURE);
        let idle = self.members.iter().any(|member| member.rendered.options.idle);
        let needed = needed.chain(idle.then_some(COMMANDS_FEATURE));
        needed.chain(setup).chain(ledger).find(|needed| !features.iter().any(|feature| feature == needed))
    }
}

/// One member on this host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberPlan {
    /// Its slot.
    pub slot: Slot,
    /// Its number.
    pub member: MemberId,
    /// The revision that it was rendered from.
    pub revision: Revision,
    /// What the kind made of it; stored, so that a new coordinator version restarts nothing.
    pub rendered: Rendered,
    /// Its fixed addresses.
    pub addresses: Vec<Attachment>,
    /// Whether it must run.
    pub run: Run,
    /// Must hold immediately before the running member is stopped, whatever for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Guard>,
    /// It is stopped without asking its guard.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unguarded: bool,
    /// Restarts asked for so far; a container made or started under a lower number is restarted once.
    #[serde(default)]
    pub restarts: u64,
    /// The member had data before: an empty or missing data directory is `volume lost`, never a fresh start.
    #[serde(default)]
    pub has_data: bool,
    /// Its volumes are those that this member left in the quarantine or in a copy, and it never starts without them. A member that
    /// returns names itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits: Option<MemberId>,
    /// It inherits exactly the directory with this [`Quarantined::since`], whoever owned that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<crate::time::Timestamp>,
    /// The content that its image name is pinned to.
    #[serde(default, skip_serializing_if = "MemberImages::is_empty")]
    pub images: MemberImages,
    /// Names and addresses of the services that it uses.
    #[serde(default, skip_serializing_if = "Links::is_empty")]
    pub links: Links,
    /// When it is restarted although it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watchdog: Option<Watchdog>,
    /// Of [`Self::container_hash`].
    #[serde(skip)]
    pub hash: Once,
}

/// A text that is worked out once: agents compare it in every round, and a plan does not change. A copy may be changed, so it
/// begins without.
#[derive(Debug, Default)]
pub struct Once(OnceLock<String>);

impl Clone for Once {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Once {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl MemberPlan {
    /// [`Rendered::container_hash`] of what it was rendered to.
    #[must_use]
    pub fn container_hash(&self) -> &str {
        self.hash.0.get_or_init(|| self.rendered.container_hash())
    }

    /// What is asked before it is stopped.
    #[must_use]
    pub fn asked(&self) -> Option<&Guard> {
        self.guard.as_ref().filter(|_| !self.unguarded)
    }
}

/// Whether a member must run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Run {
    /// Running.
    Running,
    /// Stopped, its data kept.
    Stopped,
}

/// A member's place in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The network.
    pub network: Name,
    /// The fixed address.
    pub address: Ipv4Addr,
}

/// A member's container, files, probes and actions, as rendered by its kind.
///
/// Addresses of peers appear only in files that can be reloaded, so that replacing one member restarts no other.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rendered {
    /// Image: `name:tag` as the engine knows it, or `name@recipe` as its `muster.image` label says.
    pub image: String,
    /// Digest of the image's content, if a revision changed the content under the same name. It is here to change
    /// [`Self::container_hash`]; an agent without [`crate::image::pin::PINS_FEATURE`] would compute another hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// Program and arguments. Empty = the image's own.
    pub command: Vec<String>,
    /// Variant of the command for the very first start of this member; never used again after it succeeded.
    #[serde(default)]
    pub first_command: Option<Vec<String>>,
    /// Environment; never a secret.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// User and group ids inside the container.
    pub user: UserIds,
    /// Files, under `/muster` (one mounted directory, can be reloaded) or at a stated path.
    #[serde(default)]
    pub files: Vec<FileSpec>,
    /// Data directories.
    #[serde(default)]
    pub volumes: Vec<VolumeSpec>,
    /// Memory file systems beside `/tmp` and `/run`.
    #[serde(default)]
    pub tmpfs: Vec<TmpfsSpec>,
    /// Limits.
    pub limits: Limits,
    /// Capabilities added to none.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// How it is stopped.
    pub stop: StopSpec,
    /// Ports with their audience. A port that is not listed is reachable by nobody.
    #[serde(default)]
    pub ports: Vec<PortSpec>,
    /// What is asked of it again and again.
    #[serde(default)]
    pub probes: Vec<ProbeSpec>,
    /// What can be done to it by name.
    #[serde(default)]
    pub actions: BTreeMap<String, ActionSpec>,
    /// What is done, after a confirmed stop, so that another member takes over at once.
    #[serde(default)]
    pub release: Option<ReleaseSpec>,
    /// Asks the running engine for its own system id, for the marker file.
    #[serde(default)]
    pub system_id: Option<Probe>,
    /// Deviations from the hardened default container.
    #[serde(default, skip_serializing_if = "ContainerOptions::is_default")]
    pub options: ContainerOptions,
}

impl Rendered {
    /// Hash over all that needs a new container when it changes: everything but reloadable files, probes, actions,
    /// release, port audiences and the variant of the first start.
    #[must_use]
    pub fn container_hash(&self) -> String {
        let mut fixed = self.clone();
        fixed.files.retain(|file| matches!(file.on_change, OnChange::Restart));
        fixed.probes.clear();
        fixed.actions.clear();
        fixed.release = None;
        fixed.system_id = None;
        fixed.first_command = None;
        fixed.volumes.iter_mut().for_each(|volume| volume.may_be_empty = false);
        for port in &mut fixed.ports {
            port.audience = Audience::Members;
            port.allow.clear();
        }
        fixed.ports.retain(|port| port.publish.is_some());
        hash_of(&fixed)
    }
}

/// SHA-256 over the JSON form, first 16 hex digits.
#[must_use]
pub fn hash_of<T: Serialize>(value: &T) -> String {
    hex::encode(mark_of(value).to_be_bytes())
}

/// SHA-256 over the JSON form, hex.
#[must_use]
pub fn digest_of<T: Serialize>(value: &T) -> String {
    hex::encode(Sha256::digest(serde_json::to_vec(value).expect("plain data always has a JSON form")))
}

/// [`hash_of`] as a number.
#[must_use]
pub fn mark_of<T: Serialize>(value: &T) -> u64 {
    let json = serde_json::to_vec(value).expect("plain data always has a JSON form");
    Sha256::digest(json).iter().take(8).fold(0, |mark, byte| mark << 8 | u64::from(*byte))
}

/// User and group ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserIds {
    /// User id; 0 only where an application asks for it.
    pub uid: u32,
    /// Group id.
    pub gid: u32,
}

/// A rendered file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSpec {
    /// Absolute path in the container.
    pub path: String,
    /// Text; `${secret:NAME}` is replaced by the agent, on a memory file system only.
    pub content: String,
    /// Unix mode.
    pub mode: u32,
    /// What a change of its content needs.
    pub on_change: OnChange,
}

/// What a changed file needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnChange {
    /// A new container.
    Restart,
    /// The named action.
    Reload(String),
    /// Nothing: the program reads it when it needs it.
    None,
}

/// A data directory, kept under the agent's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSpec {
    /// Its name.
    pub name: Name,
    /// Absolute path in the container.
    pub path: String,
    /// An application's, which may have written nothing yet, or have cleared it: only a directory that is gone is a loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_empty: bool,
}

/// A memory file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TmpfsSpec {
    /// Absolute path in the container.
    pub path: String,
    /// Size in bytes.
    pub bytes: u64,
}

/// Limits of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// CPU in thousandths of a core; 0 = no limit, nothing reserved.
    pub cpu_millis: u32,
    /// Processes.
    pub pids: u32,
    /// `/dev/shm` in bytes.
    pub shm_bytes: u64,
}

/// How a container is stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopSpec {
    /// Signal, for example `SIGTERM`. If it is empty, Docker uses the image's `STOPSIGNAL`, or else `SIGTERM`.
    pub signal: String,
    /// Time until it is killed, milliseconds.
    pub timeout_ms: u64,
}

/// One port of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSpec {
    /// The port.
    pub port: u16,
    /// The protocol.
    #[serde(default)]
    pub protocol: Protocol,
    /// Who may reach it.
    pub audience: Audience,
    /// Address and port on the host, for audience `public`.
    #[serde(default)]
    pub publish: Option<SocketAddr>,
    /// The one network in which it may be reached; absent = each that the member joins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<Name>,
    /// The only sources that may connect to the published port; empty = any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<Ipv4Net>,
}

/// A repeated question.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeSpec {
    /// Its name, unique in the member.
    pub name: String,
    /// Milliseconds between two.
    pub every_ms: u64,
    /// The question.
    pub probe: Probe,
}

/// A question with a deadline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Milliseconds until it counts as failed.
    pub timeout_ms: u64,
    /// What is asked.
    pub ask: Ask,
}

/// A condition that is asked for immediately before acting.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Guard {
    /// What it protects, for the message when it refuses.
    pub name: String,
    /// The question.
    pub probe: Probe,
    /// What the answer must be.
    pub accept: Predicate,
}

/// A condition on an answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Predicate {
    /// The probe succeeded (HTTP 2xx, exit code 0, connected, a row).
    Ok,
    /// The code (HTTP status, exit code) is this one.
    Code(i32),
    /// A value of the JSON answer, by RFC 6901 pointer, equals this one.
    Equals {
        /// The pointer.
        pointer: String,
        /// The value.
        value: serde_json::Value,
    },
    /// A number of the JSON answer is at most this one. A missing value is not.
    AtMost {
        /// The pointer.
        pointer: String,
        /// The bound.
        value: f64,
    },
    /// At least `count` elements of the array or object at the pointer fulfil the condition.
    Count {
        /// The pointer.
        pointer: String,
        /// The condition, with pointers relative to the element.
        accept: Box<Self>,
        /// The smallest number.
        at_least: usize,
    },
    /// All hold.
    All(Vec<Self>),
    /// One holds.
    Any(Vec<Self>),
    /// It does not hold.
    Not(Box<Self>),
}

/// Something that can be done to a member by name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ActionSpec {
    /// Must hold immediately before.
    #[serde(default)]
    pub guard: Option<Guard>,
    /// What is done.
    pub run: Act,
    /// Milliseconds until it counts as failed.
    pub timeout_ms: u64,
}

/// What can be done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// HTTP request; 2xx = done.
    Http(HttpAsk),
    /// Program in the container; exit code 0 = done.
    Exec {
        /// Program and arguments.
        argv: Vec<String>,
    },
    /// Signal to the container's first process.
    Signal {
        /// For example `SIGHUP`.
        signal: String,
    },
    /// Commands to Redis; all succeeded = done.
    Resp(RespAsk),
    /// Deletes an etcd key in one transaction, only if it still has this value and was not written since it was
    /// read; then reads it back.
    EtcdDelete {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        /// The key.
        key: String,
        /// The value that it must have.
        value: String,
    },
    /// Revokes an etcd lease. Needs [`FENCING`].
    EtcdRevoke {
        /// Members to try in turn.
        endpoints: Vec<SocketAddr>,
        /// Its id, in decimal.
        lease: String,
    },
    /// A signed request to an S3 server; 2xx = done.
    S3(S3Ask),
}

/// What lets another member take over, once this member's container is confirmed to have stopped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReleaseSpec {
    /// Holds = nothing acknowledged can be lost: release first, start again afterwards. Otherwise restart in place.
    pub guard: Guard,
    /// The release.
    pub act: Act,
    /// Milliseconds for guard and act together.
    pub timeout_ms: u64,
    /// Restarts in place that must have failed before a release is tried although the guard does not hold.
    pub hopeless_after: u32,
}

/// Something to do once. Answered once; a task that an agent's crash interrupted is not done again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Task {
    /// Its number.
    pub id: TaskId,
    /// The member it is done to.
    pub member: MemberId,
    /// Must hold immediately before; beside the action's own.
    #[serde(default)]
    pub guard: Option<Guard>,
    /// What is done.
    pub what: TaskKind,
    /// Milliseconds from its start until it counts as failed.
    pub timeout_ms: u64,
}

/// What a task can do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskKind {
    /// The member's action of this name.
    Action {
        /// Its name.
        name: String,
    },
    /// Something that is not one of the member's named actions, because it has parameters (a switchover's candidate).
    Act {
        /// What.
        act: Act,
    },
    /// A program in the running container; answer = its output.
    Exec {
        /// Program and arguments.
        argv: Vec<String>,
    },
    /// A container of its own on the volumes of a stopped member; answer = its output.
    OneShot {
        /// Image; absent = the member's.
        image: Option<String>,
        /// Program and arguments.
        command: Vec<String>,
        /// Apart from the member, which may run: empty memory file systems stand where its volumes would be.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        apart: bool,
    },
    /// The beginning of a file in one of the member's volumes.
    ReadFile {
        /// The volume.
        volume: Name,
        /// Path inside it; may not leave it.
        path: String,
    },
    /// Free bytes on the disk of the member's volumes.
    FreeSpace,
    /// Releases the lock of a fenced member. Needs [`FENCING`].
    EtcdRelease(EtcdRelease),
    /// A drill's fault: kills the container, and holds its restart back. The hold ends by itself.
    Kill {
        /// Milliseconds for which the container is not started again; 0 = the usual rules.
        hold_ms: u64,
    },
    /// A drill's fault: every process of the container stands still. Undone by the agent when the time is over.
    Freeze {
        /// Milliseconds.
        for_ms: u64,
    },
    /// A drill's fault: all members of the host are killed and cut off, and the agent falls silent, as if the host had
    /// lost power. Undone by the agent when the time is over.
    KillHost {
        /// Milliseconds.
        for_ms: u64,
    },
    /// A drill's fault that starts after [`HOST_FAULT_DELAY`]. Needs [`HOST_FAULTS_FEATURE`].
    HostFault {
        /// The fault.
        fault: HostFault,
        /// Its duration in milliseconds.
        for_ms: u64,
    },
}
