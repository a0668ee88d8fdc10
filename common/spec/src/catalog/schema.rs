//! The subset of JSON Schema in which a manifest describes its settings, and the validation of values against it.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::{Size, Span};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Number, Value, json};

use super::COMMON_FIELDS;
use super::manifest::{Check, require};
use crate::foreign::{field_hint, meant_for};
use crate::limits::DIAGNOSTICS_MAX;
use crate::suggest::nearest;

/// Longest string unless `maxLength` says otherwise, in characters.
const TEXT_MAX: usize = 32 * 1024;
/// Longest list unless `maxItems` says otherwise.
const ITEMS_MAX: usize = 1_000;

/// The values that a setting can have. The empty schema allows all.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct Schema {
    /// The allowed types; empty to allow any.
    #[serde(rename = "type", deserialize_with = "one_or_more")]
    pub types: Vec<Type>,
    /// For users.
    pub description: String,
    /// The value of a field that is not written.
    pub default: Option<Value>,
    /// The only allowed values.
    #[serde(rename = "enum")]
    pub choices: Vec<Value>,
    /// The form of a string.
    pub format: Option<Format>,
    pub(super) minimum: Option<Number>,
    pub(super) maximum: Option<Number>,
    pub(super) min_length: Option<usize>,
    pub(super) max_length: Option<usize>,
    pub(super) min_items: Option<usize>,
    pub(super) max_items: Option<usize>,
    /// The items of a list.
    pub items: Option<Box<Self>>,
    /// The fields of a mapping.
    pub properties: BTreeMap<String, Self>,
    /// The fields that must be written.
    pub required: Vec<String>,
    #[serde(deserialize_with = "schema_or_flag")]
    pub(super) additional_properties: Option<Box<Self>>,
    /// Alternatives.
    pub any_of: Vec<Self>,
}

/// A JSON type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Type {
    String,
    Integer,
    Number,
    Boolean,
    Array,
    Object,
}

/// The form of a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Hostname,
    Name,
    Url,
    Email,
    Size,
    Duration,
    /// The name of a declared secret.
    Secret,
}

/// An invalid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// The path of its field.
    pub path: String,
    pub message: String,
    /// What to write instead.
    pub help: String,
}

fn one_or_more<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Type>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let list = if value.is_array() { value } else { json!([value]) };
    Vec::deserialize(list).map_err(serde::de::Error::custom)
}

fn schema_or_flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<Schema>>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::Bool(allowed) => Ok(allowed.then(Box::default)),
        schema => Box::deserialize(schema).map(Some).map_err(serde::de::Error::custom),
    }
}

impl Type {
    fn has(self, value: &Value) -> bool {
        match self {
            Self::String => value.is_string(),
            Self::Integer => value.is_i64() || value.is_u64(),
            Self::Number => value.is_number(),
            Self::Boolean => value.is_boolean(),
            Self::Array => value.is_array(),
            Self::Object => value.is_object(),
        }
    }

    const fn title(self) -> &'static str {
        match self {
            Self::String => "a string",
            Self::Integer => "a whole number",
            Self::Number => "a number",
            Self::Boolean => "true or false",
            Self::Array => "a list",
            Self::Object => "a mapping",
        }
    }
}

impl Format {
    fn allows(self, text: &str) -> bool {
        let is_label = |label: &str| {
            let is_plain = label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
            is_plain && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
        };
        let is_host = |host: &str| host.len() <= 253 && host.split('.').all(is_label);
        let is_word =
            text.len() <= 2_048 && text.chars().all(|c| c.is_ascii_graphic() && !"\"<>\\".contains(c));
        match self {
            Self::Hostname => is_host(text),
            Self::Name | Self::Secret => Name::new(text).is_ok(),
            Self::Url => {
                let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
                is_word
                    && rest.is_some_and(|rest| rest.starts_with(|c: char| c.is_alphanumeric() || c == '['))
            }
            Self::Email => {
                let parts = text.split_once('@');
                is_word && parts.is_some_and(|(user, host)| !user.is_empty() && is_host(&host.to_lowercase()))
            }
            Self::Size => text.parse::<Size>().is_ok(),
            Self::Duration => text.parse::<Span>().is_ok(),
        }
    }

