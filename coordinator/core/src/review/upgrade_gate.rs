//! Refuses what a coordinator of 0.1 would misread, until the state is in format 3.
//!
//! A service's settings are stored as written, and 0.1 silently takes the default for one that it cannot parse. [`BASE`]
//! lists its fields. This module describes their values, and must not follow later changes to the kinds.

use std::sync::LazyLock;

use muster_model::capabilities::{BASE, Capability, PLATFORM, SERVICE, TABLE};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::Places;
use serde_json::{Value, json};

use crate::state::State;
use crate::state::format::PINS_FORMAT;

/// The values of an app in 0.1. Each stands for its JSON type, and `null` for any value.
static APP: LazyLock<Value> = LazyLock::new(|| {
    json!({
        "image": "", "command": [""], "env": null, "networks": [""], "replicas": 0, "user": "UID",
        "files": [{ "path": "", "content": "", "mode": "" }],
        "ports": [{ "port": 0, "protocol": "", "audience": "", "publish": "" }],
        "volumes": [{ "name": "", "path": "" }],
        "probe": {
            "http": { "port": 0, "path": "" }, "tcp": { "port": 0 }, "exec": { "argv": [""] },
            "every": "DURATION", "timeout": "DURATION"
        },
        "uses": [{ "service": "", "user": "" }],
        "stop": { "signal": "", "timeout": "DURATION" }
    })
});

/// The PostgreSQL extensions of 0.1, which ignores any other.
const EXTENSIONS: &str = "amcheck bloom btree_gin btree_gist citext cube dblink dict_int dict_xsyn earthdistance \
    fuzzystrmatch hstore insert_username intagg intarray isn lo ltree moddatetime pg_buffercache pg_freespacemap \
    pg_prewarm pg_stat_statements pg_trgm pg_visibility pgcrypto pgrowlocks pgstattuple postgres_fdw seg tablefunc tcn \
    tsm_system_rows tsm_system_time unaccent uuid-ossp xml2";

/// The capabilities that came with format 3.
fn rows() -> impl Iterator<Item = &'static Capability> {
    TABLE.iter().filter(|row| row.format == PINS_FORMAT)
}

/// One refusal for each part of the spec that needs 0.2.
pub fn refusals(state: &State, spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    if state.pins_images() {
        return Vec::new();
    }
    let refuse = |(path, what): (String, String)| {
        let message =
            format!("{what} needs Muster 0.2.0 or later on every coordinator and on at least one host");
        places.diagnostic(&path, message, "`muster upgrade` lists those that still need an upgrade")
    };
    // The secrets and the service that it adds are not in the file, so they are not reported.
    if spec.backup.is_some() {
        return vec![refuse(("backup".to_owned(), "`backup`".to_owned()))];
    }
    let written = json!(spec);
    let mut top = Vec::from_iter(rows().flat_map(|row| row.find(PLATFORM, &written)).map(|(path, _)| path));
    top.retain(|path| !path.contains('.'));
    top.dedup();
    let top = top.into_iter().map(|key| (key.clone(), format!("`{key}`")));
    let services = spec
        .services
        .iter()
        .filter(|(name, written)| state.services.get(*name).is_none_or(|present| *present.spec != **written));
    let services = services.filter_map(|(name, service)| {
        let path = first_new(service)?;
        Some((format!("services.{name}.{path}"), format!("`{path}`, as written here,")))
    });
    top.chain(services).map(refuse).collect()
}

/// The path of the first setting that 0.1 would misread.
fn first_new(service: &ServiceSpec) -> Option<String> {
    let (known, written) = (BASE.paths(service.kind.as_str()), json!(service));
    if known.is_empty() {
        return Some("kind".to_owned());
    }
    if let Some((path, _)) = rows().flat_map(|row| row.find(SERVICE, &written)).next() {
        return Some(path);
    }
    let known = [known, BASE.paths(SERVICE)].concat();
    let is_app = service.kind.as_str() == "app";
    service.settings.iter().find_map(|(key, value)| {
        let is_old = match key.as_str() {
            "env" | "files" if has_reference(service, value) => false,
            _ if is_app => known.contains(key) && APP.get(key).is_some_and(|shape| fits(value, shape)),
            _ if !was_known(&known, key, value) => false,
            "extensions" => value
                .as_array()
                .into_iter()
                .flatten()
                .all(|extension| EXTENSIONS.split(' ').any(|known| extension["name"] == known)),
            "parameters" => value.as_object().into_iter().flatten().all(|(name, _)| {
                let name = name.to_ascii_lowercase();
                name != "wal_level" && !name.starts_with("wsrep")
            }),
            "eviction" => {
                !matches!(value.as_str(), Some("volatile-lfu" | "allkeys-random" | "volatile-random"))
            }
            "gcache" | "maxmemory" | "storage" => fits(value, &"SIZE".into()),
            "node_timeout" => fits(value, &"DURATION".into()),
            _ => true,
        };
        (!is_old).then(|| key.clone())
    })
}

/// Whether an engine's setting is among the `known` paths, and its entries are mappings of such fields.
fn was_known(known: &[String], key: &str, value: &Value) -> bool {
    let is_known = |path: &str| known.iter().any(|known| known == path);
    let is_old = |entry: &Value| {
        entry.as_object().is_some_and(|entry| entry.keys().all(|field| is_known(&format!("{key}.{field}"))))
    };
    is_known(key) && value.as_array().into_iter().flatten().all(is_old)
}

/// `${uses:NAME...}` is literal text unless NAME is listed in `uses`.
fn has_reference(service: &ServiceSpec, value: &Value) -> bool {
    let text = value.to_string();
    let entries = service.settings.get("uses").and_then(Value::as_array).into_iter().flatten();
    let mut used = entries.filter_map(|entry| entry["service"].as_str());
    text.contains("${secret:") || used.any(|name| text.contains(&format!("${{uses:{name}.")))
}

fn fits(value: &Value, shape: &Value) -> bool {
    let has_unit = |units: &[&str]| {
        let number = |unit: &&str| value.as_str()?.strip_suffix(unit)?.trim_end().parse::<u64>().ok();
        units.iter().any(|unit| number(unit).is_some())
    };
    match (shape, value) {
        (Value::Null, _) | (Value::Number(_), Value::Number(_)) => true,
        (Value::String(form), _) => match form.as_str() {
            "UID" => value.as_u64().is_some_and(|id| (1..=65_535).contains(&id)),
            "DURATION" => has_unit(&["ms", "s", "m", "h", "d"]),
            "SIZE" => {
                value.is_u64() || has_unit(&["", "B", "kB", "MB", "GB", "TB", "KiB", "MiB", "GiB", "TiB"])
            }
            _ => value.is_string(),
        },
        (Value::Array(_), Value::Array(items)) => items.iter().all(|item| fits(item, &shape[0])),
        (Value::Object(shapes), Value::Object(fields)) => {
            fields.iter().all(|(key, field)| shapes.get(key).is_some_and(|shape| fits(field, shape)))
        }
        _ => false,
    }
}
