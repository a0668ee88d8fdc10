//! A process's state directory: permissions, locking and atomic file replacement.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The maximum size of a file that is read into memory, in bytes.
const READ_MAX: u64 = 64 * 1024 * 1024;

/// Why the state directory, or a file in it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Its group or other users have access to it.
    #[error("{} has mode {mode:o}, but only its owner may have access; run `chmod go= {}`", path.display(), path.display())]
    Exposed {
        path: PathBuf,
        /// Its mode bits.
        mode: u32,
    },
    /// Another user owns it.
    #[error("{} is owned by user {owner}, but this process runs as user {expected}", path.display())]
    Foreign {
        path: PathBuf,
        /// The owner's UID.
        owner: u32,
        /// This process's effective UID.
        expected: u32,
    },
    /// Another process uses the directory.
    #[error("{} is in use by another process", path.display())]
    InUse { path: PathBuf },
    /// The file's content or name is invalid.
    #[error("{}: {reason}", path.display())]
    Invalid { path: PathBuf, reason: String },
}

impl StateError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    /// The error for invalid content in `path`.
    pub fn invalid(path: &Path, reason: impl ToString) -> Self {
        Self::Invalid { path: path.to_owned(), reason: reason.to_string() }
    }

    /// Whether the file simply does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// A directory that is locked for this process until the value is dropped.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    _lock: File,
}

impl StateDir {
    /// Creates the directory with mode 0700 if it is missing, checks its permissions, and locks it.
    ///
    /// # Errors
    /// It is accessible to others, owned by another user, or locked.
    pub fn open(path: impl Into<PathBuf>) -> Result<Self, StateError> {
        let path = path.into();
        create_private_dir(&path)?;
        let lock_path = path.join("lock");
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(PRIVATE)
            .open(&lock_path)
            .map_err(StateError::io(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(StateError::InUse { path }),
            Err(TryLockError::Error(source)) => Err(StateError::Io { path: lock_path, source }),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file in it.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// Creates a directory with mode 0700 if it is missing, and checks its permissions.
///
/// # Errors
/// It is accessible to others, is owned by another user, or cannot be created.
pub fn create_private_dir(path: &Path) -> Result<(), StateError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(StateError::io(path))?;
    check_private(path, &fs::metadata(path).map_err(StateError::io(path))?)
}

/// Replaces a file atomically: after a crash it has either the old or the new content.
///
/// # Errors
/// A step failed. The old file is untouched, unless only the final sync of the directory failed.
pub fn write_atomic(path: &Path, content: &[u8], mode: u32) -> Result<(), StateError> {
    let name = path.file_name().ok_or_else(|| StateError::invalid(path, "is not a file name"))?;
    let parent = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    let temporary = parent.join(format!(".{}.{}.tmp", name.to_string_lossy(), random_suffix(path)?));
    let written = write_synced(&temporary, content, mode).and_then(|()| fs::rename(&temporary, path));
    if let Err(source) = written {
        fs::remove_file(&temporary).ok();
        return Err(StateError::Io { path: path.to_owned(), source });
    }
    // The rename itself is durable only when the directory is.
    File::open(parent).and_then(|dir| dir.sync_all()).map_err(StateError::io(parent))
}

fn write_synced(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    // Override the umask, so that public files stay readable.
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(content)?;
    file.sync_all()
}

fn random_suffix(path: &Path) -> Result<String, StateError> {
    let mut bytes = [0_u8; 8];
    getrandom::fill(&mut bytes).map_err(io::Error::other).map_err(StateError::io(path))?;
    Ok(hex::encode(bytes))
}

/// Reads a file that holds a secret.
///
/// # Errors
/// It is missing, too large, accessible to others, or owned by another user.
pub fn read_private(path: &Path) -> Result<crate::secret::Secret<Vec<u8>>, StateError> {
    let mut file = File::open(path).map_err(StateError::io(path))?;
    let metadata = file.metadata().map_err(StateError::io(path))?;
    check_private(path, &metadata)?;
    if metadata.len() > READ_MAX {
        return Err(StateError::invalid(path, format!("is larger than {READ_MAX} bytes")));
    }
    let mut content = Vec::with_capacity(usize::try_from(metadata.len()).unwrap_or_default());
    (&mut file).take(READ_MAX).read_to_end(&mut content).map_err(StateError::io(path))?;
    Ok(crate::secret::Secret::new(content))
}

/// Reads a text file without checking its permissions. Content beyond 64 MiB is ignored.
///
/// # Errors
/// It is missing, unreadable, or not UTF-8.
pub fn read_text(path: &Path) -> Result<String, StateError> {
    let file = File::open(path).map_err(StateError::io(path))?;
    let mut content = String::new();
    file.take(READ_MAX).read_to_string(&mut content).map_err(StateError::io(path))?;
    Ok(content)
}

fn check_private(path: &Path, metadata: &fs::Metadata) -> Result<(), StateError> {
    let mode = metadata.mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(StateError::Exposed { path: path.to_owned(), mode });
    }
    let expected = rustix::process::geteuid().as_raw();
    if metadata.uid() != expected {
        return Err(StateError::Foreign { path: path.to_owned(), owner: metadata.uid(), expected });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn write_replaces_and_leaves_nothing_else() {
        let dir = scratch();
        let path = dir.path().join("f");
        write_atomic(&path, b"one", PRIVATE).unwrap();
        write_atomic(&path, b"two", PRIVATE).unwrap();
        assert_eq!(read_private(&path).unwrap().expose(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, PRIVATE);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_readable_secret_is_rejected_with_a_hint() {
        let dir = scratch();
        let path = dir.path().join("key");
        write_atomic(&path, b"x", 0o644).unwrap();
        let error = read_private(&path).err().unwrap().to_string();
        assert!(error.contains("mode 644") && error.contains("chmod go="), "{error}");
    }

    #[test]
    fn a_state_directory_is_locked_and_private() {
        let dir = scratch();
        let path = dir.path().join("state");
        let held = StateDir::open(&path).unwrap();
        assert!(matches!(StateDir::open(&path), Err(StateError::InUse { .. })));
        drop(held);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        assert!(matches!(StateDir::open(&path), Err(StateError::Exposed { mode: 0o755, .. })));
    }

    #[test]
    fn a_failed_write_keeps_the_old_file() {
        let dir = scratch();
        let path = dir.path().join("d");
        fs::create_dir(&path).unwrap();
        assert!(write_atomic(&path, b"x", PRIVATE).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
