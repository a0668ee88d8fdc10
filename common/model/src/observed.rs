//! The reports that agents send to the leader.

mod disk;
mod encryption;
mod failure;
mod impairment;
mod restored_disk;

pub use disk::*;
pub use encryption::Encryption;
pub use failure::*;
pub use impairment::Impairment;
pub use restored_disk::RestoredDisk;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{BootId, Generation, MemberId, Name, Revision, Slot, TaskId};
use crate::image::HeldImage;
use crate::link::Links;
use crate::plan::CopyReports;
use crate::time::Timestamp;

/// Code of the condition that a host still runs members of the platform that it belonged to before.
pub const FOUND_MEMBERS: &str = "found-members";

/// The host condition that the agent's last request to Docker failed.
pub const ENGINE_NOT_ANSWERING: &str = "engine-not-answering";
/// The host condition of a disk that is more than 85 % full. No new member is placed on the host.
pub const DISK_NEARLY_FULL: &str = "disk-nearly-full";
/// The host condition of a full disk. Nothing new is started on the host.
pub const DISK_FULL: &str = "disk-full";
/// The code of the host condition that a trial container has failed.
pub const TRIAL_FAILED: &str = "container-trial";
/// The host condition that its system is shutting down, for a reboot or to power off.
pub const SHUTTING_DOWN: &str = "shutting-down";

/// An agent's complete report on its host, sent whenever it changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The agent's run.
    pub boot: BootId,
    /// The generation of the plan in effect; zero before the first plan.
    pub generation: Generation,
    /// The Docker Engine.
    pub engine: EngineStatus,
    pub facts: HostFacts,
    /// Every member of the plan, and every other container of the platform that still exists.
    pub members: Vec<MemberStatus>,
    /// The results of the current plan's tasks.
    pub answers: Vec<TaskAnswer>,
    /// Problems of the host.
    pub conditions: Vec<Condition>,
    /// The platform's images on the host; `None` until they have been listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<Vec<HeldImage>>,
    /// The mesh links to the other hosts; `None` before the first measurement, or without a mesh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Links>,
    /// Its part in the copies of volumes.
    #[serde(default, skip_serializing_if = "CopyReports::is_empty")]
    pub copies: CopyReports,
    /// What uses its disk space; `None` before the first measurement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskReport>,
}

/// The Docker Engine as the agent sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineStatus {
    /// Whether Docker responds within the deadline.
    pub answering: bool,
    /// When `answering` last changed.
    pub since: Timestamp,
    /// Engine and API version.
    pub version: String,
}

/// The resources, addresses and capabilities that a host's agent reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostFacts {
    /// Version of the agent.
    pub agent_version: String,
    /// The host's CPU capacity, in thousandths of a core.
    pub cpu_millis: u64,
    /// The host's total memory, in bytes.
    pub memory_bytes: u64,
    /// The size of the file system with the agent's data directory, in bytes.
    pub disk_bytes: u64,
    /// The free space on the file system with the agent's data directory, in percent.
    pub disk_free_percent: u8,
    /// The host's WireGuard public key, in Base64.
    pub mesh_key: String,
    /// The platform's images on the host, as tags and `name@recipe` labels.
    pub images: Vec<String>,
    /// The addresses of fenced members that the host's firewall blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shut_out: Vec<Ipv4Addr>,
    /// The floating addresses that are configured on the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub floating: Vec<Ipv4Addr>,
    /// The host's public IPv6 addresses, in ascending order. Only in state format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ipv6: Vec<Ipv6Addr>,
    /// CPU architecture in Docker's spelling, such as `amd64`; empty for agents before 0.2.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    /// Whether the members' data is encrypted at rest.
    #[serde(default, skip_serializing_if = "Encryption::is_unknown")]
    pub encryption: Encryption,
    /// The optional features that the agent supports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub features: Vec<String>,
    /// The quarantined data directories on the host, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quarantine: Vec<crate::plan::Quarantined>,
    /// The volumes that the host's members have but do not mount. Only in state format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmounted: Vec<crate::plan::UnmountedVolume>,
    /// The first 20 digits of the fingerprint of each image on the host; absent if unknown. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprints: Option<Vec<String>>,
    /// The builds of the host's images, by the first 20 digits of each fingerprint and digest; Muster's own also by name.
    /// Only in state format 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub builds: BTreeMap<String, crate::image::query::Build>,
    /// The host's pending package updates; absent without apt. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packages: Option<crate::packages::HostPackages>,
    /// Set once the host has returned with an earlier state of its disk. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RestoredDisk>,
    /// Whether the agent has yet to check for that, after a boot. Only in state format 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unverified: bool,
}

impl HostFacts {
    /// Whether the agent announced this feature.
    #[must_use]
    pub fn supports(&self, feature: &str) -> bool {
        self.features.iter().any(|announced| announced == feature)
    }
}

/// The status of one member, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub member: MemberId,
    pub slot: Slot,
    /// The revision of the existing container.
    pub revision: Revision,
    /// [`crate::plan::Rendered::container_hash`] of the existing container; empty if there is none.
    pub container_hash: String,
    /// Its container.
    pub state: ContainerState,
    /// The number of automatic restarts since the container was created.
    pub restarts: u32,
    /// The value of [`crate::plan::MemberPlan::restarts`] that has been carried out.
    pub restarts_done: u64,
    /// How often the agent has released the member's primary role after a stop, since the agent started.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub releases: u32,
    /// The engine's own system id, once known.
    pub system_id: Option<String>,
    /// The name of the guard that currently blocks a stop for a restart or a new container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
    /// Why the replacement container cannot be created. The running one is kept meanwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Refusal>,
    /// For a member with [`crate::plan::ContainerOptions::run_once`]: its latest run, once that has ended. It is reported until
    /// the next run starts, so compare it with the plan ([`FinishedRun::is_of`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<FinishedRun>,
    /// The probable cause of the container's last failure. Cleared by a new container definition or a minute of running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<CrashHint>,
    /// Its recent failures, at most one of each cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// Last result of each probe.
    pub probes: Vec<ProbeResult>,
}

