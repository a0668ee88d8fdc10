//! The receiver's directory for one member.
//!
//! rsync writes changed files to `incoming`. Transfers accumulate in `pending`, and reach `current` only through a commit
//! record, which is replayed after a crash. So `current` always shows one instant, and a pass costs only its changes.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{CopyProblem, CopyStamp};
use muster_runtime::state_dir::{self, PRIVATE};
use rustix::fs::{CWD, FileType, syncfs};
use serde::{Deserialize, Serialize};

use super::scan::{Listings, Visitor, disk_space, key, summary, walk};
use super::{attributes, check_space, is_directory, remove};
use crate::container::profile::data_dir;

/// Below the agent's state directory.
pub const COPIES: &str = "copies";
const INCOMING: &str = "incoming";
const PENDING: &str = "pending";
const CURRENT: &str = "current";
const COMMIT: &str = "commit.json";
const STAMP: &str = "stamp.json";
/// For more files than this, one sync of the file system is faster than one of each.
const SYNC_EACH_MAX: usize = 100;

#[derive(Serialize, Deserialize)]
struct Commit {
    stamp: CopyStamp,
    listings: Listings,
}

/// A copy, locked for as long as this exists.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    lock: File,
}

impl Store {
    /// The directory of a member's copy.
    #[must_use]
    pub fn path(copies: &Path, member: MemberId) -> PathBuf {
        copies.join(member.to_string())
    }

    /// Opens or creates a copy, and completes an interrupted commit.
    ///
    /// # Errors
    /// It is in use, or the system refuses.
    pub fn open(path: &Path) -> io::Result<Self> {
        state_dir::create_private_dir(path).map_err(io::Error::other)?;
        let store = Self { path: path.to_owned(), lock: File::open(path)? };
        store.lock.try_lock()?;
        fs::create_dir_all(store.trees())?;
        if let Some(commit) = store.read(COMMIT)? {
            store.apply(&commit)?;
        }
        Ok(store)
    }

    /// The part that rsync may write to.
    #[must_use]
    pub fn trees(&self) -> PathBuf {
        self.path.join("trees")
    }

