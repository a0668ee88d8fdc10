//! What the leader requests of an agent about images, and what the CLI learns from the responses.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pin::{Content, ImageProblem, RegistryLogin};
use crate::ids::{MemberId, Name};
use crate::time::{Millis, Timestamp};

/// A request to an agent. Each variant names the type of its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImageQuery {
    /// What the host has: [`Inventory`].
    Inventory {
        /// The image names of interest.
        names: Vec<String>,
    },
    /// How many of an image's lowest layers a push can omit: `u32`.
    Layers {
        /// The image's content.
        fingerprint: String,
        /// Digests of its uncompressed layers.
        layers: Vec<String>,
        /// If not empty, only the images that were deployed for these apps count.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        apps: Vec<String>,
    },
    /// The available memory in MiB: `u32`. Agents of Muster 0.2 respond with an error.
    FreeMemory,
    /// What a tag stands for in a registry: `Result<`[`Manifest`]`, `[`ImageProblem`]`>`.
    Resolve {
        /// Registry and path.
        repository: String,
        tag: String,
        /// Credentials for that registry.
        login: Option<RegistryLogin>,
    },
    /// The Debian packages in an image: [`crate::packages::Packages`].
    Packages {
        /// The image's fingerprint or digest.
        id: String,
    },
    /// Moves a name to an image: `()`.
    Tag {
        /// The image's fingerprint or digest.
        id: String,
        /// `name:tag`.
        name: String,
    },
    /// Saves an image to an archive, for another host: [`Exported`].
    Export {
        /// The image's content.
        fingerprint: String,
    },
    /// Sends an exported archive to the leader and deletes it: `()`.
    Upload {
        /// The archive.
        sha256: String,
    },
}

/// The images of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub images: Vec<LocalImage>,
    /// What the requested names stand for here.
    pub names: BTreeMap<String, NamedImage>,
    /// What each member's container was created from.
    pub members: BTreeMap<MemberId, MemberImage>,
    /// The local tags whose pull has failed or makes no progress.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stalled: BTreeSet<String>,
}

/// An image on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalImage {
    /// Its content.
    pub fingerprint: String,
    /// In Docker's spelling.
    pub architecture: String,
    /// When it was built, in seconds since 1970.
    pub created: i64,
    /// Manifest digests under which registries serve it.
    pub digests: Vec<String>,
    /// Its `VOLUME` paths; empty for agents before 0.4.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// See [`Build::recipe`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipe: Option<u32>,
}

impl LocalImage {
    /// When and from what it was built.
    #[must_use]
    pub fn build(&self) -> Build {
        Build {
            at: Timestamp(u64::try_from(self.created).unwrap_or(0).saturating_mul(1_000)),
            recipe: self.recipe,
        }
    }
}

/// When and from what an image was built.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Build {
    /// When the image was built.
    pub at: Timestamp,
    /// The revision of Muster's Dockerfile, from the label `muster.recipe`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipe: Option<u32>,
}

impl Build {
    /// Whether it is due for a rebuild. Debian has a point release about every two months.
    #[must_use]
    pub fn is_old(&self, now: Timestamp) -> bool {
        now.since(self.at) > Millis::days(60)
    }
}

/// What a name stands for on a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedImage {
    /// The content.
    pub fingerprint: String,
    /// When an operator last pushed or built that name here.
    pub pushed: Option<Timestamp>,
}

/// The image of a member's container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberImage {
    /// The name in the plan that the container was created for.
    pub image: String,
    /// The content.
    pub fingerprint: String,
}

/// What a registry serves under a tag.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// `sha256:...`.
    pub digest: String,
    /// The Linux architectures that it covers; empty if the registry does not say.
    pub architectures: Vec<String>,
}

/// An archive that an agent has saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exported {
    /// SHA-256, hex.
    pub sha256: String,
    /// In bytes.
    pub size: u64,
}

/// A pin that an apply is to record for a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Pin {
    /// The name of the pinned image.
    pub image: String,
    /// The content that the image name is pinned to.
    pub content: Content,
}

/// What applying a spec means for its images.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ImagePlan {
    /// Pins to pass to the apply, by service.
    pub pins: BTreeMap<Name, Pin>,
    /// Services that are updated because their tag has new content.
    pub changes: Vec<crate::view::ChangeView>,
    /// The images that are unavailable, including Muster's own if they must be built.
    pub missing: BTreeMap<String, ImageProblem>,
    /// Services that follow a tag whose lookup failed: an apply would leave them at their old content. `warnings` has the causes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unchecked: BTreeSet<Name>,
    /// The lines of `warnings` about an image's `VOLUME` that its app does not mount.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmounted: Vec<String>,
    /// Whether an app has an image that no host has yet, so that `unmounted` may be incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_volumes: bool,
    /// Warnings about images that do not prevent the apply.
    pub warnings: Vec<String>,
    /// Why the spec cannot be applied now.
    pub refusals: Vec<crate::view::Diagnostic>,
    /// The platform's image settings after the apply.
    pub settings: crate::spec::ImageSettings,
}

/// A stored registry login, without its password.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RegistryView {
    /// The registry, as `host[:port]`.
    pub registry: String,
    /// The user name of the login.
    pub username: String,
    /// When the login was stored.
    pub changed: Timestamp,
}
