//! Finds the files that have changed since they were sent.
//!
//! A file's version is its path, inode, size and change time. No program can set the change time, so this also finds a
//! rewrite that keeps the size and the modification time. After the first scan, only these are examined: the names that
//! inotify reports, the files that are open for writing or mapped, and the other names of a changed hard link.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::fs::inotify::ReadFlags;
use rustix::fs::{FileType, OFlags, Stat};

use super::digests::Cache;
use super::stream::Names;
use super::tree::{self, disk_space, key, split, summary};
use super::watch::{Events, REPLACED, Watch};
use crate::container::writers::{Access, OpenFiles};

/// Most files and directories in the volumes of one member.
pub const FILES_MAX: u64 = 2_000_000;
/// Within this time, another write can leave a file's change time as it is.
pub const TIMESTAMP_STEP: Duration = Duration::from_millis(20);
/// The same on a file system that stores seconds, and with a margin where no event would show the write.
const COARSE_TIMESTAMP_STEP: Duration = Duration::from_millis(1_100);
/// A file is sparse if its holes exceed this.
const HOLES_MIN: u64 = 64 << 10;
/// Disk file systems update the change time at the first write through a mapping. A mapped file up to this size is compared
/// even without that.
const COMPARED_MAX: u64 = 16 << 20;
/// While a volume changes, it is scanned completely after this time, or after [`RESCAN_FACTOR`] times the last such scan.
/// No event shows a write through a hard link that is removed again before the next scan.
const RESCAN_AFTER: Duration = Duration::from_secs(60);
const RESCAN_FACTOR: u32 = 200;
/// The time until another attempt to watch the volumes.
const WATCH_RETRY: Duration = Duration::from_secs(600);

/// The complete contents of directories: the key of a path, and the sorted keys of the names in it.
pub type Listings = BTreeMap<u64, Vec<u64>>;

/// What a scan examines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// As little as possible.
    Changed,
    /// The same, or everything if that is due.
    Routine,
    /// Everything.
    All,
}

/// The volumes at the last scan, and which of their files the receiver lacks.
///
/// A scan marks a change as unsent at once, so it does not matter whether an interrupted transfer has arrived.
#[derive(Debug, Default)]
pub struct Known {
    /// The blocks that the receiver has of recently changed files.
    pub digests: Cache,
    /// Replaces the default limit of watched directories.
    pub watch_limit: Option<usize>,
    hasher: RandomState,
    roots: Vec<PathBuf>,
    directories: HashMap<PathBuf, Directory>,
    unsent: BTreeSet<PathBuf>,
    /// The writers' inodes at the last scan, and their paths. inotify does not report writes through a mapping.
    open: BTreeSet<u64>,
    followed: BTreeSet<PathBuf>,
    bytes: u64,
    files: u64,
    watch: Option<Watch>,
    watch_failed: Option<Instant>,
    /// Absent while the events may not show all changes since the last scan.
    rescan_due: Option<Instant>,
    has_changed: bool,
}

#[derive(Debug, Default)]
struct Directory {
    /// By the key of their name.
    nodes: BTreeMap<u64, Node>,
    /// The names that the receiver may still have; absent if it needs the whole listing.
    removed: Option<BTreeSet<u64>>,
    watch: Option<i32>,
}

#[derive(Debug)]
struct Node {
    inode: u64,
    version: u64,
    bytes: u64,
    has_links: bool,
    /// Its path, if it is a directory.
    directory: Option<Box<Path>>,
}

/// A file or directory that has to be sent.
#[derive(Debug)]
pub struct Change {
    /// Relative to the scanned directory.
    pub path: PathBuf,
    /// Its type.
    pub kind: FileType,
    /// Its disk space, divided among its hard links.
    pub bytes: u64,
    /// It has holes.
    pub is_sparse: bool,
    /// It has other names, which are among the changes too.
    pub has_links: bool,
    /// Identifies its type, size and modification time at the receiver.
    pub summary: u64,
    /// How the writers have it open.
    pub access: Option<Access>,
    /// Another write could leave its version as it is.
    pub is_recent: bool,
    pub(super) names: Option<Names>,
    pub(super) inode: u64,
    pub(super) version: u64,
}

