//! Lists and archives the files in kept volumes. A container wrote them, so no symbolic link is ever followed.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use muster_model::ids::{MemberId, Name};
use muster_model::time::Timestamp;
use muster_model::view::{KeptFile, KeptFileKind, KeptFiles};
use rustix::fs::{Dir, Mode, OFlags, ResolveFlags, openat2, readlinkat};
use rustix::io::Errno;
use tar::{Builder, EntryType, Header};

use super::Volumes;
use super::quarantine::volumes_in;
use crate::container::profile::data_dir;

/// Kept volumes as one tree, in which each is a directory with its name.
#[derive(Debug)]
pub struct Reader {
    root: PathBuf,
    volumes: Vec<Name>,
}

/// A file, directory or link in that tree.
struct Entry {
    path: PathBuf,
    metadata: Metadata,
    target: Option<PathBuf>,
}

impl Volumes {
    /// The volumes of a directory in the quarantine.
    #[must_use]
    pub fn read_quarantined(&self, member: MemberId, since: Timestamp) -> Reader {
        let root = self.quarantine.join(format!("{member}-{}", since.0));
        let names = volumes_in(&root).into_iter().map(|(name, _)| name);
        Reader { volumes: names.filter(|name| data_dir(&root, name.as_str()).is_dir()).collect(), root }
    }

    /// One volume in a member's own directory.
    #[must_use]
    pub fn read_unmounted(&self, member: MemberId, volume: Name) -> Reader {
        Reader { root: self.of(member), volumes: vec![volume] }
    }
}

impl Reader {
    /// Up to `limit` entries at and below a path, the shallow ones first.
    ///
    /// # Errors
    /// The path does not exist, leads through a link, or cannot be read.
    pub fn list(&self, path: &str, limit: usize) -> io::Result<KeptFiles> {
        let mut list = KeptFiles::default();
        self.walk(&self.start(path)?, |Entry { path, metadata, target }| {
            list.truncated = list.files.len() == limit;
            if list.truncated {
                return Ok(ControlFlow::Break(()));
            }
            let kind = match metadata.file_type() {
                kind if kind.is_file() => KeptFileKind::File,
                kind if kind.is_dir() => KeptFileKind::Directory,
                kind if kind.is_symlink() => KeptFileKind::Link,
                _ => KeptFileKind::Special,
            };
            list.files.push(KeptFile {
                path: path.to_string_lossy().into_owned(),
                kind,
                bytes: if metadata.is_file() { metadata.len() } else { 0 },
                modified: Timestamp(seconds(metadata).saturating_mul(1_000)),
                target: target.as_ref().map(|target| target.to_string_lossy().into_owned()),
            });
            Ok(ControlFlow::Continue(()))
        })?;
        list.files.sort_by(|a, b| Path::new(&a.path).cmp(Path::new(&b.path)));
        Ok(list)
    }

