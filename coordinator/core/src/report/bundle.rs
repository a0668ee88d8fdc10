//! The coordinator's part of `muster doctor --bundle`, and what is removed from it.

use std::collections::BTreeSet;

use muster_model::view::PlatformView;
use serde_json::{Map, Value, json};

use crate::model::program;
use crate::report::readiness;
use crate::state::State;
use crate::status::view;

const HIDDEN: &str = "(hidden)";
/// A shorter value would match ordinary words.
const SECRET_LEN_MIN: usize = 6;
/// The fields of a service whose values are included. Any other can hold a literal secret.
const SHOWN: &str = "auto_repair corrections defaults failover flavour image kind members metrics mode networks place replicas \
                     resources standby survive tls update uses version volumes";
/// The fields whose values a program may repeat in an error message.
const PASSED: [&str; 3] = ["env", "files", "command"];

/// The documents by name. `secrets` are the values of all stored secrets.
#[must_use]
pub fn documents(state: &State, status: &PlatformView, secrets: &[&str]) -> Value {
    let written = state.spec().into_iter().flat_map(|spec| &spec.services);
    let written = Vec::from_iter(written.map(|(name, spec)| (name, program::written(spec))));
    let services = written.iter().map(|(name, fields)| (name.to_string(), outline(fields)));
    let mut all = json!({
        "status": status,
        "findings": readiness::findings(state, status),
        "events": Vec::from_iter(view::events(state, 0)),
        "operations": view::operations(state, true),
        "services": Map::from_iter(services),
    });
    let passed = written.iter().flat_map(|(_, fields)| PASSED.iter().filter_map(|key| fields.get(*key)));
    let literal = passed.flat_map(strings).filter(|text| !is_public(state, text));
    let lines = secrets.iter().copied().chain(literal).flat_map(str::lines).map(str::trim);
    let mut hidden =
        Vec::from_iter(lines.filter(|line| line.len() >= SECRET_LEN_MIN).collect::<BTreeSet<_>>());
    // One value can contain another.
    hidden.sort_by_key(|text| std::cmp::Reverse(text.len()));
    scrub(&mut all, &hidden);
    all
}

fn is_public(state: &State, text: &str) -> bool {
    state.services.iter().any(|(name, row)| name.as_str() == text || row.spec.kind.as_str() == text)
}

fn outline(fields: &Map<String, Value>) -> Value {
    let is_shown = |key: &str| SHOWN.split_whitespace().any(|shown| shown == key);
    fields
        .iter()
        .map(|(key, value)| (key.clone(), if is_shown(key) { value.clone() } else { HIDDEN.into() }))
        .collect()
}

fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        other => Vec::from_iter(other.as_str()),
    }
}

fn scrub(value: &mut Value, hidden: &[&str]) {
    match value {
        Value::String(text) => {
            for secret in hidden {
                if text.contains(secret) {
                    *text = text.replace(secret, HIDDEN);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| scrub(item, hidden)),
        Value::Object(fields) => {
            // A `Failure`: a container can print any secret in any encoding, and the data of its users.
            if fields.contains_key("cause") {
                fields.remove("log");
            }
            fields.values_mut().for_each(|field| scrub(field, hidden));
        }
        _ => {}
    }
}
