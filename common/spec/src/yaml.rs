//! Reads YAML text into a [`Tree`]: enforces the limits, keeps scalars as typed, and resolves merge keys.

use std::collections::BTreeSet;
use std::fmt;

use muster_model::view::Diagnostic;
use serde::Deserialize;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};
use serde_saphyr::{Error, Location, Spanned};

use crate::library_errors;
use crate::limits::{ALIASES_MAX, DEPTH_MAX, NODES_MAX, SPEC_LEN_MAX, TEXT_MAX};
use crate::places::Places;
use crate::tree::{Node, Tree};

const MERGE_KEY: &str = "<<";

/// The document, which must be a mapping.
pub(crate) fn read(yaml: &str) -> Result<Tree, Diagnostic> {
    let nowhere = Places::default();
    if yaml.len() > SPEC_LEN_MAX {
        let message = format!("the file has {} bytes; the limit is {SPEC_LEN_MAX}", yaml.len());
        return Err(nowhere.diagnostic("", message, "split the platform, or move large files into images"));
    }
    // Offsets count from after a byte order mark.
    let yaml = yaml.trim_start_matches('\u{feff}');
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::Error,
        merge_keys: serde_saphyr::MergeKeyPolicy::AsOrdinary,
        non_finite_float_policy: serde_saphyr::NonFiniteFloatPolicy::PassThrough,
        tag_policy: serde_saphyr::TagPolicy::RejectUnsupported,
        allow_numeric_underscores: false,
        budget: serde_saphyr::budget! {
            max_events: NODES_MAX,
            max_nodes: NODES_MAX,
            max_depth: DEPTH_MAX,
            max_aliases: ALIASES_MAX,
            max_anchors: ALIASES_MAX,
            max_total_scalar_bytes: TEXT_MAX,
            max_recorded_anchor_events: NODES_MAX,
            max_recorded_anchor_bytes: TEXT_MAX,
            // Many services may share one anchor. The expanded size is limited instead.
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: NODES_MAX },
    };
    let raw: Spanned<Raw> =
        serde_saphyr::from_str_with_options(yaml, options).map_err(|error| syntax_error(yaml, &error))?;
    if !matches!(raw.value, Raw::Entries(_)) {
        let message = "the file is empty or not a mapping";
        return Err(nowhere.diagnostic("", message, "start the file with `muster: 1`"));
    }
    Ok(tree(raw.referenced, raw, yaml))
}

fn syntax_error(yaml: &str, error: &Error) -> Diagnostic {
    let (line, column) =
        error.location().map_or((1, 1), |place| (place.line().max(1), place.column().max(1)));
    if let Some(pasted) = paste_damage(yaml, line) {
        return pasted;
    }
    let text = usize::try_from(line - 1).ok().and_then(|index| yaml.lines().nth(index));
    let (message, help) = library_errors::syntax(error, text.unwrap_or_default());
    Diagnostic { line, column, path: String::new(), message, help: help.to_owned() }
}

/// What copying from a web page leaves behind. The parser notices it only in that line or the next one.
fn paste_damage(yaml: &str, error_line: u64) -> Option<Diagnostic> {
    let mut near = (1..).zip(yaml.lines()).filter(|(line, _)| (error_line - 1..=error_line).contains(line));
    near.find_map(|(line, text)| {
        let in_syntax = text.trim_start_matches([' ', '-']).starts_with('\u{a0}') || text.contains(":\u{a0}");
        let (column, message, help) = if text.starts_with("```") {
            (0, "a Markdown code fence is not YAML", "remove the lines that start with three backticks")
        } else {
            let column = text.chars().position(|c| c == '\u{a0}').filter(|_| in_syntax)?;
            (
                column as u64,
                "a non-breaking space (U+00A0) is not a space in YAML",
                "replace each one by a space",
            )
        };
        let (message, help) = (message.to_owned(), help.to_owned());
        Some(Diagnostic { line, column: column + 1, path: String::new(), message, help })
    })
}