/// The end of one run of a container that runs once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedRun {
    /// [`crate::plan::MemberPlan::restarts`] of the run.
    pub number: u64,
    /// [`crate::plan::Rendered::container_hash`] of the run.
    pub container_hash: String,
    /// The exit code; absent if the container was removed before the agent saw it exit, which is not a success.
    pub code: Option<i64>,
}

impl FinishedRun {
    /// Whether this is the run that a plan with this number and container hash requests.
    #[must_use]
    pub fn is_of(&self, number: u64, container_hash: &str) -> bool {
        self.number >= number && self.container_hash == container_hash
    }
}

/// A restriction that a container probably failed on. It contains no text from the log except a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashHint {
    /// What was denied.
    pub cause: CrashCause,
    /// The file or directory concerned, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The container starts as root. Capabilities have no effect for other users.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root: bool,
}

/// The kinds of [`CrashHint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CrashCause {
    /// A write to the read-only root file system.
    ReadOnlyRoot,
    /// A write to a rendered file or a read-only shared volume.
    ReadOnlyMount,
    /// File permissions.
    AccessDenied,
    /// File permissions in a volume that was not filled from the image.
    VolumeAccessDenied,
    /// The mode of a rendered file.
    FileAccessDenied,
    /// Changing a file's owner.
    Chown,
    /// Changing the mode or times of another user's file.
    Chmod,
    /// Changing the user or group of a process.
    SwitchUser,
    /// Binding a privileged port, or executing a program that has this file capability.
    BindPort,
    /// Changing the root directory.
    Chroot,
    /// Executing a file on a tmpfs.
    NoExec,
    /// The image's init system is not PID 1.
    NotPid1,
    /// The entrypoint or command does not exist.
    ProgramNotFound,
    /// The entrypoint or command cannot be executed.
    ProgramNotExecutable,
    /// The launcher cannot be executed or cannot read the variables.
    Launcher,
    /// A cause that only a newer version knows.
    #[serde(other)]
    Other,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
const fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// The container of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerState {
    /// A step is in progress, or Docker does not respond.
    Unknown,
    /// No container.
    Absent,
    /// Docker confirms that the container exists and is not running.
    Stopped {
        /// The exit code; `None` if the container never started.
        code: Option<i64>,
    },
    Running {
        since: Timestamp,
    },
    /// The agent cannot or must not start it.
    Refused {
        why: Refusal,
    },
}

/// Why an agent does not start a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The image is not on the host.
    ImageMissing {
        image: String,
        /// Progress of the pull or copy, or why it failed; empty if the image is not pinned.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        detail: String,
    },
    /// The data directory is missing, empty or another member's.
    VolumeLost { found: String },
    /// A secret has not arrived.
    SecretMissing { name: String },
    /// The container failed repeatedly, and its next start is delayed.
    BackingOff { until: Timestamp },
    /// A drill delays the start.
    Held { until: Timestamp },
    /// A guard failed, and is checked again at `until`.
    Guard {
        /// What the guard protects.
        name: String,
        until: Timestamp,
    },
    /// Its network or its port rules are not in place.
    NetworkNotReady { problem: String },
    /// The disk is full, or the member is in [`DiskReport::stopped`].
    DiskFull,
    /// Another member's volume that it mounts is not available yet.
    SharedVolumeMissing {
        /// The volume's name in its owner.
        volume: Name,
        /// What it is waiting for.
        detail: String,
    },
    /// The container cannot be set up as planned, for example because its user is not in the image.
    Setup { problem: String },
    /// Docker returned an error.
    Engine { message: String },
}

/// The result of one run of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResult {
    pub name: String,
    /// When it ended.
    pub at: Timestamp,
    /// How long it took, milliseconds.
    pub took_ms: u64,
    pub answer: Answer,
}

/// The response to a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Whether it succeeded: HTTP 2xx, exit code 0, a connection or a row.
    pub ok: bool,
    /// HTTP status or exit code.
    pub code: Option<i32>,
    /// Body, output, row or error message, cut at [`crate::plan::ANSWER_LEN_MAX`] bytes.
    pub body: String,
}

/// The result of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskAnswer {
    pub id: TaskId,
    pub at: Timestamp,
    pub outcome: TaskOutcome,
}

/// How a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskOutcome {
    Done {
        /// The output, at most [`crate::plan::ANSWER_LEN_MAX`] bytes.
        answer: String,
    },
    /// A guard failed, so the task did not run.
    Refused {
        /// The guard and the response that it rejected.
        why: String,
    },
    /// Tried and failed, or timed out.
    Failed { why: String },
    /// The agent stopped during the task, which may or may not have taken effect.
    Interrupted,
}

impl fmt::Display for TaskOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done { .. } => f.write_str("done"),
            Self::Refused { why } | Self::Failed { why } => f.write_str(why),
            Self::Interrupted => f.write_str("interrupted; the outcome is unknown"),
        }
    }
}

/// A problem of a host, as its agent reports it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
pub struct Condition {
    /// The stable code of the problem, such as `disk-full`, `nft-flushed` or `foreign-plan`.
    pub code: String,
    /// The problem and how to fix it.
    pub text: String,
}
