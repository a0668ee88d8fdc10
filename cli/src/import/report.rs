//! What the import tells the user: errors in the input, and notes on what was not carried over as written.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;

use super::marks;

/// A file that was read.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// Its name in messages.
    pub name: String,
    /// The directory against which its relative paths are resolved.
    pub directory: PathBuf,
}

/// Where a value was written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    pub source: Arc<Source>,
    /// From 1; 0 stands for the whole file.
    pub line: usize,
    /// The Compose service, or empty.
    pub service: String,
    /// The path below the service or the top level, such as `ports[0]`.
    pub key: String,
}

impl Origin {
    /// A whole file, or a command-line option.
    pub fn named(name: impl Into<String>) -> Self {
        Self { source: Arc::new(Source { name: name.into(), ..Source::default() }), ..Self::default() }
    }

    pub fn error(&self, message: impl Into<String>, help: impl Into<String>) -> Error {
        Error { place: self.to_string(), message: message.into(), help: help.into() }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_place(f, &self.source.name, self.line, &self.service, &self.key)
    }
}

fn write_place(f: &mut fmt::Formatter<'_>, file: &str, line: usize, service: &str, key: &str) -> fmt::Result {
    f.write_str(file)?;
    if line > 0 {
        write!(f, ":{line}")?;
    }
    match (service, key) {
        ("", "") => Ok(()),
        ("", path) | (path, "") => write!(f, ": {path}"),
        _ => write!(f, ": {service}.{key}"),
    }
}

/// Input that cannot be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {message}")]
pub struct Error {
    /// File, line and key.
    pub place: String,
    pub message: String,
    /// How to fix it.
    pub help: String,
}

/// How much attention a note needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// The application may not work until the user acts.
    Todo,
    /// The setting is not in the spec.
    LeftOut,
    /// The setting is in the spec, but behaves differently.
    Changed,
}

impl Level {
    pub const fn label(self) -> &'static str {
        match self {
            Self::Todo => "TODO",
            Self::LeftOut => "LEFT OUT",
            Self::Changed => "CHANGED",
        }
    }
}

/// One entry of the report. It never quotes a value that may be secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Note {
    pub level: Level,
    pub file: String,
    /// From 1; 0 stands for the whole file.
    pub line: usize,
    /// The Compose service, or empty.
    pub service: String,
    pub key: String,
    pub message: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_place(f, &self.file, self.line, &self.service, &self.key)?;
        write!(f, ": {}", self.message)
    }
}

/// Collects notes, and the first error of the conversion.
#[derive(Debug, Default)]
pub struct Report {
    pub notes: BTreeSet<Note>,
    pub error: Option<Error>,
}

impl Report {
    pub fn note(&mut self, level: Level, origin: &Origin, message: impl AsRef<str>) {
        self.notes.insert(Note {
            level,
            file: origin.source.name.clone(),
            line: origin.line,
            service: origin.service.clone(),
            key: marks::plain(&origin.key),
            message: marks::plain(message.as_ref()),
        });
    }

    pub fn todo(&mut self, origin: &Origin, message: impl AsRef<str>) {
        self.note(Level::Todo, origin, message);
    }

    pub fn left_out(&mut self, origin: &Origin, message: impl AsRef<str>) {
        self.note(Level::LeftOut, origin, message);
    }

    pub fn changed(&mut self, origin: &Origin, message: impl AsRef<str>) {
        self.note(Level::Changed, origin, message);
    }

    pub fn fail(&mut self, origin: &Origin, message: impl Into<String>, help: impl Into<String>) {
        self.error.get_or_insert_with(|| origin.error(message, help));
    }
}