/// `place` is where errors in the value are reported: its key, if it has one.
fn tree(place: Location, raw: Spanned<Raw>, yaml: &str) -> Tree {
    // An error inside an alias is reported at the anchor, where the wrong text is.
    let in_alias = raw.referenced != raw.defined;
    let node = match raw.value {
        Raw::Scalar(Value::String(text)) => Node::Text(text),
        Raw::Scalar(Value::Null) => match source(&raw.defined, yaml) {
            Some("null" | "Null" | "NULL" | "~") => Node::Null,
            _ => Node::Blank,
        },
        Raw::Scalar(value) => {
            let typed = source(&raw.defined, yaml).map_or_else(|| value.to_string(), str::to_owned);
            Node::Plain { value: Some(value), typed }
        }
        Raw::NotFinite => {
            Node::Plain { value: None, typed: source(&raw.defined, yaml).unwrap_or(".nan").to_owned() }
        }
        Raw::List(items) => {
            let item =
                |item: Spanned<Raw>| tree(if in_alias { item.defined } else { item.referenced }, item, yaml);
            Node::List(items.into_iter().map(item).collect())
        }
        Raw::Entries(entries) => {
            let entry = |(key, value): (Spanned<String>, _)| (key.value, tree(key.defined, value, yaml));
            Node::Entries(merged(entries.into_iter().map(entry).collect()))
        }
    };
    Tree { line: place.line(), column: place.column(), node }
}

/// The text of an unquoted number, boolean or null.
fn source<'a>(place: &Location, yaml: &'a str) -> Option<&'a str> {
    let start = usize::try_from(place.span().byte_offset()?).ok()?;
    let length = usize::try_from(place.span().byte_len()?).ok()?;
    let text = yaml.get(start..start.checked_add(length)?)?;
    let plain = |c: char| c.is_ascii_alphanumeric() || "+-._~".contains(c);
    (!text.is_empty() && text.chars().all(plain)).then_some(text)
}

/// Replaces `<<` by the entries that it names. The mapping's own entries win, then those of the earlier source.
fn merged(mut entries: Vec<(String, Tree)>) -> Vec<(String, Tree)> {
    let Some(index) = entries.iter().position(|(key, _)| key == MERGE_KEY) else { return entries };
    let (_, merge) = entries.remove(index);
    let sources = match merge.node {
        Node::List(sources) => sources,
        _ => vec![merge],
    };
    let mut present: BTreeSet<String> = entries.iter().map(|(key, _)| key.clone()).collect();
    for mut source in sources {
        if let Node::Entries(inherited) = source.node {
            entries.extend(inherited.into_iter().filter(|(key, _)| present.insert(key.clone())));
        } else {
            source.node = Node::wrong("only mappings can be merged", "write `<<: *name` or `<<: [*a, *b]`");
            entries.push((MERGE_KEY.to_owned(), source));
        }
    }
    entries
}

/// A value as the YAML library delivers it.
enum Raw {
    Scalar(Value),
    NotFinite,
    List(Vec<Spanned<Self>>),
    Entries(Vec<(Spanned<String>, Spanned<Self>)>),
}

impl<'de> Deserialize<'de> for Raw {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RawVisitor)
    }
}

struct RawVisitor;

impl<'de> Visitor<'de> for RawVisitor {
    type Value = Raw;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::Bool(value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::from(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::from(value)))
    }

    fn visit_i128<E: serde::de::Error>(self, value: i128) -> Result<Raw, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u128<E: serde::de::Error>(self, value: u128) -> Result<Raw, E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E>(self, value: f64) -> Result<Raw, E> {
        Ok(Number::from_f64(value).map_or(Raw::NotFinite, |number| Raw::Scalar(Value::Number(number))))
    }

    fn visit_str<E>(self, value: &str) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::from(value)))
    }

    fn visit_unit<E>(self) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::Null))
    }

    fn visit_none<E>(self) -> Result<Raw, E> {
        Ok(Raw::Scalar(Value::Null))
    }

    fn visit_some<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<Raw, D::Error> {
        Raw::deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Raw, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Raw::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Raw, A::Error> {
        let mut list = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            list.push(entry);
        }
        Ok(Raw::Entries(list))
    }
}
