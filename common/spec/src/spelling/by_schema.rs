//! Converts a value into a form that its schema allows, where that has only one meaning.

use std::collections::BTreeSet;

use serde_json::{Number, Value};

use super::schema::{Form, allows, forms};
use crate::tree::{Node, Tree};

/// Prefix of the fields that are ignored, so that they can hold anchors.
const EXTENSION: &str = "x-";
pub(super) const TRUE_WORDS: [&str; 3] = ["true", "yes", "on"];
pub(super) const FALSE_WORDS: [&str; 3] = ["false", "no", "off"];

/// Respells a value and everything below it. What cannot be converted is left for the type check to report.
pub(crate) fn respell(tree: &mut Tree, schema: &Value) {
    let forms = forms(schema);
    if forms.iter().any(|form| form.is_open()) {
        return;
    }
    if !forms.iter().any(|form| fits(&tree.node, *form)) {
        let converted = (forms.iter().find_map(|form| as_scalar(&tree.node, *form)))
            .or_else(|| as_empty(&tree.node, &forms))
            .or_else(|| forms.iter().find_map(|form| as_collection(tree, *form)));
        if let Some(node) = converted {
            tree.node = node;
        }
    }
    match &mut tree.node {
        Node::List(items) => {
            if let Some(list) = forms.iter().find(|form| form.is("array")) {
                items.iter_mut().for_each(|item| respell(item, &list.0["items"]));
            }
        }
        Node::Entries(entries) => {
            let mappings = || forms.iter().copied().filter(|form| form.is("object"));
            let complete =
                |form: &Form<'_>| form.required().all(|key| entries.iter().any(|(name, _)| name == key));
            if let Some(mapping) = mappings().find(complete).or_else(|| mappings().next()) {
                respell_entries(entries, mapping);
            }
        }
        scalar => {
            if let Some(text) = canonical_text(scalar, &forms) {
                *scalar = Node::Text(text);
            }
        }
    }
}

fn respell_entries(entries: &mut Vec<(String, Tree)>, mapping: Form<'_>) {
    entries.retain_mut(|(key, value)| {
        if let Some(field) = mapping.field(key) {
            respell(value, field);
            // An explicit null selects the default, for example to undo a merged field.
            return !matches!(value.node, Node::Null) || mapping.required().any(|required| required == key);
        }
        if let Some(values) = mapping.values() {
            if matches!(value.node, Node::Blank | Node::Null) && allows(values, "string") {
                value.node = no_value(key);
            }
            respell(value, values);
        }
        !(mapping.has_fields() && key.starts_with(EXTENSION))
    });
}

/// Compose would take the value from the environment or leave the variable unset; Kubernetes would make it empty.
fn no_value(name: &str) -> Node {
    let help = "add a value: \"\" for an empty one, or ${NAME} to take it from the environment";
    Node::wrong(format!("`{}` has no value", name.escape_debug()), help)
}

fn fits(node: &Node, form: Form<'_>) -> bool {
    match node {
        Node::Text(_) => form.is("string"),
        Node::Plain { value: Some(Value::Number(number)), .. } => {
            form.is("number") || form.is("integer") && !number.is_f64()
        }
        Node::Plain { value, .. } => value.is_some() && form.is("boolean"),
        Node::List(_) => form.is("array"),
        Node::Entries(_) => form.is("object"),
        Node::Null | Node::Wrong { .. } => true,
        Node::Blank => false,
    }
}

/// A scalar as another type of scalar.
fn as_scalar(node: &Node, form: Form<'_>) -> Option<Node> {
    let typed = node.typed()?;
    if form.unit().is_some() {
        return Some(Node::Text(typed.to_owned()));
    }
    let is_any = |words: [&str; 3]| words.iter().any(|word| word.eq_ignore_ascii_case(typed));
    if form.is("boolean") && (is_any(TRUE_WORDS) || is_any(FALSE_WORDS)) {
        return Some(Node::plain(is_any(TRUE_WORDS)));
    }
    if form.is("number") {
        return decimal(typed).map(Node::plain);
    }
    if form.is("integer")
        && let Some(integer) = integer(typed)
    {
        return Some(integer);
    }
    let is_choice = form.choices().next().is_none() || form.choices().any(|choice| same_word(choice, typed));
    (form.is("string") && is_choice).then(|| Node::Text(typed.to_owned()))
}

/// Digits with an optional point, and nothing else.
pub(super) fn decimal(text: &str) -> Option<Number> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    Number::from_f64(text.parse().ok().filter(|_| plain)?)
}

/// `"8080"`, `10_000` or `3.0`.
fn integer(text: &str) -> Option<Node> {
    let digits = text.strip_suffix(".0").unwrap_or(text);
    let is_digits = |group: &str| !group.is_empty() && group.bytes().all(|byte| byte.is_ascii_digit());
    if !digits.strip_prefix('-').unwrap_or(digits).split('_').all(is_digits) {
        return None;
    }
    if digits.len() > 1 && digits.starts_with('0') {
        let message = format!("`{text}` is ambiguous: some tools read a leading zero as octal");
        return Some(Node::wrong(message, "write a decimal number without leading zeros"));
    }
    digits.replace('_', "").parse::<i64>().ok().map(Node::plain)
}

