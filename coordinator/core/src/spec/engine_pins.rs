//! Completes a service's `version`, `image` and `defaults` when a spec is read, so that no later default changes them (ADR 41).

use muster_model::ids::Name;
use muster_model::spec::{FIRST_TAG, PlatformSpec, ServiceSpec, deployed_app, deployed_image};
use serde_json::Value;

use crate::kind::defaults::{self, Defaults};
use crate::kind::engine_version::{self, Versions};
use crate::kinds::kind;
use crate::state::format::{FORMAT_4, PINS_FORMAT};

/// Where the values come from that a spec leaves out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pins<'a> {
    /// The stored spec. Its services keep their values.
    pub present: Option<&'a PlatformSpec>,
    /// The state format. Before 3, new services are created as 0.1 would. Before 4, kinds add no settings of their own.
    pub format: u32,
    /// The backup containers do not keep their images.
    pub upgrade_backups: bool,
}

/// The versions that a service's `version` selects from.
pub(crate) fn versions_of(spec: &ServiceSpec) -> Option<&'static Versions> {
    kind(spec.kind.as_str())?.configurable()?.versions(spec)
}

/// What the newest `defaults` change for a service; absent if its kind has no such setting.
pub(crate) fn newer_defaults(spec: &ServiceSpec) -> Option<Vec<&'static str>> {
    kind(spec.kind.as_str())?.configurable()?.newer_defaults(spec)
}

fn newest_image(spec: &ServiceSpec) -> Option<&'static str> {
    kind(spec.kind.as_str())?.configurable()?.newest_image()
}

impl Pins<'_> {
    /// Adds the settings that the service does not write.
    pub fn complete(&self, name: &Name, spec: &mut ServiceSpec) {
        let present = self.present.and_then(|it| it.services.get(name)).filter(|it| it.kind == spec.kind);
        if let Some(version) = versions_of(spec).and_then(|versions| self.version(versions, present, spec)) {
            spec.settings.insert(engine_version::KEY.to_owned(), version.into());
        }
        if let Some(kind) = kind(spec.kind.as_str()).and_then(|kind| kind.configurable())
            && self.format >= FORMAT_4
        {
            kind.complete(spec, present);
        }
        let keeps_first_image = present.is_some_and(|present| present.image().is_none());
        if let Some(newest) = newest_image(spec).filter(|_| !keeps_first_image) {
            spec.settings.entry("image").or_insert_with(|| newest.into());
        }
        let generation = match present {
            Some(present) => present.settings.get(defaults::KEY).cloned(),
            None if self.format < PINS_FORMAT => None,
            None => newer_defaults(spec).map(|_| Value::from(Defaults::NEWEST.number())),
        };
        if let Some(generation) = generation {
            spec.settings.entry(defaults::KEY).or_insert(generation);
        }
    }

    /// An app with `build` keeps its image. One that the file names is used until the first deploy.
    pub fn keep_deployed(&self, name: &Name, spec: &mut ServiceSpec) {
        if !spec.is_deployable() {
            return;
        }
        let present = self.present.and_then(|it| it.services.get(name)).and_then(ServiceSpec::image);
        if present.and_then(deployed_app).is_some() || !spec.settings.contains_key("image") {
            let image = present.map_or_else(|| deployed_image(name, FIRST_TAG), str::to_owned);
            spec.settings.insert("image".to_owned(), image.into());
        }
    }

    /// The value to store, unless the setting stays as it is written.
    fn version(
        &self,
        versions: &'static Versions,
        present: Option<&ServiceSpec>,
        spec: &ServiceSpec,
    ) -> Option<&'static str> {
        if let Some(written) = spec.settings.get(engine_version::KEY) {
            return versions.named(written).map(|version| version.name);
        }
        if spec.image().is_some_and(|image| versions.is_in_tag(image)) {
            return None;
        }
        let Some(present) = present.filter(|present| versions_of(present) == Some(versions)) else {
            return (self.format >= PINS_FORMAT && spec.image().is_none()).then_some(versions.default);
        };
        let kept = match present.settings.get(engine_version::KEY) {
            Some(stored) => versions.named(stored),
            // A spec without the setting has the oldest version anyway.
            None => versions.of_image(present.image()?).filter(|version| **version != versions.all[0]),
        };
        kept.map(|version| version.name)
    }
}