    /// Writes a tar archive whose first entry has the path's last name, or is `.` for all volumes. Special files are left out.
    ///
    /// # Errors
    /// As with [`Self::list`], or `to` fails.
    pub fn archive(&self, path: &str, to: impl Write) -> io::Result<()> {
        let (start, mut archive) = (self.start(path)?, Builder::new(to));
        let header = |kind, mode| {
            let mut header = Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(mode);
            header.set_size(0);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            header
        };
        let parent = start.parent();
        if parent.is_none() {
            archive.append_data(&mut header(EntryType::Directory, 0o700), ".", io::empty())?;
        }
        self.walk(&start, |Entry { path, metadata, target }| {
            let name = parent.and_then(|parent| path.strip_prefix(parent).ok()).unwrap_or(path);
            let mut header = header(EntryType::Directory, metadata.mode() & 0o777);
            header.set_mtime(seconds(metadata));
            header.set_uid(metadata.uid().into());
            header.set_gid(metadata.gid().into());
            if let Some(target) = target {
                header.set_entry_type(EntryType::Symlink);
                archive.append_link(&mut header, name, target)?;
            } else if metadata.is_dir() {
                archive.append_data(&mut header, name, io::empty())?;
            } else if metadata.is_file() {
                header.set_entry_type(EntryType::Regular);
                header.set_size(metadata.len());
                let mut content = self.open(path, OFlags::RDONLY | OFlags::NONBLOCK)?.take(metadata.len());
                archive.append_data(&mut header, name, &mut content)?;
                if content.limit() > 0 {
                    return Err(io::Error::other(format!("{} changed while it was read", path.display())));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        archive.into_inner()?.flush()
    }

    /// An operator's path, relative to the tree.
    fn start(&self, path: &str) -> io::Result<PathBuf> {
        if self.volumes.is_empty() {
            return Err(io::Error::other("its host no longer has this data; see `muster data ls`"));
        }
        let parts = Path::new(path)
            .components()
            .filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
        let path: PathBuf = parts.collect();
        match path.components().any(|part| part == Component::ParentDir) {
            true => Err(io::Error::other("the path must not contain `..`")),
            false => Ok(path),
        }
    }

    fn open(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        let mut parts = path.components();
        let first = parts.next().and_then(|first| first.as_os_str().to_str());
        let Some(volume) = self.volumes.iter().find(|name| Some(name.as_str()) == first) else {
            let names = self.volumes.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
            return Err(io::Error::other(format!("a path starts with the name of a volume: {names}")));
        };
        let root = File::open(data_dir(&self.root, volume.as_str()))?;
        let inside = Some(parts.as_path())
            .filter(|rest| rest.iter().next().is_some())
            .unwrap_or_else(|| Path::new("."));
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let opened =
            openat2(&root, inside, flags | OFlags::CLOEXEC | OFlags::NOFOLLOW, Mode::empty(), resolve);
        opened.map(File::from).map_err(|error| match error {
            Errno::LOOP => io::Error::other(format!("{} leads through a symbolic link", path.display())),
            _ => io::Error::other(format!("{}: {}", path.display(), io::Error::from(error))),
        })
    }

    fn entry(&self, path: PathBuf) -> io::Result<Entry> {
        let file = self.open(&path, OFlags::PATH)?;
        let metadata = file.metadata()?;
        let target = metadata.is_symlink().then(|| readlinkat(&file, "", Vec::new())).transpose()?;
        Ok(Entry { path, metadata, target: target.map(|target| OsStr::from_bytes(target.as_bytes()).into()) })
    }

    /// Visits a path and everything below it, breadth first.
    fn walk(
        &self,
        start: &Path,
        mut visit: impl FnMut(&Entry) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let mut directories = VecDeque::new();
        let mut step = |path: PathBuf, directories: &mut VecDeque<PathBuf>| {
            let entry = self.entry(path)?;
            let next = visit(&entry)?;
            directories.extend(entry.metadata.is_dir().then_some(entry.path));
            io::Result::Ok(next.is_break())
        };
        let volumes = self.volumes.iter().map(|name| PathBuf::from(name.as_str()));
        let first: Vec<PathBuf> =
            if start.parent().is_none() { volumes.collect() } else { vec![start.to_owned()] };
        for path in first {
            if step(path, &mut directories)? {
                return Ok(());
            }
        }
        while let Some(directory) = directories.pop_front() {
            for child in Dir::new(self.open(&directory, OFlags::RDONLY | OFlags::DIRECTORY)?)? {
                let child = child?;
                let name = OsStr::from_bytes(child.file_name().to_bytes());
                if name != "." && name != ".." && step(directory.join(name), &mut directories)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

fn seconds(metadata: &Metadata) -> u64 {
    u64::try_from(metadata.mtime()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::storage::volumes::tests::here;

    fn kept() -> (tempfile::TempDir, Reader) {
        let (dir, volumes, plan) = here();
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        let data = data_dir(&volumes.of(MemberId(1)), "data");
        fs::create_dir(data.join("sub")).unwrap();
        fs::write(data.join("sub").join("n".repeat(200)), "rows").unwrap();
        fs::write(dir.path().join("outside"), "secret").unwrap();
        symlink(dir.path(), data.join("link")).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, data.join("pipe"), rustix::fs::FileType::Fifo, Mode::RWXU, 0)
            .unwrap();
        volumes.move_to_quarantine(MemberId(1), Timestamp(5)).unwrap();
        (dir, volumes.read_quarantined(MemberId(1), Timestamp(5)))
    }

    #[test]
    fn a_list_that_is_too_long_loses_its_deepest_entries() {
        let (_dir, reader) = kept();
        assert_eq!(reader.list("", 5).map(|all| (all.files[4].bytes, all.truncated)).unwrap(), (4, false));
        let short = reader.list("/", 4).unwrap();
        let paths = Vec::from_iter(short.files.iter().map(|file| file.path.as_str()));
        assert_eq!((paths, short.truncated), (vec!["data", "data/link", "data/pipe", "data/sub"], true));
    }

    #[test]
    fn an_archive_has_links_as_links_and_no_special_files() {
        let (_dir, reader) = kept();
        let entries = |path: &str| {
            let mut bytes = Vec::new();
            reader.archive(path, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(&bytes[..]);
            let all = archive.entries().unwrap().map(Result::unwrap);
            let mut all = Vec::from_iter(all.map(|it| (it.path().unwrap().display().to_string(), it.size())));
            all.sort();
            all
        };
        let long = format!("sub/{}", "n".repeat(200));
        assert_eq!(entries("data/sub/"), [("sub".to_owned(), 0), (long.clone(), 4)]);
        assert_eq!(entries("data/link"), [("link".to_owned(), 0)]);
        let all = Vec::from_iter(entries("").into_iter().map(|(path, _)| path));
        assert_eq!(all, [".", "data", "data/link", "data/sub", &format!("data/{long}")]);
    }

    #[test]
    fn nothing_outside_the_volumes_is_read() {
        let (_dir, reader) = kept();
        for path in
            ["data/link/outside", "data/../marker.json", "../../outside", "/etc/hostname", "data/missing"]
        {
            assert!(reader.list(path, 9).is_err() && reader.archive(path, io::sink()).is_err(), "{path}");
        }
    }
}
