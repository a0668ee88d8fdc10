//! Parses a kind's settings field by field, and reports every error with its path and a hint.

use std::borrow::Cow;

use muster_model::spec::Span;
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::Problem;
use super::settings_schema::{self, MappingSchema};

/// The default length limit of a string setting, in bytes.
pub const TEXT_LEN_MAX: usize = 4096;

/// Turns the short form of a list entry into its mapping.
type Expand<'a> = &'a dyn Fn(&Value) -> Result<Map<String, Value>, String>;

/// Reads one mapping of the settings, and collects its errors.
pub struct Fields<'a> {
    at: String,
    map: &'a Map<String, Value>,
    known: Vec<&'static str>,
    problems: Vec<Problem>,
    /// The canonical forms of the values that were abbreviated, by path; outer ones first.
    canonical: Vec<(String, Value)>,
    /// Set in schema mode, which records the fields that are read.
    notes: Option<MappingSchema>,
}

impl<'a> Fields<'a> {
    /// The settings of a service.
    pub fn new(map: &'a Map<String, Value>) -> Self {
        Self::below(String::new(), map)
    }

    fn below(at: String, map: &'a Map<String, Value>) -> Self {
        Self { at, map, known: Vec::new(), problems: Vec::new(), canonical: Vec::new(), notes: None }
    }

    /// A reader in schema mode.
    pub fn describing(map: &'a Map<String, Value>) -> Self {
        Self { notes: Some(MappingSchema::default()), ..Self::new(map) }
    }

    /// The fields that were recorded in schema mode.
    pub fn into_notes(self) -> MappingSchema {
        self.notes.unwrap_or_default()
    }

    fn path(&self, key: &str) -> String {
        if self.at.is_empty() || key.is_empty() {
            format!("{}{key}", self.at)
        } else {
            format!("{}.{key}", self.at)
        }
    }

    pub fn has(&self, key: &str) -> bool {
        self.map.contains_key(key)
    }

