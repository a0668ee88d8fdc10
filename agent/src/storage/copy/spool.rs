//! Holds the changes that were read during a freeze, so that the freeze does not depend on the network.

use std::io::{self, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};

use tempfile::{SpooledTempFile, spooled_tempfile_in};

use super::space::{CHECK_EVERY, Reserve};

/// Up to this many bytes need no disk space.
const MEMORY_MAX: usize = 16 << 20;

/// A buffer that continues in an unnamed file.
#[derive(Debug)]
pub struct Spool {
    content: SpooledTempFile,
    directory: PathBuf,
    length: u64,
    /// There is room for this length.
    checked: u64,
}

impl Spool {
    /// An empty one, whose file would be in `directory`.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let content = spooled_tempfile_in(MEMORY_MAX, directory);
        Self { content, directory: directory.to_owned(), length: 0, checked: MEMORY_MAX as u64 }
    }

    /// The bytes that were written.
    #[must_use]
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// Reads them from the start.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn into_reader(mut self) -> io::Result<impl Read> {
        self.content.rewind()?;
        Ok(BufReader::new(self.content))
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let end = self.length + bytes.len() as u64;
        if end > self.checked {
            self.checked = end + CHECK_EVERY;
            let needed = self.checked - if self.content.is_rolled() { self.length } else { 0 };
            Reserve::Minimal.for_write(end).check(&self.directory, needed, 1).map_err(|problem| {
                io::Error::other(format!("cannot save the changed files on the member's host: {problem}"))
            })?;
        }
        self.content.write_all(bytes)?;
        self.length = end;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.content.flush()
    }
}
