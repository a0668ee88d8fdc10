//! Shrinks a JSON schema by moving its repeated subschemas into `definitions`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// A shorter subschema is easier to read in place.
const BYTES_MIN: usize = 100;

/// Accepts the same documents as before.
pub fn share_repeated(schema: &mut Value) {
    let mut sharing = Sharing::default();
    sharing.count(schema);
    sharing.replace(schema, "spec");
    for (name, definition) in sharing.definitions {
        schema["definitions"][name] = definition;
    }
}

#[derive(Default)]
struct Sharing {
    /// By the text of a subschema. Those inside a repeated one are counted once.
    uses: BTreeMap<String, usize>,
    names: BTreeMap<String, String>,
    definitions: Map<String, Value>,
}

impl Sharing {
    fn count(&mut self, schema: &mut Value) {
        let uses = self.uses.entry(schema.to_string()).or_default();
        *uses += 1;
        if *uses == 1 {
            subschemas(schema).into_iter().for_each(|(_, inner)| self.count(inner));
        }
    }

    /// A definition is named after the first field that uses it.
    fn replace(&mut self, schema: &mut Value, field: &str) {
        let text = schema.to_string();
        if !self.names.contains_key(&text) {
            for (name, inner) in subschemas(schema) {
                self.replace(inner, name.unwrap_or(field));
            }
            if text.len() < BYTES_MIN || self.uses[&text] == 1 {
                return;
            }
            let prefix = format!("{field}.");
            let number = self.definitions.keys().filter(|name| name.starts_with(&prefix)).count() + 1;
            let name = format!("{prefix}{number}");
            self.definitions.insert(name.clone(), schema.take());
            self.names.insert(text.clone(), name);
        }
        *schema = json!({ "$ref": format!("#/definitions/{}", self.names[&text]) });
    }
}

/// The direct subschemas, each with the field that it describes. Values such as `default` and `enum` are not schemas.
fn subschemas(schema: &mut Value) -> Vec<(Option<&str>, &mut Value)> {
    let mut found = Vec::new();
    for (keyword, value) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), value) {
            ("properties" | "definitions", Value::Object(fields)) => {
                found.extend(fields.iter_mut().map(|(name, inner)| (Some(name.as_str()), inner)));
            }
            ("allOf" | "anyOf" | "oneOf" | "items", Value::Array(list)) => {
                found.extend(list.iter_mut().map(|inner| (None, inner)));
            }
            ("additionalProperties" | "items" | "propertyNames", inner) => found.push((None, inner)),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_repeated_schemas_are_shared() {
        let (long, short) = (json!({ "description": "x".repeat(BYTES_MIN) }), json!({ "type": "string" }));
        let with = |used: &Value| json!({ "properties": { "a": used, "b": { "items": used, "default": long }, "c": short, "d": short } });
        let (mut schema, mut expected) = (with(&long), with(&json!({ "$ref": "#/definitions/a.1" })));
        expected["definitions"] = json!({ "a.1": long });
        share_repeated(&mut schema);
        assert_eq!(schema, expected);
    }
}
