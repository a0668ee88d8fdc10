//! How much of a disk a copy may use.

use std::io;
use std::path::Path;
use std::time::Duration;

use muster_model::plan::{COPY_RESERVE_PERCENT, CopyProblem};
use rustix::fs::{StatVfs, statvfs};

use crate::storage::disk::{inode_reserve, reserve};

/// The largest write that may use the disk's reserve.
const SMALL_BYTES: u64 = 32 << 20;
/// How much a copy may grow on a full disk.
const GROWTH_PERCENT: u64 = 1;
/// What always stays free, unless it is more than 2 % of the disk.
const MINIMAL_BYTES: u64 = 64 << 20;
const MINIMAL_FILES: u64 = 1_024;
/// The bytes between two checks, for a write of unknown size.
pub(super) const CHECK_EVERY: u64 = 4 << 20;

/// The space that a write must leave free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reserve {
    /// For a new copy, which could go to another host.
    Full,
    /// For a complete copy, which is worth keeping fresh.
    Update {
        /// The bytes by which the volumes have grown since the disk was last not full.
        growth: u64,
    },
    /// For temporary files, and for a last pass, if they are small.
    Minimal,
}

impl Reserve {
    /// The reserve of an update that may not use a full disk.
    pub const NOT_FULL: Self = Self::Update { growth: u64::MAX };

    /// The reserve for a write of this size in total.
    #[must_use]
    pub fn for_write(self, bytes: u64) -> Self {
        if bytes > SMALL_BYTES && self != Self::Full { Self::NOT_FULL } else { self }
    }

    /// Checks that this many bytes and files fit on the disk of `path`.
    ///
    /// # Errors
    /// They do not, or the file system returns an error.
    pub fn check(self, path: &Path, needed: u64, files: u64) -> Result<(), CopyProblem> {
        let available = self.for_write(needed).available(&statvfs(path).map_err(io::Error::from)?, files);
        if needed > available { Err(CopyProblem::NoSpace { needed, available }) } else { Ok(()) }
    }

    fn available(self, disk: &StatVfs, files: u64) -> u64 {
        let bytes =
            (disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail).saturating_mul(disk.f_frsize);
        // Copies end well above the reserve, so that they yield before any member is stopped.
        let kept = |all: u64, reserve: u64, minimal: u64| match self {
            Self::Full => (all / 100 * COPY_RESERVE_PERCENT).max(reserve + reserve / 2),
            Self::Update { growth } if growth > bytes / 100 * GROWTH_PERCENT => reserve + reserve / 2,
            Self::Update { .. } | Self::Minimal => minimal.min(all / 50),
        };
        if disk.f_files > 0
            && files
                > disk.f_ffree.saturating_sub(kept(disk.f_files, inode_reserve(disk.f_files), MINIMAL_FILES))
        {
            return 0;
        }
        disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(kept(bytes, reserve(bytes), MINIMAL_BYTES))
    }
}

/// Returns once a transfer that only rsync can measure must end. Files can grow while they are sent.
pub async fn until_no_space(path: &Path) -> CopyProblem {
    let free = || statvfs(path).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let before = free();
    loop {
        tokio::time::sleep(Duration::from_millis(250)).await;
        if let Err(problem) = Reserve::Minimal.for_write(before.saturating_sub(free())).check(path, 1, 1) {
            return problem;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a number of MiB fits on a disk of 100 GiB with this much of it used.
    fn fits(reserve: Reserve, used_percent: u64, mib: u64) -> bool {
        let mut disk = statvfs("/").unwrap();
        let free = (100 - used_percent) << 18;
        (disk.f_frsize, disk.f_blocks, disk.f_bfree, disk.f_bavail) = (4_096, 100 << 18, free, free);
        (disk.f_files, disk.f_ffree) = (1_000_000, 500_000);
        reserve.available(&disk, 1) >= mib << 20
    }

    #[test]
    fn a_complete_copy_is_updated_on_a_full_disk_but_hardly_grows_there() {
        assert!(fits(Reserve::Full, 89, 1) && !fits(Reserve::Full, 91, 1));
        let grown = |mib: u64| Reserve::Update { growth: mib << 20 };
        assert!(fits(grown(1_500), 91, 1_500) && !fits(grown(1_600), 91, 1_600));
        assert!(fits(grown(1_000), 99, 10) && !fits(grown(1_100), 96, 10));
        assert!(fits(Reserve::Minimal, 99, 900) && !fits(Reserve::Minimal, 99, 1_000));
        let write = |mib: u64| fits(Reserve::Minimal.for_write(mib << 20), 95, mib);
        assert!(write(32) && !write(33));
    }
}
