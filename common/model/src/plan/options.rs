//! Container settings that applications can ask for, beyond the hardened default.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{MemberId, Name};

/// The agent feature that applies [`ContainerOptions`].
pub const OPTIONS_FEATURE: &str = "container-options";

/// Deviations from the default container. Changing any of them re-creates the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerOptions {
    /// Replaces the image's entrypoint, and with it the image's command. An empty list removes the entrypoint.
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
    /// Resource limits by name, such as `nofile`.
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
    /// Volumes of other members on the same host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shared_volumes: Vec<SharedVolume>,
    /// The container runs to completion, once for each value of [`super::MemberPlan::restarts`], and is not restarted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub run_once: bool,
}

impl ContainerOptions {
    /// Whether nothing deviates.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A user whose ids are defined by the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageUser {
    /// The image's `USER`, which is root if it has none.
    Default,
    /// `NAME` or `NAME:GROUP`, as in the image's `/etc/passwd` and `/etc/group`.
    Named(String),
}

/// A resource limit; -1 is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// The soft limit.
    pub soft: i64,
    /// The hard limit.
    pub hard: i64,
}

/// A mount of another member's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
