//! Container settings that applications can ask for, beyond the hardened default.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::host_mount::HostMount;
use crate::ids::{MemberId, Name};

/// The agent feature that applies [`ContainerOptions`].
pub const OPTIONS_FEATURE: &str = "container-options";
/// The agent feature for [`ContainerOptions::idle`], log timestamps and usage requests.
pub const COMMANDS_FEATURE: &str = "app-commands";

/// The user of an app that sets none. Images do not know it, so the agent adds it to `/etc/passwd`.
pub const APP_USER: super::UserIds = super::UserIds { uid: 10_001, gid: 10_001 };

/// The only capabilities that an agent adds to a container: those that entrypoints need to prepare files and switch users.
pub const ALLOWED_CAPABILITIES: [&str; 9] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETUID",
    "SETGID",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
];

/// The resource limits that a spec can set. `nice` and `rtprio` would let a container starve the others on its host, and a
/// `core` dump contains secrets.
pub const ALLOWED_ULIMITS: [&str; 12] = [
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nofile",
    "nproc",
    "rss",
    "rttime",
    "sigpending",
    "stack",
];

/// Deviations from the default container. Changing any of them re-creates the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerOptions {
    /// Replaces the image's entrypoint, and with it the image's command. An empty list removes only the entrypoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's working directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// The root file system is writable, and `/tmp` and `/run` are those of the image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub writable_root: bool,
    /// A user that the agent looks up in the image. It replaces [`super::Rendered::user`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<ImageUser>,
    /// Docker's init process is PID 1.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    /// Resource limits by name, such as `nofile`. `core` is always 0.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Variables whose values contain `${secret:NAME}`. The launcher sets them inside the container, so Docker never sees them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_env: BTreeMap<String, String>,
    /// Versions of the secrets that the program reads only when it starts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub secret_versions: BTreeMap<String, u64>,
    /// Volumes that take their first content, owner and mode from the image.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub seeded_volumes: BTreeSet<Name>,
    /// Volumes of other members on the same host. The container is not started until the owner is in the host plan and has
    /// created the volume. An owner that is planned as stopped and has no container yet creates its volumes without starting.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_volumes: Vec<SharedVolume>,
    /// The container runs to completion and is not restarted.
    ///
    /// * A run is identified by [`super::MemberPlan::restarts`] (its number, which can be 0) and the container hash. While the
    ///   plan says [`super::Run::Running`], the agent starts that run at most once, also across agent restarts and reboots.
    /// * A higher number or another hash requests a new run in a new container. A run in progress is stopped first.
    /// * [`super::Run::Stopped`] stops a run in progress, which counts as its end. It is not resumed.
    /// * The end is reported in [`crate::observed::MemberStatus::finished`]. The container is kept for its log.
    /// * Until a run can start (image, secret or volume missing), the member is `Refused`, and the agent keeps trying. The agent
    ///   applies no time limit. A program that does not exist or cannot be executed ends the run with code 127 or 126.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_once: bool,
    /// The container runs no program of its image, and waits for the command of `muster run`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// Paths of the host. The container is not started while one of them is missing or must not be mounted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_mounts: Vec<HostMount>,
    /// The member may connect to the internet, whatever its networks allow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub egress: bool,
}

impl ContainerOptions {
    /// Whether nothing deviates.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the container starts through the agent's launcher.
    #[must_use]
    pub fn needs_launcher(&self) -> bool {
        self.idle || !self.secret_env.is_empty()
    }

    /// Whether they need [`crate::host_mount::HOST_ACCESS_FEATURE`].
    #[must_use]
    pub fn needs_host_access(&self) -> bool {
        self.egress || !self.host_mounts.is_empty()
    }
}

/// A user whose ids are defined by the image.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageUser {
    /// The image's `USER`, which is root if it has none.
    Default,
    /// `NAME` or `NAME:GROUP`, as in the image's `/etc/passwd` and `/etc/group`.
    Named(String),
}

/// A resource limit; -1 is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Ulimit {
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
}

/// A mount of another member's volume.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SharedVolume {
    /// The member that owns the volume.
    pub owner: MemberId,
    /// The volume's name in that member.
    pub volume: Name,
    /// Absolute path in this container.
    pub path: String,
    /// It is mounted read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}
