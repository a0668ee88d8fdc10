//! The receiver's directory for one member.
//!
//! A transfer writes changed files to `incoming`. Transfers accumulate in `pending`, and reach `current` only through a
//! commit record, which is replayed after a crash. So `current` always shows one instant, and a pass costs only its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{CopyProblem, CopyStamp};
use muster_model::time::Timestamp;
use muster_runtime::state_dir::{self, PRIVATE};
use rustix::fs::{FileType, OFlags, Stat, syncfs};
use serde::{Deserialize, Serialize};

use super::attributes::Attributes;
use super::decode::Decoded;
use super::digests::Digests;
use super::patch::Patch;
use super::scan::Listings;
use super::space::Reserve;
use super::stream::Names;
use super::tree::{self, disk_space, key, summary};
use super::{is_directory, remove};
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

/// By the key of the path.
type Patches = BTreeMap<u64, Patch>;

/// What the accepted transfers have besides their files.
#[derive(Debug, Default)]
pub struct Pending {
    pub(super) listings: Listings,
    /// For the files in `pending` that are overlays.
    pub(super) patches: Patches,
}

impl Pending {
    /// Whether no transfer was accepted since the last commit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.listings.is_empty()
    }
}

#[derive(Serialize, Deserialize)]
struct Commit {
    stamp: CopyStamp,
    listings: Listings,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    patches: Patches,
}

/// A copy, locked for as long as this exists.
#[derive(Debug)]
pub struct Store {
    pub(super) path: PathBuf,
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
    /// It is in use, or the file system returns an error.
    pub fn open(path: &Path) -> io::Result<Self> {
        state_dir::create_private_dir(path).map_err(io::Error::other)?;
        let store = Self { path: path.to_owned(), lock: File::open(path)? };
        store.lock.try_lock()?;
        fs::create_dir_all(store.trees())?;
        if let Some(commit) = store.read(COMMIT)? {
            store.apply(&commit)?;
        }
        // It would otherwise count for the empty tree that the next transfer creates.
        if path.join(STAMP).exists() && !store.trees().join(CURRENT).try_exists()? {
            fs::remove_file(path.join(STAMP))?;
            store.lock.sync_all()?;
        }
        Ok(store)
    }

