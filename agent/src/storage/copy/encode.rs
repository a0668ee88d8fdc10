//! Writes changes as a stream. Holes are not read, and of a file that the receiver has, only changed blocks are written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use muster_model::plan::CopyProblem;
use rustix::fs::{FileType, OFlags, fstat, ioctl_ficlone, readlinkat};

use super::attributes::Attributes;
use super::digests::{CACHED_MAX, Cache, Cached, Contents, Digests, PAGE, is_zero, read_blocks};
use super::scan::Change;
use super::stream::{Content, Names, Record};
use super::tree;
use crate::container::writers::Access;

/// A smaller file is read faster than it is cloned.
const CLONED_MIN: u64 = 16 << 20;

/// Lets another thread follow and stop the work.
#[derive(Debug, Default)]
pub struct Meter {
    /// The bytes to read.
    pub total: AtomicU64,
    /// The bytes that were read.
    pub done: AtomicU64,
    /// Ends the work with an error.
    pub is_cancelled: AtomicBool,
}

/// The conditions of a freeze.
#[derive(Debug, Clone, Copy)]
pub struct Frozen<'a> {
    /// When it ends.
    pub deadline: Instant,
    /// Where large files are cloned to, if the file system can, to be read after the freeze.
    pub clones: &'a Path,
}

/// What a stream has.
#[derive(Debug, Default)]
pub struct Encoded {
    /// The changes that have vanished or were replaced since the scan.
    pub skipped: BTreeSet<PathBuf>,
    /// See [`Cache::doubt`].
    pub contents: Contents,
    /// The number of its entries.
    pub entries: u64,
    /// It has a file that is mapped, and can change without an event.
    pub has_mapped: bool,
}

/// Writes one stream.
pub struct Encoder<'a, W> {
    root: File,
    cache: &'a Cache,
    meter: &'a Meter,
    output: &'a mut W,
    frozen: Option<Frozen<'a>>,
    encoded: Encoded,
    /// The directories in the stream.
    directories: BTreeSet<&'a Path>,
    /// The first name of each inode that has several.
    links: BTreeMap<u64, &'a Path>,
    clones: Vec<(&'a Change, File, Attributes)>,
    /// The entry of the present file, until it is known to differ.
    entry: Option<Record>,
    /// That of the recorded contents.
    weight: u64,
}

impl<'a, W: Write> Encoder<'a, W> {
    /// For the changes below `root`.
    ///
    /// # Errors
    /// It cannot be opened.
    pub fn new(root: &Path, cache: &'a Cache, meter: &'a Meter, output: &'a mut W) -> io::Result<Self> {
        Ok(Self {
            root: File::open(root)?,
            cache,
            meter,
            output,
            frozen: None,
            encoded: Encoded::default(),
            directories: BTreeSet::new(),
            links: BTreeMap::new(),
            clones: Vec::new(),
            entry: None,
            weight: 0,
        })
    }

    /// Reads or clones these changes, which are sorted by path.
    ///
    /// # Errors
    /// The deadline has passed, the work was cancelled, or the file system returns an error.
    pub fn add(&mut self, changes: &'a [Change], frozen: Option<Frozen<'a>>) -> Result<(), CopyProblem> {
        self.frozen = frozen;
        for change in changes {
            self.check()?;
            if !self.change(change)? {
                self.encoded.skipped.insert(change.path.clone());
            }
        }
        Ok(())
    }

    /// Reads the clones. The stream still lacks its [`end`].
    ///
    /// # Errors
    /// The work was cancelled, or the file system returns an error.
    pub fn finish(mut self) -> Result<Encoded, CopyProblem> {
        self.frozen = None;
        for (change, clone, attributes) in std::mem::take(&mut self.clones) {
            self.file(change, &clone, attributes, false)?;
        }
        Ok(self.encoded)
    }

    fn check(&self) -> Result<(), CopyProblem> {
        if self.frozen.is_some_and(|frozen| Instant::now() >= frozen.deadline) {
            return Err(CopyProblem::FreezeTooLong);
        }
        if self.meter.is_cancelled.load(Ordering::Relaxed) {
            return Err(CopyProblem::Other("the pass was cancelled".to_owned()));
        }
        Ok(())
    }

