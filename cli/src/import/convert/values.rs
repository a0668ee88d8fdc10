//! Reads the command lines, sizes and durations of a Compose service.

use muster_model::spec::Span;
use muster_model::time::Millis;

use super::Context;
use crate::import::compose::node::Node;
use crate::import::compose::syntax;
use crate::import::marks;
use crate::import::model::{Setting, Text};

pub const MIB: u64 = 1 << 20;

/// The words of `entrypoint` and `command`, also those inside a shell script.
pub fn words(service: &Node) -> Vec<String> {
    let parts = ["entrypoint", "command"].into_iter().filter_map(|key| syntax::arguments(service.peek(key)?));
    let mut words: Vec<String> = Vec::new();
    for argument in parts.flatten() {
        let is_script = argument.contains([' ', '\n'])
            && words.last().is_some_and(|last| last.starts_with('-') && last.ends_with('c'));
        match syntax::split(&argument).filter(|_| is_script) {
            Some(inner) => words.extend(inner),
            None => words.push(argument),
        }
    }
    words
}

/// Names each argument after the option that precedes it.
pub fn with_options(words: Vec<String>, node: &Node) -> Vec<Text> {
    let mut option = String::new();
    let named = |word: String| {
        let is_option = word.starts_with('-');
        let next = if is_option && !word.contains('=') { word.clone() } else { String::new() };
        let name = std::mem::replace(&mut option, next);
        Text::new(if is_option { String::new() } else { name }, word, &node.origin)
    };
    words.into_iter().map(named).collect()
}

/// Parses a value that may be absent, or empty because its variable is not set.
pub fn parse<T>(
    cx: &mut Context<'_>,
    node: Option<&Node>,
    example: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    let node =
        node.filter(|node| node.raw().is_none_or(|text| !text.is_empty() && !marks::has_marks(text)))?;
    let value = parse(&node.text());
    if value.is_none() {
        cx.report.fail(&node.origin, "invalid value", format!("write a value such as {example}"));
    }
    value
}

pub fn size(cx: &mut Context<'_>, node: Option<&Node>) -> Option<u64> {
    parse(cx, node, "512m", |text| if text == "-1" { Some(0) } else { syntax::size(text) })
        .filter(|bytes| (1..1 << 50).contains(bytes))
}

pub fn milliseconds(cx: &mut Context<'_>, node: Option<&Node>) -> Option<u64> {
    parse(cx, node, "1m30s", syntax::duration)
}

/// A duration within the range that Muster accepts for probes and stops.
pub fn span(cx: &mut Context<'_>, node: Option<&Node>) -> Option<Setting> {
    let written = milliseconds(cx, node)?;
    let accepted = written.clamp(100, 3_600_000);
    if accepted != written {
        cx.report.changed(&node?.origin, "limited to the range from 100ms to 1h");
    }
    Some(Setting::bare(Span(Millis(accepted))))
}