    /// Makes a member's directory, which shows the instant `taken`, the current copy. Returns false if there is one.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn adopt(&self, directory: &Path, taken: Timestamp) -> io::Result<bool> {
        if self.stamp()?.is_some() {
            return Ok(false);
        }
        let current = self.trees().join(CURRENT);
        remove(&current)?;
        // That removal, and the writes that the member did not sync, must be durable before the stamp is.
        syncfs(&self.lock)?;
        // A stamp counts only with its tree, so the rename is the one step that takes effect.
        self.write(STAMP, &CopyStamp { taken, seal: None })?;
        fs::rename(directory, current)?;
        File::open(self.trees())?.sync_all().map(|()| true)
    }

    /// The part that rsync may write to.
    #[must_use]
    pub fn trees(&self) -> PathBuf {
        self.path.join("trees")
    }

    /// Where a transfer writes to.
    #[must_use]
    pub fn incoming(&self) -> PathBuf {
        self.trees().join(INCOMING)
    }

    /// Absent until the first commit.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn stamp(&self) -> io::Result<Option<CopyStamp>> {
        Ok(self.read(STAMP)?.filter(|_| is_directory(&self.trees().join(CURRENT))))
    }

    /// Prepares a transfer of all files. Returns whether some of them may be here already.
    ///
    /// # Errors
    /// The disk is too small, or the file system returns an error.
    pub fn start_over(&self, pending: Pending, mut bytes: u64, mut files: u64) -> Result<bool, CopyProblem> {
        if !pending.patches.is_empty() {
            remove(&self.trees().join(PENDING))?;
        }
        // What an interrupted transfer left saves sending it again.
        self.merge(INCOMING, PENDING, &Listings::new(), &Patches::new())?;
        let mut has_files = false;
        for tree in [PENDING, CURRENT] {
            self.walk(tree, &mut |_, stat| {
                (bytes, files) = (bytes.saturating_sub(disk_space(stat)), files.saturating_sub(1));
                has_files |= tree::kind(stat) != FileType::Directory;
                Ok(())
            })?;
        }
        self.prepare(bytes, files, self.reserve(bytes)?)?;
        Ok(has_files)
    }

    /// The space that a transfer must leave free; see [`Reserve::Update`] for `growth`.
    ///
    /// # Errors
    /// The copy cannot be read.
    pub fn reserve(&self, growth: u64) -> io::Result<Reserve> {
        Ok(if self.stamp()?.is_some() { Reserve::Update { growth } } else { Reserve::Full })
    }

    /// Prepares a transfer of this size.
    ///
    /// # Errors
    /// The disk is too small, or the file system returns an error.
    pub fn prepare(&self, bytes: u64, files: u64, reserve: Reserve) -> Result<(), CopyProblem> {
        remove(&self.incoming())?;
        reserve.check(&self.path, bytes, files)?;
        Ok([INCOMING, PENDING, CURRENT]
            .iter()
            .try_for_each(|it| fs::create_dir_all(self.trees().join(it)))?)
    }

    /// The digests of the latest versions of these files, where they can be patched.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn digests(&self, pending: &Pending, paths: &[PathBuf]) -> io::Result<Vec<Option<Digests>>> {
        let of = |path: &PathBuf| -> io::Result<Option<Digests>> {
            let Some((tree, stat)) = self.base(path)? else { return Ok(None) };
            if tree == PENDING && pending.patches.contains_key(&key(path)) {
                return Ok(None);
            }
            let (file, length) =
                (File::open(self.trees().join(tree).join(path))?, stat.st_size.unsigned_abs());
            Digests::of(&file, length, disk_space(&stat), paths.len()).map(Some)
        };
        paths.iter().map(of).collect()
    }

    /// The tree with the latest version of a path, if that is a regular file without other names.
    fn base(&self, path: &Path) -> io::Result<Option<(&'static str, Stat)>> {
        let (parent, name) = tree::split(path);
        for tree in [PENDING, CURRENT] {
            let Some(directory) = self.directory(tree, parent)? else { continue };
            if let Some(stat) = tree::status(&directory, name)? {
                let is_single = tree::kind(&stat) == FileType::RegularFile && stat.st_nlink == 1;
                return Ok(is_single.then_some((tree, stat)));
            }
        }
        Ok(None)
    }

    fn directory(&self, tree: &str, path: &Path) -> io::Result<Option<File>> {
        let Some(root) = tree::open(&File::open(self.trees())?, Path::new(tree), OFlags::DIRECTORY)? else {
            return Ok(None);
        };
        tree::open(&root, path, OFlags::DIRECTORY)
    }

    /// The keys of the names in a directory.
    fn names(&self, tree: &str, path: &Path) -> io::Result<Vec<u64>> {
        let Some(directory) = self.directory(tree, path)? else { return Ok(Vec::new()) };
        Ok(tree::names(&directory, path)?.iter().map(|name| key(name)).collect())
    }

    /// Adds a decoded stream to the pending transfers.
    ///
    /// # Errors
    /// A patched file is not here, or the file system returns an error.
    pub fn accept_stream(&self, pending: &mut Pending, decoded: Decoded) -> Result<(), CopyProblem> {
        let mut listings = Listings::from([(key(Path::new("")), decoded.volumes)]);
        for (path, (names, _)) in decoded.directories {
            let (mut kept, removed) = match (names, pending.listings.get(&key(&path))) {
                (Names::All(all), _) => (BTreeSet::from_iter(all), Vec::new()),
                (Names::Without(removed), Some(earlier)) => (earlier.iter().copied().collect(), removed),
                (Names::Without(removed), None) if removed.is_empty() => continue,
                (Names::Without(removed), None) => {
                    let present = [self.names(PENDING, &path)?, self.names(CURRENT, &path)?];
                    (BTreeSet::from_iter(present.concat()), removed)
                }
            };
            removed.iter().for_each(|name| _ = kept.remove(name));
            kept.extend(self.names(INCOMING, &path)?);
            listings.insert(key(&path), Vec::from_iter(kept));
        }
        let (mut immediate, mut deferred) = (Patches::new(), Patches::new());
        for (path, patch) in decoded.patches {
            let base = self.base(&path)?.filter(|(_, stat)| stat.st_size.unsigned_abs() >= patch.base);
            if base.ok_or(CopyProblem::OutOfSequence)?.0 == CURRENT {
                deferred.insert(key(&path), patch);
                continue;
            }
            if let Some(mut earlier) = pending.patches.remove(&key(&path)) {
                earlier.extend(&patch);
                deferred.insert(key(&path), earlier);
            }
            immediate.insert(key(&path), patch);
        }
        self.add(pending, listings, &immediate)?;
        pending.patches.extend(deferred);
        Ok(())
    }

    /// Adds a transfer of whole files to the pending ones, and returns the sorted summaries of what arrived.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn accept(&self, pending: &mut Pending, listings: Listings) -> io::Result<Vec<u64>> {
        self.add(pending, listings, &Patches::new())
    }

    fn add(&self, pending: &mut Pending, listings: Listings, patches: &Patches) -> io::Result<Vec<u64>> {
        let (mut received, mut unsynced, incoming) = (Vec::new(), Vec::new(), self.incoming());
        self.walk(INCOMING, &mut |path, stat| {
            let kind = tree::kind(stat);
            // It was a directory at the scan, and must not displace contents that the sender counts as sent.
            if kind != FileType::Directory && listings.contains_key(&key(path)) {
                return remove(&incoming.join(path));
            }
            pending.patches.remove(&key(path));
            received.push(summary(path, stat));
            let can_sync = matches!(kind, FileType::Directory | FileType::RegularFile);
            unsynced.extend((can_sync && unsynced.len() <= SYNC_EACH_MAX).then(|| incoming.join(path)));
            Ok(())
        })?;
        received.sort_unstable();
        unsynced.push(incoming);
        self.sync(&unsynced)?;
        self.merge(INCOMING, PENDING, &listings, patches)?;
        pending.listings.extend(listings);
        Ok(received)
    }

    /// Makes the pending transfers the current copy, durably.
    ///
    /// # Errors
    /// The file system returns an error. The copy is then the old one, or becomes the new one when it is next opened.
    pub fn commit(&self, stamp: CopyStamp, pending: Pending) -> io::Result<()> {
        if pending.is_empty() {
            return self.write(STAMP, &stamp);
        }
        let commit = Commit { stamp, listings: pending.listings, patches: pending.patches };
        self.write(COMMIT, &commit)?;
        self.apply(&commit)
    }

    fn apply(&self, commit: &Commit) -> io::Result<()> {
        self.merge(PENDING, CURRENT, &commit.listings, &commit.patches)?;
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

    fn walk(&self, tree: &str, visit: &mut dyn FnMut(&Path, &Stat) -> io::Result<()>) -> io::Result<()> {
        let root = self.directory(tree, Path::new(""))?;
        root.map_or(Ok(()), |root| tree::walk(&root, Path::new(""), visit))
    }

    fn merge(&self, from: &str, to: &str, listings: &Listings, patches: &Patches) -> io::Result<()> {
        let mut merge = Merge { listings, patches, touched: vec![self.trees()] };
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

    pub(super) fn read<T: serde::de::DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            other => Ok(Some(serde_json::from_slice(&other?)?)),
        }
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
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
    patches: &'a Patches,
    /// The directories to sync.
    touched: Vec<PathBuf>,
}

impl Merge<'_> {
    fn entry(&mut self, from: &Path, to: &Path, path: &Path) -> io::Result<()> {
        if !is_directory(from) || !is_directory(to) {
            if let Some(patch) = self.patches.get(&key(path)) {
                return patch.apply(from, to);
            }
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
        let attributes = Attributes::of(&File::open(from)?)?;
        for name in names(from)? {
            self.entry(&from.join(&name), &to.join(&name), &path.join(&name))?;
        }
        attributes.set(&File::open(to)?)?;
        self.touched.extend((self.touched.len() <= SYNC_EACH_MAX).then(|| to.to_owned()));
        fs::remove_dir(from)
    }
}
