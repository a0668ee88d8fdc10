//! Finds the files that have changed since they were sent.
//!
//! A file is identified by its path, inode, size and change time. No program can set the change time, so this also finds
//! a rewrite that keeps the size and the modification time.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, Stat, openat, statat};
use rustix::io::Errno;
use sha2::{Digest, Sha256};

use crate::container::writers::OpenFiles;

/// Most files and directories in the volumes of one member.
pub const FILES_MAX: u64 = 2_000_000;
const DEPTH_MAX: usize = 256;
/// Within this time, another write can leave a file's change time as it is.
const TIMESTAMP_STEP: Duration = Duration::from_millis(1_100);

/// The complete contents of directories: [`key`] of a path, and the sorted keys of the names in it.
pub type Listings = BTreeMap<u64, Vec<u64>>;

/// The versions of files that the receiver has.
#[derive(Debug, Default)]
pub struct Known {
    hasher: RandomState,
    /// Sorted.
    versions: Vec<u64>,
}

/// A file or directory that has to be sent.
#[derive(Debug)]
pub struct Change {
    /// Relative to the scanned directory.
    pub path: PathBuf,
    /// Its type.
    pub kind: FileType,
    /// Its disk space.
    pub bytes: u64,
    /// It has holes.
    pub is_sparse: bool,
    /// What the receiver must find: see [`summary`].
    pub summary: u64,
    /// It can change without a new change time, so it is sent again in any case.
    is_volatile: bool,
    /// A write may be in progress, unless the writers are frozen.
    is_open: bool,
    inode: u64,
    version: u64,
}

impl Change {
    /// Whether a copy made beside running writers can be trusted if the version stays the same.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        !self.is_volatile && !self.is_open
    }
}

/// The result of a scan.
#[derive(Debug, Default)]
pub struct Scan {
    /// What is not [`Known`].
    pub changes: Vec<Change>,
    /// The contents of the changed directories.
    pub listings: Listings,
    /// The disk space of everything.
    pub bytes: u64,
    /// The number of files and directories.
    pub files: u64,
    unchanged: Vec<u64>,
}

impl Known {
    /// Whether a scan found exactly the known versions. They then all existed at its start, so the copy is consistent.
    #[must_use]
    pub fn is_current(&self, scan: &Scan) -> bool {
        scan.changes.is_empty() && scan.unchanged.len() == self.versions.len()
    }

    /// Compares these directories below `root` with what is known.
    ///
    /// # Errors
    /// They cannot be read, or exceed a limit.
    pub fn scan(&self, root: &Path, directories: &[PathBuf], open: &OpenFiles) -> io::Result<Scan> {
        let recent = (SystemTime::now() - TIMESTAMP_STEP).duration_since(UNIX_EPOCH).unwrap_or_default();
        let (mut scan, mut linked, mut counted) = (Scan::default(), Vec::new(), BTreeSet::new());
        let mut visit = |path: &Path, stat: &Stat, names: Option<&[PathBuf]>| {
            let (inode, kind, used) = (stat.st_ino, FileType::from_raw_mode(stat.st_mode), disk_space(stat));
            let version = self.hasher.hash_one((
                path.as_os_str(),
                inode,
                stat.st_size,
                stat.st_ctime,
                stat.st_ctime_nsec,
            ));
            let has_links = names.is_none() && stat.st_nlink > 1;
            let bytes = if has_links && !counted.insert(inode) { 0 } else { used };
            (scan.bytes, scan.files) = (scan.bytes + bytes, scan.files + 1);
            let change = || {
                let changed = Duration::new(
                    stat.st_ctime.unsigned_abs(),
                    u32::try_from(stat.st_ctime_nsec).unwrap_or(0),
                );
                Change {
                    path: path.to_owned(),
                    kind,
                    bytes,
                    is_sparse: stat.st_size.unsigned_abs() > used + (1 << 20),
                    summary: summary(path, stat),
                    is_volatile: changed >= recent || open.mapped.contains(&inode),
                    is_open: open.written.contains(&inode),
                    inode,
                    version,
                }
            };
            if self.versions.binary_search(&version).is_err() {
                scan.changes.push(change());
                scan.listings
                    .extend(names.map(|names| (key(path), listing(names.iter().map(PathBuf::as_path)))));
            } else if has_links {
                linked.push(change());
            } else {
                scan.unchanged.push(version);
            }
            if scan.files > FILES_MAX {
                Err(io::Error::other(format!("more than {FILES_MAX} files")))
            } else {
                Ok(())
            }
        };
        for directory in directories {
            walk(CWD, &root.join(directory), &mut directory.clone(), &mut visit)?;
        }
        // rsync keeps a hard link only between names that it sends together.
        let inodes: BTreeSet<u64> =
            scan.changes.iter().map(|it| it.inode).filter(|it| counted.contains(it)).collect();
        scan.changes.extend(linked.extract_if(.., |link| inodes.contains(&link.inode)));
        scan.unchanged.extend(linked.iter().map(|link| link.version));
        let top = directories.iter().filter_map(|directory| directory.iter().next()).map(Path::new);
        scan.listings.insert(key(Path::new("")), listing(top));
        Ok(scan)
    }