    /// Absent until the first commit.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn stamp(&self) -> io::Result<Option<CopyStamp>> {
        Ok(self.read(STAMP)?.filter(|_| is_directory(&self.trees().join(CURRENT))))
    }

    /// Prepares a transfer of this size. If it has all files, returns whether some of them may be here already.
    ///
    /// # Errors
    /// The disk is too small, or the system refuses.
    pub fn prepare(&self, mut bytes: u64, mut files: u64, is_complete: bool) -> Result<bool, CopyProblem> {
        let mut has_files = false;
        if is_complete {
            // What an interrupted transfer left saves sending it again.
            self.merge(INCOMING, PENDING, &Listings::new())?;
            for tree in [PENDING, CURRENT] {
                self.walk(tree, &mut |_, stat, names| {
                    (bytes, files) = (bytes.saturating_sub(disk_space(stat)), files.saturating_sub(1));
                    has_files |= names.is_none();
                    Ok(())
                })?;
            }
        }
        remove(&self.trees().join(INCOMING))?;
        check_space(&self.path, bytes, files)?;
        [INCOMING, PENDING, CURRENT]
            .iter()
            .try_for_each(|tree| fs::create_dir_all(self.trees().join(tree)))?;
        Ok(has_files)
    }

    /// Adds a transfer to the pending ones, and returns the sorted summaries of what arrived.
    ///
    /// # Errors
    /// The system refuses.
    pub fn accept(&self, listings: &Listings) -> io::Result<Vec<u64>> {
        let (mut received, mut unsynced, incoming) = (Vec::new(), Vec::new(), self.trees().join(INCOMING));
        self.walk(INCOMING, &mut |path, stat, names| {
            // It was a directory at the scan, and must not displace contents that the sender counts as sent.
            if names.is_none() && listings.contains_key(&key(path)) {
                return remove(&incoming.join(path));
            }
            received.push(summary(path, stat));
            let can_sync = names.is_some() || FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
            unsynced.extend((can_sync && unsynced.len() <= SYNC_EACH_MAX).then(|| incoming.join(path)));
            Ok(())
        })?;
        received.sort_unstable();
        self.sync(&unsynced)?;
        self.merge(INCOMING, PENDING, listings)?;
        Ok(received)
    }

    /// Makes the pending transfers the current copy, durably.
    ///
    /// # Errors
    /// The system refuses. The copy is then the old one, or becomes the new one when it is next opened.
    pub fn commit(&self, stamp: CopyStamp, listings: Listings) -> io::Result<()> {
        if listings.is_empty() {
            return self.write(STAMP, &stamp);
        }
        let commit = Commit { stamp, listings };
        self.write(COMMIT, &commit)?;
        self.apply(&commit)
    }

    fn apply(&self, commit: &Commit) -> io::Result<()> {
        self.merge(PENDING, CURRENT, &commit.listings)?;
        self.write(STAMP, &commit.stamp)?;
        fs::remove_file(self.path.join(COMMIT))?;
        self.lock.sync_all()
    }

    /// The volumes of the current copy, with their data directories. The sender's other files are not trusted.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn volumes(&self) -> io::Result<Vec<(Name, PathBuf)>> {
        let current = self.trees().join(CURRENT);
        let entries = fs::read_dir(&current)?.collect::<io::Result<Vec<_>>>()?;
        let names = entries
            .iter()
            .filter(|it| is_directory(&it.path()))
            .filter_map(|it| Name::new(it.file_name().to_str()?).ok());
        Ok(names
            .map(|name| (name.clone(), data_dir(&current, name.as_str())))
            .filter(|(_, data)| is_directory(data))
            .collect())
    }

    fn walk(&self, tree: &str, visit: &mut Visitor<'_>) -> io::Result<()> {
        walk(CWD, &self.trees().join(tree), &mut PathBuf::new(), visit).map(drop)
    }

    fn merge(&self, from: &str, to: &str, listings: &Listings) -> io::Result<()> {
        let mut merge = Merge { listings, touched: vec![self.trees()] };
        if is_directory(&self.trees().join(from)) {
            merge.entry(&self.trees().join(from), &self.trees().join(to), Path::new(""))?;
        }
        self.sync(&merge.touched)
    }

    fn sync(&self, paths: &[PathBuf]) -> io::Result<()> {
        if paths.len() > SYNC_EACH_MAX {
            return Ok(syncfs(&self.lock)?);
        }
        paths.iter().try_for_each(|path| File::open(path)?.sync_all())
    }

    fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => Ok(Some(serde_json::from_slice(&other?)?)),
        }
    }

    fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        state_dir::write_atomic(&self.path.join(name), &serde_json::to_vec(value)?, PRIVATE)
            .map_err(io::Error::other)
    }
}

impl Drop for Store {
    /// A child process that is just being started also has the descriptor.
    fn drop(&mut self) {
        self.lock.unlock().ok();
    }
}

/// Moves one tree over another. An interrupted merge can be repeated.
struct Merge<'a> {
    listings: &'a Listings,
    /// The directories to sync.
    touched: Vec<PathBuf>,
}

impl Merge<'_> {
    fn entry(&mut self, from: &Path, to: &Path, path: &Path) -> io::Result<()> {
        if !is_directory(from) || !is_directory(to) {
            remove(to)?;
            return fs::rename(from, to);
        }
        let names = |directory| {
            fs::read_dir(directory)?
                .map(|it| Ok(PathBuf::from(it?.file_name())))
                .collect::<io::Result<Vec<_>>>()
        };
        if let Some(listing) = self.listings.get(&key(path)) {
            let mut deleted =
                names(to)?.into_iter().filter(|name| listing.binary_search(&key(name)).is_err());
            deleted.try_for_each(|name| remove(&to.join(name)))?;
        }
        let modified = fs::metadata(from)?.modified()?;
        for name in names(from)? {
            self.entry(&from.join(&name), &to.join(&name), &path.join(&name))?;
        }
        let directory = File::open(to)?;
        attributes::copy(&File::open(from)?, &directory)?;
        directory.set_modified(modified)?;
        self.touched.extend((self.touched.len() <= SYNC_EACH_MAX).then(|| to.to_owned()));
        fs::remove_dir(from)
    }
}