    /// Returns whether the path still has the inode that the scan found.
    fn change(&mut self, change: &'a Change) -> Result<bool, CopyProblem> {
        let (parent, name) = tree::split(&change.path);
        let Some(directory) = tree::open(&self.root, parent, OFlags::DIRECTORY)? else { return Ok(false) };
        // Opening a FIFO would wake its writer.
        let file = match change.kind {
            FileType::Symlink | FileType::Fifo => None,
            _ => tree::open(&directory, name, OFlags::RDONLY)?,
        };
        let stat = match &file {
            Some(file) => Some(fstat(file).map_err(io::Error::from)?),
            None => tree::status(&directory, name)?,
        };
        let Some(stat) = stat.filter(|it| it.st_ino == change.inode && tree::kind(it) == change.kind) else {
            return Ok(false);
        };
        let attributes = file.as_ref().map_or_else(|| Ok(Attributes::of_stat(&stat)), Attributes::of)?;
        let content = match (self.links.get(&change.inode), &change.names, &file) {
            (Some(first), ..) => Content::HardLink(bytes(first)),
            (None, Some(names), Some(_)) => Content::Directory(names.clone()),
            (None, None, Some(file)) => {
                self.regular(change, file, attributes)?;
                self.links.extend(change.has_links.then_some((change.inode, &*change.path)));
                return Ok(true);
            }
            (None, _, None) if change.kind == FileType::Fifo => Content::Fifo,
            (None, _, None) => match readlinkat(&directory, name, Vec::new()) {
                Ok(target) => Content::Symlink(target.into_bytes()),
                Err(_) => return Ok(false),
            },
        };
        self.parents(&change.path)?;
        self.write(&Record::Entry { path: bytes(&change.path), attributes, content })?;
        if change.kind == FileType::Directory {
            self.directories.insert(&change.path);
        } else if change.has_links {
            self.links.entry(change.inode).or_insert(&change.path);
        }
        self.encoded.contents.extend(self.cache.has(&change.path).then(|| (change.path.clone(), None)));
        Ok(true)
    }

    /// Adds the directories above a path that the stream lacks.
    fn parents(&mut self, path: &'a Path) -> io::Result<()> {
        let parent = tree::split(path).0;
        if parent.as_os_str().is_empty() || !self.directories.insert(parent) {
            return Ok(());
        }
        self.parents(parent)?;
        let directory = tree::open(&self.root, parent, OFlags::DIRECTORY)?;
        let vanished = || io::Error::other(format!("{} has vanished", parent.display()));
        let attributes = Attributes::of(&directory.ok_or_else(vanished)?)?;
        let content = Content::Directory(Names::Without(Vec::new()));
        self.write(&Record::Entry { path: bytes(parent), attributes, content })
    }

    fn write(&mut self, entry: &Record) -> io::Result<()> {
        self.encoded.entries += 1;
        entry.write(self.output)
    }

    fn regular(
        &mut self,
        change: &'a Change,
        file: &File,
        attributes: Attributes,
    ) -> Result<(), CopyProblem> {
        let is_appended = change.access == Some(Access::Append)
            && self.cache.get(&change.path).is_some_and(|cached| cached.appended == Some(change.inode));
        let frozen = self.frozen.filter(|_| change.bytes >= CLONED_MIN && !change.has_links && !is_appended);
        let clone = frozen.and_then(|frozen| tempfile::tempfile_in(frozen.clones).ok());
        match clone.filter(|clone| ioctl_ficlone(clone, file).is_ok()) {
            Some(clone) => {
                self.parents(&change.path)?;
                self.clones.push((change, clone, attributes));
                Ok(())
            }
            None => self.file(change, file, attributes, is_appended),
        }
    }

