//! Tracks the disk usage of a directory tree in short steps, so that millions of files delay nothing.
//!
//! An index has the usage of each directory and each large file. A slow walk updates all of it. A second walk revisits only
//! what has changed recently, and so follows a fast writer at once.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Metadata, ReadDir};
use std::ops::{AddAssign, Sub};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::writeback::Appended;

/// A file of this size has an entry of its own in the index.
const LARGE_BYTES: i64 = 8 << 20;
/// How many changed paths are revisited, and for how long after their last change.
const RECENT_MAX: usize = 256;
const RECENT_FOR: Duration = Duration::from_secs(30);
/// The growth of a directory with this many files is estimated between two listings.
const DENSE_FILES: i64 = 200;
/// A large file grows fast if it gains this much between two visits.
const FAST_BYTES: u64 = 2 << 20;
/// The entries that are read between two checks of the deadline.
const BATCH: usize = 64;

/// Allocated bytes and inodes, or a change of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes: i64,
    pub files: i64,
}

impl Usage {
    /// The space that is allocated to a file, which for a sparse or preallocated one differs from its length.
    #[must_use]
    pub fn of(file: &Metadata) -> Self {
        Self { bytes: file.blocks().saturating_mul(512).cast_signed(), files: 1 }
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = Self { bytes: self.bytes + other.bytes, files: self.files + other.files };
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { bytes: self.bytes - other.bytes, files: self.files - other.files }
    }
}

/// The usage of a large file, or of a directory with its small files.
#[derive(Debug, Clone, Copy, Default)]
struct Sum {
    all: Usage,
    /// The bytes of the files that were changed in the period of interest.
    changed: i64,
    /// The files that were created after [`Tree::started`].
    created: Usage,
}

#[derive(Debug)]
struct Listing {
    path: PathBuf,
    inode: u64,
    /// The directory's own length when the listing began.
    length: u64,
    entries: ReadDir,
    sum: Sum,
}

/// A walk that can be interrupted, also within a directory.
#[derive(Debug, Default)]
struct Walk {
    pending: Vec<PathBuf>,
    listing: Option<Listing>,
}

impl Walk {
    fn is_done(&self) -> bool {
        self.pending.is_empty() && self.listing.is_none()
    }
}

/// A directory tree. Symbolic links and mounts in it are not followed.
#[derive(Debug)]
pub struct Tree {
    root: PathBuf,
    device: u64,
    /// The first pass finds mostly old files. Only those that were created after this time count as growth.
    started: SystemTime,
    /// A walk can find growth long after it happened. Files that were last changed before this time do not count.
    since: SystemTime,
    /// By inode: the usage, and the pass that last saw it.
    index: HashMap<u64, (Usage, u32)>,
    /// By inode: the own length of each dense directory, at the usage that the index has.
    lengths: HashMap<u64, u64>,
    total: Usage,
    growth: Usage,
    pass: u32,
    finished: Option<Instant>,
    full: Walk,
    quick: Walk,
    /// The inode and the last change of the paths that `quick` revisits.
    recent: BTreeMap<PathBuf, (u64, Instant)>,
    /// By inode: what was added to the files that grow fast.
    appended: BTreeMap<u64, Appended>,
}

impl Tree {
    /// `None` if the directory does not exist.
    #[must_use]
    pub fn open(root: &Path, started: SystemTime) -> Option<Self> {
        let root = fs::canonicalize(root).ok()?;
        Some(Self {
            device: fs::metadata(&root).ok()?.dev(),
            root,
            started,
            since: UNIX_EPOCH,
            index: HashMap::new(),
            lengths: HashMap::new(),
            total: Usage::default(),
            growth: Usage::default(),
            pass: 0,
            finished: None,
            full: Walk::default(),
            quick: Walk::default(),
            recent: BTreeMap::new(),
            appended: BTreeMap::new(),
        })
    }

    #[must_use]
    pub const fn device(&self) -> u64 {
        self.device
    }