    /// What it is called, and how it is written.
    const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Hostname => {
                ("host name", "write it in lower case, without scheme or port: app.example.com")
            }
            Self::Name => ("name", "use lower-case letters, digits and `-`, starting with a letter"),
            Self::Url => ("URL", "write an address that starts with http:// or https://"),
            Self::Email => ("e-mail address", "write an address such as ops@example.com"),
            Self::Size => ("size", "write a size, for example 512MiB"),
            Self::Duration => ("duration", "write a duration, for example 30s or 7d"),
            Self::Secret => ("secret name", "write the name of an entry in the top-level `secrets`"),
        }
    }
}

fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

impl Schema {
    /// The errors in a value; `path` is its own path.
    #[must_use]
    pub fn check(&self, value: &Value, path: &str) -> Vec<Mistake> {
        if let Some((message, help)) = self.shallow_problem(value) {
            return vec![Mistake { path: path.to_owned(), message, help }];
        }
        if let Some(alternative) = self.alternative(value) {
            return alternative.check(value, path);
        }
        let mut found = match value {
            Value::Object(map) if self.is_mapping() => self.check_fields(map, path),
            _ => Vec::new(),
        };
        for (key, schema, item) in self.below(value) {
            found.extend(schema.check(item, &join(path, &key)));
        }
        found.truncate(DIAGNOSTICS_MAX);
        found
    }

    fn is_mapping(&self) -> bool {
        self.types.contains(&Type::Object) || !self.properties.is_empty()
    }

    fn has_type_of(&self, value: &Value) -> bool {
        let is_allowed = self.types.is_empty() || self.types.iter().any(|one| one.has(value));
        is_allowed && (self.any_of.is_empty() || self.any_of.iter().any(|one| one.has_type_of(value)))
    }

    /// The alternative that a value fits best.
    fn alternative(&self, value: &Value) -> Option<&Self> {
        self.any_of.iter().filter(|one| one.has_type_of(value)).min_by_key(|one| one.check(value, "").len())
    }

    fn field(&self, key: &str) -> Option<&Self> {
        self.properties.get(key).or(self.additional_properties.as_deref())
    }

