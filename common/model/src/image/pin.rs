//! Image pins: which content an image name stands for in one revision of a service.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reference::Reference;
use crate::plan::digest_of;

/// The agent feature: it pulls images, honours pins and responds to [`super::query::ImageQuery`].
pub const PINS_FEATURE: &str = "image-pins";
/// Prefix of the local tags that hold pinned content. No registry can have this host name.
pub const PINNED_PREFIX: &str = "pinned.invalid/";

/// The content that an image name is pinned to.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// A manifest in a registry; each host pulls it by digest.
    Registry {
        /// The image's registry and repository path.
        repository: String,
        /// The digest of the manifest or index, as `sha256:...`.
        digest: String,
    },
    /// An image that was pushed, loaded or built; hosts copy it from each other.
    Local {
        /// A hash of the image's configuration and layers, which is the same on every host.
        fingerprint: String,
        /// The image's CPU architecture in Docker's spelling, such as `amd64`.
        architecture: String,
    },
    /// The content is not known yet. No container is created until it is.
    Unresolved {
        /// Why the last lookup failed; absent before the first one.
        problem: Option<ImageProblem>,
    },
}

impl Content {
    /// Its digest or fingerprint.
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        match self {
            Self::Registry { digest: id, .. } | Self::Local { fingerprint: id, .. } => Some(id),
            Self::Unresolved { .. } => None,
        }
    }

    /// The first digits of [`Self::id`], for display.
    #[must_use]
    pub fn short(&self) -> String {
        self.id().map_or_else(|| "unresolved".to_owned(), |id| id.chars().take(19).collect())
    }

    /// The local tag under which an agent keeps this content of `image`. The tag also protects it from
    /// `docker image prune`.
    #[must_use]
    pub fn local_tag(&self, image: &str) -> Option<String> {
        let digits = tag_digits(self.id()?);
        let name = Reference::parse(image);
        let last = name.path.rsplit('/').next().unwrap_or(name.path);
        let tag: String = name.tag.chars().take(64).collect();
        Some(format!("{PINNED_PREFIX}{last}:{tag}-{digits}"))
    }
}

/// The digits of a digest or fingerprint with which its [local tags](Content::local_tag) end.
#[must_use]
pub fn tag_digits(id: &str) -> String {
    id.trim_start_matches("sha256:").chars().take(20).collect()
}

/// Why an image is unavailable.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ImageProblem {
    /// The stable code of the cause.
    pub code: ProblemCode,
    /// The registry concerned; empty if none is.
    pub registry: String,
    /// Docker's message, or the architectures that the image has.
    pub detail: String,
}

/// The reasons for which an image can be unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemCode {
    /// The registry has no such repository or tag.
    NotFound,
    /// The registry requires a login, or rejected it.
    Denied,
    /// The registry's pull limit is reached.
    RateLimited,
    /// The image is not available for the host's architecture.
    WrongArchitecture,
    /// The registry did not respond, or the pull failed in another way.
    Unreachable,
    /// One of Muster's own images that no host has.
    NotBuilt,
    /// No host has the image, and it is not looked up in a registry.
    NotPushed,
    /// Docker's containerd store skipped a layer of the pull (moby/moby#49784). Agents report this only as text.
    Incomplete,
}

impl ImageProblem {
    /// A problem that concerns no registry.
    #[must_use]
    pub const fn local(code: ProblemCode) -> Self {
        Self { code, registry: String::new(), detail: String::new() }
    }
}

impl fmt::Display for ImageProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { code, registry, detail } = self;
        match code {
            ProblemCode::NotFound => {
                write!(f, "not found in {registry}; check the name and tag, or use `muster image push`")
            }
            ProblemCode::Denied => write!(
                f,
                "{registry} denied access, or has no such repository; check the name, or run `muster registry login {registry}`"
            ),
            ProblemCode::RateLimited => write!(
                f,
                "the pull rate limit of {registry} is reached; wait, run `muster registry login {registry}`, or set `images.mirrors`"
            ),
            ProblemCode::WrongArchitecture => {
                write!(f, "wrong architecture ({detail}); build it with `docker build --platform`")
            }
            ProblemCode::Unreachable => write!(
                f,
                "{registry} cannot be reached ({detail}); check the hosts' access to it, or use `muster image push`"
            ),
            ProblemCode::Incomplete => f.write_str(
                "Docker pulled it incompletely, because it has one of the layers in another compression; upgrade Docker, or use `muster image push` with a name that has no registry",
            ),
            ProblemCode::NotBuilt => {
                f.write_str("no host has it; `muster image build` builds Muster's images, `muster image push` copies others")
            }
            ProblemCode::NotPushed => f.write_str("no host has it; run `muster deploy` for an app with `build`, and otherwise `muster image push`"),
        }
    }
}