    /// The usage that has been found so far.
    #[must_use]
    pub const fn total(&self) -> Usage {
        self.total
    }

    /// Whether [`Self::total`] covers the whole tree.
    #[must_use]
    pub const fn is_measured(&self) -> bool {
        self.finished.is_some()
    }

    /// Whether a walk has run out of time, and continues in the next step.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.full.is_done() || !self.quick.is_done()
    }

    /// The net growth since the last call.
    pub fn take_growth(&mut self) -> Usage {
        std::mem::take(&mut self.growth)
    }

    /// What was added to the files that grow fast since the last call.
    pub fn take_appended(&mut self) -> impl Iterator<Item = Appended> + use<> {
        std::mem::take(&mut self.appended).into_values()
    }

    /// Has a file that is open for writing revisited, or its directory. The path is relative to the root.
    pub fn expect_change(&mut self, file: &Path) {
        let path = self.root.join(file);
        let Some(found) = self.inspect(&path) else { return };
        if Usage::of(&found).bytes >= LARGE_BYTES {
            self.remember(path, found.ino());
        } else if let Some(parent) = path.parent()
            && let Some(found) = self.inspect(parent)
        {
            self.remember(parent.to_owned(), found.ino());
        }
    }

    /// Measures until the deadline. A new pass starts once the last one is `rest` old.
    pub fn advance(&mut self, deadline: Instant, rest: Duration, since: SystemTime) {
        let now = Instant::now();
        self.since = since;
        self.revisit(now);
        let mut quick = std::mem::take(&mut self.quick);
        self.walk(&mut quick, now + deadline.saturating_duration_since(now) / 2, false);
        self.quick = quick;
        if self.full.is_done() {
            if self.finished.is_some_and(|at| now.duration_since(at) < rest) {
                return;
            }
            self.pass = self.pass.wrapping_add(1);
            self.full.pending.push(self.root.clone());
        }
        let mut full = std::mem::take(&mut self.full);
        self.walk(&mut full, deadline, true);
        self.full = full;
        if self.full.is_done() {
            let missing = self.index.iter().filter(|(_, (_, pass))| *pass != self.pass);
            let missing: Vec<u64> = missing.map(|(inode, _)| *inode).collect();
            missing.into_iter().for_each(|inode| self.forget(inode));
            self.finished = Some(Instant::now());
        }
    }

    /// Measures the large files that have changed recently, and queues such directories.
    fn revisit(&mut self, now: Instant) {
        self.recent.retain(|_, (_, at)| now.duration_since(*at) < RECENT_FOR);
        let queues = self.quick.is_done();
        let (mut present, mut gone) = (Vec::new(), Vec::new());
        for (path, (inode, _)) in &self.recent {
            match self.inspect(path).filter(|found| found.ino() == *inode) {
                Some(found) => present.push((path.clone(), found)),
                None => gone.push((path.clone(), *inode)),
            }
        }
        for (path, inode) in gone {
            self.recent.remove(&path);
            self.forget(inode);
            // It may have been renamed.
            self.quick.pending.extend(path.parent().filter(|_| path != self.root).map(Path::to_owned));
        }
        for (path, found) in present {
            if !found.is_dir() {
                self.note_appended(&path, &found);
                self.record(path, found.ino(), self.sum_of(&found));
                continue;
            }
            self.extrapolate(&path, &found);
            if queues {
                self.quick.pending.push(path);
            }
        }
    }

    fn note_appended(&mut self, path: &Path, file: &Metadata) {
        let (inode, end) = (file.ino(), file.len());
        let growth = self.index.get(&inode).map_or(0, |(before, _)| Usage::of(file).bytes - before.bytes);
        if let Ok(growth @ FAST_BYTES..) = u64::try_from(growth) {
            let earlier = self.appended.get(&inode).map_or(u64::MAX, |it| it.bytes.start);
            let bytes = end.saturating_sub(growth).min(earlier)..end;
            self.appended.insert(inode, Appended { path: path.to_owned(), inode, bytes });
        }
    }

    /// A directory can grow faster than it is listed. Its own length grows with the number of its files, and costs one call.
    fn extrapolate(&mut self, path: &Path, directory: &Metadata) {
        let (inode, length) = (directory.ino(), directory.len());
        let known = self.lengths.get(&inode).copied().filter(|before| (1..length).contains(before));
        let Some((before, (usage, _))) = known.zip(self.index.get(&inode).copied()) else { return };
        let scale = |amount: i64| {
            i64::try_from(i128::from(amount) * i128::from(length) / i128::from(before)).unwrap_or(amount)
        };
        let all = Usage { bytes: scale(usage.bytes), files: scale(usage.files) };
        self.lengths.insert(inode, length);
        self.record(path.to_owned(), inode, Sum { all, changed: all.bytes, created: all });
    }

    fn complete(&mut self, Listing { path, inode, length, sum, .. }: Listing) {
        self.lengths.remove(&inode);
        if sum.all.files >= DENSE_FILES {
            // A listing has about half of the files that were added while it ran.
            let now = self.inspect(&path).map_or(length, |found| found.len());
            self.lengths.insert(inode, length.midpoint(now));
        }
        self.record(path, inode, sum);
    }

    fn walk(&mut self, walk: &mut Walk, deadline: Instant, is_full: bool) {
        loop {
            for _ in 0..BATCH {
                if walk.is_done() {
                    return;
                }
                self.step(walk, is_full);
            }
            if Instant::now() >= deadline {
                if let Some(listing) = &walk.listing {
                    self.record_part(listing);
                }
                return;
            }
        }
    }

    /// An unfinished listing that has more files than the index is evidence of growth already. In the first pass it is not,
    /// because the index lacks the old files too.
    fn record_part(&mut self, listing: &Listing) {
        let known = self.index.get(&listing.inode).map(|(usage, _)| *usage).unwrap_or_default();
        if self.is_measured() && listing.sum.all.files > known.files {
            let all = Usage { bytes: listing.sum.all.bytes.max(known.bytes), ..listing.sum.all };
            self.record(listing.path.clone(), listing.inode, Sum { all, ..listing.sum });
        }
    }

    /// Opens a directory, reads one of its entries, or records it.
    fn step(&mut self, walk: &mut Walk, is_full: bool) {
        let Some(mut listing) = walk.listing.take() else {
            walk.listing = walk.pending.pop().and_then(|path| {
                let found = self.inspect(&path).filter(Metadata::is_dir)?;
                let entries = fs::read_dir(&path).ok()?;
                Some(Listing {
                    path,
                    inode: found.ino(),
                    length: found.len(),
                    entries,
                    sum: self.sum_of(&found),
                })
            });
            return;
        };
        let Some(Ok(entry)) = listing.entries.next() else {
            return self.complete(listing);
        };
        if let Some(found) = entry.metadata().ok().filter(|found| found.dev() == self.device) {
            let (sum, is_known) = (self.sum_of(&found), self.index.contains_key(&found.ino()));
            if found.is_dir() {
                if is_full || !is_known && (self.is_measured() || sum.created.files > 0) {
                    walk.pending.push(entry.path());
                }
            } else if is_known || sum.all.bytes >= LARGE_BYTES {
                self.record(entry.path(), found.ino(), sum);
            } else {
                // Each name of a file accounts for a share of it.
                let links = found.nlink().max(1).cast_signed();
                let share = |usage: Usage| Usage { bytes: usage.bytes / links, files: usage.files / links };
                listing.sum.all += share(sum.all);
                listing.sum.created += share(sum.created);
                listing.sum.changed += sum.changed / links;
            }
        }
        walk.listing = Some(listing);
    }

    fn inspect(&self, path: &Path) -> Option<Metadata> {
        fs::symlink_metadata(path).ok().filter(|found| found.dev() == self.device)
    }

    fn sum_of(&self, file: &Metadata) -> Sum {
        let all = Usage::of(file);
        let changed = UNIX_EPOCH + Duration::from_secs(u64::try_from(file.ctime() + 1).unwrap_or_default());
        let is_new = file.created().is_ok_and(|at| at >= self.started);
        Sum {
            all,
            changed: if changed >= self.since { all.bytes } else { 0 },
            created: if is_new { all } else { Usage::default() },
        }
    }

    fn record(&mut self, path: PathBuf, inode: u64, sum: Sum) {
        let before = self.index.insert(inode, (sum.all, self.pass)).map(|(usage, _)| usage);
        let change = sum.all - before.unwrap_or_default();
        self.total += change;
        let growth = if before.is_none() && !self.is_measured() { sum.created } else { change };
        self.growth += Usage { bytes: growth.bytes.min(sum.changed), ..growth };
        if growth != Usage::default() {
            self.remember(path, inode);
        }
    }

    fn forget(&mut self, inode: u64) {
        self.lengths.remove(&inode);
        self.appended.remove(&inode);
        if let Some((usage, _)) = self.index.remove(&inode) {
            (self.total, self.growth) = (self.total - usage, self.growth - usage);
        }
    }

    fn remember(&mut self, path: PathBuf, inode: u64) {
        self.recent.insert(path, (inode, Instant::now()));
        if self.recent.len() > RECENT_MAX
            && let Some(oldest) = self.recent.iter().min_by_key(|(_, (_, at))| *at).map(|it| it.0.clone())
        {
            self.recent.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use rustix::fs::{FallocateFlags, fallocate};

    use super::*;

    const MIB: i64 = 1 << 20;
    const HOUR: Duration = Duration::from_secs(3_600);

    fn allocate(path: &Path, mib: u64) -> fs::File {
        let file = fs::OpenOptions::new().create(true).write(true).truncate(false).open(path).unwrap();
        fallocate(&file, FallocateFlags::empty(), 0, mib << 20).unwrap();
        file
    }

    /// The growth in MiB that is found with this rest between two passes.
    fn growth(tree: &mut Tree, rest: Duration) -> i64 {
        tree.advance(Instant::now() + HOUR, rest, UNIX_EPOCH);
        (tree.take_growth().bytes + MIB / 2).div_euclid(MIB)
    }

    /// A tree whose present files are old.
    fn measured(root: &Path) -> Tree {
        let mut tree = Tree::open(root, SystemTime::now() + HOUR).unwrap();
        assert_eq!(growth(&mut tree, Duration::ZERO), 0);
        tree
    }

    #[test]
    fn the_end_of_a_file_that_grows_fast_is_noted_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut tree = measured(dir.path());
        let mut after = |sizes: &[u64]| -> Vec<_> {
            for mib in sizes {
                allocate(&dir.path().join("log"), *mib);
                growth(&mut tree, Duration::ZERO);
            }
            tree.take_appended().map(|it| (it.bytes.start.div_ceil(1 << 20), it.bytes.end >> 20)).collect()
        };
        assert_eq!([after(&[9, 10]), after(&[15, 20]), after(&[20])], [vec![], vec![(10, 20)], vec![]]);
    }

    #[test]
    fn only_allocation_is_growth() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let old = allocate(&path("old"), 9);
        allocate(&path("small"), 2);
        let mut tree = measured(dir.path());
        assert_eq!(tree.total().bytes / MIB, 11);

        old.write_all_at(&vec![1; 4 << 20], 0).unwrap();
        fs::File::create(path("sparse")).unwrap().set_len(1 << 40).unwrap();
        fs::create_dir(path("sub")).unwrap();
        fs::hard_link(path("old"), path("sub/large-link")).unwrap();
        fs::hard_link(path("small"), path("sub/small-link")).unwrap();
        fs::rename(path("old"), path("sub/moved")).unwrap();
        std::os::unix::fs::symlink("/usr", path("outside")).unwrap();
        assert_eq!(growth(&mut tree, Duration::ZERO), 0);

        allocate(&path("sub/new"), 10);
        assert_eq!(growth(&mut tree, Duration::ZERO), 10);
        fs::remove_dir_all(path("sub")).unwrap();
        assert_eq!(growth(&mut tree, Duration::ZERO), -19);
        assert_eq!(tree.total().bytes / MIB, 2);
    }

    #[test]
    fn a_writer_is_followed_without_a_pass() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::create_dir(path("logs")).unwrap();
        let mut tree = measured(dir.path());
        allocate(&path("logs/current"), 2);
        assert_eq!(growth(&mut tree, HOUR), 0);
        tree.expect_change(Path::new("logs/current"));
        assert_eq!(growth(&mut tree, HOUR), 2);
        allocate(&path("logs/current"), 12);
        assert_eq!(growth(&mut tree, HOUR), 10);
        fs::rename(path("logs/current"), path("logs/rotated")).unwrap();
        assert_eq!(growth(&mut tree, HOUR), 0);
        fs::create_dir(path("logs/temporary")).unwrap();
        allocate(&path("logs/temporary/part"), 3);
        assert_eq!(growth(&mut tree, HOUR), 3);
        fs::remove_dir_all(path("logs/temporary")).unwrap();
        assert_eq!(growth(&mut tree, HOUR), -3);
    }

    #[test]
    fn a_large_directory_is_read_in_steps() {
        let dir = tempfile::tempdir().unwrap();
        (0..1_000).for_each(|number| fs::write(dir.path().join(number.to_string()), "").unwrap());
        let mut tree = Tree::open(dir.path(), UNIX_EPOCH).unwrap();
        let steps = (1..).find(|_| {
            tree.advance(Instant::now(), HOUR, UNIX_EPOCH);
            tree.is_measured()
        });
        assert!(steps > Some(1_000 / BATCH), "{steps:?}");
        assert_eq!((tree.total().files, tree.take_growth().files), (1_001, 1_001));
    }

    #[test]
    fn a_growing_directory_is_estimated_before_it_is_listed() {
        let dir = tempfile::tempdir().unwrap();
        let create = |number: u32| fs::write(dir.path().join(format!("session-{number}")), "").unwrap();
        let mut tree = measured(dir.path());
        (0..1_000).for_each(create);
        growth(&mut tree, Duration::ZERO);
        (1_000..5_000).for_each(create);
        tree.advance(Instant::now(), HOUR, UNIX_EPOCH);
        let files = tree.take_growth().files;
        assert!((2_000..8_000).contains(&files), "{files}");
        growth(&mut tree, Duration::ZERO);
        assert_eq!(tree.total().files, 5_001);
    }

    #[test]
    fn a_new_directory_counts_before_its_first_listing_ends() {
        let dir = tempfile::tempdir().unwrap();
        let (mut tree, sessions) = (measured(dir.path()), dir.path().join("sessions"));
        fs::create_dir(&sessions).unwrap();
        (0..5_000).for_each(|number| fs::write(sessions.join(number.to_string()), "").unwrap());
        (0..10).for_each(|_| tree.advance(Instant::now(), Duration::ZERO, UNIX_EPOCH));
        let files = tree.take_growth().files;
        assert!(tree.is_behind() && (500..5_000).contains(&files), "{files}");
        growth(&mut tree, Duration::ZERO);
        assert_eq!(tree.total().files, 5_002);
    }

    #[test]
    fn growth_that_is_found_late_is_not_recent() {
        let dir = tempfile::tempdir().unwrap();
        let mut tree = measured(dir.path());
        allocate(&dir.path().join("yesterday"), 9);
        tree.advance(Instant::now() + HOUR, Duration::ZERO, SystemTime::now() + HOUR);
        assert_eq!((tree.total().bytes / MIB, tree.take_growth().bytes), (9, 0));
    }
}