impl Change {
    /// Whether a copy made beside running writers can be trusted if the version stays the same.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        !self.is_recent && self.access.is_none()
    }
}

/// The result of a scan.
#[derive(Debug, Default)]
pub struct Scan {
    /// What the receiver lacks, by path. Without any, it has the volumes as they were when the scan started.
    pub changes: Vec<Change>,
    /// The disk space of everything.
    pub bytes: u64,
    /// The number of files and directories.
    pub files: u64,
    /// How many times it read a file's status.
    pub examined: u64,
    /// inotify reports the changes.
    pub is_watched: bool,
    /// It has reported some since the scan before, or has lost events.
    pub has_events: bool,
}

impl Scan {
    /// Whether nothing was written between the scan before and this one.
    #[must_use]
    pub fn confirms(&self, before: &Self) -> bool {
        let state = |change: &Change| (change.version, change.access);
        !self.has_events
            && self.is_watched == before.is_watched
            && self.changes.iter().map(state).eq(before.changes.iter().map(state))
    }
}

impl Known {
    /// Compares these directories below `root` with what the receiver has. `open` lists the writers' files.
    ///
    /// # Errors
    /// They cannot be read, or exceed a limit.
    pub fn scan(
        &mut self,
        root: &Path,
        roots: &[PathBuf],
        scope: Scope,
        open: impl FnOnce() -> io::Result<OpenFiles>,
    ) -> io::Result<Scan> {
        let (started, now) =
            (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        // Before the events are read, so that these are not lost if it fails.
        let (root, open) = (File::open(root)?, open()?);
        let due = self.rescan_due.take();
        let events = self.events(due.is_some())?;
        let has_events = events.as_ref().map_or_else(|| self.watch.is_some(), |events| !events.is_empty());
        self.has_changed |= has_events;
        if self.watch.is_none() && self.watch_failed.is_none_or(|at| at.elapsed() >= WATCH_RETRY) {
            match Watch::new(self.watch_limit.unwrap_or_else(Watch::default_limit)) {
                Ok(watch) => self.watch = Some(watch),
                Err(error) => self.stop_watching(&error),
            }
        }
        let is_due = scope == Scope::Routine && self.has_changed && due.is_some_and(|due| started >= due);
        let is_complete = events.is_none() || scope == Scope::All || is_due;
        let mut scanner = Scanner {
            known: self,
            root: &root,
            open: &open,
            now,
            changes: BTreeMap::new(),
            followed: BTreeSet::new(),
            linked: BTreeSet::new(),
            wanted: BTreeSet::new(),
            examined: 0,
        };
        scanner.run(roots, events.unwrap_or_default(), is_complete)?;
        let Scanner { changes, followed, examined, .. } = scanner;
        (self.followed, self.open) = (followed, open.into_keys().collect());
        self.has_changed &= !is_complete;
        let next = || Instant::now() + RESCAN_AFTER.max(started.elapsed() * RESCAN_FACTOR);
        self.rescan_due = if is_complete { Some(next()) } else { due };
        let changes = changes.into_values().filter(|change| self.node(&change.path).is_some());
        let changes = changes.map(|change| Change { names: self.names(&change.path), ..change }).collect();
        let is_watched = self.watch.is_some();
        Ok(Scan { changes, bytes: self.bytes, files: self.files, examined, is_watched, has_events })
    }

    /// Marks what was written as unsent, and returns the events. Absent if they do not show every change.
    fn events(&mut self, is_continued: bool) -> io::Result<Option<Events>> {
        let Some(watch) = &mut self.watch else { return Ok(None) };
        let Some(events) = watch.drain()?.filter(|_| is_continued) else {
            self.distrust_open_files();
            return Ok(None);
        };
        for (path, flags) in &events {
            if flags.intersects(ReadFlags::MODIFY) {
                self.unsent.insert(path.clone());
            }
            if *flags != ReadFlags::MODIFY {
                self.digests.end_appending(path);
            }
        }
        Ok(Some(events))
    }

    /// An open file may have been read during a write, whose event was to mark it as unsent again.
    fn distrust_open_files(&mut self) {
        for path in &self.followed {
            self.digests.end_appending(path);
            self.unsent.insert(path.clone());
        }
    }

    fn stop_watching(&mut self, error: &io::Error) {
        if self.watch_failed.replace(Instant::now()).is_none() {
            tracing::warn!(%error, "cannot watch a volume, so each pass scans it; raise the limits in fs.inotify");
        }
        self.watch = None;
        self.directories.values_mut().for_each(|directory| directory.watch = None);
        self.distrust_open_files();
    }

    fn node(&self, path: &Path) -> Option<&Node> {
        let (parent, name) = split(path);
        self.directories.get(parent)?.nodes.get(&key(name))
    }

    fn names(&self, path: &Path) -> Option<Names> {
        let directory = self.directories.get(path)?;
        Some(match &directory.removed {
            Some(removed) => Names::Without(removed.iter().copied().collect()),
            None => Names::All(directory.nodes.keys().copied().collect()),
        })
    }

    /// The sorted keys of the volumes' names.
    #[must_use]
    pub fn volumes(&self) -> Vec<u64> {
        let names = self.roots.iter().filter_map(|root| root.iter().next());
        Vec::from_iter(names.map(|name| key(Path::new(name))).collect::<BTreeSet<_>>())
    }

    /// The contents of the changed directories.
    #[must_use]
    pub fn listings(&self, changes: &[Change]) -> Listings {
        let of = |change: &Change| {
            Some((key(&change.path), self.directories.get(&change.path)?.nodes.keys().copied().collect()))
        };
        changes.iter().filter_map(of).chain([(key(Path::new("")), self.volumes())]).collect()
    }

    /// Records that changes of the latest scan have arrived. `was_at_rest`: no write to them can have gone unnoticed.
    pub fn sent<'a>(&mut self, changes: impl Iterator<Item = &'a Change>, was_at_rest: bool) {
        for change in changes {
            if let Some(directory) = self.directories.get_mut(&change.path) {
                directory.removed = Some(BTreeSet::new());
            }
            let is_volatile = change.is_recent || change.access == Some(Access::Map);
            if change.is_settled() || was_at_rest && !is_volatile {
                self.unsent.remove(&change.path);
            }
        }
    }
}

