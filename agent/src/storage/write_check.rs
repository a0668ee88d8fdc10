//! A test write to the agent's disk, and the amount of work that its device has completed.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{fstatvfs, major, minor};

/// With less space for users other than root, a database cannot create its next file.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// Overwrites one block and flushes it. That allocates nothing, so it does not wait for the data of other files.
///
/// # Errors
/// The write fails, or a member's write would fail for lack of space or inodes.
pub fn write(root: &Path) -> io::Result<()> {
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(root.join("write-check"))?;
    file.write_all_at(&[1; 512], 0)?;
    file.sync_data()?;
    let space = fstatvfs(&file)?;
    let is_full = space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN
        || space.f_files > 0 && space.f_favail == 0;
    if is_full { Err(rustix::io::Errno::NOSPC.into()) } else { Ok(()) }
}

/// The kernel's statistics of a block device. Reading them does not access the device.
#[derive(Debug)]
pub struct Device(PathBuf);

impl Device {
    /// The one that holds `root`.
    #[must_use]
    pub fn of(root: &Path) -> Option<Self> {
        let device = fs::metadata(root).ok()?.dev();
        Some(Self(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)).into()))
    }

    /// The bytes that it has written; absent for a file system without a single device.
    #[must_use]
    pub fn written(&self) -> Option<u64> {
        let sectors: u64 = fs::read_to_string(&self.0).ok()?.split_whitespace().nth(6)?.parse().ok()?;
        sectors.checked_mul(512)
    }
}
