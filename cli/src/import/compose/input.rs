//! Reads text files within the import's limits.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::import::report::{Error, Origin};

/// The largest Compose or environment file.
pub const FILE_LEN_MAX: usize = 1 << 20;
/// Keys and values of a project, with aliases and `extends` expanded.
const NODES_MAX: usize = 100_000;
/// Text of a project, with aliases and variables expanded.
const TEXT_LEN_MAX: usize = 8 << 20;

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error("does not exist")]
    Missing,
    #[error("is not a regular file")]
    Special,
    #[error("is larger than {} KiB", .0 / 1024)]
    TooLarge(usize),
    #[error("is not UTF-8 text")]
    Binary,
    #[error("cannot be read: {0}")]
    Io(io::Error),
}

impl From<io::Error> for Unreadable {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound { Self::Missing } else { Self::Io(error) }
    }
}

pub fn read_bounded(reader: impl Read, limit: usize) -> Result<String, Unreadable> {
    let mut bytes = Vec::new();
    reader.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(Unreadable::TooLarge(limit));
    }
    String::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or(Unreadable::Binary)
}

/// The exact content of a regular file. A pipe or a device could block forever.
pub fn read_exact(path: &Path, limit: usize) -> Result<String, Unreadable> {
    if !path.metadata()?.is_file() {
        return Err(Unreadable::Special);
    }
    read_bounded(File::open(path)?, limit)
}

/// Removes a byte order mark, and turns CRLF into LF.
pub fn normalize(text: &str) -> String {
    text.strip_prefix('\u{feff}').unwrap_or(text).replace("\r\n", "\n")
}

pub fn read_text(path: &Path) -> Result<String, Unreadable> {
    read_exact(path, FILE_LEN_MAX).map(|text| normalize(&text))
}

/// What the project has used of its limits.
#[derive(Debug, Default)]
pub struct Budget {
    nodes: usize,
    text: usize,
}

impl Budget {
    pub fn spend(&mut self, (nodes, text): (usize, usize), origin: &Origin) -> Result<(), Error> {
        self.nodes += nodes;
        self.text += text;
        if self.nodes > NODES_MAX || self.text > TEXT_LEN_MAX {
            let mebibytes = TEXT_LEN_MAX >> 20;
            let message = format!("the project expands to more than {NODES_MAX} values or {mebibytes} MiB");
            return Err(origin.error(message, "use fewer aliases and variables, or import it in parts"));
        }
        Ok(())
    }
}
