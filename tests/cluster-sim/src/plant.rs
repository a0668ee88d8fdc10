//! Storage bugs that can be injected, to verify that trials detect them.

use std::io;

use clap::ValueEnum;

use crate::Disk as _;
use crate::sim_disk::SimDisk;

/// The magic number of a frame, which holds one commit.
const FRAME: [u8; 4] = 0x4d46_7231_u32.to_le_bytes();
/// The largest frame body, in bytes, that holds only votes and other metadata.
const WITHOUT_ENTRY: u32 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Plant {
    /// Syncs persist nothing, so a power loss discards all writes since the trial started.
    SkippedSync,
    /// A power loss silently discards the last three synced commits, with their acknowledged entries or votes.
    CutTail,
    /// A power loss silently discards the votes since the last entry.
    LostVote,
}

impl Plant {
    /// Applies the bug to a disk after a power loss.
    ///
    /// # Errors
    /// The disk contains no log.
    pub fn corrupt(self, disk: &SimDisk) -> io::Result<()> {
        match self {
            Self::SkippedSync => disk.skip_syncs(),
            Self::CutTail => cut_tail(disk, |lengths| lengths.len().min(3))?,
            Self::LostVote => cut_tail(disk, |lengths| {
                lengths.iter().rev().take_while(|length| **length <= WITHOUT_ENTRY).count()
            })?,
        }
        Ok(())
    }
}

/// Erases the last frames of the newest segment. `count` receives all frame lengths and returns how many to erase.
fn cut_tail(disk: &SimDisk, count: impl Fn(&[u32]) -> usize) -> io::Result<()> {
    let names = disk.list()?;
    let newest = names.iter().rfind(|name| name.starts_with("log-")).ok_or(io::ErrorKind::NotFound)?;
    let file = disk.open(newest)?;
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    let frames: Vec<usize> =
        (0..bytes.len()).step_by(8).filter(|at| bytes[*at..].starts_with(&FRAME)).collect();
    // Keep the first frame, without which the segment is invalid.
    let frames = frames.get(1..).unwrap_or_default();
    let length =
        |at: &usize| u32::from_le_bytes([bytes[at + 4], bytes[at + 5], bytes[at + 6], bytes[at + 7]]);
    let lengths: Vec<u32> = frames.iter().map(length).collect();
    if let Some(from) = frames.get(frames.len() - count(&lengths)) {
        file.write_at(&vec![0; bytes.len() - from], *from as u64)?;
        file.sync()?;
    }
    Ok(())
}
