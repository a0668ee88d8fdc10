//! A disk in memory that can lose unsynced writes, run full and fail to sync. Must behave like a
//! real one otherwise.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Disk, DiskFile};

/// One directory; clones share it.
#[derive(Clone, Default)]
pub struct SimDisk {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    names: Mutex<BTreeMap<String, Arc<SimFile>>>,
    /// Directory as it would be after a power cut.
    durable: Mutex<BTreeMap<String, Arc<SimFile>>>,
    faults: Arc<Faults>,
}

#[derive(Default)]
struct Faults {
    full: AtomicBool,
    sync_fails: AtomicBool,
    sync_lies: AtomicBool,
    syncs: AtomicU64,
    /// The number of writes that still succeed; `None` = every write to allocated space does.
    writes: Mutex<Option<u64>>,
}

#[derive(Default)]
struct SimFile {
    now: Mutex<Vec<u8>>,
    durable: Mutex<Vec<u8>>,
    /// The ranges written since the last sync, so that a sync need not copy the entire segment.
    unsynced: Mutex<Vec<Range<usize>>>,
    allocated: AtomicU64,
    faults: Arc<Faults>,
}

impl SimDisk {
    /// No new space can be allocated.
    pub fn set_full(&self, full: bool) {
        self.inner.faults.full.store(full, Ordering::Relaxed);
    }

    /// Reports a full disk after this many writes, even in allocated space, as a copy-on-write file system can.
    pub fn fill_after(&self, writes: u64) {
        *lock(&self.inner.faults.writes) = Some(writes);
    }

    /// Every sync is an error from now on.
    pub fn fail_syncs(&self) {
        self.inner.faults.sync_fails.store(true, Ordering::Relaxed);
    }

    /// Syncs succeed again, but do not save what a failed one left out.
    pub fn restore_syncs(&self) {
        self.inner.faults.sync_fails.store(false, Ordering::Relaxed);
    }

    /// Makes later syncs report success without persisting anything.
    pub fn skip_syncs(&self) {
        self.inner.faults.sync_lies.store(true, Ordering::Relaxed);
    }

    /// How many syncs there were.
    pub fn syncs(&self) -> u64 {
        self.inner.faults.syncs.load(Ordering::Relaxed)
    }

    /// Returns the disk as it would be after a power failure, with only the synced data.
    pub fn after_power_cut(&self) -> Self {
        let cut = Self::default();
        for (name, file) in &*lock(&self.inner.durable) {
            let content = lock(&file.durable).clone();
            let file = SimFile {
                now: Mutex::new(content.clone()),
                durable: Mutex::new(content),
                unsynced: Mutex::default(),
                allocated: AtomicU64::new(file.allocated.load(Ordering::Relaxed)),
                faults: Arc::clone(&cut.inner.faults),
            };
            let file = Arc::new(file);
            lock(&cut.inner.names).insert(name.clone(), Arc::clone(&file));
            lock(&cut.inner.durable).insert(name.clone(), file);
        }
        cut
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, name.to_owned())
}

impl Disk for SimDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let faults = Arc::clone(&self.inner.faults);
        let file = Arc::new(SimFile { faults, ..SimFile::default() });
        lock(&self.inner.names).insert(name.into(), Arc::clone(&file));
        Ok(file)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let names = lock(&self.inner.names);
        let file = names.get(name).ok_or_else(|| not_found(name))?;
        Ok(Arc::<SimFile>::clone(file))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(lock(&self.inner.names).keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = lock(&self.inner.names);
        let file = names.remove(from).ok_or_else(|| not_found(from))?;
        names.insert(to.into(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.inner.names).remove(name).map(drop).ok_or_else(|| not_found(name))
    }

    fn sync_dir(&self) -> io::Result<()> {
        let names = lock(&self.inner.names).clone();
        *lock(&self.inner.durable) = names;
        Ok(())
    }

    fn describe(&self, name: &str) -> String {
        format!("sim/{name}")
    }
}

impl SimFile {
    fn extend(&self, end: u64) -> io::Result<()> {
        if end > self.allocated.load(Ordering::Relaxed) {
            if self.faults.full.load(Ordering::Relaxed) {
                return Err(io::Error::new(io::ErrorKind::StorageFull, "simulated"));
            }
            self.allocated.store(end, Ordering::Relaxed);
        }
        let mut now = lock(&self.now);
        if end as usize > now.len() {
            now.resize(end as usize, 0);
        }
        Ok(())
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(lock(&self.now).len() as u64)
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let now = lock(&self.now);
        let at = at as usize;
        let part = now.get(at..at + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buf.copy_from_slice(part);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        if let Some(writes) = &mut *lock(&self.faults.writes) {
            *writes = writes.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        }
        self.extend(at + bytes.len() as u64)?;
        let written = at as usize..at as usize + bytes.len();
        lock(&self.now)[written.clone()].copy_from_slice(bytes);
        lock(&self.unsynced).push(written);
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.extend(len)?;
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        if self.faults.sync_fails.load(Ordering::Relaxed) {
            // As on Linux, pages that could not be written are marked clean.
            lock(&self.unsynced).clear();
            return Err(io::Error::other("simulated sync failure"));
        }
        self.faults.syncs.fetch_add(1, Ordering::Relaxed);
        if self.faults.sync_lies.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (now, mut durable) = (lock(&self.now), lock(&self.durable));
        durable.resize(now.len(), 0);
        for written in lock(&self.unsynced).drain(..) {
            durable[written.clone()].copy_from_slice(&now[written]);
        }
        Ok(())
    }
}
