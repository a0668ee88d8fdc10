//! Translates the errors of serde and of the YAML parser into the terms of somebody who writes YAML.
//!
//! Both libraries report some errors only as text. This is the only module that reads that text.

use serde_saphyr::Error;
use serde_saphyr::budget::BudgetBreach;

use crate::limits::{ALIASES_MAX, DEPTH_MAX, NODES_MAX, TEXT_MAX, TEXT_SHOWN};

const TEXT: &str = "text";
const LIMIT_HELP: &str = "make the file shorter: use less nesting and fewer anchors and aliases";
const SYNTAX_HELP: &str = "fix the YAML here: indent with spaces, and quote text that contains `: ` or starts with a special character";
const REFERENCE_HELP: &str = "inside `[...]` and `{...}`, put a value that contains `${...}` in quotes";

/// Rewords an error message of serde. Any other message is returned unchanged.
///
/// ```
/// assert_eq!(
///     muster_spec::plain("invalid type: floating point `644.0`, expected a string"),
///     "expected text, but found the number 644; put it in quotes"
/// );
/// ```
#[must_use]
pub fn plain(serde_message: &str) -> String {
    let (message, position) = split_position(serde_message);
    let reworded = wrong_value(message)
        .or_else(|| wrong_length(message))
        .or_else(|| unknown_word(message).map(|unknown| unknown.with_candidates()))
        .or_else(|| missing_field(message).map(|field| format!("required field `{field}` is missing")))
        .or_else(|| quoted(message, "duplicate field `").map(|field| format!("`{field}` is set twice")))
        .or_else(|| {
            let untagged = message.starts_with("data did not match any variant of untagged enum");
            untagged.then(|| "the value has none of the supported forms".to_owned())
        })
        .or_else(|| {
            let end = message.starts_with("EOF while parsing");
            end.then(|| "the file ends unexpectedly".to_owned())
        });
    format!("{}{position}", reworded.as_deref().unwrap_or(message))
}

/// Splits off the position that `serde_json` appends. Line 0 means that it has none.
fn split_position(message: &str) -> (&str, &str) {
    let Some((before, after)) = message.rsplit_once(" at line ") else { return (message, "") };
    match after.split_once(" column ").map(|(line, column)| (line.parse::<u64>(), column.parse::<u64>())) {
        Some((Ok(0), Ok(_))) => (before, ""),
        Some((Ok(_), Ok(_))) => message.split_at(before.len()),
        _ => (message, ""),
    }
}

/// What stands between `prefix` and the next backtick.
fn quoted<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    Some(message.strip_prefix(prefix)?.split_once('`')?.0)
}

fn wrong_value(message: &str) -> Option<String> {
    let rest = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "))?;
    let (found, wanted) = rest.rsplit_once(", expected ")?;
    let wanted = expected(wanted);
    let number = quoted(found, "integer `").or_else(|| quoted(found, "floating point `"));
    let found = match (number, quoted(found, "boolean `")) {
        // YAML reads a number with a leading zero as a float.
        (Some(number), _) if wanted == TEXT => {
            format!("the number {}; put it in quotes", number.strip_suffix(".0").unwrap_or(number))
        }
        (Some(number), _) => format!("the number {number}"),
        (_, Some(boolean)) if wanted == TEXT => format!("the boolean {boolean}; put it in quotes"),
        (_, Some(boolean)) => format!("the boolean {boolean}"),
        (None, None) => match found {
            "sequence" => "a list".to_owned(),
            "map" => "a mapping".to_owned(),
            "null" | "unit value" => "no value".to_owned(),
            "unit variant" => "a single word".to_owned(),
            other => (other.strip_prefix("string "))
                .map_or_else(|| "another type of value".to_owned(), |text| format!("the text {text}")),
        },
    };
    Some(format!("expected {wanted}, but found {found}"))
}

fn wrong_length(message: &str) -> Option<String> {
    let (length, wanted) = message.strip_prefix("invalid length ")?.split_once(", expected ")?;
    Some(format!("expected {}, but found a list of length {length}", expected(wanted)))
}

