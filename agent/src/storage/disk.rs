//! The usage of a file system, its reserve, and the ballast file that is released when it is exhausted.

use std::fs::OpenOptions;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use muster_model::observed::{Condition, DISK_FULL, DISK_NEARLY_FULL};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

use super::usage::Usage;

/// From here on unused images are removed early, unless [`AMPLE_BYTES`] are still free.
const PRESSURE_PERCENT: u64 = 80;
const AMPLE_BYTES: u64 = 10 << 30;
/// The usage at which a condition is reported.
const WARN_PERCENT: u64 = 85;
const BALLAST_BYTES: u64 = 64 << 20;

/// The bytes that only databases, etcd and the coordinator may use: 5 % of the disk, between 256 MiB and 10 GiB.
#[must_use]
pub fn reserve(size: u64) -> u64 {
    (size / 20).clamp(256 << 20, 10 << 30).min(size / 10)
}

/// The same for inodes.
#[must_use]
pub fn inode_reserve(count: u64) -> u64 {
    (count / 20).min(200_000)
}

/// A file system, with a ballast file that reserves space for when it fills up.
#[derive(Debug, Clone)]
pub struct Disk {
    root: PathBuf,
    ballast: PathBuf,
}

/// The usage of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fill {
    /// Size in bytes.
    pub bytes: u64,
    /// Available bytes.
    pub free: u64,
    /// The size of the ballast while it is not allocated. This space does not count as free.
    pub owed: u64,
    /// The number of inodes; 0 if the file system has no such limit.
    pub inodes: u64,
    pub free_inodes: u64,
}

impl Fill {
    /// The usage including the ballast, so that releasing it does not make a full disk appear usable.
    fn used_percent(self) -> u64 {
        let used = self.bytes.saturating_sub(self.free).saturating_add(self.owed).min(self.bytes);
        used.saturating_mul(100).checked_div(self.bytes).unwrap_or_default()
    }

    /// What is in use, including blocks that are reserved for root.
    #[must_use]
    pub const fn used(self) -> Usage {
        Usage {
            bytes: self.bytes.saturating_sub(self.free).cast_signed(),
            files: self.inodes.saturating_sub(self.free_inodes).cast_signed(),
        }
    }

    #[must_use]
    pub fn free_percent(self) -> u8 {
        u8::try_from(100 - self.used_percent()).unwrap_or_default()
    }

    /// The share of the inodes that is in use.
    #[must_use]
    pub fn inodes_percent(self) -> u64 {
        self.inodes
            .saturating_sub(self.free_inodes)
            .saturating_mul(100)
            .checked_div(self.inodes)
            .unwrap_or_default()
    }

    /// Whether unused images should make room.
    #[must_use]
    pub fn is_under_pressure(self) -> bool {
        let limit = if self.free < AMPLE_BYTES { PRESSURE_PERCENT } else { WARN_PERCENT };
        self.used_percent() >= limit || self.inodes_percent() >= PRESSURE_PERCENT
    }

    /// Whether the reserve is in use, so that nothing new may be started.
    #[must_use]
    pub fn full(self) -> bool {
        self.free.saturating_sub(self.owed) < reserve(self.bytes) || self.lacks_inodes()
    }

    fn lacks_inodes(self) -> bool {
        self.free_inodes < inode_reserve(self.inodes)
    }

    /// Whether writes are about to fail, and the ballast can prevent that.
    #[must_use]
    pub const fn is_exhausted(self) -> bool {
        self.owed == 0 && self.free < BALLAST_BYTES / 2
    }
}

