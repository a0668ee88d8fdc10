//! Generates JSON schemas, and answers questions about them.

use muster_model::spec::{Size, Span};
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// The schema of a type, without references.
#[must_use]
pub fn schema_of<T: JsonSchema>() -> Value {
    let mut generator =
        SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true).into_generator();
    let mut schema = generator.subschema_for::<T>().to_value();
    drop_formats(&mut schema);
    schema
}

/// Formats such as `uint16` are Rust's and tell an editor nothing.
fn drop_formats(schema: &mut Value) {
    match schema {
        Value::Object(map) => {
            map.retain(|key, value| key != "format" || !value.is_string());
            map.values_mut().for_each(drop_formats);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_formats),
        _ => {}
    }
}

/// One of the alternatives that a schema allows.
#[derive(Clone, Copy)]
pub(super) struct Form<'a>(pub(super) &'a Value);

/// The alternatives of a schema.
pub(super) fn forms(schema: &Value) -> Vec<Form<'_>> {
    match schema["anyOf"].as_array().or_else(|| schema["oneOf"].as_array()) {
        Some(alternatives) => alternatives.iter().flat_map(forms).collect(),
        None => vec![Form(schema)],
    }
}

/// Whether an alternative of the schema names this JSON type.
pub(super) fn allows(schema: &Value, json_type: &str) -> bool {
    forms(schema).iter().any(|form| form.is(json_type))
}

impl<'a> Form<'a> {
    /// Whether it names this JSON type.
    pub(super) fn is(self, json_type: &str) -> bool {
        match &self.0["type"] {
            Value::Array(types) => types.iter().any(|one| one == json_type),
            Value::Null => json_type == "string" && self.choices().next().is_some(),
            one => one == json_type,
        }
    }

    /// Whether it allows any value.
    pub(super) fn is_open(self) -> bool {
        ["type", "enum", "const"].iter().all(|keyword| self.0.get(keyword).is_none())
    }

    /// The values of an enumeration.
    pub(super) fn choices(self) -> impl Iterator<Item = &'a str> {
        let listed = self.0["enum"].as_array().into_iter().flatten();
        listed.chain(self.0.get("const")).filter_map(Value::as_str)
    }

    /// For a size or a duration, the function that gives its canonical spelling.
    pub(super) fn unit(self) -> Option<fn(&str) -> Option<String>> {
        match self.0["pattern"].as_str()? {
            Size::PATTERN => Some(Size::canonical),
            Span::PATTERN => Some(Span::canonical),
            _ => None,
        }
    }

    /// Whether it is a mapping with fixed fields, and not one with the operator's own keys.
    pub(super) fn has_fields(self) -> bool {
        self.0.get("properties").is_some()
    }

    pub(super) fn field(self, key: &str) -> Option<&'a Value> {
        self.0["properties"].get(key)
    }

    pub(super) fn required(self) -> impl Iterator<Item = &'a str> {
        self.0["required"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    /// The only required field, whose value may be written in place of the whole mapping.
    pub(super) fn main_field(self) -> Option<(&'a str, &'a Value)> {
        let mut required = self.required();
        let key = required.next().filter(|_| required.next().is_none())?;
        Some((key, self.field(key)?))
    }

    /// The schema of the values in a mapping with the operator's own keys.
    pub(super) fn values(self) -> Option<&'a Value> {
        let by_pattern =
            self.0["patternProperties"].as_object().and_then(|patterns| patterns.values().next());
        by_pattern.or_else(|| self.0.get("additionalProperties")).filter(|_| !self.has_fields())
    }

    /// Whether it is a mapping of names to scalars, which may be written as a list of `NAME=value`.
    pub(super) fn takes_pairs(self) -> bool {
        self.values().is_some_and(|values| *values == true || allows(values, "string"))
    }
}
