//! The images on hosts, and their distribution.

pub mod build;
pub mod layers;
pub mod pin;
pub mod query;
pub mod reference;
pub mod release;
pub mod volumes;

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::Name;

/// The registry in the names of the images that `muster deploy` builds. They exist only on the hosts, and are never looked up
/// or pulled.
pub const DEPLOY_REGISTRY: &str = "deploy.invalid";

/// Largest archive in bytes.
pub const IMAGE_MAX: u64 = 16 << 30;
/// The chunk size of an archive transfer, in bytes.
pub const IMAGE_PART: usize = 256 * 1024;
/// The maximum number of image names in one archive. It may have twice as many image IDs.
pub const IMAGE_NAMES_MAX: usize = 32;

/// The maximum number of arguments of one build.
const BUILD_ARGUMENTS_MAX: usize = 32;

/// The progress of an image push on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PushState {
    /// The agent has not yet reported whether the host has the image.
    Asked,
    /// The host lacks the image and is queued for the transfer.
    Wanted,
    /// The host is downloading the archive.
    Receiving,
    /// Docker is loading the downloaded archive.
    Loading,
    /// The host already had the image.
    Had,
    /// The image was loaded on the host.
    Loaded,
    /// The push to the host failed.
    Failed,
}

impl PushState {
    pub const ALL: [Self; 7] =
        [Self::Asked, Self::Wanted, Self::Receiving, Self::Loading, Self::Had, Self::Loaded, Self::Failed];

    /// Whether the push has ended for the host.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Had | Self::Loaded | Self::Failed)
    }

    /// The name used on the wire and in output.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Wanted => "wanted",
            Self::Receiving => "receiving",
            Self::Loading => "loading",
            Self::Had => "had",
            Self::Loaded => "loaded",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for PushState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

impl FromStr for PushState {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|state| state.word() == text);
        found.ok_or_else(|| format!("unknown push state `{text}`"))
    }
}

/// One push of an image.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PushView {
    /// SHA-256 of the archive, hex.
    pub sha256: String,
    /// The images in the archive, as `name:tag`.
    pub names: Vec<String>,
    /// The size of the archive, in bytes.
    pub bytes: u64,
    /// The number of bytes that the coordinator has received.
    pub received: u64,
    /// The target hosts of the push.
    pub hosts: Vec<PushHostView>,
}

/// The status of an image push on one host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct PushHostView {
    /// The name of the host.
    pub host: Name,
    /// The progress of the push on this host.
    pub state: PushState,
    /// The number of bytes that the host has requested so far.
    pub bytes: u64,
    /// The error message, if the push failed.
    pub text: String,
}

/// An image of the platform on a host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HeldImage {
    /// The image's name, as `name:tag` or `name@recipe`.
    pub name: String,
    /// Docker's ID of the image.
    pub id: String,
    /// The size in bytes, as Docker reports it. Shared layers count towards each image.
    pub bytes: u64,
    /// Whether a member on the host runs the image, or ran it before its newest revision.
    pub needed: bool,
}

/// Images of the platform on one host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostImagesView {
    /// The name of the host.
    pub host: Name,
    /// The host's images; absent if its agent is disconnected or has not reported them yet.
    pub images: Option<Vec<HeldImage>>,
    /// The host's available memory in MiB, used to choose a build host; absent if it was not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_memory_mib: Option<u32>,
}

/// The command that brings an image that no host has.
#[must_use]
pub fn supply_command(image: &str) -> String {
    crate::spec::deployed_app(image)
        .map_or_else(|| format!("muster image push {image}"), |app| format!("muster deploy {app}"))
}

/// Whether the text is a SHA-256 digest: 64 lower-case hex digits.
#[must_use]
pub fn is_digest(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether the text is an image name or ID that is safe in a path of the Docker API.
#[must_use]
pub fn is_image_name(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-:/@".contains(c);
    !text.is_empty()
        && text.len() <= 300
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !text.contains("..")
        && !text.contains("//")
        && text.chars().all(plain)
}

/// Whether the values of a build's arguments name one of Muster's images. Such a build must not pull newer base images,
/// because the name `muster` on Docker Hub does not belong to this project.
pub fn extends_own_image<'a>(mut values: impl Iterator<Item = &'a String>) -> bool {
    values.any(|value| value.starts_with("muster/"))
}

/// Checks the arguments of an image build.
///
/// # Errors
/// What is wrong with them.
pub fn check_build_arguments<'a>(
    arguments: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<(), String> {
    for (count, (name, value)) in arguments.into_iter().enumerate() {
        if count >= BUILD_ARGUMENTS_MAX {
            return Err(format!("too many build arguments: the limit is {BUILD_ARGUMENTS_MAX}"));
        }
        if !(1..=64).contains(&name.len()) || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return Err("a build argument name must be 1 to 64 letters, digits or underscores".to_owned());
        }
        if value.len() > 1_024 || value.contains(char::is_control) {
            return Err(format!("the value of {name} must be one line of at most 1024 bytes"));
        }
    }
    Ok(())
}

/// The Docker label with an image's `name@recipe`. On a container, it names the image.
pub const LABEL_IMAGE: &str = "muster.image";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_state_names_round_trip() {
        for state in PushState::ALL {
            assert_eq!(state.word().parse(), Ok(state));
        }
        assert!("lost".parse::<PushState>().is_err());
    }

    #[test]
    fn only_plain_names_and_digests_pass() {
        assert!(is_image_name("registry.example:5000/team/app:1.2-b") && is_image_name("sha256:00ff"));
        for bad in ["", "../x", "a/../b", "a b", "a?force=1", "/a", "a//b", "-x"] {
            assert!(!is_image_name(bad), "{bad}");
        }
        assert!(is_digest(&"0a".repeat(32)));
        assert!(!is_digest(&"0A".repeat(32)) && !is_digest("../../etc/passwd"));
    }
}