    /// The field as it is written, for one that has several forms.
    pub fn peek(&self, key: &str) -> Option<&'a Value> {
        self.map.get(key)
    }

    /// Notes in the schema that the mapping `key` may be abbreviated to a port.
    pub fn also_port(&mut self, key: &str) {
        if let Some(notes) = &mut self.notes {
            notes.also_integer(key);
            notes.bounds(key, 1, 65_535);
        }
    }

    /// Notes in the schema that the mapping `key` may also be `true` or `false`.
    pub fn also_boolean(&mut self, key: &str) {
        if let Some(notes) = &mut self.notes {
            notes.also_boolean(key);
        }
    }

    /// Records an error in the field `key`.
    pub fn problem(&mut self, key: &str, message: impl Into<String>, help: impl Into<String>) {
        self.problems.push(Problem { path: self.path(key), message: message.into(), help: help.into() });
    }

    /// Notes the form in which the abbreviated field `key` is stored; see [`canonicalize`].
    pub fn store_as(&mut self, key: &str, value: Value) {
        self.canonical.push((self.path(key), value));
    }

    /// The field's value. `None` if it is missing or invalid.
    pub fn get<T: DeserializeOwned + JsonSchema>(&mut self, key: &'static str, help: &str) -> Option<T> {
        self.known.push(key);
        if let Some(notes) = &mut self.notes {
            notes.value::<T>(key, help);
        }
        let value = self.map.get(key)?;
        if let Value::String(text) = value
            && text.len() > TEXT_LEN_MAX
            && key != "content"
        {
            self.problem(key, format!("longer than {TEXT_LEN_MAX} bytes"), help);
            return None;
        }
        match serde_path_to_error::deserialize(value) {
            Ok(value) => Some(value),
            Err(error) => {
                let below = error.path().to_string().replace('[', ".").replace(']', "");
                let below = below.trim_start_matches('.');
                let path = if below.is_empty() { key.to_owned() } else { format!("{key}.{below}") };
                self.problem(&path, muster_spec::plain(&error.into_inner().to_string()), help);
                None
            }
        }
    }

    /// Like `get`, but a missing field is an error.
    pub fn required<T: DeserializeOwned + JsonSchema>(&mut self, key: &'static str, help: &str) -> Option<T> {
        if let Some(notes) = &mut self.notes {
            notes.value::<T>(key, help);
            notes.require(key);
            return settings_schema::sample();
        }
        if !self.map.contains_key(key) {
            self.known.push(key);
            let mut unknown = self.map.keys().filter(|written| !self.known.contains(&written.as_str()));
            match unknown.find_map(|written| Some((written, muster_spec::meant_for(written, key)?))) {
                Some((near, hint)) => self.problem(near, format!("unknown field `{near}`"), hint),
                None => self.problem(key, format!("`{key}` is missing"), help),
            }
            return None;
        }
        self.get(key, help)
    }

    /// The value of a field that must be written unless `other` is.
    pub fn required_unless<T: DeserializeOwned + JsonSchema>(
        &mut self,
        key: &'static str,
        other: &'static str,
        help: &str,
    ) -> Option<T> {
        if let Some(notes) = &mut self.notes {
            notes.required_unless = Some((key, other));
        }
        if self.notes.is_some() || self.has(other) { self.get(key, help) } else { self.required(key, help) }
    }

    /// The field's value, which must lie within these bounds.
    pub fn number(&mut self, key: &'static str, least: u64, most: u64) -> Option<u64> {
        let help = format!("write a whole number from {least} to {most}");
        let value: Option<u64> = self.get(key, &help);
        if let Some(notes) = &mut self.notes {
            notes.bounds(key, least, most);
        }
        let value = value?;
        if (least..=most).contains(&value) {
            return Some(value);
        }
        self.problem(key, format!("{value} is out of range"), help);
        None
    }

    /// A duration within these bounds, which are in seconds.
    pub fn span(&mut self, key: &'static str, least: u64, most: u64) -> Option<Millis> {
        let (least, most) = (Millis::seconds(least), Millis::seconds(most));
        let help = format!("write a duration from {} to {}", Span(least), Span(most));
        let span: Span = self.get(key, &help)?;
        if (least..=most).contains(&span.0) {
            return Some(span.0);
        }
        self.problem(key, format!("{span} is out of range"), help);
        None
    }

    /// Like `number`, but a missing field is an error.
    pub fn required_number(&mut self, key: &'static str, least: u64, most: u64) -> Option<u64> {
        if self.map.contains_key(key) {
            return self.number(key, least, most);
        }
        let value = self.required(key, &format!("write a whole number from {least} to {most}"));
        if let Some(notes) = &mut self.notes {
            notes.bounds(key, least, most);
        }
        value
    }

    /// A mapping below `key`.
    pub fn section<T>(
        &mut self,
        key: &'static str,
        help: &str,
        read: impl FnOnce(&mut Fields<'_>) -> Option<T>,
    ) -> Option<T> {
        self.known.push(key);
        if let Some(notes) = &mut self.notes {
            let map = Map::new();
            let mut fields = Fields::describing(&map);
            let value = read(&mut fields);
            notes.field(key, fields.into_notes().into_schema(), help);
            return value;
        }
        match self.map.get(key)? {
            Value::Object(map) => {
                let mut fields = Fields::below(self.path(key), map);
                let value = read(&mut fields);
                self.canonical.append(&mut fields.canonical);
                self.problems.extend(fields.end(value.is_some()));
                value
            }
            _ => {
                self.problem(key, "expected a mapping", help);
                None
            }
        }
    }

    /// A list of mappings below `key`, of at most `most` elements.
    pub fn list<T>(
        &mut self,
        key: &'static str,
        most: usize,
        help: &str,
        read: impl FnMut(&mut Fields<'_>) -> Option<T>,
    ) -> Vec<T> {
        self.entries(key, most, help, None, read)
    }

    /// Like [`Self::list`], but an entry may also be a scalar, which `expand` turns into a mapping or into an error
    /// message. Errors in such an entry point at the entry.
    pub fn short_list<T>(
        &mut self,
        key: &'static str,
        most: usize,
        help: &str,
        expand: impl Fn(&Value) -> Result<Map<String, Value>, String>,
        read: impl FnMut(&mut Fields<'_>) -> Option<T>,
    ) -> Vec<T> {
        self.entries(key, most, help, Some(&expand), read)
    }

    fn entries<T>(
        &mut self,
        key: &'static str,
        most: usize,
        help: &str,
        expand: Option<Expand<'_>>,
        mut read: impl FnMut(&mut Fields<'_>) -> Option<T>,
    ) -> Vec<T> {
        self.known.push(key);
        if let Some(notes) = &mut self.notes {
            let map = Map::new();
            let mut fields = Fields::describing(&map);
            let value = read(&mut fields);
            let mut items = fields.into_notes().into_schema();
            if expand.is_some() {
                items["type"] = json!(["object", "string", "integer"]);
            }
            notes.field(key, json!({ "type": "array", "items": items, "maxItems": most }), help);
            return value.into_iter().collect();
        }
        let elements = match self.map.get(key) {
            None => return Vec::new(),
            Some(Value::Array(elements)) if elements.len() <= most => elements,
            Some(Value::Array(_)) => {
                self.problem(key, format!("more than {most} elements"), help);
                return Vec::new();
            }
            Some(_) => {
                self.problem(key, "expected a list", help);
                return Vec::new();
            }
        };
        let mut values = Vec::new();
        for (index, element) in elements.iter().enumerate() {
            let entry = format!("{key}.{index}");
            let map = match (element, expand) {
                (Value::Object(map), _) => Ok(Cow::Borrowed(map)),
                (Value::Array(_) | Value::Null, _) | (_, None) => Err("expected a mapping".to_owned()),
                (scalar, Some(expand)) => expand(scalar).map(Cow::Owned),
            };
            match map {
                Ok(map) => {
                    let at = self.path(&entry);
                    let mut fields = Fields::below(at.clone(), &map);
                    let value = read(&mut fields);
                    if !element.is_object() {
                        self.store_as(&entry, Value::Object(Map::clone(&map)));
                    }
                    self.canonical.append(&mut fields.canonical);
                    let mut problems = fields.end(value.is_some());
                    if !element.is_object() {
                        problems.iter_mut().for_each(|problem| problem.path.clone_from(&at));
                    }
                    self.problems.extend(problems);
                    values.extend(value);
                }
                Err(message) => self.problem(&entry, message, help),
            }
        }
        values
    }

    /// The errors of a nested mapping. If an error ended the reading early, unread fields are not reported as unknown.
    fn end(self, read_to_the_end: bool) -> Vec<Problem> {
        if read_to_the_end || self.problems.is_empty() { self.finish() } else { self.problems }
    }

    /// All errors, including a limited number for unknown fields.
    pub fn finish(mut self) -> Vec<Problem> {
        let unknown = self.map.keys().filter(|key| !self.known.contains(&key.as_str()));
        // `kind` selects the hints for the fields that every service has.
        let fields: Vec<&str> =
            self.known.iter().copied().chain(self.at.is_empty().then_some("kind")).collect();
        for key in unknown.take(muster_spec::DIAGNOSTICS_MAX) {
            let help = muster_spec::field_hint(key, &fields)
                .unwrap_or_else(|| format!("known fields: {}", self.known.join(", ")));
            let short: String = key.chars().take(80).collect();
            self.problems.push(Problem {
                path: self.path(key),
                message: format!("unknown field `{short}`"),
                help,
            });
        }
        self.problems
    }
}

/// Replaces the abbreviations that `read` expands by their canonical forms, unless it finds an error.
pub fn canonicalize(settings: &mut Map<String, Value>, read: impl FnOnce(&mut Fields<'_>)) {
    let mut fields = Fields::new(settings);
    read(&mut fields);
    let Fields { canonical, problems, .. } = fields;
    for (path, value) in canonical.into_iter().filter(|_| problems.is_empty()) {
        let mut steps = path.split('.');
        let field = steps.next().and_then(|key| settings.get_mut(key));
        let slot = steps.fold(field, |around, step| match around? {
            Value::Array(items) => items.get_mut(step.parse::<usize>().ok()?),
            other => other.get_mut(step),
        });
        if let Some(slot) = slot {
            *slot = value;
        }
    }
}
