//! A test write to the agent's disk, which stores its stamp.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::fstatvfs;
use serde::Serialize;
use serde::de::DeserializeOwned;

const FILE: &str = "write-check";
/// One sector, which a power loss cannot tear.
const LEN: usize = 512;

/// With less space for users other than root, a database cannot create its next file.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// The stamp of the last test write. It is empty if there was none, or an earlier version made it.
#[must_use]
pub fn read<T: DeserializeOwned + Default>(root: &Path) -> T {
    std::fs::read(root.join(FILE))
        .ok()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default()
}

/// Overwrites one block and flushes it. That allocates nothing, so it does not wait for the data of other files.
///
/// # Errors
/// The write fails, or a member's write would fail for lack of space or inodes.
pub fn write(root: &Path, stamp: &impl Serialize) -> io::Result<()> {
    let mut block = serde_json::to_vec(stamp)?;
    block.resize(LEN, b' ');
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(root.join(FILE))?;
    file.write_all_at(&block, 0)?;
    file.sync_data()?;
    let space = fstatvfs(&file)?;
    let is_full = space.f_bavail.saturating_mul(space.f_frsize) < FREE_BYTES_MIN
        || space.f_files > 0 && space.f_favail == 0;
    if is_full { Err(rustix::io::Errno::NOSPC.into()) } else { Ok(()) }
}
