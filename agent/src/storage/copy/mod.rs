//! The files of a volume copy: finding changes at the source, and applying them at the receiver (ADR 50).

mod attributes;
pub mod decode;
pub mod digests;
pub mod encode;
pub mod keep;
mod patch;
pub mod scan;
pub mod space;
pub mod spool;
pub mod store;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
mod tree;
mod watch;

use std::path::Path;
use std::{fs, io};

/// Removes a file or a directory tree, if it exists. Links are not followed.
///
/// # Errors
/// The file system returns an error.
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
