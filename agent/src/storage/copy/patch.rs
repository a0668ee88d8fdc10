//! Changes a file in place, so that a pass writes only the blocks that differ.
//!
//! A patch has an overlay: a sparse file with the new length and attributes, and with data only in the patch's ranges.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::attributes::Attributes;

const CHUNK: u64 = 256 << 10;

/// An offset, a length, and whether the range is a hole.
pub type Range = (u64, u64, bool);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Patch {
    /// The bytes of the file that are kept.
    pub base: u64,
    /// Oldest first.
    ranges: Vec<Range>,
}

impl Patch {
    pub const fn new(base: u64) -> Self {
        Self { base, ranges: Vec::new() }
    }

    pub fn push(&mut self, (offset, length, is_hole): Range) {
        match self.ranges.last_mut() {
            Some(last) if last.0.checked_add(last.1) == Some(offset) && last.2 == is_hole => {
                last.1 = last.1.saturating_add(length);
            }
            _ => self.ranges.push((offset, length, is_hole)),
        }
    }

    /// Includes a later patch, which is applied to this one's overlay.
    pub fn extend(&mut self, later: &Self) {
        self.base = self.base.min(later.base);
        later.ranges.iter().for_each(|range| self.push(*range));
    }

    /// The size of its data.
    pub fn bytes(&self) -> u64 {
        self.ranges.iter().filter(|(.., is_hole)| !is_hole).map(|(_, length, _)| length).sum()
    }

    /// Changes `target` durably, and removes the overlay. This can be repeated after an interruption.
    pub fn apply(&self, overlay: &Path, target: &Path) -> io::Result<()> {
        if !fs::symlink_metadata(target)?.is_file() {
            return Err(io::Error::other(format!("{} is not a regular file", target.display())));
        }
        let (from, to) = (File::open(overlay)?, File::options().write(true).open(target)?);
        let end = from.metadata()?.len();
        to.set_len(self.base.min(end))?;
        to.set_len(end)?;
        for &(offset, length, is_hole) in self.ranges.iter().filter(|(offset, ..)| *offset < end) {
            let length = length.min(end - offset);
            if is_hole {
                match fallocate(&to, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length) {
                    Ok(()) => continue,
                    Err(Errno::NOTSUP) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            let mut buffer = vec![0; length.min(CHUNK) as usize];
            for position in (offset..offset + length).step_by(CHUNK as usize) {
                let chunk = &mut buffer[..(offset + length - position).min(CHUNK) as usize];
                from.read_exact_at(chunk, position)?;
                to.write_all_at(chunk, position)?;
            }
        }
        Attributes::of(&from)?.set(&to)?;
        to.sync_all()?;
        fs::remove_file(overlay)
    }
}
