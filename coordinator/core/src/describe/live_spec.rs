//! The spec in force, in the form of a file, and how it differs from the last applied one.

use muster_model::ids::Name;
use muster_model::spec::{PlaceSpec, PlatformSpec, ResourceSpec, ServiceSpec, UpdateSpec};
use muster_model::view::{ChangeView, SpecView};
use serde_json::{Map, Value, json};

use crate::describe::changes;
use crate::model::{claims, program};
use crate::spec::spec_file;
use crate::state::State;

/// Absent before the platform is initialized.
#[must_use]
pub fn view(state: &State) -> Option<SpecView> {
    let platform = state.platform.as_ref()?;
    Some(of(state, &platform.yaml, &platform.spec))
}

/// The same for a spec that has developed from this file.
pub(crate) fn of(state: &State, yaml: &str, live: &PlatformSpec) -> SpecView {
    // What Muster adds to a file is the same in both, so their difference is what commands have changed.
    let (written, applied) = (spec_file::parse_written(yaml, live), spec_file::parse_applied(yaml, live));
    let (mut services, mut drift) = (Map::new(), Vec::new());
    let presence = |mark: &str, name: &Name| ChangeView {
        mark: mark.to_owned(),
        what: format!("service {name}"),
        from: None,
        to: None,
    };
    for (name, spec) in live.services.iter().filter(|(name, _)| !live.companions.contains_key(*name)) {
        let in_file = written
            .as_ref()
            .zip(applied.as_ref())
            .and_then(|(a, b)| a.services.get(name).zip(b.services.get(name)));
        match in_file {
            Some((_, applied)) => {
                changes::fields(state, name, &claims::carried_over(applied, spec), spec, &mut drift);
            }
            None => drift.push(presence("+", name)),
        }
        services.insert(name.to_string(), service(spec, in_file).into());
    }
    let mut file = written.unwrap_or_else(|| live.clone());
    drift.extend(
        file.services
            .keys()
            .filter(|name| !live.services.contains_key(*name))
            .map(|name| presence("-", name)),
    );
    file.drills.retain(|name, _| live.drills.contains_key(name));
    file.companions.clear();
    let mut document =
        json!(PlatformSpec { mesh: live.mesh.clone(), networks: live.networks.clone(), ..file });
    document["services"] = services.into();
    let apps = live.services.iter().filter(|(_, app)| app.is_deployable());
    let deployed = apps.filter_map(|(name, app)| Some((name.clone(), app.image()?.to_owned()))).collect();
    SpecView { applied: yaml.to_owned(), live: document, drift, deployed }
}

fn service(live: &ServiceSpec, in_file: Option<(&ServiceSpec, &ServiceSpec)>) -> Map<String, Value> {
    let mut fields = program::written(live);
    if program::is_catalog(live) {
        return fields;
    }
    if let Some((written, applied)) = in_file {
        let (written, applied) = (program::written(written), program::written(applied));
        let as_written = |(key, value): (String, Value)| match applied.get(&key) == Some(&value) {
            true => written.get(&key).map(|value| (key, value.clone())),
            false => Some((key, value)),
        };
        fields = fields.into_iter().filter_map(as_written).collect();
    }
    let defaults = json!({ "place": PlaceSpec::default(), "update": UpdateSpec::default(), "resources": ResourceSpec::default() });
    fields.retain(|key, value| match (defaults.get(key), value) {
        (Some(default), Value::Object(section)) => {
            section.retain(|key, value| default.get(key) != Some(value));
            !section.is_empty()
        }
        _ => key != claims::KEY && key != "corrections",
    });
    fields
}
