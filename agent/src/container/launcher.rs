//! Installs the launcher, which sets variables with secrets inside a container.

#[path = "../../launcher/protocol.rs"]
pub mod protocol;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use muster_runtime::state_dir::{self, StateError};
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, mount};

/// Where the launcher is mounted in a container.
pub const PATH: &str = "/.muster/launcher";

/// The launcher's file name on the host, and the name of its tmpfs below the rendered files if it needs one.
pub const NAME: &str = "launcher";

pub(super) const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/launcher"));
const MODE: u32 = 0o555;

/// Where the launcher is on the host: in the state directory, or on a tmpfs below `files` if that is mounted `noexec`.
#[must_use]
pub fn location(state: &Path, files: &Path) -> PathBuf {
    if is_noexec(state) { files.join(NAME).join(NAME) } else { state.join(NAME) }
}

/// Writes the launcher to its [`location`] unless it is there already. Running containers keep the file that they mounted.
///
/// # Errors
/// It cannot be written.
pub fn install(path: &Path) -> Result<(), StateError> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let own = path.parent().filter(|directory| directory.ends_with(NAME));
    if let Some(directory) = own.filter(|directory| !directory.exists() || is_noexec(directory)) {
        state_dir::create_private_dir(directory)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        let mounted = mount("muster", directory, "tmpfs", flags, Some(c"size=32m,mode=0700"));
        mounted.map_err(|error| StateError::invalid(directory, error))?;
    }
    let executable = fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o7777 == MODE);
    if executable && fs::read(path).is_ok_and(|found| found == PROGRAM) {
        return Ok(());
    }
    state_dir::write_atomic(path, PROGRAM, MODE)
}

fn is_noexec(directory: &Path) -> bool {
    statvfs(directory).is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// The arguments that run `argv` through the launcher.
#[must_use]
pub fn wrap(argv: &[String]) -> Vec<String> {
    std::iter::once(PATH.to_owned()).chain(argv.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn another_version_is_replaced_and_the_same_one_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("launcher");
        fs::write(&path, "older").unwrap();
        let mounted = fs::File::open(&path).unwrap();
        install(&path).unwrap();
        assert_eq!(std::io::read_to_string(mounted).unwrap(), "older");
        let inode = fs::metadata(&path).unwrap().ino();
        install(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().ino(), inode);
        assert!(fs::read(&path).unwrap() == PROGRAM);
    }
}