    /// The items or fields of a value that have a schema.
    fn below<'a>(&'a self, value: &'a Value) -> Vec<(String, &'a Self, &'a Value)> {
        match (value, self.items.as_deref()) {
            (Value::Array(items), Some(schema)) => {
                items.iter().enumerate().map(|(index, item)| (index.to_string(), schema, item)).collect()
            }
            (Value::Object(map), _) => {
                map.iter().filter_map(|(key, item)| Some((key.clone(), self.field(key)?, item))).collect()
            }
            _ => Vec::new(),
        }
    }

    /// What is wrong with the value itself, and the hint.
    fn shallow_problem(&self, value: &Value) -> Option<(String, String)> {
        if !self.choices.is_empty() && !self.choices.contains(value) {
            let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let choices: Vec<String> = self.choices.iter().map(word).collect();
            let help = match nearest(&word(value), choices.iter().map(String::as_str)) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("use one of: {}", choices.join(", ")),
            };
            return Some((format!("`{}` is not allowed", word(value).escape_debug()), help));
        }
        if !self.has_type_of(value) {
            let types = self.types.iter().chain(self.any_of.iter().flat_map(|one| &one.types));
            let mut titles: Vec<&str> = types.map(|one| one.title()).collect();
            titles.dedup();
            return Some((format!("expected {}", titles.join(" or ")), self.help()));
        }
        let count = |count: usize, unit: &str, least: Option<usize>, most: usize| {
            let least = least.unwrap_or(0);
            (!(least..=most).contains(&count)).then(|| {
                (format!("{count} {unit} are out of range"), format!("write {least} to {most} {unit}"))
            })
        };
        match value {
            Value::String(text) => match self.format.filter(|format| !format.allows(text)).map(Format::words)
            {
                Some((what, help)) => Some((format!("invalid {what}"), help.to_owned())),
                None => count(
                    text.chars().count(),
                    "characters",
                    self.min_length,
                    self.max_length.unwrap_or(TEXT_MAX),
                ),
            },
            Value::Array(items) => {
                count(items.len(), "items", self.min_items, self.max_items.unwrap_or(ITEMS_MAX))
            }
            Value::Number(number) => {
                let low = self.minimum.as_ref().filter(|least| number.as_f64() < least.as_f64());
                let high = self.maximum.as_ref().filter(|most| number.as_f64() > most.as_f64());
                let help = low.map(|least| format!("write at least {least}"));
                let help = help.or_else(|| high.map(|most| format!("write at most {most}")))?;
                Some((format!("{number} is out of range"), help))
            }
            _ => None,
        }
    }

    fn help(&self) -> String {
        match self.format {
            Some(format) => format.words().1.to_owned(),
            None if !self.properties.is_empty() => {
                format!("known fields: {}", Vec::from_iter(self.properties.keys().cloned()).join(", "))
            }
            None if !self.description.is_empty() => self.description.trim_end().to_owned(),
            None => "`muster catalog show` describes the settings".to_owned(),
        }
    }

    fn check_fields(&self, map: &Map<String, Value>, path: &str) -> Vec<Mistake> {
        let mut known: Vec<&str> = self.properties.keys().map(String::as_str).collect();
        known.extend(COMMON_FIELDS.into_iter().filter(|_| path.is_empty()));
        let unknown: Vec<&String> =
            map.keys().filter(|key| self.field(key).is_none()).take(DIAGNOSTICS_MAX).collect();
        let mut found = Vec::new();
        for key in &unknown {
            let help = nearest(key, known.iter().copied()).map(|near| format!("did you mean `{near}`?"));
            let help = help.or_else(|| field_hint(key, &known));
            let help = help.unwrap_or_else(|| format!("known fields: {}", known.join(", ")));
            found.push(Mistake { path: join(path, key), message: format!("unknown field `{key}`"), help });
        }
        for key in self.required.iter().filter(|key| !map.contains_key(*key)) {
            if unknown.iter().all(|written| meant_for(written, key).is_none()) {
                let help = self.field(key).unwrap_or(self).help();
                found.push(Mistake { path: join(path, key), message: format!("`{key}` is missing"), help });
            }
        }
        found
    }

    /// A valid value with the defaults of all fields that it lacks.
    #[must_use]
    pub fn with_defaults(&self, value: &Value) -> Value {
        if let Some(alternative) = self.alternative(value) {
            return alternative.with_defaults(value);
        }
        match (value, &self.items) {
            (Value::Array(items), Some(schema)) => {
                items.iter().map(|item| schema.with_defaults(item)).collect()
            }
            (Value::Object(map), _) => {
                let defaults =
                    self.properties.iter().filter_map(|(key, field)| Some((key, field.default.as_ref()?)));
                let all: BTreeMap<&String, &Value> = defaults.chain(map).collect();
                let fill = |(key, item): (&String, &Value)| {
                    (
                        key.clone(),
                        self.field(key).map_or_else(|| item.clone(), |field| field.with_defaults(item)),
                    )
                };
                all.into_iter().map(fill).collect()
            }
            _ => value.clone(),
        }
    }

    /// The declared secrets that a valid value names, each with the path of its field.
    #[must_use]
    pub fn secrets(&self, value: &Value, path: &str) -> Vec<(String, Name)> {
        let schema = self.alternative(value).unwrap_or(self);
        let own = value.as_str().filter(|_| schema.format == Some(Format::Secret));
        let own = own.and_then(|name| Some((path.to_owned(), Name::new(name).ok()?)));
        let below = schema.below(value).into_iter();
        own.into_iter()
            .chain(below.flat_map(|(key, schema, item)| schema.secrets(item, &join(path, &key))))
            .collect()
    }

    /// Standard JSON Schema, for editors and for the conversion of other spellings.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let list = |schemas: &[Self]| schemas.iter().map(Self::to_json).collect::<Value>();
        let fields: Value =
            self.properties.iter().map(|(key, field)| (key.clone(), field.to_json())).collect();
        let others = self.additional_properties.as_ref().map(|schema| schema.to_json());
        let pattern = match self.format {
            Some(Format::Size) => Some(Size::PATTERN),
            Some(Format::Duration) => Some(Span::PATTERN),
            _ => None,
        };
        let mut schema = json!({
            "type": if let [one] = self.types.as_slice() { json!(one) } else { json!(self.types) },
            "description": self.description.trim_end(),
            "enum": self.choices,
            "pattern": pattern,
            "minimum": self.minimum,
            "maximum": self.maximum,
            "maxItems": self.max_items,
            "items": self.items.as_ref().map(|items| items.to_json()),
            "properties": (!self.properties.is_empty()).then_some(fields),
            "required": self.required,
            "additionalProperties": others.or_else(|| self.is_mapping().then_some(Value::Bool(false))),
            "anyOf": list(&self.any_of),
        });
        if let Value::Object(map) = &mut schema {
            map.retain(|_, value| !value.is_null() && *value != "" && *value != json!([]));
            map.extend(self.default.clone().map(|default| ("default".to_owned(), default)));
        }
        schema
    }

    /// Checks the schema at `path` of a manifest.
    pub(super) fn check_itself(&self, path: &str) -> Check {
        for key in &self.required {
            let message = format!("`{key}` is not a field");
            require(self.field(key).is_some(), &join(path, "required"), &message, "add it to `properties`")?;
        }
        let fields = self.properties.iter().map(|(key, field)| (format!("properties.{key}"), field));
        let alternatives = self.any_of.iter().enumerate().map(|(index, one)| (format!("anyOf.{index}"), one));
        let others = [("items", &self.items), ("additionalProperties", &self.additional_properties)];
        let others =
            others.into_iter().filter_map(|(key, schema)| Some((key.to_owned(), schema.as_deref()?)));
        for (key, schema) in fields.chain(alternatives).chain(others) {
            schema.check_itself(&join(path, &key))?;
        }
        let wrong =
            self.default.iter().flat_map(|default| self.check(default, &join(path, "default"))).next();
        wrong.map_or(Ok(()), |Mistake { path, message, help }| Err((path, message, help)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema() -> Schema {
        let receiver = json!({ "anyOf": [
            { "type": "string", "format": "url" },
            { "type": "object", "required": ["to"], "properties": {
                "to": { "type": "string", "format": "email" },
                "password": { "type": "string", "format": "secret" },
                "port": { "type": "integer", "default": 587, "minimum": 1 },
            } },
        ] });
        let properties = json!({
            "host": { "type": "string", "format": "hostname" },
            "mode": { "enum": ["single", "ha"], "default": "single" },
            "realm": { "type": "object", "default": {}, "properties": { "name": { "type": "string", "default": "main" } } },
            "receivers": { "type": "array", "items": receiver, "maxItems": 2 },
            "extra": { "type": "object", "additionalProperties": true },
        });
        Schema::deserialize(json!({ "type": "object", "properties": properties, "required": ["host"] }))
            .unwrap()
    }

    #[test]
    fn each_error_has_its_path_and_a_hint() {
        for (value, path, help) in [
            (json!({}), "host", "app.example.com"),
            (json!({ "hots": "a" }), "hots", "did you mean `host`?"),
            (json!({ "host": "https://a" }), "host", "without scheme"),
            (json!({ "host": "a", "mode": "singel" }), "mode", "did you mean `single`?"),
            (json!({ "host": "a", "realm": [] }), "realm", "known fields: name"),
            (json!({ "host": "a", "receivers": ["ftp://x"] }), "receivers.0", "https://"),
            (
                json!({ "host": "a", "receivers": [{ "to": "a@b", "port": 0 }] }),
                "receivers.0.port",
                "at least 1",
            ),
            (json!({ "host": "a", "receivers": [1, 2, 3] }), "receivers", "0 to 2 items"),
        ] {
            let found = schema().check(&value, "");
            assert!(
                found.len() == 1 && found[0].path == path && found[0].help.contains(help),
                "{value}: {found:?}"
            );
        }
    }

    #[test]
    fn defaults_and_secrets_are_found_at_every_depth() {
        let value =
            json!({ "host": "a", "receivers": [{ "to": "a@b", "password": "smtp" }], "extra": { "x": [1] } });
        assert_eq!(schema().check(&value, ""), []);
        let filled = schema().with_defaults(&value);
        assert_eq!(
            (&filled["mode"], &filled["realm"]["name"], &filled["receivers"][0]["port"]),
            (&json!("single"), &json!("main"), &json!(587))
        );
        assert_eq!(
            schema().secrets(&filled, ""),
            [("receivers.0.password".to_owned(), Name::new("smtp").unwrap())]
        );
    }
}