/// One scan in progress.
struct Scanner<'a> {
    known: &'a mut Known,
    root: &'a File,
    open: &'a OpenFiles,
    now: Duration,
    changes: BTreeMap<PathBuf, Change>,
    followed: BTreeSet<PathBuf>,
    /// The inodes of changed hard links. A link is kept only between names that are sent together.
    linked: BTreeSet<u64>,
    /// The inodes whose names have yet to be found.
    wanted: BTreeSet<u64>,
    examined: u64,
}

impl Scanner<'_> {
    fn run(&mut self, roots: &[PathBuf], events: Events, is_complete: bool) -> io::Result<()> {
        self.wanted.extend(self.open.keys().filter(|inode| !self.known.open.contains(inode)));
        if self.known.roots != roots {
            let before = std::mem::replace(&mut self.known.roots, roots.to_vec());
            for (parent, name) in before.iter().filter(|it| !roots.contains(it)).map(|it| split(it)) {
                self.remove(parent, key(name));
            }
            self.known.unsent.extend(roots.iter().cloned());
        }
        for root in roots {
            self.known.directories.entry(split(root).0.to_owned()).or_default();
            self.examine(root, is_complete)?;
        }
        for (path, flags) in events.iter().filter(|_| !is_complete) {
            self.examine(path, flags.intersects(REPLACED))?;
        }
        for path in &self.known.followed.clone() {
            if !self.followed.contains(path) {
                self.examine(path, false)?;
            }
        }
        loop {
            self.find_names()?;
            let unsent = self.known.unsent.iter().filter(|path| !self.changes.contains_key(*path));
            let unsent: Vec<PathBuf> = unsent.cloned().collect();
            if unsent.is_empty() {
                return Ok(());
            }
            for path in &unsent {
                self.examine(path, false)?;
                if !self.changes.contains_key(path) {
                    self.known.unsent.remove(path);
                }
            }
        }
    }

    /// Examines the names of the wanted inodes.
    fn find_names(&mut self) -> io::Result<()> {
        while !self.wanted.is_empty() {
            let wanted = take(&mut self.wanted);
            let is_wanted = |node: &Node| node.directory.is_none() && wanted.contains(&node.inode);
            let holders = self.known.directories.iter().filter(|(_, it)| it.nodes.values().any(is_wanted));
            for parent in holders.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
                let Some(directory) = tree::open(self.root, &parent, OFlags::DIRECTORY)? else { continue };
                for path in tree::names(&directory, &parent)?.iter().map(|name| parent.join(name)) {
                    let Some(node) = self.known.node(&path).filter(|node| is_wanted(node)) else { continue };
                    if self.linked.contains(&node.inode) {
                        self.known.unsent.insert(path.clone());
                    }
                    self.visit(&directory, &path, false)?;
                }
            }
        }
        Ok(())
    }

    /// Updates what is known of a path and, with `is_deep`, of everything below it.
    fn examine(&mut self, path: &Path, is_deep: bool) -> io::Result<()> {
        let (parent, name) = split(path);
        if self.known.directories.contains_key(parent) {
            match tree::open(self.root, parent, OFlags::DIRECTORY)? {
                Some(directory) => self.visit(&directory, path, is_deep)?,
                None => self.remove(parent, key(name)),
            }
        }
        Ok(())
    }

    fn visit(&mut self, directory: &File, path: &Path, is_deep: bool) -> io::Result<()> {
        let (parent, name) = split(path);
        self.examined += 1;
        let Some(stat) = tree::status(directory, name)? else {
            self.remove(parent, key(name));
            return Ok(());
        };
        let is_another = self.update(path, &stat);
        if self.known.files > FILES_MAX {
            return Err(io::Error::other(format!("more than {FILES_MAX} files")));
        }
        if tree::kind(&stat) == FileType::Directory && (is_deep || is_another) {
            match tree::open(directory, name, OFlags::DIRECTORY)? {
                Some(inner) => self.list(&inner, path)?,
                None => self.remove(parent, key(name)),
            }
        }
        Ok(())
    }

    /// Watches a directory, and then visits everything in it.
    fn list(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        let known = &mut *self.known;
        let Some(listed) = known.directories.get_mut(path) else { return Ok(()) };
        let mut missing: BTreeSet<u64> = listed.nodes.keys().copied().collect();
        if let Some(watch) = &mut known.watch {
            match watch.add(directory, path) {
                Ok(id) => {
                    if let Some(old) = listed.watch.replace(id).filter(|old| *old != id) {
                        watch.remove(old, path);
                    }
                }
                Err(error) => known.stop_watching(&error),
            }
        }
        for name in tree::names(directory, path)? {
            missing.remove(&key(&name));
            self.visit(directory, &path.join(name), true)?;
        }
        missing.into_iter().for_each(|name| self.remove(path, name));
        Ok(())
    }

    /// Records a status, and adds a change if the receiver lacks it. Returns whether the path has a new inode.
    fn update(&mut self, path: &Path, stat: &Stat) -> bool {
        let ((parent, name), inode, kind) = (split(path), stat.st_ino, tree::kind(stat));
        let (name, is_directory) = (key(name), kind == FileType::Directory);
        let version = (path.as_os_str(), inode, stat.st_size, stat.st_ctime, stat.st_ctime_nsec);
        let (version, has_links) = (self.known.hasher.hash_one(version), !is_directory && stat.st_nlink > 1);
        let links = if has_links { u32::try_from(stat.st_nlink).unwrap_or(u32::MAX) } else { 1 };
        let bytes = disk_space(stat) / u64::from(links);
        let old = self.known.directories.get(parent).and_then(|it| it.nodes.get(&name));
        if old.is_some_and(|old| old.directory.is_some() != is_directory) {
            self.remove(parent, name);
        }
        let known = &mut *self.known;
        let Some(holder) = known.directories.get_mut(parent) else { return false };
        let node = Node { inode, version, bytes, has_links, directory: is_directory.then(|| path.into()) };
        let old = holder.nodes.insert(name, node);
        known.bytes = known.bytes + bytes - old.as_ref().map_or(0, |old| old.bytes);
        if old.is_none() {
            holder.removed.iter_mut().for_each(|removed| _ = removed.remove(&name));
            known.files += 1;
            known.digests.forget(path);
            known.directories.extend(is_directory.then(|| (path.to_owned(), Directory::default())));
        }
        let access = self.open.get(&inode).copied().filter(|_| kind == FileType::RegularFile);
        let is_compared = access == Some(Access::Map) && bytes <= COMPARED_MAX;
        if is_compared || old.as_ref().is_none_or(|old| old.version != version) {
            known.unsent.insert(path.to_owned());
        }
        if access.is_some() {
            self.followed.insert(path.to_owned());
            if !has_links && !self.linked.contains(&inode) {
                self.wanted.remove(&inode);
            }
        }
        if known.unsent.contains(path) {
            let nanoseconds = u32::try_from(stat.st_ctime_nsec).unwrap_or(0);
            let is_fine = nanoseconds > 0 && known.watch.is_some();
            let step = if is_fine { TIMESTAMP_STEP } else { COARSE_TIMESTAMP_STEP };
            let change = Change {
                path: path.to_owned(),
                kind,
                bytes,
                is_sparse: !is_directory && stat.st_size.unsigned_abs() > disk_space(stat) + HOLES_MIN,
                has_links,
                summary: summary(path, stat),
                access,
                is_recent: Duration::new(stat.st_ctime.unsigned_abs(), nanoseconds) + step >= self.now,
                names: None,
                inode,
                version,
            };
            self.changes.insert(path.to_owned(), change);
            let former = old.as_ref().filter(|old| old.has_links).map(|old| old.inode);
            former.into_iter().chain(has_links.then_some(inode)).for_each(|inode| self.resend_links(inode));
        }
        old.is_none_or(|old| old.inode != inode)
    }

    fn resend_links(&mut self, inode: u64) {
        if self.linked.insert(inode) {
            self.wanted.insert(inode);
        }
    }

    fn remove(&mut self, parent: &Path, name: u64) {
        let Some(holder) = self.known.directories.get_mut(parent) else { return };
        let Some(node) = holder.nodes.remove(&name) else { return };
        holder.removed.iter_mut().for_each(|removed| _ = removed.insert(name));
        holder.removed.take_if(|removed| removed.len() > holder.nodes.len());
        self.known.unsent.insert(parent.to_owned());
        self.forget(node);
    }

    fn forget(&mut self, node: Node) {
        (self.known.bytes, self.known.files) = (self.known.bytes - node.bytes, self.known.files - 1);
        if node.has_links {
            self.resend_links(node.inode);
        }
        let Some(path) = node.directory else { return };
        let Some(directory) = self.known.directories.remove(&*path) else { return };
        if let Some((watch, id)) = self.known.watch.as_mut().zip(directory.watch) {
            watch.remove(id, &path);
        }
        directory.nodes.into_values().for_each(|node| self.forget(node));
    }
}
