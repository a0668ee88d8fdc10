//! The parts of a plan that concern the catalog: manifests, companions, and what services get because of a role.

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PlanView, Topic};
use muster_spec::Places;
use serde_json::{Map, Value, json};

use super::wiring::is_engine;
use crate::kinds::catalog::library;
use crate::model::{program, roles};
use crate::state::State;

const CATALOG: Topic = ("catalog", "Catalog");
const NOT_RUN: Topic = ("not-run", "Programs that were not run when their manifests were tested");

/// A service's fields as a plan compares and shows them. For a catalog service, these are what the operator wrote, what
/// the manifest made of it, and what it reads of other services; never the manifest's text.
pub(super) fn shown(spec: &ServiceSpec) -> Map<String, Value> {
    let Value::Object(mut fields) = json!(spec) else { return Map::new() };
    let Some(program) = program::of(spec) else { return fields };
    fields.remove(program::KEY);
    for (key, value) in program::written(spec) {
        // The result of a common field already contains what is written.
        if key == "kind" || key == "standby" || !muster_spec::catalog::COMMON_FIELDS.contains(&key.as_str()) {
            fields.insert(key, value);
        }
    }
    let wiring: Value =
        program.wiring.iter().map(|(key, value)| (key.clone(), by_service(key, value))).collect();
    fields.extend([("manifest".to_owned(), program.label().into()), ("wiring".to_owned(), wiring)]);
    fields
}

/// Collected entries by the name of their service, so that a plan shows only those that differ.
fn by_service(key: &str, value: &Value) -> Value {
    let group = |entries: &Value| {
        let mut services = Map::new();
        for entry in entries.as_array().into_iter().flatten() {
            let own =
                services.entry(entry["service"].as_str().unwrap_or_default()).or_insert_with(|| json!([]));
            own.as_array_mut().into_iter().for_each(|own| own.push(entry.clone()));
        }
        Value::Object(services)
    };
    match value.as_object().filter(|_| key == "collected") {
        Some(all) => all.iter().map(|(what, entries)| (what.clone(), group(entries))).collect(),
        None => value.clone(),
    }
}

/// The spec with its catalog services as they are written.
pub(super) fn as_written(spec: &PlatformSpec) -> PlatformSpec {
    let mut written = spec.clone();
    for service in written.services.values_mut().filter(|service| program::is_catalog(service)) {
        if let Ok(plain) = serde_json::from_value(program::written(service).into()) {
            *service = plain;
        }
    }
    written
}

pub(super) fn review(state: &State, spec: &PlatformSpec, places: &Places, view: &mut PlanView) {
    let present = |name: &Name| state.spec().and_then(|present| present.services.get(name));
    super::setup_review::review(state, spec, places, view);
    let mut exporters = Vec::new();
    for (name, service) in &spec.services {
        manifest(name, service, view);
        match spec.companions.get(name).filter(|_| !crate::kinds::backup::is_backup(service)) {
            Some(owner) if owner == name => view.warnings.push(format!(
                "{name}: no other service needs it any longer, but it is kept because it has data; remove it with \
                 `muster service remove {name} --keep-data` or `--destroy-data`"
            )),
            Some(owner) if present(name).is_none() => view.note(CATALOG, format!("{name}: added by the manifest of `{owner}`")),
            _ => {}
        }
        let has_metrics = |spec: &ServiceSpec| spec.settings.get("metrics") == Some(&Value::Bool(true));
        let is_written = places.line_of(&format!("services.{name}.metrics")).is_some();
        if is_engine(service)
            && has_metrics(service)
            && !is_written
            && !present(name).is_some_and(has_metrics)
        {
            let restarts = service.kind.as_str() == "s3" && present(name).is_some();
            exporters.push(if restarts {
                format!("{name} (with a rolling update)")
            } else {
                name.to_string()
            });
        }
    }
    if let Some(scraper) = roles::holder(spec, roles::METRICS).filter(|_| !exporters.is_empty()) {
        let (all, scraper) = (exporters.join(", "), scraper.name);
        view.note(
            CATALOG,
            format!("{all}: `metrics: true` is set for `{scraper}`; write `metrics: false` to opt out"),
        );
    }
}

fn manifest(name: &Name, service: &ServiceSpec, view: &mut PlanView) {
    let Some(Ok(entry)) = library::pinned(service) else { return };
    let kind = &entry.manifest.name;
    if let Some(note) = entry.manifest.not_run() {
        view.note(NOT_RUN, format!("{name}: {kind} was not run. {}", note.trim_end()).trim_end().to_owned());
    }
}
