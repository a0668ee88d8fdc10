//! The format in which changes travel to the receiver: records, each with its length.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};

use super::attributes::Attributes;
use super::scan::FILES_MAX;

/// The longest record is a listing.
const RECORD_LEN_MAX: u64 = FILES_MAX * 12;

/// postcard identifies variants and fields by their position, so a change needs a new agent feature.
#[derive(Debug, Serialize, Deserialize)]
pub enum Record {
    /// A path, after those of the directories above it.
    Entry { path: Vec<u8>, attributes: Attributes, content: Content },
    /// A range of the last file. Its bytes follow the record.
    Data { offset: u64, length: u64 },
    /// A range of the last file that has become zeros.
    Hole { offset: u64, length: u64 },
    /// The end, with the sorted keys of the volumes' names. `commits`: the receiver now has one instant of the volumes.
    End { volumes: Vec<u64>, commits: bool },
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Content {
    Directory(Names),
    /// With `base`, the file keeps that many bytes of the receiver's version, except for the ranges that follow.
    File {
        length: u64,
        base: Option<u64>,
    },
    /// Another name of an earlier entry.
    HardLink(Vec<u8>),
    Symlink(Vec<u8>),
    Fifo,
}

/// The keys of the names that a directory keeps, besides those in the transfer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Names {
    All(Vec<u64>),
    /// Those that the receiver has, except for these.
    Without(Vec<u64>),
}

impl Record {
    pub fn write(&self, output: &mut impl Write) -> io::Result<()> {
        let bytes = postcard::to_vec(self).map_err(io::Error::other)?;
        output.write_all(&u32::try_from(bytes.len()).map_err(io::Error::other)?.to_be_bytes())?;
        output.write_all(&bytes)
    }

    pub fn read(input: &mut impl Read) -> io::Result<Self> {
        let (mut length, mut bytes) = ([0; 4], Vec::new());
        input.read_exact(&mut length)?;
        input.take(u64::from(u32::from_be_bytes(length)).min(RECORD_LEN_MAX)).read_to_end(&mut bytes)?;
        postcard::from_bytes(&bytes).map_err(io::Error::other)
    }
}
