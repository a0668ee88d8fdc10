//! The `version` setting: the engine versions that Muster has images for.

use std::borrow::Cow;

use muster_model::image::reference::Reference;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::Value;

use super::parts;
use super::settings::Fields;
use super::versions::{numbers, tag};

/// The name of the setting.
pub const KEY: &str = "version";
/// A tag that is more major versions than this away from all known ones numbers something else than the engine.
const MAJORS_AROUND: u32 = 2;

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

/// The setting as it is written: YAML reads `17` and `11.8` as numbers.
#[derive(Deserialize)]
#[serde(transparent)]
struct Written(Value);

impl JsonSchema for Written {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Version".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["string", "number"] })
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned).or_else(|| value.as_number().map(ToString::to_string))
}

impl Version {
    /// Whether a release, such as `17.2`, or a major version, such as `11`, can be of this series.
    fn matches(&self, release: &[u32]) -> bool {
        !release.is_empty() && numbers(self.name).iter().zip(release).all(|(own, other)| own == other)
    }
}

impl Versions {
    /// Reads the settings `version` and `image`.
    pub fn read(&'static self, fields: &mut Fields<'_>) -> Engine {
        let written = self.written(fields);
        let image = parts::image(fields, "image", written.unwrap_or(&self.all[0]).image);
        let is_versioned = self.is_in_tag(&image);
        let tagged = self.of_image(&image);
        if let Some(written) = written.filter(|written| is_versioned && tagged != Some(*written)) {
            let message = format!(
                "the version is {}, but the image's tag is that of {} {}",
                written.name,
                self.engine,
                tag(&image)
            );
            fields.problem(
                KEY,
                message,
                "remove `version` to follow the tag, or use an image of that version",
            );
        }
        let named = Reference::parse(&image);
        let is_ours = self.all.iter().any(|version| {
            let own = Reference::parse(version.image);
            (own.own_name(), own.tag) == (named.own_name(), named.tag)
        });
        Engine { version: if is_versioned { tagged } else { written }, is_ours, image }
    }

    fn written(&'static self, fields: &mut Fields<'_>) -> Option<&'static Version> {
        let label = |it: &Version| format!("{}{}", it.name, if it.preview { " (preview)" } else { "" });
        let choices = self.all.iter().map(label).collect::<Vec<_>>().join(", ");
        let help = format!("the versions of {} are {choices}; for another one, set `image`", self.engine);
        let Written(value) = fields.get(KEY, &help)?;
        if let Some(version) = self.named(&value) {
            fields.store_as(KEY, version.name.into());
            return Some(version);
        }
        let Some(text) = text(&value) else {
            fields.problem(KEY, format!("expected a version, such as {}", self.default), help);
            return None;
        };
        let shown: String = text.escape_debug().take(40).collect();
        match self.all.iter().find(|version| version.matches(&numbers(&text))) {
            Some(series) => fields.problem(
                KEY,
                format!("`{shown}` is not the name of a release series"),
                format!("write `version: {}`; for a particular release, set `image`", series.name),
            ),
            None => fields.problem(KEY, format!("Muster has no image of {} `{shown}`", self.engine), help),
        }
        None
    }

    /// The version that a value of the setting names. The major version alone is enough.
    #[must_use]
    pub fn named(&'static self, value: &Value) -> Option<&'static Version> {
        let text = text(value)?;
        self.all.iter().rfind(|it| it.name == text || it.name.split('.').next() == Some(text.as_str()))
    }

    /// Whether an image's tag starts with a version of this engine, unlike `stable` or `2026-10`.
    #[must_use]
    pub fn is_in_tag(&self, image: &str) -> bool {
        let Some(major) = numbers(tag(image)).first().copied() else { return false };
        let mut known = self.all.iter().filter_map(|version| numbers(version.name).first().copied());
        known.any(|known| known.abs_diff(major) <= MAJORS_AROUND)
    }

    /// The version that an image's tag names.
    #[must_use]
    pub fn of_image(&'static self, image: &str) -> Option<&'static Version> {
        let release = numbers(tag(image));
        self.all.iter().find(|version| version.matches(&release))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    static THING: Versions = Versions {
        engine: "Thing",
        all: &[
            Version { name: "7.0", image: "muster/thing:7.0", preview: false },
            Version { name: "8.0", image: "muster/thing:8.0", preview: false },
            Version { name: "9", image: "muster/thing:9", preview: true },
        ],
        default: "8.0",
    };

    fn read(settings: &Value) -> (Engine, String) {
        let mut fields = Fields::new(settings.as_object().unwrap());
        let engine = THING.read(&mut fields);
        let problems =
            fields.finish().into_iter().map(|it| format!("{}: {}; {}", it.path, it.message, it.help));
        (engine, problems.collect())
    }

    #[test]
    fn a_version_is_accepted_as_people_type_it() {
        for written in [json!(8), json!(8.0), json!("8"), json!("8.0")] {
            let (engine, problems) = read(&json!({ "version": written }));
            assert_eq!(
                (engine.image.as_str(), engine.is_ours, problems.as_str()),
                ("muster/thing:8.0", true, "")
            );
        }
        assert_eq!(read(&json!({})).0.image, "muster/thing:7.0");
    }

    #[test]
    fn a_wrong_version_is_told_the_right_ones() {
        for (written, expected) in [
            (json!(6), "no image of Thing `6`; the versions of Thing are 7.0, 8.0, 9 (preview);"),
            (json!("latest"), "no image of Thing `latest`"),
            (json!(8.2), "no image of Thing `8.2`"),
            (json!(""), "no image of Thing ``"),
            (json!(9.4), "write `version: 9`"),
            (json!("8.0.2"), "write `version: 8.0`"),
            (json!([8]), "expected a version, such as 8.0"),
        ] {
            let (_, problems) = read(&json!({ "version": written }));
            assert!(problems.starts_with("version: ") && problems.contains(expected), "{problems}");
        }
    }

    #[test]
    fn the_version_follows_the_tag_of_an_image() {
        for (image, version, is_ours) in [
            ("muster/thing:9", Some("9"), true),
            ("docker.io/muster/thing:8.0", Some("8.0"), true),
            ("muster/thing:8.0-mine", Some("8.0"), false),
            ("reg.example:5000/thing:9.2", Some("9"), false),
            ("acme/thing:8.2", None, false),
            ("acme/thing:stable", None, false),
        ] {
            let (engine, _) = read(&json!({ "image": image }));
            assert_eq!((engine.version.map(|it| it.name), engine.is_ours), (version, is_ours), "{image}");
        }
    }

    #[test]
    fn only_a_tag_that_names_another_version_is_a_conflict() {
        let with = |image: &str| read(&json!({ "version": 8, "image": image }));
        for image in ["a/b:8", "a/b:8.0.2-x", "a/b", "a/b:stable", "a/b:2026-10", "a/b:1.4"] {
            let (engine, problems) = with(image);
            assert_eq!((engine.version.map(|it| it.name), problems.as_str()), (Some("8.0"), ""), "{image}");
        }
        for image in ["muster/thing:7.0", "a/b:8.2", "a/b:10"] {
            assert!(with(image).1.contains("the version is 8.0, but the image's tag"), "{image}");
        }
    }
}
