//! Unpacks a directory of an image, with owners, modes and times. The archive is untrusted, and the agent is root.
//!
//! Every entry is created relative to its parent directory, which the kernel resolves below the target without following
//! links. Nothing is overwritten. Devices, sockets, pipes and extended attributes are skipped.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Component, Path};

use rustix::fs::{
    AtFlags, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, chownat, fchmod, fchown, futimens,
    linkat, mkdirat, openat2, symlinkat, syncfs,
};
use tar::{Archive, Entry, EntryType, Header};

const INSIDE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);

/// Unpacks into the empty directory `target`, which takes the attributes of the entry `./`, and flushes it to disk.
///
/// # Errors
/// The archive is damaged or has an entry outside the directory, or the file system returns an error.
pub fn unpack(archive: impl Read, target: &Path) -> io::Result<()> {
    let root = OwnedFd::from(File::open(target)?);
    for entry in Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        create(&root, &path, &mut entry).map_err(|error| {
            let shown: String = path.to_string_lossy().escape_debug().take(200).collect();
            io::Error::new(error.kind(), format!("{shown}: {error}"))
        })?;
    }
    Ok(syncfs(&root)?)
}

fn create(root: &OwnedFd, path: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
    let kind = entry.header().entry_type();
    if kind.is_dir() && path == Path::new(".") {
        return set_attributes(root, entry.header());
    }
    let (parent, name) = locate(root, path)?;
    match kind {
        EntryType::Directory => {
            mkdirat(&parent, name, Mode::RWXU)?;
            set_attributes(&open_directory(&parent, Path::new(name))?, entry.header())
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            let mut file = File::from(openat2(&parent, name, flags, Mode::RUSR | Mode::WUSR, INSIDE)?);
            if io::copy(entry, &mut file)? < entry.size() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            set_attributes(&file.into(), entry.header())
        }
        EntryType::Symlink => {
            symlinkat(&*entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?, &parent, name)?;
            let (uid, gid) = owner(entry.header())?;
            Ok(chownat(&parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?)
        }
        EntryType::Link => {
            let original = entry.link_name()?.ok_or(io::ErrorKind::InvalidData)?;
            let (directory, original) = locate(root, &original)?;
            Ok(linkat(&directory, original, &parent, name, AtFlags::empty())?)
        }
        _ => Ok(()),
    }
}

/// The directory that contains `path`, and the last part of the path.
fn locate<'p>(root: &OwnedFd, path: &'p Path) -> io::Result<(OwnedFd, &'p OsStr)> {
    let plain = path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    let (Some(parent), Some(name), true) = (path.parent(), path.file_name(), plain) else {
        return Err(io::Error::other("the path is outside the volume"));
    };
    Ok((open_directory(root, &Path::new(".").join(parent))?, name))
}

fn open_directory(base: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    Ok(openat2(base, path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), INSIDE)?)
}

fn owner(header: &Header) -> io::Result<(Uid, Gid)> {
    let id = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(io::ErrorKind::InvalidData);
    Ok((Uid::from_raw(id(header.uid()?)?), Gid::from_raw(id(header.gid()?)?)))
}

fn set_attributes(file: &OwnedFd, header: &Header) -> io::Result<()> {
    let (uid, gid) = owner(header)?;
    // The owner first, because changing it clears the set-ID bits.
    fchown(file, Some(uid), Some(gid))?;
    fchmod(file, Mode::from_raw_mode(header.mode()? & 0o7777))?;
    let time = Timespec { tv_sec: i64::try_from(header.mtime()?).unwrap_or_default(), tv_nsec: 0 };
    Ok(futimens(file, &Timestamps { last_access: time, last_modification: time })?)
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// An archive of `(type, path, content or link target)`, owned by this process. Paths are not validated.
    pub fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, path, text) in entries {
            let mut header = Header::new_gnu();
            let content = if kind.is_file() { text.as_bytes() } else { &[] };
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            if !kind.is_file() {
                header.as_old_mut().linkname[..text.len()].copy_from_slice(text.as_bytes());
            }
            header.set_entry_type(*kind);
            header.set_size(content.len() as u64);
            header.set_mode(0o751);
            header.set_mtime(1_000);
            header.set_uid(rustix::process::getuid().as_raw().into());
            header.set_gid(rustix::process::getgid().as_raw().into());
            header.set_cksum();
            builder.append(&header, content).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn files_links_and_attributes_are_restored() {
        let dir = tempfile::tempdir().unwrap();
        let entries = [
            (EntryType::Directory, "./", ""),
            (EntryType::Directory, "./sub/", ""),
            (EntryType::Regular, "./sub/a", "text"),
            (EntryType::Link, "./hard", "./sub/a"),
            (EntryType::Symlink, "./soft", "/usr/share/a"),
            (EntryType::Char, "./device", ""),
        ];
        unpack(archive(&entries).as_slice(), dir.path()).unwrap();
        let file = fs::metadata(dir.path().join("hard")).unwrap();
        assert_eq!((file.mode() & 0o7777, file.mtime(), file.nlink(), file.len()), (0o751, 1_000, 2, 4));
        assert_eq!(fs::metadata(dir.path()).unwrap().mode() & 0o7777, 0o751);
        assert_eq!(fs::read_link(dir.path().join("soft")).unwrap(), Path::new("/usr/share/a"));
        assert!(!dir.path().join("device").exists());
    }

    #[test]
    fn no_entry_reaches_outside_the_target() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        fs::write(&outside, "kept").unwrap();
        let before = fs::metadata(&outside).unwrap().mode();
        let (up, to_file) = ((EntryType::Symlink, "./up", ".."), (EntryType::Symlink, "./a", "../outside"));
        let cases: [&[(EntryType, &str, &str)]; 7] = [
            &[(EntryType::Regular, "../outside", "x")],
            &[(EntryType::Regular, outside.to_str().unwrap(), "x")],
            &[up, (EntryType::Regular, "./up/new", "x")],
            &[to_file, (EntryType::Regular, "./a", "x")],
            &[to_file, (EntryType::Directory, "./a/", "")],
            &[(EntryType::Link, "./a", "../outside")],
            &[up, (EntryType::Link, "./a", "./up/outside")],
        ];
        for entries in cases {
            let target = tempfile::tempdir_in(dir.path()).unwrap();
            assert!(unpack(archive(entries).as_slice(), target.path()).is_err(), "{entries:?}");
        }
        let after = fs::metadata(&outside).unwrap();
        assert_eq!((after.mode(), after.nlink()), (before, 1));
        assert_eq!(fs::read_to_string(&outside).unwrap(), "kept");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