impl Disk {
    /// The file system that contains `root`.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), ballast: root.join("ballast") }
    }

    /// Deletes the ballast. Whatever still grows would take its space, so that must be stopped first.
    pub fn release_ballast(&self) {
        std::fs::remove_file(&self.ballast).ok();
    }

    /// Allocates the ballast if it is missing and there is space.
    pub fn allocate_ballast(&self, fill: Fill) {
        if fill.owed == 0 || fill.full() {
            return;
        }
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).truncate(true).mode(0o600).open(&self.ballast);
        let made = file.map(|file| fallocate(&file, FallocateFlags::empty(), 0, BALLAST_BYTES));
        // Without ballast a full disk still refuses new work; only its margin is smaller.
        if !matches!(made, Ok(Ok(()))) {
            self.release_ballast();
        }
    }

    /// Returns the usage.
    ///
    /// # Errors
    /// `statvfs` failed.
    pub fn fill(&self) -> Result<Fill, String> {
        let stat = statvfs(&self.root).map_err(|error| format!("{}: {error}", self.root.display()))?;
        // As in df(1)'s percentage, reserved blocks are excluded.
        let used = stat.f_blocks.saturating_sub(stat.f_bfree);
        let free = stat.f_bavail;
        // In a copy of the state directory it is sparse.
        let has_ballast = self.ballast.metadata().is_ok_and(|it| it.blocks() * 512 >= BALLAST_BYTES);
        Ok(Fill {
            bytes: (used + free).saturating_mul(stat.f_frsize),
            free: free.saturating_mul(stat.f_frsize),
            owed: if has_ballast { 0 } else { BALLAST_BYTES },
            inodes: stat.f_files,
            free_inodes: stat.f_ffree,
        })
    }

    /// Whether the members' data on it is encrypted.
    #[must_use]
    pub fn encryption(&self) -> muster_model::observed::Encryption {
        super::encryption::of_state_dir(&self.root)
    }

    /// The condition to report for high usage.
    #[must_use]
    pub fn condition(&self, fill: Fill) -> Option<Condition> {
        let (space, inodes) = (fill.used_percent(), fill.inodes_percent());
        // The text names the threshold, so that it does not change with every percent.
        let (code, state) = if fill.full() {
            (DISK_FULL, "is full, except for its reserve: no new member starts here".to_owned())
        } else if space.max(inodes) >= WARN_PERCENT {
            (DISK_NEARLY_FULL, format!("is more than {WARN_PERCENT} % full: no new member is placed here"))
        } else {
            return None;
        };
        let what = if inodes > space { "inode table" } else { "disk" };
        let text = format!("the {what} of {} {state}", self.root.display());
        Some(Condition { code: code.to_owned(), text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mib(size: u64, free: u64) -> Fill {
        Fill { bytes: size << 20, free: free << 20, ..Fill::default() }
    }

    #[test]
    fn thresholds() {
        assert_eq!([1, 5, 40, 2_000].map(|gib| reserve(gib << 30) >> 20), [102, 256, 2_048, 10_240]);
        let disk = Disk::new(Path::new("/x"));
        let code = |fill| disk.condition(fill).map(|it| it.code).unwrap_or_default();
        assert_eq!(
            [1_600, 1_500, 500, 499].map(|free| code(mib(10_000, free))),
            ["", "disk-nearly-full", "disk-nearly-full", "disk-full"]
        );
        assert_eq!(code(Fill { inodes: 1_000, free_inodes: 49, ..mib(10_000, 9_000) }), "disk-full");
        assert_eq!(mib(10_000, 1_500).free_percent(), 15);
        let released = Fill { owed: BALLAST_BYTES, ..mib(10_000, 550) };
        assert!(released.full(), "a full disk whose ballast was released stays full");
        assert!(mib(10_000, 31).is_exhausted() && !mib(10_000, 499).is_exhausted());
    }

    #[test]
    fn pressure_comes_from_bytes_or_inodes() {
        let pressure = |gib: u64, free: u64, used: u64| {
            Fill { inodes: 100, free_inodes: 100 - used, ..mib(gib << 10, free << 10) }.is_under_pressure()
        };
        assert!(pressure(20, 4, 0) && pressure(20, 15, 80) && pressure(1000, 150, 0));
        assert!(!pressure(20, 5, 79) && !pressure(1000, 160, 0));
    }

    #[test]
    fn ballast_is_allocated_when_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::new(dir.path());
        std::fs::File::create(&disk.ballast).unwrap().set_len(BALLAST_BYTES).unwrap();
        for (free, is_made) in [(550, false), (600, true)] {
            disk.allocate_ballast(Fill { owed: disk.fill().unwrap().owed, ..mib(10_000, free) });
            assert_eq!(disk.fill().unwrap().owed == 0, is_made);
        }
    }
}
