//! The setting `depends_on`, as a list of names or in Compose's mapping form.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::Value;

use super::Rollout;
use crate::app::App;
use crate::kind::prerequisites::Dependency;
use crate::kind::settings::Fields;
use crate::kind::{Kind, Problem};

const KEY: &str = "depends_on";
const HELP: &str = "write a list of services, or a mapping of services to {condition: service_healthy}";
const MOST: usize = 32;

/// The setting as written.
#[derive(Deserialize)]
#[serde(transparent)]
struct Written(Value);

impl JsonSchema for Written {
    fn schema_name() -> Cow<'static, str> {
        "DependsOn".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "anyOf": [
            { "type": "array", "items": { "type": "string" }, "maxItems": MOST },
            { "type": "object", "maxProperties": MOST, "additionalProperties": {
                "type": ["object", "null"],
                "properties": {
                    "condition": { "enum": ["service_healthy", "service_started"] },
                    "required": { "const": true },
                    "restart": { "const": false },
                },
                "additionalProperties": false,
            } },
        ] })
    }
}

pub fn read(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Vec<Dependency> {
    let entries: Vec<(String, Value, Value)> = match fields.get::<Written>(KEY, HELP).map(|written| written.0)
    {
        None => Vec::new(),
        Some(Value::Array(names)) => {
            names.into_iter().enumerate().map(|(at, name)| (at.to_string(), name, Value::Null)).collect()
        }
        Some(Value::Object(map)) => {
            map.into_iter().map(|(name, how)| (name.chars().take(80).collect(), name.into(), how)).collect()
        }
        Some(_) => {
            fields.problem(KEY, "expected a list or a mapping", HELP);
            Vec::new()
        }
    };
    if entries.len() > MOST {
        fields.problem(KEY, format!("more than {MOST} services"), "list only direct dependencies");
        return Vec::new();
    }
    let mut found: Vec<Dependency> = Vec::new();
    for (at, name, how) in entries {
        let path = format!("{KEY}.{at}");
        let Some(service) = name.as_str().and_then(|name| Name::new(name).ok()) else {
            fields.problem(&path, "expected the name of a service", HELP);
            continue;
        };
        if let Some(platform) = platform.filter(|platform| !platform.services.contains_key(&service)) {
            let help =
                match muster_spec::nearest(service.as_str(), platform.services.keys().map(Name::as_str)) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "name a service in this spec".to_owned(),
                };
            fields.problem(&path, format!("service `{service}` is not defined"), help);
        }
        if found.iter().any(|other| other.service == service) {
            fields.problem(&path, format!("`{service}` is listed twice"), "remove one of them");
        }
        found.push(Dependency { service, started_only: is_started_only(fields, &path, &how) });
    }
    if fields.has(KEY) && found.iter().all(|dependency| !dependency.started_only) {
        fields.store_as(KEY, found.iter().map(|dependency| dependency.service.as_str()).collect());
    }
    found
}

/// Reads the options of one entry of the mapping form.
fn is_started_only(fields: &mut Fields<'_>, path: &str, how: &Value) -> bool {
    if !how.is_null() && !how.is_object() {
        fields.problem(path, "expected a mapping", "write {condition: service_healthy}");
    }
    for (key, value) in how.as_object().into_iter().flatten().take(muster_spec::DIAGNOSTICS_MAX) {
        let (message, help) = match (key.as_str(), value.as_str(), value.as_bool()) {
            ("condition", Some("service_healthy" | "service_started"), _)
            | ("required", _, Some(true))
            | ("restart", _, Some(false)) => continue,
            ("condition", Some("service_completed_successfully"), _) => (
                "a service never completes",
                "move that command to `jobs:` of this app, with `run: before-rollout`",
            ),
            ("condition", ..) => ("unknown condition", "write service_healthy or service_started"),
            ("required", ..) => ("optional dependencies are not supported", "remove this field or the entry"),
            ("restart", ..) => ("an app is not restarted with its dependencies", "remove this field"),
            _ => ("unknown field", "known fields: condition"),
        };
        let key: String = key.chars().take(80).collect();
        fields.problem(&format!("{path}.{key}"), message, help);
    }
    how["condition"] == "service_started"
}

/// The services that a rollout of this one waits for, each with the setting that causes it.
fn awaited(name: &Name, spec: &ServiceSpec) -> Vec<(Name, String)> {
    let prerequisites = (spec.kind.as_str() == App.name()).then(|| Rollout::of(spec).prerequisites());
    let Some(prerequisites) = prerequisites.flatten() else { return Vec::new() };
    let is_list = spec.settings.get(KEY).is_some_and(Value::is_array);
    let listed = prerequisites.depends_on.iter().enumerate().map(|(at, Dependency { service, .. })| {
        (service.clone(), if is_list { format!("{KEY}.{at}") } else { format!("{KEY}.{service}") })
    });
    let used = if prerequisites.jobs.is_empty() { Vec::new() } else { App.uses(spec) };
    let used = used.into_iter().enumerate().filter(|(_, used)| used != name);
    listed.chain(used.map(|(at, used)| (used, format!("uses.{at}")))).collect()
}

/// The shortest chain by which this service would wait for itself.
pub fn cycle(name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Option<Problem> {
    // For each service that was reached: the one before it, and the setting of `name` that leads there.
    let mut reached: BTreeMap<Name, (Name, String)> = BTreeMap::new();
    let mut open: VecDeque<(Name, Name, String)> =
        awaited(name, spec).into_iter().map(|(next, path)| (next, name.clone(), path)).collect();
    while let Some((service, before, path)) = open.pop_front() {
        if reached.contains_key(&service) {
            continue;
        }
        let next = platform.services.get(&service).map(|spec| awaited(&service, spec)).unwrap_or_default();
        open.extend(next.into_iter().map(|(next, _)| (next, service.clone(), path.clone())));
        reached.insert(service, (before, path));
    }
    let (last, path) = reached.get(name)?;
    let mut chain = vec![name.as_str()];
    let mut at = last;
    while at != name {
        chain.push(at.as_str());
        at = &reached.get(at)?.0;
    }
    chain.push(name.as_str());
    chain.reverse();
    let help = "remove one of these dependencies; an app with a before-rollout job also waits for its `uses`";
    Some(Problem::new(path, format!("dependency cycle: {}", chain.join(" -> ")), help))
}
