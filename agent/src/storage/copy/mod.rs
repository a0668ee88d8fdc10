//! The files of a volume copy: finding changes at the source, and applying them at the receiver (ADR 50).

mod attributes;
pub mod scan;
pub mod spool;
pub mod store;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::{fs, io};

use muster_model::plan::{COPY_RESERVE_PERCENT, CopyProblem};
use rustix::fs::statvfs;

/// Removes a file or a directory tree, if it exists. Links are not followed.
///
/// # Errors
/// The system refuses.
pub fn remove(path: &Path) -> io::Result<()> {
    match if is_directory(path) { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// False for a link to a directory.
fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|it| it.is_dir())
}

/// Checks that this many bytes and files leave the reserve of a disk free.
fn check_space(path: &Path, needed: u64, files: u64) -> Result<(), CopyProblem> {
    let disk = statvfs(path).map_err(io::Error::from)?;
    let above_reserve = |free: u64, all: u64| free.saturating_sub(all / 100 * COPY_RESERVE_PERCENT);
    let blocks = disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail;
    let has_inodes = disk.f_files == 0 || files <= above_reserve(disk.f_ffree, disk.f_files);
    let available =
        if has_inodes { above_reserve(disk.f_bavail, blocks).saturating_mul(disk.f_frsize) } else { 0 };
    if needed > available { Err(CopyProblem::NoSpace { needed, available }) } else { Ok(()) }
}
