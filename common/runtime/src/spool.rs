//! Temporary storage for image archives during a push, on coordinators and agents. The receiver verifies each archive's
//! digest.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::state_dir::{PRIVATE, create_private_dir};
use muster_model::image::{IMAGE_PART, is_digest};
use rustix::fs::statvfs;
use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;

/// How long an interrupted push can be resumed.
const RESUMABLE_FOR: Duration = Duration::from_secs(3600);
/// The disk usage in percent that an archive or image must not exceed. The disk may also hold the Raft log, and at 95 % a
/// host takes no new work.
const DISK_USAGE_MAX: u64 = 90;
const SUFFIX: &str = ".part";

/// A directory of archives, named by their digests.
#[derive(Debug, Clone)]
pub struct Spool {
    dir: PathBuf,
}

impl Spool {
    /// The directory is created on first use.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    /// The directory, which may not exist yet.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.dir
    }

    /// Where an archive is kept.
    #[must_use]
    pub fn path(&self, sha256: &str) -> PathBuf {
        self.dir.join(format!("{sha256}{SUFFIX}"))
    }

    /// The number of bytes stored for an archive.
    #[must_use]
    pub fn have(&self, sha256: &str) -> u64 {
        fs::metadata(self.path(sha256)).map_or(0, |meta| meta.len())
    }

    /// Checks that the disk has space for `more` bytes.
    ///
    /// # Errors
    /// The space is insufficient, or cannot be determined.
    pub fn room(&self, more: u64) -> Result<(), String> {
        create_private_dir(&self.dir).map_err(|error| error.to_string())?;
        room(&self.dir, more)
    }

    /// Appends a chunk if `offset` is the archive's current length, and returns the resulting length.
    ///
    /// # Errors
    /// The write fails. A partial write is undone.
    pub fn add(&self, sha256: &str, offset: u64, data: &[u8]) -> io::Result<u64> {
        create_private_dir(&self.dir).map_err(io::Error::other)?;
        let mut options = OpenOptions::new();
        let mut file =
            options.create(true).truncate(false).write(true).mode(PRIVATE).open(self.path(sha256))?;
        let have = file.seek(SeekFrom::End(0))?;
        if have != offset {
            return Ok(have);
        }
        if let Err(error) = file.write_all(data) {
            file.set_len(have)?;
            return Err(error);
        }
        Ok(have + data.len() as u64)
    }

    /// Reads the chunk at `offset`, which is empty at the end of the archive.
    ///
    /// # Errors
    /// The archive is missing or unreadable.
    pub fn part(&self, sha256: &str, offset: u64) -> io::Result<Vec<u8>> {
        let file = File::open(self.path(sha256))?;
        let left = file.metadata()?.len().saturating_sub(offset).min(IMAGE_PART as u64);
        let mut data = vec![0; usize::try_from(left).unwrap_or(0)];
        file.read_exact_at(&mut data, offset)?;
        Ok(data)
    }

    /// Whether the stored archive matches its digest.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn is_whole(&self, sha256: &str) -> io::Result<bool> {
        Ok(digest_of(&self.path(sha256))? == sha256)
    }

    /// A file for an archive whose digest is not known yet. It is deleted unless it is given to [`Self::keep`].
    ///
    /// # Errors
    /// It cannot be created.
    pub fn draft(&self) -> io::Result<NamedTempFile> {
        create_private_dir(&self.dir).map_err(io::Error::other)?;
        tempfile::Builder::new().suffix(SUFFIX).tempfile_in(&self.dir)
    }

    /// Stores a finished draft under its digest; returns digest and size.
    ///
    /// # Errors
    /// It cannot be read or renamed.
    pub fn keep(&self, draft: NamedTempFile) -> io::Result<(String, u64)> {
        let sha256 = digest_of(draft.path())?;
        let size = draft.persist(self.path(&sha256))?.metadata()?.len();
        Ok((sha256, size))
    }

    /// Deletes an archive if it exists.
    pub fn remove(&self, sha256: &str) {
        fs::remove_file(self.path(sha256)).ok();
    }

    /// Deletes archives that have not been written to for an hour, except those in `keep`.
    pub fn sweep(&self, keep: &[String]) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours = |text: &&str| is_digest(text) || text.starts_with(".tmp");
            let Some(sha256) = name.strip_suffix(SUFFIX).filter(is_ours) else { continue };
            let changed = entry.metadata().and_then(|meta| meta.modified());
            if !keep.iter().any(|kept| kept == sha256) && changed.is_ok_and(is_old) {
                self.remove(sha256);
            }
        }
    }
}

