//! The hosts' image inventories, and where an image name gets its content from.

use std::collections::BTreeMap;

use muster_model::ids::HostId;
use muster_model::image::pin::{Content, ImageProblem, ProblemCode};
use muster_model::image::query::{Inventory, LocalImage};
use muster_model::image::reference::Reference;
use muster_model::image::release::Release;
use muster_model::spec::ImageSettings;

/// The inventories of the hosts that responded.
#[derive(Debug, Clone, Default)]
pub struct Survey(pub BTreeMap<HostId, Inventory>);

/// Where the content of an image name comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// No registry has to be queried.
    Known(Content),
    /// A registry decides.
    Registry {
        /// Registry and path.
        repository: String,
        /// The tag to resolve.
        tag: String,
        /// What hosts have under that name, for the case that the registry fails.
        fallback: Option<Content>,
    },
    /// Nowhere.
    Missing(ImageProblem),
}

impl Survey {
    /// The content with this fingerprint, if a host has it.
    #[must_use]
    pub fn content(&self, fingerprint: &str) -> Option<Content> {
        self.images().find(|image| image.fingerprint == fingerprint).map(local)
    }

    /// The `VOLUME` paths of this content, if a host has it.
    #[must_use]
    pub fn volumes<'a>(&'a self, content: &'a Content) -> Option<&'a [String]> {
        // An older agent reports none.
        self.holders(content).map(|(_, image)| image.volumes.as_slice()).max_by_key(|paths| paths.len())
    }

    /// The hosts that have this content.
    pub fn holders<'a>(&'a self, content: &'a Content) -> impl Iterator<Item = (&'a HostId, &'a LocalImage)> {
        let is_it = |image: &&LocalImage| {
            image.digests.iter().chain([&image.fingerprint]).any(|id| Some(id.as_str()) == content.id())
        };
        self.0.iter().filter_map(move |(host, inventory)| Some((host, inventory.images.iter().find(is_it)?)))
    }

    /// Whether a host is known to have content.
    #[must_use]
    pub fn holds(&self, host: &HostId, fingerprint: &str) -> bool {
        let mut images = self.0.get(host).into_iter().flat_map(|inventory| &inventory.images);
        images.any(|image| image.fingerprint == fingerprint)
    }

    pub(super) fn images(&self) -> impl Iterator<Item = &LocalImage> {
        self.0.values().flat_map(|inventory| &inventory.images)
    }

    /// What hosts have under a name. Where they differ: the latest push, then the latest build.
    #[must_use]
    pub fn named(&self, image: &str) -> Option<Content> {
        let candidates = self.0.values().filter_map(|inventory| {
            let named = inventory.names.get(image)?;
            Some((named.pushed, inventory.images.iter().find(|one| one.fingerprint == named.fingerprint)?))
        });
        let newest = candidates.max_by_key(|(pushed, image)| (*pushed, image.created, &image.fingerprint));
        newest.map(|(_, image)| local(image))
    }

    /// Whether two pins stand for the same image. An image that was pulled has both a digest and a fingerprint.
    #[must_use]
    pub fn is_same(&self, one: &Content, other: &Content) -> bool {
        let (Some(one), Some(other)) = (one.id(), other.id()) else { return false };
        let has =
            |image: &LocalImage, id: &str| image.fingerprint == id || image.digests.iter().any(|d| d == id);
        one == other || self.images().any(|image| has(image, one) && has(image, other))
    }

    /// Where `image` gets its content from, for a service that has `pinned` so far.
    ///
    /// A name without a registry may be a stranger's on Docker Hub. So an image that hosts have under it wins, and a service
    /// that runs a pushed image never moves to Docker Hub's. Only a deploy changes a deployed image.
    #[must_use]
    pub fn origin(&self, settings: &ImageSettings, image: &str, pinned: Option<&Content>) -> Origin {
        let name = Reference::parse(image);
        let missing = |code| Origin::Missing(ImageProblem::local(code));
        if name.is_deployed() {
            let content =
                pinned.and_then(Content::id).map_or_else(|| self.named(image), |id| self.content(id));
            return content.map_or_else(|| missing(ProblemCode::NotPushed), Origin::Known);
        }
        let repository = match (name.own_name(), &settings.registry) {
            (None, _) => Some(name.repository()),
            (Some(own), Some(registry)) => Some(format!("{registry}/{own}")),
            (Some(_), None) => None,
        };
        if let (Some(digest), Some(repository)) = (name.digest(), &repository) {
            return Origin::Known(Content::Registry {
                repository: repository.clone(),
                digest: digest.to_owned(),
            });
        }
        let on_hosts = self.named(image);
        let explicit = name.registry.is_some() && name.own_name().is_none() && name.suffix.is_none();
        let was_pushed = matches!(pinned, Some(Content::Local { .. })) && name.own_name().is_none();
        match (on_hosts, repository) {
            (Some(content), _) if !explicit => Origin::Known(content),
            (_, None) => published(Release::current(), settings, &name, pinned),
            _ if name.suffix.is_some() || (was_pushed && !explicit) => missing(ProblemCode::NotPushed),
            (on_hosts, Some(repository)) => {
                let fallback = on_hosts.filter(|_| !matches!(pinned, Some(Content::Registry { .. })));
                Origin::Registry { repository, tag: name.tag.to_owned(), fallback }
            }
        }
    }
}

/// The origin of an own image that no host has under its name. A service that runs built content is not moved to a release's.
fn published(
    release: Option<Release>,
    settings: &ImageSettings,
    name: &Reference<'_>,
    pinned: Option<&Content>,
) -> Origin {
    let applies = Release::applies_to(settings) && !matches!(pinned, Some(Content::Local { .. }));
    match release.filter(|_| applies).and_then(|release| release.locate(name)) {
        Some((repository, tag)) => Origin::Registry { repository, tag, fallback: None },
        None => Origin::Missing(ImageProblem::local(ProblemCode::NotBuilt)),
    }
}

fn local(image: &LocalImage) -> Content {
    Content::Local { fingerprint: image.fingerprint.clone(), architecture: image.architecture.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_supplies_own_images_unless_the_platform_builds_them() {
        let release = Some(Release { registry: "registry.example/m", version: "1.2.3" });
        let (mut settings, name) = (ImageSettings::default(), Reference::parse("muster/postgres:17"));
        let (repository, tag) = ("registry.example/m/postgres".to_owned(), "17-v1.2.3".to_owned());
        assert_eq!(
            published(release, &settings, &name, None),
            Origin::Registry { repository, tag, fallback: None }
        );

        let not_built = Origin::Missing(ImageProblem::local(ProblemCode::NotBuilt));
        let built = Content::Local { fingerprint: "sha256:a".to_owned(), architecture: "amd64".to_owned() };
        assert_eq!(published(release, &settings, &name, Some(&built)), not_built);
        assert_eq!(published(Release::current(), &settings, &name, None), not_built);
        settings.build_args.insert("DEBIAN_MIRROR".to_owned(), "http://mirror.example".to_owned());
        assert_eq!(published(release, &settings, &name, None), not_built);
    }
}
