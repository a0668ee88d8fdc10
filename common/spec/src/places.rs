//! Finds the line and column of a field by its path.

use std::collections::BTreeMap;

use muster_model::view::Diagnostic;

use crate::limits::{KEY_LEN_MAX, TEXT_SHOWN};

/// The source position of each field, by a path such as `services.pg.ports.0.port`.
///
/// A tree like the file itself: its size is bounded by the file's, however deep and long the keys are.
#[derive(Debug, Clone, Default)]
pub struct Places {
    pub(crate) line: u64,
    pub(crate) column: u64,
    /// The value contains a `${NAME:-default}`, which is the likely cause of any error in it.
    pub(crate) unexpanded: bool,
    /// The source of the fields below it that are not written.
    pub(crate) origin: Option<String>,
    pub(crate) below: BTreeMap<String, Self>,
    /// At the root, if a phase was selected: the written services that it leaves out.
    pub deferred: Option<BTreeMap<muster_model::ids::Name, crate::Phase>>,
}

impl Places {
    /// A diagnostic at the place of `path`, or of the nearest field around it. Line and column count from 1.
    #[must_use]
    pub fn diagnostic(&self, path: &str, message: impl Into<String>, help: impl Into<String>) -> Diagnostic {
        let place = self.find(path);
        let (line, column) = (place.line.max(1), place.column.max(1));
        let mut help = help.into();
        if place.unexpanded {
            help.push_str("; note that `${NAME:-default}` is not expanded, only `${NAME}` is");
        }
        let mut message = shorten(&message.into());
        message.extend(self.origin_of(path).map(|origin| format!(" ({origin})")));
        Diagnostic { line, column, path: shorten(path), message, help }
    }

    /// Records that the fields of a service that are not written have another source, which errors in them then name.
    /// A service that is not written at all takes the place of `owner`.
    pub fn set_origin(&mut self, service: &str, owner: &str, origin: String) {
        let Some(services) = self.below.get_mut("services") else { return };
        let (line, column) = (services.find(owner).line, services.find(owner).column);
        let place = services.below.entry(service.to_owned());
        place.or_insert_with(|| Self { line, column, ..Self::default() }).origin = Some(origin);
    }

    fn origin_of(&self, path: &str) -> Option<&str> {
        let name = path.strip_prefix("services.")?.split('.').next()?;
        let service = self.below.get("services")?.below.get(name)?;
        service.origin.as_deref().filter(|_| service.below.is_empty() || self.line_of(path).is_none())
    }

    /// The line of a field, starting at 1; `None` if the file does not have it.
    #[must_use]
    pub fn line_of(&self, path: &str) -> Option<u64> {
        let (place, rest) = self.walk_to(path);
        rest.is_empty().then_some(place.line.max(1))
    }

    fn find(&self, path: &str) -> &Self {
        self.walk_to(path).0
    }

    /// Returns the deepest field on the path, and the rest of the path. Keys such as labels may contain dots, so each step
    /// takes the longest matching key.
    fn walk_to<'p>(&self, path: &'p str) -> (&Self, &'p str) {
        let ends = (0..=path.len().min(KEY_LEN_MAX)).rev();
        let keys = ends.filter(|end| *end == path.len() || path.as_bytes()[*end] == b'.');
        for end in keys {
            if let Some(below) = path.get(..end).and_then(|key| self.below.get(key)) {
                return below.walk_to(path.get(end + 1..).unwrap_or_default());
            }
        }
        (self, path)
    }
}

/// Truncates a message, which may quote the input, to a readable length.
pub(crate) fn shorten(text: &str) -> String {
    match text.char_indices().nth(TEXT_SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
