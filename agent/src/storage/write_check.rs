//! A test write to the agent's disk.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::fstatvfs;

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
