//! The spellings of single service fields, which their types alone do not imply.

use std::sync::LazyLock;

use serde_json::{Value, json};

use super::by_schema::{decimal, respell};
use crate::tree::{Node, Tree};

/// Lists of names that Compose also writes as mappings.
pub(super) const NAME_LISTS: [&str; 2] = ["networks", "depends_on"];

/// Common modes in decimal, as JSON and Kubernetes write them: 420 is 0644.
const DECIMAL_MODES: [u32; 16] = [256, 288, 292, 320, 360, 365, 384, 416, 420, 432, 436, 438, 448, 488, 493, 511];

/// `env`: a mapping of names to text.
pub(super) static ENV: LazyLock<Value> =
    LazyLock::new(|| json!({ "type": "object", "additionalProperties": { "type": "string" } }));
/// A command: its words, or one line that the kind splits.
pub(super) static WORDS: LazyLock<Value> =
    LazyLock::new(|| json!({ "type": ["array", "string"], "items": { "type": "string" } }));

/// Respells these fields of a service.
pub(super) fn service(service: &mut Tree) {
    if let Some(resources) = service.get_mut("resources") {
        flatten_resources(resources);
    }
    for key in NAME_LISTS {
        service.get_mut(key).into_iter().for_each(names);
    }
    for key in ["files", "secrets"] {
        let Some(field) = service.get_mut(key) else { continue };
        let entries = if matches!(field.node, Node::List(_)) { field.children() } else { vec![field] };
        entries.into_iter().filter_map(|entry| entry.get_mut("mode")).for_each(mode);
    }
    if let Some(exec) = service.get_mut("probe").and_then(|probe| probe.get_mut("exec")) {
        exec.get_mut("argv").into_iter().for_each(|argv| respell(argv, &WORDS));
    }
    if let Some(Node::Text(signal)) = at(service, "stop", "signal")
        && !signal.to_ascii_uppercase().starts_with("SIG")
        && SIGNALS.iter().any(|name| name.eq_ignore_ascii_case(signal))
    {
        signal.insert_str(0, "SIG");
    }
    program(service);
    service.get_mut("jobs").map(Tree::children).into_iter().flatten().for_each(program);
}

/// Stop signals, which may be written without `SIG`.
pub(super) const SIGNALS: [&str; 5] = ["TERM", "INT", "QUIT", "USR1", "HUP"];

fn at<'a>(tree: &'a mut Tree, section: &str, key: &str) -> Option<&'a mut Node> {
    Some(&mut tree.get_mut(section)?.get_mut(key)?.node)
}

/// What a program receives is the text as typed: `1.10` and `yes` do not become `1.1` and `true`.
fn program(owner: &mut Tree) {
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
    let mut seen = std::collections::BTreeSet::new();
    for (key, value) in &mut flat {
        if key == "cpu" {
            key.push('s');
        }
        if !seen.insert(key.clone()) {
            value.node = Node::wrong(format!("`{key}` is set twice"), "remove one of them");
        } else if key == "limits" {
            value.node = Node::wrong("expected a mapping", "write `limits: { memory: 512MiB, cpus: 0.5 }`");
        } else if key == "cpus"
            && let Some(millicores) = value.node.typed().and_then(|text| decimal(text.strip_suffix('m')?)?.as_f64())
        {
            value.node = Node::plain(millicores / 1000.0);
        }
    }
    *entries = flat;
}

/// The keys of a mapping as a list, if the values ask for nothing that Muster would not do anyway.
fn names(field: &mut Tree) {
    let Node::Entries(entries) = &field.node else { return };
    let item = |(name, options): &(String, Tree)| {
        let is_default = |(key, value): &(String, Tree)| {
            key == "condition" && matches!(value.node.typed(), Some("service_started" | "service_healthy"))
        };
        let is_mapping = matches!(options.node, Node::Blank | Node::Null | Node::Entries(_));
        if is_mapping && options.entries().iter().all(is_default) {
            return options.with(Node::Text(name.clone()));
        }
        let help = match options.get("condition").and_then(|condition| condition.node.typed()) {
            Some("service_completed_successfully") => "make that service a job with `run: before-rollout`",
            _ => "write a list of names",
        };
        options.with(Node::wrong(format!("the options of `{}` are not supported", name.escape_debug()), help))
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
