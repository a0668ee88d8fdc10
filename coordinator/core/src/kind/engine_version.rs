//! The `version` setting: the engine versions that Muster has images for.

use super::parts;
use super::settings::Fields;

/// The name of the setting.
pub const KEY: &str = "version";

/// One release series of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version {
    /// Its value in a spec, such as `17` or `11.8`.
    pub name: &'static str,
    /// Muster's image of it.
    pub image: &'static str,
    /// Its packages get no timely security updates.
    pub preview: bool,
}

/// The versions of one engine.
#[derive(Debug, PartialEq, Eq)]
pub struct Versions {
    /// The engine's name, for people.
    pub engine: &'static str,
    /// Oldest first. The first is that of every stored spec that names neither a version nor an image.
    pub all: &'static [Version],
    /// The name of the version that new services get.
    pub default: &'static str,
}

/// The engine that a service runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Engine {
    /// The image of its members.
    pub image: String,
    /// Its version; absent for an operator's image of an unknown version, or of one that Muster has no image for.
    pub version: Option<&'static Version>,
    /// The image is Muster's, so its extensions, locales and parameters are known.
    pub is_ours: bool,
}

impl Versions {
    /// Reads the settings `version` and `image`.
    pub fn read(&'static self, fields: &mut Fields<'_>) -> Engine {
        // PLACEHOLDER
        let written: Option<String> = fields.get(KEY, "write a version");
        let version = self.all.iter().find(|it| Some(it.name) == written.as_deref()).unwrap_or(&self.all[0]);
        let image = parts::image(fields, "image", version.image);
        Engine { is_ours: image.starts_with("muster/"), image, version: Some(version) }
    }
}
