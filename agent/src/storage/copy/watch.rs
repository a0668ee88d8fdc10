//! Learns from inotify which names in a tree have changed.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

/// The events after which a name can stand for another file or tree.
pub const REPLACED: ReadFlags = ReadFlags::CREATE
    .union(ReadFlags::DELETE)
    .union(ReadFlags::MOVED_FROM)
    .union(ReadFlags::MOVED_TO)
    .union(ReadFlags::IGNORED);
/// Bounds one read of the queue while an app keeps filling it.
const EVENTS_MAX: usize = 100_000;

/// The events of each path.
pub type Events = BTreeMap<PathBuf, ReadFlags>;

#[derive(Debug)]
pub struct Watch {
    queue: OwnedFd,
    paths: HashMap<i32, PathBuf>,
    limit: usize,
}

impl Watch {
    /// Half of the watches that the kernel allows a user, because containers need them too.
    pub fn default_limit() -> usize {
        let text = fs::read_to_string("/proc/sys/fs/inotify/max_user_watches").unwrap_or_default();
        text.trim().parse().unwrap_or(8_192_usize) / 2
    }

    /// One for at most `limit` directories.
    pub fn new(limit: usize) -> io::Result<Self> {
        let queue = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        Ok(Self { queue, paths: HashMap::new(), limit })
    }

    /// Watches an open directory, which is at `path` now. Returns the watch's id.
    pub fn add(&mut self, directory: &File, path: &Path) -> io::Result<i32> {
        let names = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::EXCL_UNLINK;
        let flags = names | WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::CLOSE_WRITE;
        let id = inotify::add_watch(&self.queue, format!("/proc/self/fd/{}", directory.as_raw_fd()), flags)?;
        self.paths.insert(id, path.to_owned());
        if self.paths.len() > self.limit {
            return Err(io::Error::other(format!("more than {} directories", self.limit)));
        }
        Ok(id)
    }

    /// Ends a watch, unless its directory was renamed and has been added under the new path.
    pub fn remove(&mut self, id: i32, path: &Path) {
        if self.paths.get(&id).is_some_and(|known| known == path) {
            self.paths.remove(&id);
            inotify::remove_watch(&self.queue, id).ok();
        }
    }

    /// The events since the last call; absent if some were lost. A directory whose names have changed has no flags.
    pub fn drain(&mut self) -> io::Result<Option<Events>> {
        let mut buffer = vec![MaybeUninit::uninit(); 16 << 10];
        let mut reader = inotify::Reader::new(&self.queue, &mut buffer);
        let (mut events, mut is_complete) = (Events::new(), true);
        for _ in 0..EVENTS_MAX {
            let event = match reader.next() {
                Err(Errno::AGAIN) => return Ok(is_complete.then_some(events)),
                other => other?,
            };
            let flags = event.events();
            is_complete &= !flags.contains(ReadFlags::QUEUE_OVERFLOW);
            let Some(directory) = self.paths.get(&event.wd()) else { continue };
            let mut path = directory.clone();
            if flags.intersects(REPLACED) {
                events.entry(path.clone()).or_insert(ReadFlags::empty());
            }
            path.extend(event.file_name().map(|name| OsStr::from_bytes(name.to_bytes())));
            *events.entry(path).or_insert(flags) |= flags;
            if flags.contains(ReadFlags::IGNORED) {
                self.paths.remove(&event.wd());
            }
        }
        Ok(None)
    }
}
