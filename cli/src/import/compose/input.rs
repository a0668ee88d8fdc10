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

fn read_bounded(reader: impl Read, limit: usize) -> Result<Vec<u8>, Unreadable> {
    let mut bytes = Vec::new();
    reader.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(Unreadable::TooLarge(limit));
    }
    Ok(bytes)
}

fn utf8(bytes: Vec<u8>) -> Result<String, Unreadable> {
    String::from_utf8(bytes).ok().filter(|text| !text.contains('\0')).ok_or(Unreadable::Binary)
}

/// Opens a regular file. A pipe or a device could block forever.
fn open(path: &Path) -> Result<File, Unreadable> {
    if path.metadata()?.is_file() { Ok(File::open(path)?) } else { Err(Unreadable::Special) }
}

pub fn read_exact(path: &Path, limit: usize) -> Result<String, Unreadable> {
    utf8(read_bounded(open(path)?, limit)?)
}

pub fn read_text(path: &Path) -> Result<String, Unreadable> {
    decode(open(path)?)
}

/// Reads UTF-8 or UTF-16, removes the byte order mark, and turns CRLF into LF.
pub fn decode(reader: impl Read) -> Result<String, Unreadable> {
    let bytes = read_bounded(reader, FILE_LEN_MAX)?;
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty()).ok_or(Unreadable::Binary)
    };
    let text = utf8(match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes)?.into_bytes(),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes)?.into_bytes(),
        _ => bytes.split(|byte| *byte == b'\n').map(without_invalid_comment).collect::<Vec<_>>().join(&b'\n'),
    })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(&text).replace("\r\n", "\n"))
}

/// A comment can have any encoding, so it is cut off where it stops being UTF-8.
fn without_invalid_comment(line: &[u8]) -> &[u8] {
    let valid = line.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_unquoted =
        |before: &str| ['"', '\''].iter().all(|quote| before.matches(*quote).count().is_multiple_of(2));
    let is_comment = valid.trim_start().starts_with('#')
        || valid.split_once(" #").is_some_and(|(before, _)| is_unquoted(before));
    if is_comment { valid.as_bytes() } else { line }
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
