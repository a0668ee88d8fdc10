//! Saves changed files locally while their writers are frozen, so that the freeze does not depend on the network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::Instant;

use muster_model::plan::CopyProblem;
use rustix::fs::{
    CWD, FileType, Mode, OFlags, ResolveFlags, SeekFrom, ioctl_ficlone, mkfifoat, openat2, seek,
};
use rustix::io::Errno;

use super::scan::Change;
use super::{attributes, check_space};

/// The bytes between two checks of the deadline.
const CHUNK: u64 = 16 << 20;

/// Copies the changes below `source` into the empty directory `spool`.
///
/// # Errors
/// The deadline has passed, the disk is too full, or the system refuses.
pub fn save(source: &Path, changes: &[Change], spool: &Path, deadline: Instant) -> Result<(), CopyProblem> {
    check_space(spool, changes.iter().map(|change| change.bytes).sum(), changes.len() as u64).map_err(
        |problem| {
            CopyProblem::Other(format!("cannot save the changed files on the member's host: {problem}"))
        },
    )?;
    let root = File::open(source)?;
    let open = |path: &Path| {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        io::Result::Ok(File::from(openat2(
            &root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        )?))
    };
    let parents =
        changes.iter().flat_map(|it| it.path.ancestors().skip(usize::from(it.kind != FileType::Directory)));
    let directories: BTreeSet<&Path> = parents.filter(|path| !path.as_os_str().is_empty()).collect();
    directories.iter().try_for_each(|directory| fs::create_dir(spool.join(directory)))?;
    let mut links: BTreeMap<u64, PathBuf> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.kind != FileType::Directory) {
        let (from, to) = (source.join(&change.path), spool.join(&change.path));
        let metadata = fs::symlink_metadata(&from)?;
        match (links.get(&metadata.ino()), change.kind) {
            (Some(first), _) => fs::hard_link(first, &to)?,
            (None, FileType::Symlink) => {
                symlink(fs::read_link(&from)?, &to)?;
                lchown(&to, Some(metadata.uid()), Some(metadata.gid()))?;
            }
            (None, FileType::Fifo) => {
                mkfifoat(CWD, &to, Mode::empty()).map_err(io::Error::from)?;
                lchown(&to, Some(metadata.uid()), Some(metadata.gid()))?;
                fs::set_permissions(&to, metadata.permissions())?;
            }
            (None, _) => copy_file(&open(&change.path)?, &File::create_new(&to)?, deadline)?,
        }
        links.extend((metadata.nlink() > 1).then(|| (metadata.ino(), to)));
    }
    // Last, because new entries change a directory's time and inherit its default ACL.
    Ok(directories.iter().try_for_each(|it| attributes::copy(&open(it)?, &File::open(spool.join(it))?))?)
}

/// Clones the file where the file system can, and otherwise copies it without its holes.
fn copy_file(mut from: &File, mut to: &File, deadline: Instant) -> Result<(), CopyProblem> {
    let length = from.metadata()?.len();
    let mut position = if ioctl_ficlone(to, from).is_ok() { length } else { 0 };
    while position < length {
        if Instant::now() >= deadline {
            return Err(CopyProblem::FreezeTooLong);
        }
        let start = match seek(from, SeekFrom::Data(position)) {
            Err(Errno::NXIO) => break,
            other => other.map_err(io::Error::from)?,
        };
        position = seek(from, SeekFrom::Hole(start)).map_err(io::Error::from)?.min(start + CHUNK);
        from.seek(io::SeekFrom::Start(start))?;
        to.seek(io::SeekFrom::Start(start))?;
        io::copy(&mut from.take(position - start), &mut to)?;
    }
    to.set_len(length)?;
    Ok(attributes::copy(from, to)?)
}
