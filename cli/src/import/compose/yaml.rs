//! Parses YAML into nodes, with aliases and merge keys resolved. Scalars stay as written: `1.10` is not `1.1`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_saphyr::granit_parser::{self, Event, Parser, ScalarStyle};

use super::input::Budget;
use super::node::{Node, Tag, Value};
use crate::import::report::{Error, Origin, Source};

const DEPTH_MAX: usize = 64;
const KEY_LEN_MAX: usize = 512;

/// A list or mapping whose end has not been read yet.
struct Open {
    node: Node,
    anchor: usize,
    /// Of a mapping: keys and values in turn.
    children: Vec<Node>,
}

/// The documents of a file.
pub fn parse(text: &str, source: &Arc<Source>, budget: &mut Budget) -> Result<Vec<Node>, Error> {
    let at = |line| Origin { source: Arc::clone(source), line, ..Origin::default() };
    let (mut documents, mut stack) = (Vec::new(), Vec::<Open>::new());
    let mut anchors = BTreeMap::<usize, Node>::new();
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| {
            let help = "check the indentation and the quotes; `docker compose config` validates the file";
            at(error.marker().line()).error(format!("invalid YAML: {}", error.info()), help)
        })?;
        let origin = at(span.start.line());
        let too_deep = || origin.error(format!("nested deeper than {DEPTH_MAX} levels"), "flatten it");
        let mut start = |value, anchor, tag: Option<&granit_parser::Tag>| {
            stack.push(Open { node: tagged(value, &origin, tag), anchor, children: Vec::new() });
            if stack.len() > DEPTH_MAX { Err(too_deep()) } else { Ok(None) }
        };
        let complete = match event {
            Event::SequenceStart { anchor_id, tag, .. } => {
                start(Value::List(Vec::new()), anchor_id, tag.as_deref())?
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                start(Value::Map(Vec::new()), anchor_id, tag.as_deref())?
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => stack.pop().map(close).transpose()?,
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                if text.contains('\0') {
                    return Err(origin.error("the value contains a NUL character", "remove it"));
                }
                budget.spend((1, text.len()), &origin)?;
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let is_null = is_plain && ["", "~", "null", "Null", "NULL"].contains(&&*text);
                let value = if is_null { Value::Null } else { Value::Scalar(text.into_owned()) };
                let mut node = tagged(value, &origin, tag.as_deref());
                node.is_plain = is_plain && tag.is_none();
                Some((node, anchor))
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let node = anchors.get(&anchor).ok_or_else(|| {
                    origin.error("the alias refers to a value that contains it", "remove it")
                })?;
                budget.spend(node.size(), &origin)?;
                if stack.len() + depth(node) > DEPTH_MAX {
                    return Err(too_deep());
                }
                Some((node.clone(), 0))
            }
            _ => None,
        };
        let Some((node, anchor)) = complete else { continue };
        if anchor != 0 {
            budget.spend(node.size(), &origin)?;
            anchors.insert(anchor, node.clone());
        }
        match stack.last_mut() {
            Some(parent) => parent.children.push(node),
            None if node.is_null() => {}
            None => documents.push(node),
        }
    }
    Ok(documents)
}

fn depth(node: &Node) -> usize {
    1 + node.children().map(depth).max().unwrap_or(0)
}

fn tagged(value: Value, origin: &Origin, tag: Option<&granit_parser::Tag>) -> Node {
    let mut node = Node::new(value, origin.clone());
    node.tag = match tag.map(granit_parser::Tag::suffix) {
        Some("reset") => Tag::Reset,
        Some("override") => Tag::Override,
        _ => Tag::Merge,
    };
    node
}

fn close(Open { mut node, anchor, children }: Open) -> Result<(Node, usize), Error> {
    node.value = match node.value {
        Value::Map(_) => Value::Map(entries(children)?),
        _ => Value::List(children),
    };
    Ok((node, anchor))
}

/// Written keys win over merged ones, and an earlier merged mapping over a later one.
fn entries(children: Vec<Node>) -> Result<Vec<(String, Node)>, Error> {
    let (mut written, mut merged, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut children = children.into_iter();
    while let (Some(key), Some(mut value)) = (children.next(), children.next()) {
        let Some(name) = key.raw().filter(|name| name.len() <= KEY_LEN_MAX) else {
            let message = format!("a key must be text of at most {KEY_LEN_MAX} bytes");
            return Err(key.origin.error(message, "quote values that start with `{` or `[`"));
        };
        if name == "<<" {
            let sources = if let Value::List(items) = value.value { items } else { vec![value] };
            for source in sources {
                let Value::Map(entries) = source.value else {
                    return Err(key.origin.error("`<<` needs a mapping", "write `<<: *anchor`"));
                };
                merged.extend(entries);
            }
        } else if seen.insert(name.to_owned()) {
            value.origin.line = key.origin.line;
            written.push((name.to_owned(), value));
        } else {
            return Err(key.origin.error(format!("duplicate key `{name}`"), "remove one of them"));
        }
    }
    merged.retain(|(name, _)| seen.insert(name.clone()));
    merged.extend(written);
    Ok(merged)
}
