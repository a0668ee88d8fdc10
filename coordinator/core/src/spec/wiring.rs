//! Expands a spec's catalog services, and connects all services to those that fill a role (ADR 35).
//!
//! A manifest sees the other services' roles, clients and routes, which come from manifests in turn. So the whole spec is
//! expanded against the result of the round before, until nothing changes.

use std::collections::{BTreeMap, VecDeque};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::{Parsed, Places, SchemaOf};
use serde_json::{Map, Value, json};

use crate::kind::Problem;
use crate::kinds::catalog::library::Library;
use crate::kinds::catalog::{Expanded, Written, manifest_problem};
use crate::kinds::{self, kind};
use crate::model::{claims, identity, program, roles};
use crate::spec::engine_pins::Pins;

const ROUNDS_MAX: usize = 10;
/// Most companions in one spec; a companion can have companions.
const COMPANIONS_MAX: usize = 100;
/// The stored spec shares one log entry of at most 2 MiB with its file.
const STORED_LEN_MAX: usize = 1_400 * 1024;

/// Everything that services get because of other services. Each step changes nothing when it is repeated.
pub(crate) fn wire(platform: &mut PlatformSpec) {
    identity::wire(platform);
    kinds::tracing::gateway::wire(platform);
    kinds::exporter::gateway::wire(platform);
    engine_metrics(platform);
    kinds::backup::wiring::mark(platform);
    claims::merge(platform);
}

/// Whether a service is a database, cache, broker or object store, which has the setting `metrics: true`.
pub(crate) fn is_engine(spec: &ServiceSpec) -> bool {
    kind(spec.kind.as_str()).is_some_and(|kind| kind.provider().is_some() && kind.configurable().is_some())
}

/// With a scraper in the platform, every engine has an exporter unless its spec says otherwise.
fn engine_metrics(platform: &mut PlatformSpec) {
    if roles::holder(platform, roles::METRICS).is_some() {
        for engine in platform.services.values_mut().filter(|spec| is_engine(spec)) {
            engine.settings.entry("metrics").or_insert(Value::Bool(true));
        }
    }
}

/// A service before it is expanded.
#[derive(Clone)]
enum Source {
    Plain(Name, Box<ServiceSpec>),
    Program(Written),
    Broken(Name, Problem),
}

/// The result of one round.
struct Round {
    spec: PlatformSpec,
    problems: Vec<(Name, Problem)>,
    /// Each companion with its owner, owners first.
    companions: Vec<(Name, Name)>,
}

struct Expansion<'a> {
    library: &'a Library<'a>,
    schema_of: SchemaOf<'a>,
    pins: Pins<'a>,
    /// The spec without its services.
    base: PlatformSpec,
    written: BTreeMap<Name, (Name, Source)>,
}

/// The spec as it is stored.
pub(crate) fn expand(
    Parsed { mut spec, mut places }: Parsed,
    library: &Library<'_>,
    schema_of: SchemaOf<'_>,
    pins: Pins<'_>,
) -> Result<Parsed, Vec<Diagnostic>> {
    let read = |(name, service): (Name, ServiceSpec)| {
        let (kind, fields) = (service.kind.clone(), written_fields(&name, &service, &places));
        (name.clone(), (kind, source(library, pins, name, service, fields)))
    };
    let written = std::mem::take(&mut spec.services).into_iter().map(read).collect();
    let Round { mut spec, problems, companions } =
        Expansion { library, schema_of, pins, base: spec, written }.settle();
    for (name, owner) in &companions {
        places.set_origin(
            name.as_str(),
            owner.as_str(),
            format!("in `{name}`, which the manifest of `{owner}` adds"),
        );
    }
    let at = |(name, Problem { path, message, help })| {
        places.diagnostic(format!("services.{name}.{path}").trim_end_matches('.'), message, help)
    };
    let found: Vec<Diagnostic> =
        problems.into_iter().chain(second_holders(&spec)).chain(too_large(&spec)).map(at).collect();
    if !found.is_empty() {
        return Err(found);
    }
    spec.companions = companions.into_iter().collect();
    for (name, service) in spec.services.iter().filter(|(name, _)| !spec.companions.contains_key(*name)) {
        if let Some(program) = program::of(service) {
            places.set_origin(name.as_str(), name.as_str(), format!("from the manifest `{}`", program.name));
        }
    }
    if let Some(present) = pins.present {
        keep_companions_with_data(&mut spec, &mut places, present);
    }
    kinds::backup::wiring::complete(&mut spec, pins.present, pins.upgrade_backups, &places)?;
    Ok(Parsed { spec, places })
}

/// A service's fields without the defaults that its type has filled in, which must not override the manifest.
fn written_fields(
    name: &Name,
    service: &ServiceSpec,
    places: &Places,
) -> impl FnOnce() -> Map<String, Value> + use<> {
    let is_written = |path: String| places.line_of(&format!("services.{name}.{path}")).is_some();
    let mut fields =
        if kind(service.kind.as_str()).is_some() { Map::new() } else { program::written(service) };
    for section in ["place", "update", "resources"] {
        if let Some(Value::Object(keys)) = fields.get_mut(section) {
            keys.retain(|key, _| is_written(format!("{section}.{key}")));
            if keys.is_empty() {
                fields.remove(section);
            }
        }
    }
    || fields
}

