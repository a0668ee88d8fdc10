//! Reads directory trees that others can change. Links are never followed, even if they appear meanwhile.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, openat2, statat};
use rustix::io::Errno;
use sha2::{Digest, Sha256};

const DEPTH_MAX: usize = 256;

/// Opens a file or directory below `root` for reading; absent if there is none. Reading it writes no access time.
pub fn open(root: &File, path: &Path, flags: OFlags) -> io::Result<Option<File>> {
    let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOATIME;
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    match openat2(root, path, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO) => Ok(None),
        other => Ok(Some(other?.into())),
    }
}

/// The status of a name in a directory. Absent if there is none, and for sockets and devices.
pub fn status(directory: &File, name: &Path) -> io::Result<Option<Stat>> {
    let stat = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(Errno::NOENT) => return Ok(None),
        other => other?,
    };
    let copied = [FileType::Directory, FileType::RegularFile, FileType::Symlink, FileType::Fifo];
    Ok(copied.contains(&kind(&stat)).then_some(stat))
}

/// The names in the directory at `path`.
pub fn names(directory: &File, path: &Path) -> io::Result<Vec<PathBuf>> {
    if path.iter().count() > DEPTH_MAX {
        return Err(io::Error::other(format!("more than {DEPTH_MAX} levels of directories")));
    }
    let mut names = Vec::new();
    for entry in Dir::new(directory.try_clone()?)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        names.extend((name != "." && name != "..").then(|| PathBuf::from(name)));
    }
    Ok(names)
}

/// Visits everything below the directory at `path`.
pub fn walk(
    directory: &File,
    path: &Path,
    visit: &mut dyn FnMut(&Path, &Stat) -> io::Result<()>,
) -> io::Result<()> {
    for name in names(directory, path)? {
        let Some(stat) = status(directory, &name)? else { continue };
        if kind(&stat) == FileType::Directory
            && let Some(inner) = open(directory, &name, OFlags::DIRECTORY)?
        {
            walk(&inner, &path.join(&name), visit)?;
        }
        visit(&path.join(name), &stat)?;
    }
    Ok(())
}

/// A path's directory and its last name.
pub fn split(path: &Path) -> (&Path, &Path) {
    (path.parent().unwrap_or(path), Path::new(path.file_name().unwrap_or_default()))
}

pub const fn kind(stat: &Stat) -> FileType {
    FileType::from_raw_mode(stat.st_mode)
}

pub const fn disk_space(stat: &Stat) -> u64 {
    stat.st_blocks.unsigned_abs() * 512
}

/// A short form of a path or name that is the same on every host.
pub fn key(path: &Path) -> u64 {
    digest(&[path.as_os_str().as_bytes()])
}

/// The same for a path with its type and, for a file, its size and the second of its modification time.
pub fn summary(path: &Path, stat: &Stat) -> u64 {
    // Not every file system stores times outside this range.
    let second = stat.st_mtime.clamp(0, i32::MAX.into());
    let (size, second) = if kind(stat) == FileType::RegularFile { (stat.st_size, second) } else { (0, 0) };
    digest(&[
        &kind(stat).as_raw_mode().to_le_bytes(),
        &size.to_le_bytes(),
        &second.to_le_bytes(),
        path.as_os_str().as_bytes(),
    ])
}

fn digest(parts: &[&[u8]]) -> u64 {
    let hash = parts.iter().fold(Sha256::new(), Digest::chain_update).finalize();
    hash.iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte))
}