fn digest_of(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut digest = Sha256::new();
    let mut buffer = vec![0; IMAGE_PART];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(digest.finalize())),
            read => digest.update(&buffer[..read]),
        }
    }
}

/// A modification time in the future, after the clock was set back, does not count as old.
fn is_old(changed: SystemTime) -> bool {
    changed.elapsed().is_ok_and(|age| age > RESUMABLE_FOR)
}

/// Checks that the file system of `path` has space for `more` bytes.
///
/// # Errors
/// The space is insufficient, or cannot be determined.
pub fn room(path: &Path, more: u64) -> Result<(), String> {
    let stat = statvfs(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let free = stat.f_bavail.saturating_mul(stat.f_frsize);
    let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
    if fits(used, free, more) {
        return Ok(());
    }
    Err(format!(
        "the disk of {} has {} MiB free, and another {} MiB would fill more than {DISK_USAGE_MAX} % of it: free \
         some space",
        path.display(),
        free >> 20,
        more >> 20
    ))
}

const fn fits(used: u64, free: u64, more: u64) -> bool {
    more <= free
        && used.saturating_add(more) <= (used.saturating_add(free) / 100).saturating_mul(DISK_USAGE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(data: &[u8]) -> String {
        hex::encode(Sha256::digest(data))
    }

    #[test]
    fn an_archive_grows_by_parts_in_order_only_and_its_digest_is_checked() {
        let dir = std::env::temp_dir().join(format!("muster-spool-{}", std::process::id()));
        let spool = Spool::new(&dir);
        let whole = vec![7_u8; IMAGE_PART + 10];
        let sha256 = digest(&whole);
        assert_eq!(spool.add(&sha256, 0, &whole[..IMAGE_PART]).unwrap(), IMAGE_PART as u64);
        // A repeated chunk and an out-of-order chunk are both ignored.
        assert_eq!(spool.add(&sha256, 0, &whole[..IMAGE_PART]).unwrap(), IMAGE_PART as u64);
        assert_eq!(spool.add(&sha256, 999_999, b"x").unwrap(), IMAGE_PART as u64);
        assert!(!spool.is_whole(&sha256).unwrap());
        // Another process resumes the transfer.
        let spool = Spool::new(&dir);
        let have = spool.have(&sha256);
        assert_eq!(spool.add(&sha256, have, &whole[IMAGE_PART..]).unwrap(), whole.len() as u64);
        assert!(spool.is_whole(&sha256).unwrap());
        assert_eq!(spool.part(&sha256, 0).unwrap().len(), IMAGE_PART);
        assert_eq!(spool.part(&sha256, IMAGE_PART as u64).unwrap().len(), 10);
        assert!(spool.part(&sha256, whole.len() as u64 + 5).unwrap().is_empty());
        spool.sweep(&[]);
        assert_eq!(spool.have(&sha256), whole.len() as u64, "a young one stays");
        spool.remove(&sha256);
        assert_eq!(spool.have(&sha256), 0);
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn the_disk_of_the_log_is_never_filled() {
        assert!(fits(500, 500, 400) && !fits(500, 500, 401));
        assert!(!fits(0, 1000, 2000) && !fits(u64::MAX, u64::MAX, u64::MAX));
        let why = room(Path::new("/"), u64::MAX / 4).unwrap_err();
        assert!(why.contains("MiB free") && why.contains("free some space"), "{why}");
    }
}