/// An image in a host plan.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PlannedImage {
    /// Its name in the spec.
    pub image: String,
    /// Its pin.
    pub content: Content,
    /// Where to pull it from, in order: mirrors first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<PullSource>,
}

impl PlannedImage {
    /// See [`Content::local_tag`].
    #[must_use]
    pub fn local_tag(&self) -> Option<String> {
        self.content.local_tag(&self.image)
    }
}

/// A repository to pull from.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PullSource {
    /// Registry and path.
    pub repository: String,
    /// Name of the secret that holds the [`RegistryLogin`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

/// The images of one member. Empty for an agent without [`PINS_FEATURE`], which runs whatever the name stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct MemberImages {
    /// What its container is created from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<PlannedImage>,
    /// What a pending update will need; fetched ahead of the member's turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<PlannedImage>,
}

impl MemberImages {
    /// Whether nothing is pinned.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.current.is_none() && self.next.is_none()
    }

    /// Both, the current one first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &PlannedImage> {
        self.current.iter().chain(&self.next)
    }
}

/// Credentials for a registry, as JSON in a sealed secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub username: String,
    /// The password or access token.
    pub password: String,
}

impl fmt::Debug for RegistryLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryLogin").field("username", &self.username).finish_non_exhaustive()
    }
}

/// The parts of an image that determine what a container of it runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ImageConfig {
    /// In Docker's spelling.
    pub architecture: String,
    /// Digests of the uncompressed layers.
    pub layers: Vec<String>,
    /// `ENV`.
    pub env: Vec<String>,
    /// `ENTRYPOINT`.
    pub entrypoint: Vec<String>,
    /// `CMD`.
    pub command: Vec<String>,
    /// `WORKDIR`.
    pub working_dir: String,
    /// `USER`.
    pub user: String,
    /// `HEALTHCHECK`'s command.
    pub health_check: Vec<String>,
    /// `VOLUME`, sorted.
    pub volumes: Vec<String>,
    /// `LABEL`.
    pub labels: BTreeMap<String, String>,
}

impl ImageConfig {
    /// Identifies the content on every host. Docker's image id cannot: it is the digest of the configuration in the classic
    /// image store and of a manifest in the containerd store. Fingerprints are stored, so the fields above never change.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        format!("sha256:{}", digest_of(self))
    }
}

/// Docker's name for the architecture that this binary was built for.
#[must_use]
pub fn native_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        "loongarch64" => "loong64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_stable_and_cover_the_configuration() {
        let config = ImageConfig {
            architecture: "amd64".to_owned(),
            layers: vec!["sha256:1".to_owned()],
            ..ImageConfig::default()
        };
        assert_eq!(
            config.fingerprint(),
            "sha256:27072b85980d7e67b7d5f31f61cbe70e1628d6ca62e5d1251058190584ec8925"
        );
        let other = ImageConfig { command: vec!["sh".to_owned()], ..config.clone() };
        assert_ne!(other.fingerprint(), config.fingerprint());
    }

    #[test]
    fn a_local_tag_shows_the_name_and_the_content() {
        let content =
            Content::Registry { repository: String::new(), digest: format!("sha256:{}", "ab".repeat(32)) };
        let tag = content.local_tag("registry.example:5000/team/shop:1.4").unwrap();
        assert_eq!(tag, "pinned.invalid/shop:1.4-abababababababababab");
        assert_eq!(Content::Unresolved { problem: None }.local_tag("shop:1.4"), None);
    }

    #[test]
    fn a_login_is_not_printed() {
        let login = RegistryLogin { username: "ci".to_owned(), password: "hunter2".to_owned() };
        assert!(!format!("{login:?}").contains("hunter2"));
    }
}
