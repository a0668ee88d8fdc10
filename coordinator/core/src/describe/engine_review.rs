//! Engine versions and previews in plans and in status.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PlanView, Topic};
use muster_spec::Places;

use crate::facts::kind_of;
use crate::kind::Problem;
use crate::kind::engine_version::{self, Engine};
use crate::kind::settings::Fields;
use crate::kind::versions::VERSION;
use crate::spec::engine_pins::versions_of;
use crate::state::{SERVED_IMAGE, Service, State};

const VERSIONS: Topic = ("versions", "Versions of new services");
const PREVIEW: &str = "its packages come from Debian testing, which has no timely security updates";

/// The engine's name and what the service runs of it.
fn engine(spec: &ServiceSpec) -> Option<(&'static str, Engine)> {
    let versions = versions_of(spec)?;
    Some((versions.engine, versions.read(&mut Fields::new(&spec.settings))))
}

fn is_preview(engine: &Engine) -> bool {
    engine.is_ours && engine.version.is_some_and(|version| version.preview)
}

/// The notice for a service whose program has never been run with Muster.
fn untested_notice(spec: &ServiceSpec) -> Option<String> {
    let program = crate::kinds::kind(spec.kind.as_str())?.configurable()?.untested_program(spec)?;
    Some(format!("{program} is a preview: it has never been run with Muster"))
}

/// The release series of a service's engine, if its spec tells it.
pub(crate) fn version(spec: &ServiceSpec) -> Option<String> {
    Some(engine(spec)?.1.version?.name.to_owned())
}

/// Lines for a service's status page.
pub(crate) fn details(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let preview = engine(spec).filter(|(_, engine)| is_preview(engine));
    preview.map(|_| format!("this version is a preview: {PREVIEW}")).into_iter().chain(untested_notice(spec))
}

/// Adds the versions of new services, and a warning for each preview.
pub(crate) fn review(state: &State, spec: &PlatformSpec, view: &mut PlanView) {
    for (name, service) in &spec.services {
        view.warnings.extend(untested_notice(service).map(|notice| format!("{name}: {notice}")));
        let Some((product, engine)) = engine(service) else { continue };
        let title = engine.version.map_or_else(|| product.to_owned(), |it| format!("{product} {}", it.name));
        if is_preview(&engine) {
            view.warnings.push(format!("{name}: {title} is a preview: {PREVIEW}"));
        }
        let remark = match (engine.is_ours, state.pins_images()) {
            (false, _) => format!(", from {}", engine.image),
            (_, false) => "; newer versions need `muster upgrade` first".to_owned(),
            _ if is_preview(&engine) => " (preview)".to_owned(),
            _ => String::new(),
        };
        if !state.services.contains_key(name) {
            view.note(VERSIONS, format!("{name}: {title}{remark}"));
        }
    }
}

/// Points a refused change of the image at `version` if the spec has no `image`.
pub(crate) fn at_written_setting(mut problem: Problem, written: &ServiceSpec) -> Problem {
    if problem.path == "image" && written.image().is_none() && versions_of(written).is_some() {
        engine_version::KEY.clone_into(&mut problem.path);
    }
    problem
}

/// Refuses a version that may not read the data of an image whose tag names none. The members' reports decide; without
/// any, the operator has to write the version.
pub(crate) fn leaves_unknown_version(
    state: &State,
    places: &Places,
    (name, row): (&Name, &Service),
    written: &ServiceSpec,
) -> Option<Problem> {
    let versions = versions_of(written)?;
    let old = row.spec.image().filter(|image| !versions.is_in_tag(image))?;
    let (before, (product, now)) = (engine(&row.spec)?.1, engine(written)?);
    let version = now.version.filter(|_| now != before)?;
    let members = state.members_of(name);
    let with_data: Vec<_> = members.values().map(|(_, member)| member).filter(|it| it.has_data).collect();
    let reported: BTreeSet<&String> =
        with_data.iter().filter_map(|member| member.observed.as_ref()?.facts.get(VERSION)).collect();
    let on = |release: &str| {
        let mut spec = written.clone();
        spec.settings.remove(engine_version::KEY);
        spec.settings.insert("image".to_owned(), format!("engine:{release}").into());
        spec
    };
    let path =
        if written.image().is_some_and(|it| versions.is_in_tag(it)) { "image" } else { engine_version::KEY };
    let kind = kind_of(row)?;
    let refused = reported.iter().find_map(|reported| {
        let release = reported.split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
        kind.may_become(name, &on(release), &on(version.name)).err()
    });
    if let Some(problem) = refused {
        return Some(Problem::new(path, format!("`{name}` runs {old}: {}", problem.message), problem.help));
    }
    let served = row.records.get(SERVED_IMAGE).is_some_and(|it| versions.is_in_tag(it));
    let is_stated = path == "image" || places.line_of(&format!("services.{name}.version")).is_some();
    let is_unknown = !with_data.is_empty() && reported.is_empty() && before.version.is_none() && !served;
    (is_unknown && !is_stated).then(|| {
        let message = format!("`{name}` would run {product} {}, but its data is from {old}", version.name);
        Problem::new(path, message, "restore `image`, or write the `version` that this image had")
    })
}
