//! Starts the writeback of files that grow fast (ADR 57).
//!
//! By default, the kernel collects dirty pages up to a tenth of the memory, and then writes them all. A database's fsync waits behind them.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::thread::JoinHandle;

use rustix::fs::{Advice, Mode, OFlags, fadvise};

/// The part of a file that was just written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    pub path: PathBuf,
    pub inode: u64,
    pub bytes: Range<u64>,
}

impl Appended {
    /// A container can have replaced the path with a device or a pipe, so the file is identified before it is opened.
    fn open(&self) -> io::Result<File> {
        let handle = File::from(rustix::fs::open(
            &self.path,
            OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::empty(),
        )?);
        let found = handle.metadata()?;
        if !found.is_file() || found.ino() != self.inode {
            return Err(io::ErrorKind::NotFound.into());
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::open(format!("/proc/self/fd/{}", handle.as_raw_fd()), flags, Mode::empty())?.into())
    }

    /// `DontNeed` queues the dirty pages, and discards only clean ones.
    fn start_writeback(&self) -> io::Result<()> {
        let length = NonZeroU64::new(self.bytes.end - self.bytes.start);
        Ok(fadvise(self.open()?, self.bytes.start, length, Advice::DontNeed)?)
    }
}

/// Works in a thread of its own, because a congested disk blocks it.
#[derive(Debug, Default)]
pub struct Writeback(Option<JoinHandle<()>>);

impl Writeback {
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.0.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Errors are ignored: the kernel writes the pages later.
    pub fn start(&mut self, files: Vec<Appended>) {
        if !files.is_empty() {
            let work = move || files.iter().for_each(|file| drop(file.start_writeback()));
            self.0 = std::thread::Builder::new().name("writeback".to_owned()).spawn(work).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_measured_file_is_opened() {
        let dir = tempfile::tempdir().unwrap();
        let (path, moved) = (dir.path().join("log"), dir.path().join("moved"));
        std::fs::write(&path, "text").unwrap();
        let file = Appended { path: path.clone(), inode: path.metadata().unwrap().ino(), bytes: 0..4 };
        file.start_writeback().unwrap();
        std::fs::rename(&path, &moved).unwrap();
        std::os::unix::fs::symlink(&moved, &path).unwrap();
        assert!(file.open().is_err());
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, "another").unwrap();
        assert!(file.open().is_err());
    }
}