    /// Records a transfer. `received` has the sorted summaries that the receiver found. Returns a change that is not among them.
    pub fn sent(&mut self, scan: Scan, received: &[u64], was_at_rest: bool) -> Option<PathBuf> {
        let has_arrived = |change: &Change| received.binary_search(&change.summary).is_ok();
        let trusted = scan
            .changes
            .iter()
            .filter(|it| has_arrived(it) && (it.is_settled() || was_at_rest && !it.is_volatile));
        self.versions = scan.unchanged;
        self.versions.extend(trusted.map(|change| change.version));
        self.versions.sort_unstable();
        scan.changes.into_iter().find(|change| !has_arrived(change)).map(|change| change.path)
    }
}

/// Gets a path, its status, and the names in it if it is a directory.
pub(super) type Visitor<'a> = dyn FnMut(&Path, &Stat, Option<&[PathBuf]>) -> io::Result<()> + 'a;

/// Visits `name` in `parent` as `path`, and everything below it. Links are never followed, even if they appear meanwhile.
/// Sockets, devices and what vanishes are skipped. Returns whether it was visited.
pub(super) fn walk(
    parent: BorrowedFd<'_>,
    name: &Path,
    path: &mut PathBuf,
    visit: &mut Visitor<'_>,
) -> io::Result<bool> {
    let stat = match statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(false),
        other => other?,
    };
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => {}
        FileType::RegularFile | FileType::Symlink | FileType::Fifo => {
            return visit(path, &stat, None).map(|()| true);
        }
        _ => return Ok(false),
    }
    if path.iter().count() > DEPTH_MAX {
        return Err(io::Error::other(format!("more than {DEPTH_MAX} levels of directories")));
    }
    let directory =
        match openat(parent, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(false),
            other => other?,
        };
    let mut names = Vec::new();
    for entry in Dir::new(directory.try_clone()?)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            path.push(name);
            names.extend(walk(directory.as_fd(), Path::new(name), path, visit)?.then(|| PathBuf::from(name)));
            path.pop();
        }
    }
    visit(path, &stat, Some(&names)).map(|()| true)
}

pub(super) fn disk_space(stat: &Stat) -> u64 {
    stat.st_blocks.unsigned_abs() * 512
}

fn listing<'a>(names: impl Iterator<Item = &'a Path>) -> Vec<u64> {
    let mut keys: Vec<u64> = names.map(key).collect();
    keys.sort_unstable();
    keys
}

/// A short form of a path or name that is the same on every host.
pub(super) fn key(path: &Path) -> u64 {
    digest(&[path.as_os_str().as_bytes()])
}

/// The same for a path with its type and, for a file, its size and the second of its modification time.
pub(super) fn summary(path: &Path, stat: &Stat) -> u64 {
    let kind = FileType::from_raw_mode(stat.st_mode);
    // Not every file system stores times outside this range.
    let second = stat.st_mtime.clamp(0, i32::MAX.into());
    let (size, second) = if kind == FileType::RegularFile { (stat.st_size, second) } else { (0, 0) };
    digest(&[
        &kind.as_raw_mode().to_le_bytes(),
        &size.to_le_bytes(),
        &second.to_le_bytes(),
        path.as_os_str().as_bytes(),
    ])
}

fn digest(parts: &[&[u8]]) -> u64 {
    let hash = parts.iter().fold(Sha256::new(), Digest::chain_update).finalize();
    hash.iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte))
}
