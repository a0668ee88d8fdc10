//! Unpacks a stream of changes into an empty directory.
//!
//! The sender is not trusted. Each entry is created in a directory of the same stream and replaces nothing, so no path
//! leads through a link.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt, symlink};
use std::path::{Component, Path, PathBuf};

use muster_model::plan::CopyProblem;
use rustix::fs::{CWD, Mode, OFlags, mkfifoat};

use super::attributes::Attributes;
use super::patch::Patch;
use super::scan::FILES_MAX;
use super::space::{CHECK_EVERY, Reserve};
use super::stream::{Content, Names, Record};
use super::tree::split;

const DATA_LEN_MAX: u64 = 1 << 20;

/// What a stream has besides its files.
#[derive(Debug, Default)]
pub struct Decoded {
    /// The copy shows one instant after it.
    pub commits: bool,
    pub(super) volumes: Vec<u64>,
    pub(super) directories: BTreeMap<PathBuf, (Names, Attributes)>,
    /// The files that have only changed ranges.
    pub(super) patches: BTreeMap<PathBuf, Patch>,
}

/// Reads a stream up to its end.
///
/// # Errors
/// It is incomplete or invalid, the disk has no space above `reserve`, or the file system returns an error.
pub fn decode(input: &mut impl Read, root: &Path, reserve: Reserve) -> Result<Decoded, CopyProblem> {
    let (mut decoded, mut buffer) = (Decoded::default(), Vec::new());
    let (mut entries, mut unchecked) = (0, 0);
    let mut present: Option<(PathBuf, File, Attributes)> = None;
    loop {
        let record = Record::read(input)?;
        if matches!(record, Record::Entry { .. } | Record::End { .. })
            && let Some((_, file, attributes)) = present.take()
        {
            attributes.set(&file)?;
        }
        if unchecked >= CHECK_EVERY {
            reserve.check(root, std::mem::take(&mut unchecked), 1)?;
        }
        let range = match (record, &present) {
            (Record::Entry { path, attributes, content }, _) if entries < 2 * FILES_MAX => {
                (entries, unchecked) = (entries + 1, unchecked + 4_096);
                present = decoded.create(root, decoded.checked(&path)?, attributes, content)?;
                continue;
            }
            (Record::Data { offset, length }, Some((_, file, _))) if length <= DATA_LEN_MAX => {
                buffer.resize(length as usize, 0);
                input.read_exact(&mut buffer)?;
                file.write_all_at(&buffer, offset)?;
                unchecked += length;
                (offset, length, false)
            }
            (Record::Hole { offset, length }, Some(_)) => (offset, length, true),
            (Record::End { volumes, commits }, _) => {
                // Last, because new entries change a directory's time and inherit its default ACL.
                for (path, (_, attributes)) in decoded.directories.iter().rev() {
                    attributes.set(&File::open(root.join(path))?)?;
                }
                // Applying a patch can take its size again.
                if let bytes @ 1.. = decoded.patches.values().map(Patch::bytes).sum::<u64>() {
                    Reserve::Minimal.check(root, bytes, 0)?;
                }
                return Ok(Decoded { volumes, commits, ..decoded });
            }
            _ => return Err(invalid().into()),
        };
        if let Some(patch) = present.as_ref().and_then(|(path, ..)| decoded.patches.get_mut(path)) {
            patch.push(range);
        }
    }
}

impl Decoded {
    /// A path in one of the stream's directories.
    fn checked(&self, bytes: &[u8]) -> io::Result<PathBuf> {
        let path: PathBuf = Path::new(OsStr::from_bytes(bytes)).components().collect();
        let parent = split(&path).0;
        let is_valid = path.components().all(|part| matches!(part, Component::Normal(_)))
            && (parent.as_os_str().is_empty() || self.directories.contains_key(parent));
        if is_valid { Ok(path) } else { Err(invalid()) }
    }

    /// Returns a regular file, which gets its attributes after its content.
    fn create(
        &mut self,
        root: &Path,
        path: PathBuf,
        attributes: Attributes,
        content: Content,
    ) -> io::Result<Option<(PathBuf, File, Attributes)>> {
        let target = root.join(&path);
        match content {
            Content::Directory(names) => {
                fs::create_dir(target)?;
                self.directories.insert(path, (names, attributes));
            }
            Content::File { length, base } => {
                let file = File::create_new(target)?;
                file.set_len(length)?;
                self.patches.extend(base.map(|base| (path.clone(), Patch::new(base))));
                return Ok(Some((path, file, attributes)));
            }
            Content::HardLink(first) => {
                let first = self.checked(&first)?;
                if self.patches.contains_key(&first) {
                    return Err(invalid());
                }
                fs::hard_link(root.join(first), target)?;
            }
            Content::Symlink(content) => {
                symlink(OsStr::from_bytes(&content), &target)?;
                attributes.set_on_symlink(&target)?;
            }
            Content::Fifo => {
                mkfifoat(CWD, &target, Mode::RUSR)?;
                let flags = OFlags::NONBLOCK.bits().cast_signed();
                attributes.set(&File::options().read(true).custom_flags(flags).open(target)?)?;
            }
        }
        Ok(None)
    }
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the stream of changes is invalid")
}
