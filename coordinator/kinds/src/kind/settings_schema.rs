//! Derives a kind's JSON schema by recording what its settings parser reads, so that the two cannot differ.

use std::collections::BTreeSet;

pub use muster_spec::schema_of;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::settings::Fields;

/// The schema of one mapping, collected while its reader runs.
#[derive(Debug, Default)]
pub struct MappingSchema {
    properties: Map<String, Value>,
    required: BTreeSet<&'static str>,
    /// A field that is required unless a second one is written.
    pub required_unless: Option<(&'static str, &'static str)>,
}

impl MappingSchema {
    /// Adds a field of this type.
    pub fn value<T: JsonSchema>(&mut self, key: &str, help: &str) {
        self.field(key, schema_of::<T>(), help);
    }

    /// Adds a field with this schema.
    pub fn field(&mut self, key: &str, mut schema: Value, help: &str) {
        // The schema `true`, which allows any value, cannot have a description.
        if let Some(schema) = schema.as_object_mut() {
            schema.insert("description".to_owned(), json!(help));
        }
        self.properties.insert(key.to_owned(), schema);
    }

    /// Sets the bounds of a numeric field that was already added.
    pub fn bounds(&mut self, key: &str, least: u64, most: u64) {
        if let Some(schema) = self.properties.get_mut(key).and_then(Value::as_object_mut) {
            schema.insert("minimum".to_owned(), json!(least));
            schema.insert("maximum".to_owned(), json!(most));
        }
    }

    /// A mapping that was noted may also be a number.
    pub fn also_integer(&mut self, key: &str) {
        if let Some(schema) = self.properties.get_mut(key) {
            schema["type"] = json!(["object", "integer"]);
        }
    }

    /// A mapping that may also be `true` or `false`.
    pub fn also_boolean(&mut self, key: &str) {
        if let Some(schema) = self.properties.get_mut(key) {
            schema["type"] = json!(["object", "boolean"]);
        }
    }

    pub fn require(&mut self, key: &'static str) {
        self.required.insert(key);
    }

    /// The mapping's schema.
    pub fn into_schema(self) -> Value {
        let mut schema =
            json!({ "type": "object", "properties": self.properties, "additionalProperties": false });
        if !self.required.is_empty() {
            schema["required"] = json!(self.required);
        }
        if let Some((key, other)) = self.required_unless {
            schema["if"] = json!({ "required": [other] });
            schema["else"] = json!({ "required": [key] });
        }
        schema
    }

    /// Merges two schemas into one that allows what either allows.
    fn widen(&mut self, other: Self) {
        self.required = self.required.intersection(&other.required).copied().collect();
        for (key, new) in other.properties {
            let Some(present) = self.properties.get_mut(&key) else {
                self.properties.insert(key, new);
                continue;
            };
            let number = |schema: &Value, bound: &str| schema[bound].as_u64();
            if let (Some(a), Some(b)) = (number(present, "minimum"), number(&new, "minimum")) {
                present["minimum"] = json!(a.min(b));
            }
            if let (Some(a), Some(b)) = (number(present, "maximum"), number(&new, "maximum")) {
                if a != b {
                    present["description"] = json!("a whole number; its range depends on other fields");
                }
                present["maximum"] = json!(a.max(b));
            }
        }
    }
}

/// The schema of a kind's settings, from its reader.
///
/// The fields that a reader requests can depend on the values, so it runs with no settings, with each value of each
/// enumeration, and with the largest numbers. The result is their union, and so is never stricter than the reader.
pub fn describe(read: impl Fn(&mut Fields<'_>)) -> Value {
    let run = |map: Map<String, Value>| {
        let mut fields = Fields::describing(&map);
        read(&mut fields);
        fields.into_notes()
    };
    let mut notes = run(Map::new());
    let mut others = Vec::new();
    let mut largest = Map::new();
    for (key, schema) in &notes.properties {
        others.extend(choices(schema).into_iter().map(|value| Map::from_iter([(key.clone(), value)])));
        largest.extend(schema.get("maximum").map(|most| (key.clone(), most.clone())));
    }
    others.push(largest);
    for map in others {
        notes.widen(run(map));
    }
    notes.into_schema()
}

/// The values of an enumeration.
fn choices(schema: &Value) -> Vec<Value> {
    let plain = schema["enum"].as_array().into_iter().flatten().cloned();
    let told = schema["oneOf"].as_array().into_iter().flatten();
    plain.chain(told.flat_map(|one| one["const"].as_str().map(Value::from))).collect()
}

/// A placeholder value, so that a reader continues past a required field.
pub fn sample<T: DeserializeOwned + JsonSchema>() -> Option<T> {
    let plain = [json!("a"), json!(1), json!(true), json!([]), json!({}), json!("1s")];
    let candidates = choices(&schema_of::<T>()).into_iter().chain(plain);
    candidates.into_iter().find_map(|value| serde_json::from_value(value).ok())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::ALL;
    use crate::golden::problems;

    #[test]
    fn a_field_is_described_by_its_type_and_its_help() {
        let schema = describe(|fields| drop(fields.get::<String>("image", "write name:tag")));
        let image = json!({ "type": "string", "description": "write name:tag" });
        assert_eq!(schema["properties"], json!({ "image": image }));
    }

    #[test]
    fn names_of_rusts_types_are_nowhere_in_a_schema() {
        let schema = schema_of::<BTreeMap<String, Vec<u16>>>().to_string();
        assert!(schema.contains("integer") && !schema.contains("uint16"), "{schema}");
    }

    #[test]
    fn a_kind_has_a_schema_if_a_file_may_have_services_of_it() {
        for kind in ALL {
            let problems = problems(&format!(r#"{{"kind":"{}"}}"#, kind.name()), &[]);
            let only_a_part = problems.iter().any(|problem| problem.path == "kind");
            assert_eq!(kind.configurable().is_none(), only_a_part, "{}", kind.name());
        }
    }
}
