//! An app's `build`, and the names of the images that `muster deploy` creates from it.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::ServiceSpec;
use crate::ids::Name;
use crate::image::DEPLOY_REGISTRY;

/// The tag of the image that `apply` builds for a new app.
pub const FIRST_TAG: &str = "first";

/// How `muster deploy` builds the image: a directory, or a mapping.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
#[schemars(rename = "BuildSpec", extend("type" = ["object", "string"]))]
pub struct BuildSpec {
    /// The build context: a directory relative to the spec file, or a Git URL. The default is the spec file's directory.
    pub context: Option<String>,
    /// The path of the Dockerfile, relative to the build context.
    pub dockerfile: Option<String>,
    /// The stage of the Dockerfile to build.
    pub target: Option<String>,
    /// Build arguments. They are stored in the spec.
    #[serde(default)]
    pub args: BTreeMap<String, String>,
    /// Further options of `docker build`, such as `--secret=id=npm,env=NPM_TOKEN`.
    #[serde(default)]
    pub options: Vec<String>,
}

impl<'de> Deserialize<'de> for BuildSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Forms)
    }
}

struct Forms;

impl<'de> Visitor<'de> for Forms {
    type Value = BuildSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a directory or a mapping")
    }

    fn visit_str<E>(self, context: &str) -> Result<BuildSpec, E> {
        Ok(BuildSpec { context: Some(context.to_owned()), ..BuildSpec::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<BuildSpec, A::Error> {
        BuildSpec::deserialize(MapAccessDeserializer::new(map))
    }
}

impl ServiceSpec {
    /// Its setting `image`.
    #[must_use]
    pub fn image(&self) -> Option<&str> {
        self.settings.get("image")?.as_str()
    }

    /// Whether it is an app whose image is set by `muster deploy`.
    #[must_use]
    pub fn is_deployable(&self) -> bool {
        self.kind.as_str() == "app" && self.settings.contains_key("build")
    }
}

/// The name of one of an app's deployed images.
#[must_use]
pub fn deployed_image(app: &Name, tag: &str) -> String {
    format!("{DEPLOY_REGISTRY}/{app}:{tag}")
}

/// The app of a name from [`deployed_image`].
#[must_use]
pub fn deployed_app(image: &str) -> Option<Name> {
    let (app, tag) = image.strip_prefix(DEPLOY_REGISTRY)?.strip_prefix('/')?.split_once(':')?;
    let is_plain = (1..=64).contains(&tag.len()) && tag.chars().all(|c| c.is_ascii_alphanumeric());
    Name::new(app).ok().filter(|_| is_plain)
}
