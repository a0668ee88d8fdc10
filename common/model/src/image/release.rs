//! The images that a release publishes, so that its users build none (docs/development/releasing.md).

use super::reference::Reference;
use crate::spec::ImageSettings;

/// Where the images of a release are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// Registry and path.
    pub registry: &'static str,
    /// Muster's version.
    pub version: &'static str,
}

impl Release {
    /// That of this binary; absent unless the release workflow built it.
    #[must_use]
    pub fn current() -> Option<Self> {
        let registry = option_env!("MUSTER_RELEASE_REGISTRY").filter(|registry| !registry.is_empty())?;
        Some(Self { registry, version: env!("CARGO_PKG_VERSION") })
    }

    /// Whether a platform uses published images. One with its own registry or build arguments does not.
    #[must_use]
    pub fn applies_to(settings: &ImageSettings) -> bool {
        settings.registry.is_none() && settings.build_args.is_empty()
    }

    /// The repository and tag of one of Muster's own images.
    #[must_use]
    pub fn locate(self, image: &Reference<'_>) -> Option<(String, String)> {
        let name = image.own_name().filter(|_| image.suffix.is_none())?;
        Some((format!("{}/{name}", self.registry), format!("{}-v{}", image.tag, self.version)))
    }
}