fn source(
    library: &Library<'_>,
    pins: Pins<'_>,
    name: Name,
    mut spec: ServiceSpec,
    fields: impl FnOnce() -> Map<String, Value>,
) -> Source {
    if program::is_catalog(&spec) {
        let help = "write the name of a program, such as `kind: keycloak`; `muster catalog ls` lists them";
        return Source::Broken(name, Problem::new("kind", "unknown kind `catalog`", help));
    }
    match library.entry(name.as_str(), spec.kind.as_str()) {
        Some(Ok(entry)) => {
            let mut fields = fields();
            fields.remove("kind");
            Source::Program(Written { name, entry, fields })
        }
        Some(Err(error)) => Source::Broken(name, manifest_problem(error)),
        None => {
            pins.complete(&name, &mut spec);
            pins.keep_deployed(&name, &mut spec);
            canonicalize(&mut spec);
            Source::Plain(name, Box::new(spec))
        }
    }
}

pub(crate) fn canonicalize(spec: &mut ServiceSpec) {
    if let Some(kind) = kind(spec.kind.as_str()).and_then(|kind| kind.configurable()) {
        kind.canonicalize(spec);
    }
}

impl Expansion<'_> {
    fn settle(&self) -> Round {
        let mut last = self.round(&self.base);
        let mut programs =
            self.written.iter().filter(|(_, (_, source))| matches!(source, Source::Program(_)));
        let Some((first, _)) = programs.next() else { return last };
        for _ in 1..ROUNDS_MAX {
            let next = self.round(&last.spec);
            if next.spec == last.spec {
                return next;
            }
            last = next;
        }
        if last.problems.is_empty() {
            let message =
                format!("the manifests still change each other's results after {ROUNDS_MAX} rounds");
            last.problems
                .push((first.clone(), Problem::new("kind", message, "remove the cycle from the manifests")));
        }
        last
    }

    fn round(&self, before: &PlatformSpec) -> Round {
        let mut round = Round { spec: self.base.clone(), problems: Vec::new(), companions: Vec::new() };
        let mut queue: VecDeque<Source> = self.written.values().map(|(_, source)| source.clone()).collect();
        while let Some(source) = queue.pop_front() {
            match source {
                Source::Plain(name, spec) => drop(round.spec.services.insert(name, *spec)),
                Source::Broken(name, problem) => round.problems.push((name, problem)),
                Source::Program(written) => match written.expand(before, self.schema_of) {
                    Ok(Expanded { spec, companions }) => {
                        round.spec.services.insert(written.name.clone(), spec);
                        let add = |(name, fields)| self.companion(&written.name, name, fields, &mut round);
                        queue.extend(companions.into_iter().filter_map(add));
                    }
                    Err(problems) => {
                        round
                            .spec
                            .services
                            .extend(written.outline().map(|spec| (written.name.clone(), spec)));
                        round
                            .problems
                            .extend(problems.into_iter().map(|problem| (written.name.clone(), problem)));
                    }
                },
            }
        }
        wire(&mut round.spec);
        round
    }

    /// `None` if the operator's own service of that name is used in its place.
    fn companion(
        &self,
        owner: &Name,
        name: Name,
        fields: Map<String, Value>,
        round: &mut Round,
    ) -> Option<Source> {
        let spec: ServiceSpec = serde_json::from_value(json!(fields)).ok()?;
        if let Some((written, _)) = self.written.get(&name) {
            let message = format!("`{owner}` needs a service `{name}` of kind `{}`", spec.kind);
            let problem = Problem::new("kind", message, "choose another name for this service");
            return (*written != spec.kind).then_some(Source::Broken(name, problem));
        }
        if round.companions.len() >= COMPANIONS_MAX
            || round.companions.iter().any(|(other, _)| *other == name)
        {
            let message =
                format!("its companion `{name}` is added twice, or exceeds the limit of {COMPANIONS_MAX}");
            return Some(Source::Broken(
                owner.clone(),
                Problem::new("", message, "rename or remove a service"),
            ));
        }
        round.companions.push((name.clone(), owner.clone()));
        Some(source(self.library, self.pins, name, spec, || fields))
    }
}

fn second_holders(spec: &PlatformSpec) -> impl Iterator<Item = (Name, Problem)> {
    spec.services.iter().filter_map(|(name, service)| {
        let role = roles::of(service)?;
        let first = roles::holder(spec, role).filter(|first| first.name != name)?.name;
        let message = format!("`{first}` already has the role `{role}`, which only one service can have");
        Some((
            name.clone(),
            Problem::new("kind", message, "remove one of them; for redundancy, use `replicas`"),
        ))
    })
}

fn too_large(spec: &PlatformSpec) -> Option<(Name, Problem)> {
    let (last, _) = spec.services.iter().rfind(|(_, service)| program::is_catalog(service))?;
    let length = json!(spec).to_string().len();
    let message =
        format!("with each service's manifest, the spec has {length} bytes; the limit is {STORED_LEN_MAX}");
    (length > STORED_LEN_MAX)
        .then(|| (last.clone(), Problem::new("kind", message, "move large files into images")))
}

/// A companion that no manifest adds any longer is removed by the apply, unless it has data.
fn keep_companions_with_data(spec: &mut PlatformSpec, places: &mut Places, present: &PlatformSpec) {
    for name in present.companions.keys() {
        let Some(service) = present.services.get(name).filter(|_| !spec.services.contains_key(name)) else {
            continue;
        };
        if kind(service.kind.as_str()).is_none_or(|kind| kind.layout(name, service).has_data) {
            spec.services.insert(name.clone(), service.clone());
            spec.companions.insert(name.clone(), name.clone());
            places.set_origin(
                name.as_str(),
                name.as_str(),
                format!("in `{name}`, which is kept for its data"),
            );
        }
    }
}
