//! Installs the launcher, which sets variables with secrets inside a container, and encodes those variables for it.

#[path = "../../launcher/protocol.rs"]
pub mod protocol;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use muster_runtime::secret::Secret;
use muster_runtime::state_dir::{self, StateError};
use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, mount};

use crate::storage::files::{FilesError, SecretMap, fill_in};

/// Where the launcher is mounted in a container.
pub const PATH: &str = "/.muster/launcher";

/// The launcher's file name on the host, and the name of its tmpfs below the rendered files if it needs one.
pub const NAME: &str = "launcher";

const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/launcher"));
const MODE: u32 = 0o555;
/// Linux's limit for one `NAME=VALUE` entry with its NUL byte (`MAX_ARG_STRLEN`).
const ENTRY_MAX: usize = 128 << 10;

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

/// The content of [`protocol::ENV_FILE`].
///
/// # Errors
/// A secret is missing, or a variable cannot be passed to a program.
pub fn encode(
    variables: &BTreeMap<String, String>,
    secrets: &SecretMap,
) -> Result<Secret<Vec<u8>>, FilesError> {
    let mut entries = Vec::new();
    for (name, template) in variables {
        let invalid = |problem| FilesError::Variable { name: name.escape_debug().to_string(), problem };
        let value = fill_in(template, secrets).map_err(FilesError::SecretMissing)?;
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(invalid("has an invalid name"));
        }
        if value.expose().contains(&0) {
            return Err(invalid("contains a NUL byte; pass binary secrets as files, with `secrets`"));
        }
        let entry = Secret::new([name.as_bytes(), b"=", value.expose(), b"\0"].concat());
        if entry.expose().len() > ENTRY_MAX {
            return Err(invalid("is longer than 128 KiB; pass large secrets as files, with `secrets`"));
        }
        entries.push(entry);
    }
    let entries: Vec<&[u8]> = entries.iter().map(|entry| entry.expose().as_slice()).collect();
    Ok(Secret::new(entries.concat()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn encoded(name: &str, value: &[u8]) -> Result<Vec<u8>, String> {
        let secrets = SecretMap::from([("key".to_owned(), Secret::new(value.to_vec()))]);
        let variables = BTreeMap::from([(name.to_owned(), "<${secret:key}>".to_owned())]);
        encode(&variables, &secrets).map(|file| file.expose().clone()).map_err(|error| error.to_string())
    }

    #[test]
    fn values_are_kept_byte_for_byte() {
        assert_eq!(encoded("A", b"x=\"y\"\n\xff${secret:key}").unwrap(), b"A=<x=\"y\"\n\xff${secret:key}>\0");
    }

    #[test]
    fn unusable_variables_are_named_without_their_value() {
        let error = encoded("KEY", b"hunter2\0B=injected").unwrap_err();
        assert!(
            error.starts_with("variable KEY contains a NUL byte") && !error.contains("hunter2"),
            "{error}"
        );
        assert!(encoded("KEY", &vec![b'x'; ENTRY_MAX]).unwrap_err().contains("128 KiB"));
        assert!(encoded("A=B", b"x").unwrap_err().contains("invalid name"));
    }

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