    fn file(
        &mut self,
        change: &'a Change,
        file: &File,
        attributes: Attributes,
        is_appended: bool,
    ) -> Result<(), CopyProblem> {
        // The receiver changes a file in place, which would affect its former links too.
        let cached = self.cache.get(&change.path).filter(|_| !change.has_links);
        let (length, empty) = (file.metadata()?.len(), Digests::empty(change.bytes, 1)?);
        let old = cached.map_or(&empty, |cached| &cached.digests);
        let (block, base) = (old.block, old.length.min(length));
        let content = Content::File { length, base: cached.map(|_| base) };
        self.entry = Some(Record::Entry { path: bytes(&change.path), attributes, content });
        let start = if is_appended { unchanged_prefix(file, length, old)? } else { 0 };
        let (kept, rest) = old.blocks.split_at(old.blocks.partition_point(|(offset, _)| *offset < start));
        let mut new = Digests { length, blocks: kept.to_vec(), ..*old };
        let mut rest = rest.iter().copied().peekable();
        read_blocks(file, (start, length), block, |offset, content| -> Result<(), CopyProblem> {
            self.check()?;
            self.meter.done.fetch_add(content.len() as u64, Ordering::Relaxed);
            let Some(hash) = old.hash(content) else { return Ok(()) };
            while let Some((zeroed, _)) = rest.next_if(|(at, _)| *at < offset) {
                self.hole(change, zeroed, block, base)?;
            }
            new.blocks.push((offset, hash));
            if rest.next_if(|(at, _)| *at == offset) != Some((offset, hash)) {
                self.block(change, offset, content, base)?;
            }
            Ok(())
        })?;
        rest.try_for_each(|(zeroed, _)| self.hole(change, zeroed, block, base))?;
        if length != old.length || cached.is_none_or(|cached| cached.version != Some(change.version)) {
            self.open_entry(change)?;
        }
        self.weight += new.weight();
        let is_recorded = !change.has_links && (cached.is_some() || self.weight <= CACHED_MAX / 2);
        let appended = (change.access == Some(Access::Append)).then_some(change.inode);
        let new = Cached { digests: new, version: Some(change.version), appended, used: Instant::now() };
        if is_recorded || self.cache.has(&change.path) {
            self.encoded.contents.push((change.path.clone(), is_recorded.then_some(new)));
        }
        Ok(())
    }

    /// Writes the entry of the present file, if that has not been done.
    fn open_entry(&mut self, change: &'a Change) -> io::Result<()> {
        let Some(entry) = self.entry.take() else { return Ok(()) };
        self.encoded.has_mapped |= change.access == Some(Access::Map);
        self.parents(&change.path)?;
        self.write(&entry)
    }

    /// The receiver's file has nothing beyond `base`.
    fn hole(&mut self, change: &'a Change, offset: u64, length: u64, base: u64) -> io::Result<()> {
        if offset >= base {
            return Ok(());
        }
        self.open_entry(change)?;
        Record::Hole { offset, length: length.min(base - offset) }.write(self.output)
    }

    fn block(&mut self, change: &'a Change, mut offset: u64, mut rest: &[u8], base: u64) -> io::Result<()> {
        self.open_entry(change)?;
        while let Some(is_hole) = rest.chunks(PAGE).next().map(is_zero) {
            let run = rest.chunks(PAGE).take_while(|page| is_zero(page) == is_hole).map(<[u8]>::len).sum();
            let length = run as u64;
            if is_hole {
                self.hole(change, offset, length, base)?;
            } else {
                Record::Data { offset, length }.write(self.output)?;
                self.output.write_all(&rest[..run])?;
            }
            (offset, rest) = (offset + length, &rest[run..]);
        }
        Ok(())
    }
}

/// The bytes of an appended file that need not be read. Its last complete block shows whether it was truncated meanwhile.
fn unchanged_prefix(file: &File, length: u64, old: &Digests) -> io::Result<u64> {
    let end = old.length / old.block * old.block;
    let (start, mut found) = (end.saturating_sub(old.block), None);
    read_blocks(file, (start, end), old.block, |_, content| {
        found = old.hash(content);
        io::Result::Ok(())
    })?;
    Ok(if length >= old.length && found.is_some() && found == old.at(start) { end } else { 0 })
}

/// Ends a stream. With `commits`, the receiver makes everything that it has received its copy.
///
/// # Errors
/// The output fails.
pub fn end(output: &mut impl Write, volumes: Vec<u64>, commits: bool) -> io::Result<()> {
    Record::End { volumes, commits }.write(output)?;
    output.flush()
}

fn bytes(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}