/// What serde says that a type expects. Muster's own types already say it plainly.
fn expected(wanted: &str) -> String {
    let begins = |prefixes: &[&str]| prefixes.iter().any(|prefix| wanted.starts_with(prefix));
    let size =
        ["a tuple of size ", "an array of length "].iter().find_map(|start| wanted.strip_prefix(start));
    if let Some(size) = size {
        return format!("a list of length {size}");
    }
    let plain = match wanted {
        "a string" | "a borrowed string" | "path string" => TEXT,
        "a character" => "a single character",
        "a boolean" => "true or false",
        "u8" => "an integer from 0 to 255",
        "u16" => "an integer from 0 to 65535",
        "u32" => "an integer from 0 to 4294967295",
        "u64" | "u128" | "usize" => "an integer of 0 or more",
        "i8" | "i16" | "i32" | "i64" | "i128" | "isize" => "an integer",
        "f32" | "f64" => "a number",
        "unit" => "no value",
        "a map" => "a mapping",
        "map with a single key" => "a mapping with one key",
        "IPv4 network address" => "an IPv4 subnet such as 10.1.0.0/24",
        "IPv4 or IPv6 network address" => "a subnet such as 10.1.0.0/24",
        "IPv4 address" => "an IPv4 address",
        "IP address" => "an IP address",
        "socket address" => "an address and port such as 192.0.2.1:7400",
        "string or map" | "variant identifier" => "one of the supported values",
        "field identifier" => "a field name",
        _ if begins(&["a nonzero "]) => "an integer other than 0",
        _ if begins(&["a sequence", "tuple struct ", "tuple variant"]) => "a list",
        _ if begins(&["fewer elements in "]) => "fewer entries",
        _ if begins(&["struct ", "internally tagged enum ", "adjacently tagged enum "]) => "a mapping",
        _ if begins(&["enum ", "variant ", "unit variant", "newtype variant"]) => {
            "one of the supported values"
        }
        other => other,
    };
    plain.to_owned()
}

/// A field name or a value that the type does not have.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnknownWord<'a> {
    pub(crate) word: &'a str,
    pub(crate) is_field: bool,
    pub(crate) candidates: Vec<&'a str>,
}

impl UnknownWord<'_> {
    pub(crate) fn message(&self) -> String {
        format!("unknown {} `{}`", if self.is_field { "field" } else { "value" }, self.word)
    }

    fn with_candidates(&self) -> String {
        match self.candidates.as_slice() {
            [] => self.message(),
            [only] => format!("{}; expected `{only}`", self.message()),
            several => format!("{}; expected one of `{}`", self.message(), several.join("`, `")),
        }
    }
}

/// Reads "unknown field `x`, expected one of `a`, `b`", and the same for a variant.
pub(crate) fn unknown_word(message: &str) -> Option<UnknownWord<'_>> {
    let field = message.strip_prefix("unknown field `");
    let rest = field.or_else(|| message.strip_prefix("unknown variant `"))?;
    let (word, rest) = rest.rsplit_once("`, expected ").or_else(|| rest.rsplit_once("`, there are no "))?;
    let candidates = rest.split('`').skip(1).step_by(2).collect();
    Some(UnknownWord { word, is_field: field.is_some(), candidates })
}

/// The field of "missing field `x`".
pub(crate) fn missing_field(message: &str) -> Option<&str> {
    quoted(message, "missing field `")
}

