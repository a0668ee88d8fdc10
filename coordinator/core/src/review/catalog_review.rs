//! The parts of a plan that concern the catalog: manifests, companions, and what services get because of a role.

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PlanView, Topic};
use muster_spec::Places;
use serde_json::Value;

use crate::kinds::catalog::library;
use crate::model::{program, roles};
use crate::spec::wiring::is_engine;
use crate::state::State;

const CATALOG: Topic = ("catalog", "Catalog");
const NOT_RUN: Topic = ("not-run", "Programs that were not run when their manifests were tested");

/// The spec with its catalog services as they are written.
pub(crate) fn as_written(spec: &PlatformSpec) -> PlatformSpec {
    let mut written = spec.clone();
    for service in written.services.values_mut().filter(|service| program::is_catalog(service)) {
        if let Ok(plain) = serde_json::from_value(program::written(service).into()) {
            *service = plain;
        }
    }
    written
}

pub(crate) fn review(state: &State, spec: &PlatformSpec, places: &Places, view: &mut PlanView) {
    let present = |name: &Name| state.spec().and_then(|present| present.services.get(name));
    crate::review::setup_review::review(state, spec, places, view);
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
