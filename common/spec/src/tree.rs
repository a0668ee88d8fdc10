//! A YAML document whose values know their lines, and its conversion to plain data.

use muster_model::view::Diagnostic;
use serde_json::{Map, Value};

use crate::limits::{DIAGNOSTICS_MAX, KEY_LEN_MAX};
use crate::places::{Places, shorten};
use crate::variables;

/// A value, and the position of its key or, in a list, of itself.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) line: u64,
    pub(crate) column: u64,
    pub(crate) node: Node,
}

#[derive(Debug)]
pub(crate) enum Node {
    /// Nothing follows the key.
    Blank,
    /// `null` or `~`.
    Null,
    Text(String),
    /// A number or boolean, and how it was typed. A number that is not finite has no value.
    Plain {
        value: Option<Value>,
        typed: String,
    },
    List(Vec<Tree>),
    Entries(Vec<(String, Tree)>),
    /// An error, which [`Tree::into_value`] reports with its path.
    Wrong {
        message: String,
        help: String,
    },
}

impl Node {
    pub(crate) fn wrong(message: impl Into<String>, help: impl Into<String>) -> Self {
        Self::Wrong { message: message.into(), help: help.into() }
    }

    pub(crate) fn plain(value: impl Into<Value>) -> Self {
        let value = value.into();
        Self::Plain { typed: value.to_string(), value: Some(value) }
    }

    /// A scalar as it was typed, without quotes.
    pub(crate) fn typed(&self) -> Option<&str> {
        match self {
            Self::Text(typed) | Self::Plain { typed, .. } => Some(typed),
            _ => None,
        }
    }
}

impl Tree {
    /// Another value at the same position.
    pub(crate) const fn with(&self, node: Node) -> Self {
        Self { line: self.line, column: self.column, node }
    }

    /// Moves the value out.
    pub(crate) const fn take(&mut self) -> Self {
        let node = std::mem::replace(&mut self.node, Node::Blank);
        self.with(node)
    }

    /// The entries of a mapping; none for any other value.
    pub(crate) fn entries(&self) -> &[(String, Self)] {
        if let Node::Entries(entries) = &self.node { entries } else { &[] }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Node::Entries(entries) = &mut self.node else { return None };
        entries.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The values of a mapping, or the items of a list.
    pub(crate) fn children(&mut self) -> Vec<&mut Self> {
        match &mut self.node {
            Node::List(items) => items.iter_mut().collect(),
            Node::Entries(entries) => entries.iter_mut().map(|(_, value)| value).collect(),
            _ => Vec::new(),
        }
    }

    /// The document as JSON and the places of its fields, or what is wrong with its keys and values as such.
    pub(crate) fn into_value(self) -> Result<(Value, Places), Vec<Diagnostic>> {
        let mut walk = Walk::default();
        let converted = walk.convert(self);
        if walk.found.is_empty() { Ok(converted) } else { Err(walk.found) }
    }
}

#[derive(Default)]
struct Walk {
    path: Vec<String>,
    found: Vec<Diagnostic>,
}

impl Walk {
    fn convert(&mut self, tree: Tree) -> (Value, Places) {
        let mut here = Places { line: tree.line, column: tree.column, ..Places::default() };
        let value = match tree.node {
            Node::Text(text) => {
                here.unexpanded = variables::first_unexpanded(&text).is_some();
                Value::String(text)
            }
            Node::Plain { value: Some(value), .. } => value,
            Node::Plain { value: None, typed } => {
                let message = format!("`{typed}` is not a finite number");
                self.report(&here, &message, "use a number, or put it in quotes")
            }
            Node::Wrong { message, help } => self.report(&here, &message, &help),
            Node::Blank | Node::Null => {
                let message = format!("`{}` has no value", self.path.last().map_or("", String::as_str));
                self.report(&here, &message, "add a value, or remove the field")
            }
            Node::List(items) => {
                let mut list = Vec::new();
                for (index, mut item) in items.into_iter().enumerate() {
                    if matches!(item.node, Node::Blank | Node::Null) {
                        item.node = Node::wrong("a list item has no value", "add a value, or remove the `-`");
                    }
                    list.push(self.below(&mut here, index.to_string(), item));
                }
                Value::Array(list)
            }
            Node::Entries(entries) => {
                let mut map = Map::new();
                for (key, item) in entries {
                    if let Some(wrong) = wrong_key(&key) {
                        self.convert(item.with(wrong));
                    } else {
                        map.insert(key.clone(), self.below(&mut here, key, item));
                    }
                }
                Value::Object(map)
            }
        };
        (value, here)
    }

    fn below(&mut self, around: &mut Places, key: String, tree: Tree) -> Value {
        self.path.push(key);
        let (value, places) = self.convert(tree);
        around.below.extend(self.path.pop().map(|key| (key, places)));
        value
    }

    fn report(&mut self, place: &Places, message: &str, help: &str) -> Value {
        if self.found.len() < DIAGNOSTICS_MAX {
            let path = shorten(&self.path.join("."));
            self.found.push(Diagnostic { path, ..place.diagnostic("", message, help) });
        }
        Value::Null
    }
}

/// What no key of any file may be.
fn wrong_key(key: &str) -> Option<Node> {
    if key.len() > KEY_LEN_MAX {
        let message = format!("a key has {} bytes; the limit is {KEY_LEN_MAX}", key.len());
        return Some(Node::wrong(message, "use a shorter key"));
    }
    if key.is_empty() {
        return Some(Node::wrong("a key is empty", "add a key before the `:`"));
    }
    let control = key.chars().any(char::is_control);
    control.then(|| Node::wrong("a key contains a control character", "use only printable characters"))
}