/// The message and the hint for an error of the YAML parser in this line.
pub(crate) fn syntax(error: &Error, line: &str) -> (String, &'static str) {
    let limit = |message: String| (message, LIMIT_HELP);
    let repeated = "including what aliases repeat";
    let depth = || limit(format!("nested too deeply: the limit is {DEPTH_MAX} levels"));
    let nodes = || limit(format!("too many keys and values: the limit is {NODES_MAX}, {repeated}"));
    let fixed = |message: &str| (message.to_owned(), SYNTAX_HELP);
    match error {
        Error::WithSnippet { error, .. } | Error::AliasError { error, .. } => syntax(error, line),
        // The parser has a limit of its own, which brackets reach before they are counted.
        Error::ExternalMessage { msg, .. } if msg.starts_with("recursion limit") => depth(),
        Error::AliasReplayStackDepthExceeded { .. } => depth(),
        Error::AliasReplayLimitExceeded { .. } | Error::AliasExpansionLimitExceeded { .. } => nodes(),
        Error::Budget { breach, .. } => match breach {
            BudgetBreach::Depth { .. } => depth(),
            BudgetBreach::Events { .. }
            | BudgetBreach::Nodes { .. }
            | BudgetBreach::RecordedAnchorEvents { .. } => nodes(),
            BudgetBreach::ScalarBytes { .. } | BudgetBreach::RecordedAnchorBytes { .. } => {
                limit(format!("too much text: the limit is {TEXT_MAX} bytes, {repeated}"))
            }
            BudgetBreach::Aliases { .. } | BudgetBreach::Anchors { .. } => {
                limit(format!("too many anchors or aliases: the limit is {ALIASES_MAX}"))
            }
            _ => limit("the file exceeds a limit of the YAML parser".to_owned()),
        },
        Error::DuplicateMappingKey { key: Some(key), .. } if key == "<<" => {
            ("duplicate key `<<`".to_owned(), "merge several mappings with a list: `<<: [*a, *b]`")
        }
        Error::DuplicateMappingKey { key, .. } => {
            let key = key.as_ref().map(|key| format!(" `{}`", shorten(key))).unwrap_or_default();
            (format!("duplicate key{key}"), "keep one of the two entries")
        }
        Error::MultipleDocuments { .. } => {
            ("the file contains more than one YAML document".to_owned(), "remove the `---` between them")
        }
        Error::RecursiveReferencesRequireWeakTypes { .. } => {
            ("an alias refers to the value that contains it".to_owned(), "remove the alias")
        }
        Error::NullIntoString { .. } => fixed("a key is empty or null"),
        Error::Unexpected { .. } => fixed("unexpected YAML structure; keys must be text"),
        Error::BinaryNotUtf8 { .. } => fixed("a `!!binary` value is not UTF-8 text"),
        Error::TaggedScalarCannotDeserializeIntoString { .. } => fixed("a YAML tag is not allowed here"),
        other => {
            let in_brackets = line.split_once("${").is_some_and(|(before, _)| before.contains(['[', '{']));
            let help = if in_brackets { REFERENCE_HELP } else { SYNTAX_HELP };
            (shorten(&plain(other.to_string().lines().next().unwrap_or("invalid YAML"))), help)
        }
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(TEXT_SHOWN - 50).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Port {
        #[serde(rename = "port")]
        _port: u16,
    }

    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Protocol {
        Tcp,
        Udp,
    }

    #[derive(Debug, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Port { _port: u16 },
    }

    /// Takes the message from serde itself, so that a change of its wording fails here.
    fn told<T: DeserializeOwned + std::fmt::Debug>(value: Value) -> String {
        plain(&serde_json::from_value::<T>(value).unwrap_err().to_string())
    }

    #[test]
    fn serde_messages_are_reworded() {
        for (found, wanted) in [
            (told::<String>(json!(644.0)), "expected text, but found the number 644; put it in quotes"),
            (told::<String>(json!(true)), "expected text, but found the boolean true; put it in quotes"),
            (told::<String>(json!([])), "expected text, but found a list"),
            (told::<u64>(json!(3.0)), "expected an integer of 0 or more, but found the number 3.0"),
            (told::<u16>(json!(-1)), "expected an integer from 0 to 65535, but found the number -1"),
            (
                told::<bool>(json!("a, expected b")),
                "expected true or false, but found the text \"a, expected b\"",
            ),
            (told::<Vec<u8>>(json!({})), "expected a list, but found a mapping"),
            (told::<BTreeMap<String, u8>>(Value::Null), "expected a mapping, but found no value"),
            (told::<(u8, u8)>(json!([1])), "expected a list of length 2, but found a list of length 1"),
            (told::<Port>(json!(5)), "expected a mapping, but found the number 5"),
            (told::<Port>(json!([])), "expected a mapping, but found a list of length 0"),
            (told::<Port>(json!({})), "required field `port` is missing"),
            (told::<Port>(json!({ "prot": 1 })), "unknown field `prot`; expected `port`"),
            (told::<Protocol>(json!("sctp")), "unknown value `sctp`; expected one of `tcp`, `udp`"),
            (told::<Protocol>(json!(6)), "expected one of the supported values, but found the number 6"),
            (told::<Either>(json!(6)), "the value has none of the supported forms"),
        ] {
            assert_eq!(found, wanted);
            assert_eq!(plain(&found), found);
        }
    }

    #[test]
    fn a_position_and_other_messages_are_kept() {
        let error = serde_json::from_str::<Port>("{\n}").unwrap_err();
        assert_eq!(plain(&error.to_string()), "required field `port` is missing at line 2 column 1");
        assert_eq!(plain("`5 at line x` is not a size"), "`5 at line x` is not a size");
    }

    #[test]
    fn an_unknown_field_is_read_with_its_candidates() {
        let found = unknown_word("unknown field `prot`, expected one of `port`, `audience`");
        let candidates = vec!["port", "audience"];
        assert_eq!(found, Some(UnknownWord { word: "prot", is_field: true, candidates }));
        assert_eq!(unknown_word("missing field `x`"), None);
    }

    #[test]
    fn no_syntax_error_names_the_parser_or_its_options() {
        for yaml in
            ["a: 1\na: 2\n", "a: 1\n---\nb: 1\n", "a: &a [*a]\n", "a: .nan\n", "~: 1\n", "a: !!binary /w==\n"]
        {
            let message = crate::parse(yaml).unwrap_err().remove(0).message;
            for word in ["deserialize", "Option", "Policy", "policy", "from_", "weak"] {
                assert!(!message.contains(word), "{yaml}: {message}");
            }
        }
    }
}
