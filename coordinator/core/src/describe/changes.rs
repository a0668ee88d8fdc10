//! The differences between two versions of a service's settings, with secret values hidden.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use muster_model::view::ChangeView;
use serde_json::{Map, Value, json};

use crate::kinds;
use crate::model::program;
use crate::state::State;

/// One line per changed field of a service; `+/-` if its members, or its children's, get new containers.
pub fn fields(
    after: &State,
    name: &Name,
    old: &ServiceSpec,
    new: &ServiceSpec,
    changes: &mut Vec<ChangeView>,
) {
    let family: Vec<&Name> = after.family(name).map(|(name, _)| name).collect();
    let recreated = after.members.values().any(|m| m.pending.is_some() && family.contains(&&m.slot.service));
    let mark = if recreated { "+/-" } else { "~" };
    let secrets: Vec<String> = [old, new].into_iter().flat_map(hidden_values).collect();
    let (old, new) = (shown(old), shown(new));
    differences((mark, &secrets), &format!("service {name}: "), &old, &new, changes);
}

/// One line per value that differs, as deep as both sides are mappings.
pub fn differences(
    (mark, secrets): (&str, &[String]),
    path: &str,
    old: &serde_json::Map<String, Value>,
    new: &serde_json::Map<String, Value>,
    changes: &mut Vec<ChangeView>,
) {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for key in keys {
        match (old.get(key), new.get(key)) {
            (before, now) if before == now => {}
            (Some(Value::Object(before)), Some(Value::Object(now))) => {
                differences((mark, secrets), &format!("{path}{key}."), before, now, changes);
            }
            (before, now) => {
                let shown = |value: &Value| words(&without(value, secrets));
                changes.push(change(mark, format!("{path}{key}"), before.map(shown), now.map(shown)));
            }
        }
    }
}

/// The values in a service's settings that a plan must not show.
pub fn hidden_values(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let kind = kinds::kind(spec.kind.as_str()).and_then(|kind| kind.configurable());
    kind.map(|kind| kind.literal_secrets(spec)).into_iter().flatten().map(|(_, value)| value)
}

/// A value in which these strings are hidden.
pub fn without(value: &Value, secrets: &[String]) -> Value {
    match value {
        Value::String(text) if secrets.contains(text) => "(hidden)".into(),
        Value::Array(items) => items.iter().map(|item| without(item, secrets)).collect(),
        Value::Object(map) => map.iter().map(|(key, item)| (key.clone(), without(item, secrets))).collect(),
        other => other.clone(),
    }
}

/// A value as an operator writes it in the file, on one line.
pub fn words(value: &Value) -> String {
    match value {
        Value::String(text) if is_plain(text) => text.clone(),
        Value::Array(items) => format!("[{}]", items.iter().map(words).collect::<Vec<_>>().join(", ")),
        Value::Object(map) => {
            let pairs: Vec<String> =
                map.iter().map(|(key, value)| format!("{key}: {}", words(value))).collect();
            format!("{{ {} }}", pairs.join(", "))
        }
        other => other.to_string(),
    }
}

/// Text that needs no quotes in YAML, also between brackets.
fn is_plain(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@+".contains(c);
    text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/')
        && text.chars().all(plain)
        && !text.ends_with(':')
        && !["true", "false", "yes", "no", "on", "off", "null"].contains(&text.to_ascii_lowercase().as_str())
        && text.parse::<f64>().is_err()
}

pub fn change(mark: &str, what: String, from: Option<String>, to: Option<String>) -> ChangeView {
    ChangeView { mark: mark.to_owned(), what, from, to }
}

pub fn text<T: serde::Serialize>(value: &T) -> Option<String> {
    serde_json::to_value(value).ok().as_ref().map(words)
}

/// A service's fields as a plan compares and shows them. For a catalog service, these are what the operator wrote, what
/// the manifest made of it, and what it reads of other services; never the manifest's text.
pub fn shown(spec: &ServiceSpec) -> Map<String, Value> {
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
