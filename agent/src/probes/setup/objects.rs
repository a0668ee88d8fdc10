//! Compares and merges JSON objects, and fills in their secrets and ids.

use serde_json::{Map, Value};

use super::Saved;
use super::api::encode;
use crate::container::secrets::{SecretMap, fill_in};

/// Whether `present` has every field of `wanted`. Lists are compared without their order, and a field that is absent
/// counts as empty, because servers store both that way.
pub fn covers(present: &Value, wanted: &Value) -> bool {
    match (present, wanted) {
        (_, Value::Object(wanted)) => wanted.iter().all(|(key, value)| covers(&present[key], value)),
        (Value::Array(present), Value::Array(wanted)) => {
            wanted.iter().all(|one| present.iter().any(|other| covers(other, one)))
                && present.iter().all(|other| wanted.iter().any(|one| covers(other, one)))
        }
        (Value::Null, Value::Array(wanted)) => wanted.is_empty(),
        (Value::Null, Value::String(wanted)) => wanted.is_empty(),
        _ => present == wanted,
    }
}

/// Sets the fields of `wanted` in `present`, at any depth, and keeps the others.
pub fn merge(present: &mut Value, wanted: &Value) {
    match (present, wanted) {
        (Value::Object(present), Value::Object(wanted)) => {
            for (key, value) in wanted {
                merge(present.entry(key).or_insert(Value::Null), value);
            }
        }
        (present, _) => *present = wanted.clone(),
    }
}

/// Replaces `${secret:NAME}` in strings, and `{"$id": NAME}`.
pub fn resolve(value: &Value, saved: &Saved, secrets: &SecretMap) -> Result<Value, String> {
    let each = |value| resolve(value, saved, secrets);
    Ok(match value {
        Value::String(text) => with_secrets(text, secrets)?.into(),
        Value::Array(list) => list.iter().map(each).collect::<Result<_, _>>()?,
        Value::Object(map) => match map.get("$id").and_then(Value::as_str) {
            Some(name) => saved.get(name).ok_or_else(|| format!("no step saves `{name}`"))?.as_str().into(),
            None => {
                let fields = map.iter().map(|(key, value)| Ok((key.clone(), each(value)?)));
                fields.collect::<Result<Map<_, _>, String>>()?.into()
            }
        },
        other => other.clone(),
    })
}

/// The id that `{id}` or `{NAME}` stands for; any other word as it is.
pub fn fill_word(word: &str, saved: &Saved, own_id: Option<&str>) -> Result<String, String> {
    let Some(name) = word.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) else {
        return Ok(word.to_owned());
    };
    let id = if name == "id" { own_id } else { saved.get(name).map(String::as_str) };
    id.map(str::to_owned).ok_or_else(|| format!("`{word}` has no value"))
}

/// A path with the ids that it names.
pub fn fill_path(template: &str, saved: &Saved, own_id: Option<&str>) -> Result<String, String> {
    let segment = |word: &str| {
        fill_word(word, saved, own_id).map(|text| if word.starts_with('{') { encode(&text) } else { text })
    };
    Ok(template.split('/').map(segment).collect::<Result<Vec<_>, String>>()?.join("/"))
}

pub fn with_secrets(text: &str, secrets: &SecretMap) -> Result<String, String> {
    let filled = fill_in(text, secrets).map_err(|name| format!("secret {name} has no value"))?;
    String::from_utf8(filled.expose().clone()).map_err(|_| "a secret is not valid UTF-8".to_owned())
}
