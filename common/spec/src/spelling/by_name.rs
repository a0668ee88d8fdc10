//! The spellings of single service fields, which their types alone do not imply.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::by_schema::{decimal, respell};
use crate::tree::{Node, Tree};

/// Stop signals, which may be written without `SIG`.
pub(super) const SIGNALS: [&str; 5] = ["TERM", "INT", "QUIT", "USR1", "HUP"];

/// Common modes in decimal, as JSON and Kubernetes write them: 420 is 0644.
const DECIMAL_MODES: [u32; 16] =
    [256, 288, 292, 320, 360, 365, 384, 416, 420, 432, 436, 438, 448, 488, 493, 511];

/// `env`: a mapping of names to text.
pub(super) static ENV: LazyLock<Value> =
    LazyLock::new(|| json!({ "type": "object", "additionalProperties": { "type": "string" } }));
/// A command: its words, or one line that the kind splits.
pub(super) static WORDS: LazyLock<Value> =
    LazyLock::new(|| json!({ "type": ["array", "string"], "items": { "type": "string" } }));

/// Respells these fields of a service.
pub(super) fn service(service: &mut Tree) {
    service.get_mut("networks").into_iter().for_each(network_names);
    for key in ["files", "secrets"] {
        let Some(field) = service.get_mut(key) else { continue };
        let entries = if matches!(field.node, Node::List(_)) { field.children() } else { vec![field] };
        entries.into_iter().filter_map(|entry| entry.get_mut("mode")).for_each(mode);
    }
    if let Some(exec) = service.get_mut("probe").and_then(|probe| probe.get_mut("exec")) {
        exec.get_mut("argv").into_iter().for_each(|argv| respell(argv, &WORDS));
    }
    if let Some(Node::Text(signal)) = at(service, "stop", "signal")
        && SIGNALS.iter().any(|name| name.eq_ignore_ascii_case(signal))
    {
        signal.insert_str(0, "SIG");
    }
    program(service);
    service.get_mut("jobs").map(Tree::children).into_iter().flatten().for_each(program);
}

fn at<'a>(tree: &'a mut Tree, section: &str, key: &str) -> Option<&'a mut Node> {
    Some(&mut tree.get_mut(section)?.get_mut(key)?.node)
}

/// The fields that a service and its jobs have in common. A program receives text as it was typed: `1.10` and `yes`
/// do not become `1.1` and `true`.
fn program(owner: &mut Tree) {
    owner.get_mut("resources").into_iter().for_each(flatten_resources);
    for (key, schema) in [("env", &ENV), ("command", &WORDS), ("entrypoint", &WORDS)] {
        owner.get_mut(key).into_iter().for_each(|field| respell(field, schema));
    }
}

/// Moves the fields of `limits` up, and reads Kubernetes' `cpu: 500m`.
fn flatten_resources(resources: &mut Tree) {
    let Node::Entries(entries) = &mut resources.node else { return };
    let mut flat = Vec::new();
    for (key, mut value) in std::mem::take(entries) {
        match (key.as_str(), &mut value.node) {
            ("limits", Node::Entries(limits)) => flat.append(limits),
            ("limits", Node::Blank | Node::Null) => {}
            _ => flat.push((key, value)),
        }
    }
    let mut seen = BTreeSet::new();
    for (key, value) in &mut flat {
        if key == "cpu" {
            key.push('s');
        }
        if !seen.insert(key.clone()) {
            value.node = Node::wrong(format!("`{key}` is set twice"), "remove one of them");
        } else if key == "limits" {
            value.node = Node::wrong("expected a mapping", "write `limits: { memory: 512MiB, cpus: 0.5 }`");
        } else if key == "cpus"
            && let Some(millicores) =
                value.node.typed().and_then(|text| decimal(text.strip_suffix('m')?)?.as_f64())
        {
            value.node = Node::plain(millicores / 1000.0);
        }
    }
    *entries = flat;
}

/// Compose also writes a service's networks as a mapping of names to options.
fn network_names(field: &mut Tree) {
    let Node::Entries(entries) = &field.node else { return };
    let item = |(name, options): &(String, Tree)| {
        let is_mapping = matches!(options.node, Node::Blank | Node::Null | Node::Entries(_));
        if is_mapping && options.entries().is_empty() {
            return options.with(Node::Text(name.clone()));
        }
        let help =
            "write a list of names; Muster assigns addresses, and a service is reached by its own name";
        options.with(Node::wrong("a service's network has no options", help))
    };
    field.node = Node::List(entries.iter().map(item).collect());
}

/// A file mode is octal, however YAML would read it.
fn mode(mode: &mut Tree) {
    let Some(typed) = mode.node.typed() else { return };
    let quoted = matches!(mode.node, Node::Text(_));
    let digits = match typed.strip_prefix("0o") {
        Some(digits) => digits,
        None if quoted => return,
        None => typed,
    };
    let is_bare = !typed.starts_with('0');
    mode.node = match (typed.parse::<u32>(), u32::from_str_radix(digits, 8)) {
        (Ok(number), _) if is_bare && DECIMAL_MODES.contains(&number) => Node::wrong(
            format!("mode `{typed}` is ambiguous: it may be the decimal form of 0{number:o}"),
            format!("write the mode in octal with a leading zero, such as 0{number:o}"),
        ),
        (_, Ok(bits)) => Node::Text(format!("{bits:04o}")),
        (_, Err(_)) => Node::Text(typed.to_owned()),
    };
}
