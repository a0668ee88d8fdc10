//! The table of capabilities covers the spec, and its rows cause refusals.

use std::collections::BTreeSet;

use muster_model::capabilities::{PLATFORM, SERVICE, TABLE};
use muster_model::plan::OPTIONS_FEATURE;
use serde_json::{Value, json};

use super::*;
use crate::placement::agents::ignores_a_field;
use crate::spec::spec_file::Options;
use crate::spec::{schema, validate};
use crate::state::format::{BASE_FORMAT, FORMAT_4, FORMAT_5, FORMAT_6, STATE_FORMAT};

/// The paths of all fields that a part of the schema `root` describes.
fn paths(root: &Value, schema: &Value) -> BTreeSet<String> {
    let Some(keywords) = schema.as_object() else { return BTreeSet::new() };
    let below =
        |key: &str, schema| Vec::from_iter(paths(root, schema).iter().map(|it| format!("{key}.{it}")));
    let mut found = BTreeSet::new();
    for (keyword, value) in keywords {
        let (list, map) = (value.as_array().into_iter().flatten(), value.as_object().into_iter().flatten());
        match keyword.as_str() {
            "$ref" => found.extend(paths(root, root.pointer(&value.as_str().unwrap()[1..]).unwrap())),
            "items" | "then" | "else" => found.extend(paths(root, value)),
            "allOf" | "anyOf" | "oneOf" => found.extend(list.flat_map(|one| paths(root, one))),
            "additionalProperties" => found.extend(below("*", value)),
            "patternProperties" => found.extend(map.flat_map(|(_, one)| below("*", one))),
            "properties" => {
                found.extend(map.flat_map(|(key, one)| [vec![key.clone()], below(key, one)].concat()));
            }
            _ => {}
        }
    }
    found
}

/// `SCOPE: PATH` for the top level and for each kind.
fn fields_of_schema() -> BTreeSet<String> {
    let root = schema::of_spec();
    let top = paths(&root, &root).into_iter().filter(|path| !path.starts_with("services."));
    let mut fields: BTreeSet<String> = top.map(|path| format!("{PLATFORM}: {path}")).collect();
    for (kind, schema) in root["definitions"].as_object().unwrap() {
        if schema["properties"]["kind"]["const"] == **kind {
            fields.extend(paths(&root, schema).iter().map(|path| format!("{kind}: {path}")));
        }
    }
    fields
}

#[test]
fn every_spec_field_has_exactly_one_entry() {
    let fields = fields_of_schema();
    let kinds = Vec::from_iter(fields.iter().filter_map(|field| field.strip_suffix(": kind")));
    let (mut missing, mut unknown, mut repeated) = (fields.clone(), Vec::new(), Vec::new());
    for row in TABLE {
        assert!((BASE_FORMAT..=STATE_FORMAT).contains(&row.format), "add the format to `HISTORY`: {row:?}");
        let scopes = BTreeSet::from_iter(row.fields.iter().flat_map(|(scopes, _)| scopes.split(' ')));
        for scope in scopes {
            let owners = if scope == SERVICE { kinds.clone() } else { vec![scope] };
            for path in row.paths(scope) {
                for field in owners.iter().map(|owner| format!("{owner}: {path}")) {
                    if !fields.contains(&field) {
                        unknown.push(field);
                    } else if row.values.is_none() && !missing.remove(&field) {
                        repeated.push(field);
                    }
                }
            }
        }
    }
    assert!(
        missing.is_empty() && unknown.is_empty() && repeated.is_empty(),
        "common/model/src/capabilities/table.rs must say which state format and agent feature each field needs\n\
         without an entry: {missing:#?}\nnot in the spec: {unknown:#?}\nlisted twice: {repeated:#?}"
    );
}

#[test]
fn a_field_is_refused_until_the_state_has_its_format() {
    let app = |fields: &str| format!("services: {{ it: {{ kind: app, image: 'a:1', {fields} }} }}");
    let service = |fields: &str| format!("services: {{ it: {{ {fields} }} }}");
    let notify = "secrets: { url: { external: true } }\nnotify: { ops: { kind: webhook, secret: url } }";
    let sticky = "routes: [{ host: a.test, port: 80 }, { host: b.test, port: 80, sticky: true }]";
    let strategy = "routes: [{ host: a.test, port: 80 }], update: { strategy: rolling }";
    for (body, format, path) in [
        (notify.to_owned(), FORMAT_4, "notify"),
        (app("auto_repair: false"), FORMAT_4, "services.it.auto_repair"),
        (app(sticky), FORMAT_4, "services.it.routes"),
        (app("volumes: ['a:/a'], standby: { every: 10s }"), FORMAT_4, "services.it.standby"),
        (app("volumes: ['a:/a'], standby: { every: 9s }"), FORMAT_5, "services.it.standby.every"),
        (
            service("kind: postgres, pool: { ignore_parameters: [a] }"),
            FORMAT_4,
            "services.it.pool.ignore_parameters",
        ),
        (service("kind: postgres, egress: true"), FORMAT_5, "services.it.egress"),
        (service("kind: mariadb, query_statistics: false"), FORMAT_5, "services.it.query_statistics"),
        (service("kind: gateway, ipv6: false"), FORMAT_5, "services.it.ipv6"),
        (app(strategy), FORMAT_5, "services.it.update.strategy"),
        (app("resources: { disk: 1GiB }"), FORMAT_6, "services.it.resources.disk"),
        (service("kind: loki, auto_repair: false"), FORMAT_4, "services.it.auto_repair"),
    ] {
        let yaml = format!("muster: 1\nplatform: demo\n{body}\n");
        let options = |format| Options { format, ..Options::default() };
        let parsed = crate::spec::spec_file::parse_with(&yaml, &options(format)).unwrap();
        let from_file = validate::validate_spec_with(&yaml, &options(format - 1)).unwrap_err();
        let from_command = validate::check(parsed, &options(format - 1)).unwrap_err();
        assert_eq!(from_file[0].path, path);
        assert_eq!([&from_file[0].help, &from_command[0].help], ["run `muster upgrade` first"; 2]);
    }
}

#[test]
fn a_field_that_is_switched_on_needs_the_feature_of_its_row() {
    let mut host = World::new(1).state.hosts.into_values().next().unwrap();
    let facts = Arc::make_mut(&mut host.facts);
    (facts.agent_version, facts.features) = ("0.2.0".to_owned(), vec![OPTIONS_FEATURE.to_owned()]);
    for (field, value, is_ignored) in [
        ("init", json!(true), false),
        ("egress", json!(true), true),
        ("egress", json!(false), false),
        ("host_mounts", json!([{ "name": "logs", "path": "/logs" }]), true),
        ("host_mounts", json!([]), false),
    ] {
        let service = serde_json::from_value(json!({ "kind": "app", field: value })).unwrap();
        assert_eq!(ignores_a_field(&host, &service), is_ignored, "{service:?}");
    }
}
