//! Disk usage of the agent's root, and the ballast file that is released when the disk is full.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use muster_model::observed::{Condition, DISK_FULL, DISK_NEARLY_FULL};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// From here on unused images are removed early, unless [`AMPLE_BYTES`] are still free.
const PRESSURE_PERCENT: u64 = 80;
const AMPLE_BYTES: u64 = 10 << 30;
/// The usage at which a condition is reported.
const WARN_PERCENT: u64 = 85;
/// The usage at which no new member starts.
const FULL_PERCENT: u64 = 95;
const BALLAST_BYTES: u64 = 64 << 20;

/// A file system, with a ballast file that reserves space for when it fills up.
#[derive(Debug, Clone)]
pub struct Disk {
    root: PathBuf,
    ballast: PathBuf,
}

/// The usage of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    /// Size in bytes.
    pub bytes: u64,
    /// Available bytes.
    pub free: u64,
    /// The size of the ballast while it is not allocated. This space does not count as free.
    pub owed: u64,
    /// The share of the inodes that is in use.
    pub inodes_percent: u64,
}

impl Fill {
    /// The usage including the ballast, so that releasing it does not make a full disk appear usable.
    fn used_percent(self) -> u64 {
        let used = self.bytes.saturating_sub(self.free).saturating_add(self.owed).min(self.bytes);
        used.saturating_mul(100).checked_div(self.bytes).unwrap_or_default()
    }

    #[must_use]
    pub fn free_percent(self) -> u8 {
        u8::try_from(100 - self.used_percent()).unwrap_or_default()
    }

    /// Whether unused images should make room.
    #[must_use]
    pub fn is_under_pressure(self) -> bool {
        let limit = if self.free < AMPLE_BYTES { PRESSURE_PERCENT } else { WARN_PERCENT };
        self.used_percent() >= limit || self.inodes_percent >= PRESSURE_PERCENT
    }

    /// Whether nothing new may be started.
    #[must_use]
    pub fn full(self) -> bool {
        self.used_percent().max(self.inodes_percent) >= FULL_PERCENT
    }
}

impl Disk {
    /// The file system that contains `root`.
    #[must_use]
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), ballast: root.join("ballast") }
    }

    /// Returns the usage. Deletes the ballast on a full disk, and allocates it again when there is space.
    ///
    /// # Errors
    /// `statvfs` failed.
    pub fn maintain(&self) -> Result<Fill, String> {
        let fill = self.fill()?;
        if fill.full() {
            std::fs::remove_file(&self.ballast).ok();
        } else if fill.used_percent() < WARN_PERCENT
            && fill.free > 4 * BALLAST_BYTES
            && !self.ballast.exists()
        {
            let mut options = OpenOptions::new();
            let file = options.write(true).create(true).truncate(true).mode(0o600).open(&self.ballast);
            let made = file.map(|file| fallocate(&file, FallocateFlags::empty(), 0, BALLAST_BYTES));
            // Without ballast a full disk still refuses new work; only its margin is smaller.
            if !matches!(made, Ok(Ok(()))) {
                std::fs::remove_file(&self.ballast).ok();
            }
        }
        Ok(fill)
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
        Ok(Fill {
            bytes: (used + free).saturating_mul(stat.f_frsize),
            free: free.saturating_mul(stat.f_frsize),
            owed: if self.ballast.exists() { 0 } else { BALLAST_BYTES },
            inodes_percent: stat
                .f_files
                .saturating_sub(stat.f_ffree)
                .saturating_mul(100)
                .checked_div(stat.f_files)
                .unwrap_or_default(),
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
        let used = fill.used_percent().max(fill.inodes_percent);
        let what = if used > fill.used_percent() { "inode table" } else { "disk" };
        let root = self.root.display();
        // The text names the threshold, so that it does not change with every percent.
        let (code, passed, effect) = match used {
            FULL_PERCENT.. => (
                DISK_FULL,
                FULL_PERCENT,
                "the reserved space was released, and no new member starts here until space is freed",
            ),
            WARN_PERCENT.. => (
                DISK_NEARLY_FULL,
                WARN_PERCENT,
                "no new member is placed here, and above 95 % none is started",
            ),
            _ => return None,
        };
        Some(Condition {
            code: code.to_owned(),
            text: format!(
                "the {what} of {root} is more than {passed} % full: {effect}; free up space, for example \
                 with `docker image prune` or `muster data rm`"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds() {
        let disk = Disk::new(Path::new("/x"));
        let at = |used: u64| Fill { inodes_percent: 0, bytes: 1000, free: 1000 - used, owed: 0 };
        assert_eq!(disk.condition(at(840)), None);
        assert_eq!(disk.condition(at(850)).unwrap().code, "disk-nearly-full");
        assert_eq!(disk.condition(at(950)).unwrap().code, "disk-full");
        assert!(at(950).full() && !at(949).full());
        assert_eq!(at(850).free_percent(), 15);
        let mib =
            |used: u64, owed| Fill { inodes_percent: 0, bytes: 1000 << 20, free: (1000 - used) << 20, owed };
        assert!(mib(900, BALLAST_BYTES).full(), "a full disk whose ballast was let go stays full");
        assert!(!mib(886, 0).full() && mib(1000, BALLAST_BYTES).full());
    }

    #[test]
    fn pressure_comes_from_bytes_or_inodes() {
        let pressure = |gib: u64, free: u64, inodes_percent| {
            Fill { inodes_percent, bytes: gib << 30, free: free << 30, owed: 0 }.is_under_pressure()
        };
        assert!(pressure(20, 4, 0) && pressure(20, 15, 80) && pressure(1000, 150, 0));
        assert!(!pressure(20, 5, 79) && !pressure(1000, 160, 0));
    }

    #[test]
    fn ballast_is_allocated_when_there_is_space() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::new(dir.path());
        let fill = disk.maintain().unwrap();
        assert_eq!(fill.owed, BALLAST_BYTES);
        let room = fill.used_percent() < WARN_PERCENT && fill.free > 4 * BALLAST_BYTES;
        assert_eq!(disk.ballast.exists(), room);
    }
}
