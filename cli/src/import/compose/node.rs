//! The tree of a Compose file. Each node knows its origin, and whether the conversion has dealt with it.

use std::cell::Cell;
use std::path::{Component, PathBuf};

use crate::import::marks;
use crate::import::report::Origin;

#[derive(Debug, Clone, Default)]
pub enum Value {
    #[default]
    Null,
    /// Any scalar, as it was written. After interpolation it can contain marks.
    Scalar(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

/// How a node combines with the same node of an earlier file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Tag {
    #[default]
    Merge,
    Override,
    Reset,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Unread,
    /// Its children are accounted for one by one.
    Opened,
    /// It was carried over or reported, with all its children.
    Consumed,
}

#[derive(Debug, Clone, Default)]
pub struct Node {
    pub value: Value,
    pub origin: Origin,
    pub tag: Tag,
    /// A YAML scalar without quotes or a type tag, which can be a number or a boolean.
    pub is_plain: bool,
    state: Cell<State>,
}

impl Node {
    pub fn new(value: Value, origin: Origin) -> Self {
        Self { value, origin, ..Self::default() }
    }

    /// The scalar with its marks.
    pub fn raw(&self) -> Option<&str> {
        if let Value::Scalar(text) = &self.value { Some(text) } else { None }
    }

    /// The scalar as Compose sees it; empty for anything else.
    pub fn text(&self) -> String {
        self.raw().map(marks::plain).unwrap_or_default()
    }

    pub fn is_true(&self) -> bool {
        matches!(self.text().to_ascii_lowercase().as_str(), "true" | "yes" | "y" | "on")
    }

    pub fn is_false(&self) -> bool {
        matches!(self.text().to_ascii_lowercase().as_str(), "false" | "no" | "n" | "off")
    }

    pub const fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub fn entries(&self) -> &[(String, Self)] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    /// A child that is not null. Looking does not account for it.
    pub fn peek(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, node)| name == key && !node.is_null()).map(|(_, node)| node)
    }

    pub fn peek_text(&self, key: &str) -> String {
        self.peek(key).map(Self::text).unwrap_or_default()
    }

    pub fn peek_items(&self, key: &str) -> &[Self] {
        self.peek(key).map_or(&[], Self::items)
    }

    pub fn peek_entries(&self, key: &str) -> &[(String, Self)] {
        self.peek(key).map_or(&[], Self::entries)
    }

    /// A child that the caller carries over or reports as a whole.
    pub fn take(&self, key: &str) -> Option<&Self> {
        self.mark_opened();
        self.peek(key).map(Self::consume)
    }

    pub fn take_items(&self, key: &str) -> &[Self] {
        self.take(key).map_or(&[], Self::items)
    }

    /// A child whose own children the caller takes one by one.
    pub fn open(&self, key: &str) -> Option<&Self> {
        self.mark_opened();
        self.peek(key).inspect(|child| child.mark_opened())
    }

    pub fn open_items(&self, key: &str) -> &[Self] {
        self.open(key).map_or(&[], Self::items)
    }

    pub fn open_entries(&self, key: &str) -> &[(String, Self)] {
        self.open(key).map_or(&[], Self::entries)
    }

    pub fn consume(&self) -> &Self {
        self.state.set(State::Consumed);
        self
    }

    pub fn mark_opened(&self) {
        if self.state.get() == State::Unread {
            self.state.set(State::Opened);
        }
    }

    pub fn children(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.entries().iter().map(|(_, node)| node))
    }

    /// This node and everything below it.
    pub fn descendants(&self) -> Vec<&Self> {
        std::iter::once(self).chain(self.children().flat_map(Self::descendants)).collect()
    }

    /// The outermost nodes that nothing has accounted for.
    pub fn unread(&self) -> Vec<&Self> {
        match (self.state.get(), &self.value) {
            (State::Consumed, _) | (_, Value::Null) => Vec::new(),
            (State::Unread, _) | (State::Opened, Value::Scalar(_)) => vec![self],
            (State::Opened, _) => self.children().flat_map(Self::unread).collect(),
        }
    }

    /// The number of nodes, and the bytes of their text.
    pub fn size(&self) -> (usize, usize) {
        let keys: usize = self.entries().iter().map(|(key, _)| key.len()).sum();
        let own = (1, keys + self.raw().map_or(0, str::len));
        self.children().map(Self::size).fold(own, |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// A path that is written in this node, relative to the working directory and without `.` and inner `..`.
    pub fn path(&self, written: &str) -> PathBuf {
        let mut path = PathBuf::new();
        for component in self.origin.source.directory.join(written).components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir if path.file_name().is_some() => drop(path.pop()),
                other => path.push(other),
            }
        }
        if path.as_os_str().is_empty() { PathBuf::from(".") } else { path }
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Value::Map(entries) = &mut self.value else { return None };
        entries.iter_mut().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    pub fn remove(&mut self, key: &str) -> Option<Self> {
        let Value::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|(name, _)| name == key)?;
        Some(entries.remove(index).1)
    }

    /// Records in every origin the service and the path of the node.
    pub fn locate(&mut self, service: &str, key: &str) {
        (self.origin.service, self.origin.key) = (service.to_owned(), key.to_owned());
        match &mut self.value {
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    item.locate(service, &format!("{key}[{index}]"));
                }
            }
            Value::Map(entries) => {
                for (name, node) in entries {
                    match (service, key) {
                        ("", "services") => node.locate(name, ""),
                        (_, "") => node.locate(service, name),
                        _ => node.locate(service, &format!("{key}.{name}")),
                    }
                }
            }
            Value::Null | Value::Scalar(_) => {}
        }
    }
}
