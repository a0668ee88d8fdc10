//! Hashes of the blocks of a file, with which only its changed blocks are sent.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The smallest block, and the unit of a hole.
pub(super) const PAGE: usize = 4_096;
/// The largest block, and the unit of a read.
const CHUNK: u64 = 512 << 10;
/// A file's block size is chosen for at most this many blocks.
const BLOCKS_MAX: u64 = 65_536;
/// The blocks in a [`Cache`], at 16 bytes each.
pub(super) const CACHED_MAX: u64 = 1 << 20;
/// A file with few blocks is cheap to send again, so it leaves the cache this long after its last change.
const SMALL_KEPT_FOR: Duration = Duration::from_secs(120);
const SMALL_BLOCKS: usize = 64;
/// Matches no block, because hashes are odd.
const UNKNOWN: u64 = 0;

/// The content of a file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Digests {
    /// Random, so that no content can be prepared to collide.
    pub(super) seed: u64,
    pub(super) block: u64,
    pub(super) length: u64,
    /// The sorted offsets and hashes of the blocks that are not all zeros.
    pub(super) blocks: Vec<(u64, u64)>,
}

impl Digests {
    /// Those of an empty file, with blocks for one of `files` that has `bytes` of data.
    pub(super) fn empty(bytes: u64, files: usize) -> io::Result<Self> {
        let blocks = (CACHED_MAX / 2 / files.max(1) as u64).clamp(1, BLOCKS_MAX);
        let block = (bytes / blocks).clamp(PAGE as u64, CHUNK).next_power_of_two();
        Ok(Self { seed: getrandom::u64().map_err(io::Error::other)?, block, length: 0, blocks: Vec::new() })
    }

    /// Reads one of `files` files.
    pub(super) fn of(file: &File, length: u64, bytes: u64, files: usize) -> io::Result<Self> {
        let mut digests = Self { length, ..Self::empty(bytes, files)? };
        read_blocks(file, (0, length), digests.block, |offset, content| {
            let hash = digests.hash(content);
            digests.blocks.extend(hash.map(|hash| (offset, hash)));
            io::Result::Ok(())
        })?;
        Ok(digests)
    }

    /// Absent for zeros.
    pub(super) fn hash(&self, content: &[u8]) -> Option<u64> {
        (!content.chunks(PAGE).all(is_zero)).then(|| xxh3_64_with_seed(content, self.seed) | 1)
    }

    pub(super) fn at(&self, offset: u64) -> Option<u64> {
        self.blocks.binary_search_by_key(&offset, |(at, _)| *at).ok().map(|index| self.blocks[index].1)
    }

    /// What it takes in a [`Cache`], in blocks.
    pub(super) fn weight(&self) -> u64 {
        self.blocks.len() as u64 + 16
    }

    /// Whether the block size is valid, and the file has not outgrown it.
    fn is_usable(&self) -> bool {
        self.block.is_power_of_two()
            && (PAGE as u64..=CHUNK).contains(&self.block)
            && (self.block == CHUNK || self.blocks.len() as u64 <= 4 * BLOCKS_MAX)
    }

    /// Keeps only what holds for both contents.
    fn intersect(&mut self, other: &Self) {
        self.length = self.length.min(other.length);
        self.blocks.extend(&other.blocks);
        self.blocks.sort();
        let both = self.blocks.chunk_by(|a, b| a.0 == b.0).map(|same| match same {
            [a, b] if a == b => *a,
            _ => (same[0].0, UNKNOWN),
        });
        self.blocks = both.collect();
    }
}

pub(super) fn is_zero(page: &[u8]) -> bool {
    static ZEROS: [u8; PAGE] = [0; PAGE];
    *page == ZEROS[..page.len()]
}

/// Visits the blocks of a range that starts at a block, without those in holes. What a file has lost meanwhile reads as zeros.
pub(super) fn read_blocks<E: From<io::Error>>(
    file: &File,
    (mut position, end): (u64, u64),
    block: u64,
    mut visit: impl FnMut(u64, &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut buffer = vec![0; end.saturating_sub(position).min(CHUNK) as usize];
    let find = |what| match seek(file, what) {
        Err(Errno::NXIO) => io::Result::Ok(end),
        other => Ok(other?.min(end)),
    };
    while position < end {
        let data = find(SeekFrom::Data(position))?;
        if data == end {
            break;
        }
        let hole = find(SeekFrom::Hole(data))?.max(data + 1).next_multiple_of(block).min(end);
        position = data / block * block;
        while position < hole {
            let (chunk, mut filled) = (&mut buffer[..(hole - position).min(CHUNK) as usize], 0);
            while let count @ 1.. = file.read_at(&mut chunk[filled..], position + filled as u64)? {
                filled += count;
            }
            chunk[filled..].fill(0);
            for content in chunk.chunks(block as usize) {
                visit(position, content)?;
                position += content.len() as u64;
            }
        }
    }
    Ok(())
}

/// What the receiver has of a file.
#[derive(Debug)]
pub struct Cached {
    pub(super) digests: Digests,
    /// The version whose attributes it has.
    pub(super) version: Option<u64>,
    /// The inode, while all writes since have been appends.
    pub(super) appended: Option<u64>,
    pub(super) used: Instant,
}

/// The content that a transfer gives each file; absent if it is not recorded.
pub type Contents = Vec<(PathBuf, Option<Cached>)>;

/// The digests of recently changed files.
#[derive(Debug, Default)]
pub struct Cache(BTreeMap<PathBuf, Cached>);

impl Cache {
    pub(super) fn get(&self, path: &Path) -> Option<&Cached> {
        self.0.get(path)
    }

    /// Whether only the changed blocks of this file would be sent.
    #[must_use]
    pub fn has(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Whether only the end of this file would be read.
    #[must_use]
    pub fn is_appended(&self, path: &Path) -> bool {
        self.get(path).is_some_and(|cached| cached.appended.is_some())
    }

    /// Adds digests that the receiver has computed.
    pub fn insert(&mut self, path: PathBuf, digests: Digests) {
        if digests.is_usable() {
            self.0.insert(path, Cached { digests, version: None, appended: None, used: Instant::now() });
        }
    }

    pub(super) fn forget(&mut self, path: &Path) {
        self.0.remove(path);
    }

    pub(super) fn end_appending(&mut self, path: &Path) {
        if let Some(cached) = self.0.get_mut(path) {
            cached.appended = None;
        }
    }

    /// To be called before a transfer is completed: from then on, the receiver can have either content.
    pub fn doubt(&mut self, contents: &Contents) {
        for (path, new) in contents {
            match (self.0.get_mut(path), new) {
                (Some(old), Some(new)) => {
                    old.digests.intersect(&new.digests);
                    (old.version, old.appended) = (None, None);
                }
                _ => self.forget(path),
            }
        }
    }

    /// To be called when the receiver has confirmed the transfer.
    pub fn confirm(&mut self, contents: Contents) {
        self.0.extend(contents.into_iter().filter_map(|(path, cached)| Some((path, cached?))));
        let mut all = Vec::from_iter(std::mem::take(&mut self.0));
        all.retain(|(_, it)| {
            it.digests.is_usable()
                && (it.digests.blocks.len() > SMALL_BLOCKS || it.used.elapsed() < SMALL_KEPT_FOR)
        });
        all.sort_by_key(|(_, cached)| Reverse(cached.used));
        let mut weight = 0;
        self.0.extend(all.into_iter().take_while(|(_, cached)| {
            let has_room = weight < CACHED_MAX;
            weight += cached.digests.weight();
            has_room
        }));
    }
}