/// A key with nothing below it, as is left when all entries are commented out. It is the empty list or mapping, not
/// the default: an empty `allow:` must not allow everybody.
fn as_empty(node: &Node, forms: &[Form<'_>]) -> Option<Node> {
    let any = |json_type| forms.iter().any(|form| form.is(json_type));
    if !matches!(node, Node::Blank) || ["string", "integer", "number", "boolean"].into_iter().any(any) {
        return None;
    }
    if any("object") { Some(Node::Entries(Vec::new())) } else { any("array").then(|| Node::List(Vec::new())) }
}

/// A value as the list or mapping that it abbreviates.
fn as_collection(tree: &mut Tree, form: Form<'_>) -> Option<Node> {
    if form.is("array") && is_single_item(tree, &form.0["items"]) {
        return Some(Node::List(vec![tree.take()]));
    }
    if form.takes_pairs() {
        return match &mut tree.node {
            Node::Text(text) if text.contains('=') => Some(pairs(vec![tree.take()])),
            Node::List(items) => Some(pairs(std::mem::take(items))),
            _ => None,
        };
    }
    let (key, field) = form.main_field()?;
    let abbreviates = match &tree.node {
        Node::Text(_) | Node::Plain { value: Some(Value::Number(_)), .. } => true,
        Node::List(_) => allows(field, "array"),
        _ => false,
    };
    abbreviates.then(|| Node::Entries(vec![(key.to_owned(), tree.take())]))
}

/// A number is an item only in a list of numbers: `hosts: 3` does not name a host.
fn is_single_item(tree: &Tree, items: &Value) -> bool {
    let forms = forms(items);
    match &tree.node {
        Node::Text(_) => true,
        Node::Plain { value: Some(Value::Number(_)), .. } => {
            forms.iter().any(|form| match form.main_field() {
                Some((_, field)) => allows(field, "integer"),
                None => form.is("integer"),
            })
        }
        Node::Entries(entries) => {
            entries.iter().any(|(key, _)| forms.iter().any(|form| form.field(key).is_some()))
        }
        _ => false,
    }
}

/// A mapping from Compose's `NAME=value` items, Kubernetes' `{name, value}` items, or `NAME: value` items.
fn pairs(items: Vec<Tree>) -> Node {
    let mut names = BTreeSet::new();
    let mut entries = Vec::new();
    for (index, mut item) in items.into_iter().enumerate() {
        let (name, node) = pair(&mut item).unwrap_or_else(|| {
            let help = "write NAME=value, or a mapping with `NAME: value` lines and no `-`";
            (index.to_string(), Node::wrong("expected NAME=value", help))
        });
        let node = match names.insert(name.clone()) {
            true => node,
            false => Node::wrong(format!("`{}` is listed twice", name.escape_debug()), "remove one of them"),
        };
        entries.push((name, item.with(node)));
    }
    Node::Entries(entries)
}

fn pair(item: &mut Tree) -> Option<(String, Node)> {
    if let Node::Text(text) = &item.node {
        return Some(match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), Node::Text(value.to_owned())),
            None => (text.clone(), no_value(text)),
        });
    }
    if let Node::Entries(entries) = &mut item.node
        && let [(name, value)] = entries.as_mut_slice()
        && name != "name"
    {
        return Some((name.clone(), value.take().node));
    }
    let name = item.get("name")?.node.typed()?.to_owned();
    if item.get("valueFrom").is_some() {
        let help = "use `value` with a reference: ${secret:NAME} or ${uses:SERVICE.PART}";
        return Some((name, Node::wrong("`valueFrom` is not supported", help)));
    }
    let only_both = item.entries().len() == 2;
    Some((name, item.get_mut("value").filter(|_| only_both)?.take().node))
}

/// Equal except for case, and for `-` in place of `_`.
fn same_word(a: &str, b: &str) -> bool {
    let fold = |byte: u8| if byte == b'-' { b'_' } else { byte.to_ascii_lowercase() };
    a.bytes().map(fold).eq(b.bytes().map(fold))
}

/// The canonical spelling of a size, a duration or a choice, if it is another one.
fn canonical_text(node: &Node, forms: &[Form<'_>]) -> Option<String> {
    let canonical = forms.iter().find_map(|form| form.unit());
    match node {
        Node::Plain { value: Some(number), .. } => canonical?(&number.to_string()),
        Node::Text(text) => canonical.and_then(|canonical| canonical(text)).or_else(|| {
            let mut texts = forms.iter().filter(|form| form.is("string"));
            let only_choices = texts.all(|form| form.choices().next().is_some());
            let mut choices = forms.iter().flat_map(|form| form.choices()).filter(|_| only_choices);
            choices.find(|choice| same_word(choice, text)).map(str::to_owned)
        }),
        _ => None,
    }
}
