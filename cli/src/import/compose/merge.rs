//! Brings Compose's alternative syntaxes into one shape, and merges files by Compose's rules.

use std::collections::BTreeMap;

use super::node::{Node, Tag, Value};
use super::syntax;
use crate::import::report::Error;

/// Lists of `KEY=VALUE` or of names, which become mappings.
const KEYED: [&str; 5] = ["environment", "labels", "depends_on", "networks", "sysctls"];
/// Lists that can be written as one string.
const ONE_OR_MORE: [&str; 3] = ["env_file", "tmpfs", "dns"];
const LISTS: [&str; 11] = [
    "ports",
    "expose",
    "volumes",
    "volumes_from",
    "secrets",
    "configs",
    "links",
    "profiles",
    "cap_add",
    "cap_drop",
    "security_opt",
];
const SCALARS: [&str; 7] =
    ["image", "user", "working_dir", "restart", "container_name", "hostname", "stop_signal"];
/// Lists that a later file replaces instead of extending.
const REPLACED: [&str; 3] = ["command", "entrypoint", "test"];

/// Checks the shape of a service and normalizes it.
pub fn normalize(service: &mut Node) -> Result<(), Error> {
    if service.tag == Tag::Reset || service.is_null() {
        return Ok(());
    }
    let Value::Map(entries) = &mut service.value else {
        return Err(service
            .origin
            .error("a service must be a mapping", "indent its keys, such as `image:`, below it"));
    };
    for (key, node) in entries.iter_mut().filter(|(_, node)| !node.is_null()) {
        let (key, origin) = (key.as_str(), node.origin.clone());
        let expected =
            |shape: &str| Err(origin.error(format!("expected {shape}"), format!("write `{key}` as {shape}")));
        match &node.value {
            Value::Scalar(_) if ONE_OR_MORE.contains(&key) => node.value = Value::List(vec![node.clone()]),
            Value::Scalar(_) if key == "build" => {
                node.value = Value::Map(vec![("context".to_owned(), node.clone())]);
            }
            Value::List(_) if KEYED.contains(&key) => to_map(node)?,
            Value::Scalar(_) if KEYED.contains(&key) => return expected("a list or a mapping"),
            Value::Scalar(_) | Value::Map(_) if LISTS.contains(&key) => return expected("a list"),
            Value::Map(_) if ONE_OR_MORE.contains(&key) => return expected("a list"),
            Value::List(_) | Value::Map(_) if SCALARS.contains(&key) => return expected("one value"),
            _ => {}
        }
        let inner = match key {
            "build" => node.get_mut("args"),
            "deploy" => node.get_mut("labels"),
            _ => None,
        };
        inner.map(to_map).transpose()?;
        let nested = node.children().find(|child| child.raw().is_none() && !child.is_null());
        if let Some(nested) = nested.filter(|_| ["environment", "labels"].contains(&key)) {
            return Err(nested.origin.error("expected one value", "put the value in quotes"));
        }
    }
    Ok(())
}

fn to_map(node: &mut Node) -> Result<(), Error> {
    let Value::List(items) = &node.value else { return Ok(()) };
    let mut entries = Vec::new();
    for item in items {
        let Some(text) = item.raw() else {
            let help = "write `- KEY=value`, and quote the item if it contains `: `";
            return Err(item.origin.error("expected a string", help));
        };
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Value::Scalar(value.to_owned())),
            None => (text, Value::Null),
        };
        entries.push((crate::import::marks::plain(key), Node::new(value, item.origin.clone())));
    }
    node.value = Value::Map(last_wins(entries));
    Ok(())
}

/// One entry for each key, at its first position and with its last value.
pub fn last_wins<T>(entries: impl IntoIterator<Item = (String, T)>) -> Vec<(String, T)> {
    let (mut unique, mut positions) = (Vec::<(String, T)>::new(), BTreeMap::new());
    for (key, value) in entries {
        let position = *positions.entry(key.clone()).or_insert(unique.len());
        match unique.get_mut(position) {
            Some(entry) => entry.1 = value,
            None => unique.push((key, value)),
        }
    }
    unique
}

/// Merges a later definition into `base`. `key` is the name under which both stand.
pub fn merge(base: &mut Node, later: Node, key: &str) {
    match (&mut base.value, later) {
        (Value::Map(entries), Node { value: Value::Map(others), tag: Tag::Merge, .. }) => {
            for (name, other) in others {
                match entries.iter_mut().find(|(known, _)| *known == name) {
                    // A variable without a value is passed through; elsewhere null adds nothing.
                    Some(_) if other.is_null() && other.tag == Tag::Merge && key != "environment" => {}
                    Some((_, node)) => merge(node, other, &name),
                    None => entries.push((name, other)),
                }
            }
        }
        (Value::List(items), Node { value: Value::List(others), tag: Tag::Merge, .. })
            if !REPLACED.contains(&key) =>
        {
            let all = std::mem::take(items).into_iter().chain(others).enumerate();
            let keyed =
                all.map(|(index, item)| (identity(&item, key).unwrap_or_else(|| format!("#{index}")), item));
            *items = last_wins(keyed).into_iter().map(|(_, item)| item).collect();
        }
        (_, later) => *base = later,
    }
}

/// What makes two items of a list the same resource.
fn identity(item: &Node, key: &str) -> Option<String> {
    match (key, item.raw()) {
        ("volumes", Some(short)) => Some(syntax::short_mount(short).target),
        ("volumes", None) => item.peek("target").map(Node::text),
        ("secrets" | "configs", None) => item.peek("target").or_else(|| item.peek("source")).map(Node::text),
        (_, text) => text.map(str::to_owned),
    }
}

/// Removes what `!reset` has marked.
pub fn apply_resets(node: &mut Node) {
    match &mut node.value {
        Value::Map(entries) => {
            entries.retain(|(_, child)| child.tag != Tag::Reset);
            entries.iter_mut().for_each(|(_, child)| apply_resets(child));
        }
        Value::List(items) => items.retain(|item| item.tag != Tag::Reset),
        Value::Null | Value::Scalar(_) => {}
    }
}
