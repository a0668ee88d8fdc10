//! What the build of an image needs from a host.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::is_image_name;
use super::pin::RegistryLogin;
use super::reference::{Reference, canonical_registry};

/// Available memory that a build leaves to the host's members and to Docker.
pub const RESERVE_MIB: u32 = 192;
/// Sources of all base images of one build.
const SOURCES_MAX: usize = 64;

/// The resources and base images of one build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildNeeds {
    /// The lowest memory limit with which it succeeds.
    pub memory_mib: u32,
    /// Disk space for its base images, its stages and the result.
    pub disk_mib: u32,
    /// For each build argument that names a base image: where to pull it from, in order.
    pub bases: BTreeMap<String, Vec<BaseSource>>,
}

/// A base image in one registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseSource {
    /// Its name there.
    pub image: String,
    /// The stored login for that registry. The leader sets it.
    pub login: Option<RegistryLogin>,
}

/// Enough to install Debian packages. `tests/images/build` has the same memory limit.
impl Default for BuildNeeds {
    fn default() -> Self {
        Self { memory_mib: 512, disk_mib: 1536, bases: BTreeMap::new() }
    }
}

impl BuildNeeds {
    /// Reads them from a request. Muster 0.2 sends none.
    ///
    /// # Errors
    /// They are malformed, or exceed a limit.
    pub fn parse(json: &[u8]) -> Result<Option<Self>, String> {
        if json.is_empty() {
            return Ok(None);
        }
        // The parser's message could quote a password.
        let needs: Self = serde_json::from_slice(json).map_err(|_| "build.needs is malformed")?;
        if needs.bases.values().flatten().count() > SOURCES_MAX {
            return Err(format!("too many base images and mirrors: the limit is {SOURCES_MAX}"));
        }
        for (argument, sources) in &needs.bases {
            if !sources.iter().all(|source| is_image_name(&source.image)) {
                return Err(format!(
                    "the build argument {argument} must be an image name, such as debian:13-slim"
                ));
            }
        }
        Ok(Some(needs))
    }

    /// The build's memory limit on a host with this much available; absent if it does not fit.
    #[must_use]
    pub fn limit_mib(&self, available_mib: u32) -> Option<u32> {
        let spare = available_mib.saturating_sub(RESERVE_MIB);
        (spare >= self.memory_mib).then(|| spare.min(self.memory_mib.saturating_mul(2)))
    }
}

impl BaseSource {
    /// The image in each mirror of its registry, and then in the registry.
    #[must_use]
    pub fn all(image: &str, mirrors: &BTreeMap<String, Vec<String>>) -> Vec<Self> {
        let name = Reference::parse(image);
        let repository = name.repository();
        let path = Reference::parse(&repository).path;
        let version = name.digest().map_or_else(|| format!(":{}", name.tag), |digest| format!("@{digest}"));
        let of_registry = mirrors.iter().filter(|(host, _)| canonical_registry(host) == name.host());
        let mirrored = of_registry.flat_map(|(_, all)| all).map(|mirror| format!("{mirror}/{path}{version}"));
        mirrored.chain([image.to_owned()]).map(|image| Self { image, login: None }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_leaves_the_reserve() {
        let limits = [0, 703, 704, 900, 16_000].map(|free| BuildNeeds::default().limit_mib(free));
        assert_eq!(limits, [None, None, Some(512), Some(708), Some(1024)]);
    }

    #[test]
    fn mirrors_come_first_and_keep_the_tag_or_digest() {
        let mirrors = [("index.docker.io".to_owned(), vec!["m.example/hub".to_owned()])].into();
        let names =
            |image| BaseSource::all(image, &mirrors).into_iter().map(|it| it.image).collect::<Vec<_>>();
        assert_eq!(names("debian:13"), ["m.example/hub/library/debian:13", "debian:13"]);
        assert_eq!(names("team/go:1@sha256:00")[0], "m.example/hub/team/go@sha256:00");
        assert_eq!(names("r.example/debian:13"), ["r.example/debian:13"]);
    }

    #[test]
    fn an_invalid_base_image_is_refused_by_its_argument() {
        assert_eq!(BuildNeeds::parse(b""), Ok(None));
        let error = BuildNeeds::parse(br#"{"bases":{"GO_IMAGE":[{"image":"../x"}]}}"#).unwrap_err();
        assert!(error.contains("GO_IMAGE"), "{error}");
    }
}
