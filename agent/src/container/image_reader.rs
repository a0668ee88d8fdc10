//! Reads files from an image through a container that is never started, so that the image needs no shell.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use crate::container::profile::LABEL_TASK;
use crate::container::runtime::{ContainerRuntime, Deviations, EngineError, NewContainer};

/// Size limit of the archive of one text file.
const TEXT_MAX: usize = 4 << 20;
/// Symbolic links that are followed to a file.
const LINKS_MAX: usize = 8;

/// The file system of one image. Call [`Self::close`] afterwards.
pub struct ImageReader<'a> {
    runtime: &'a dyn ContainerRuntime,
    id: String,
}

impl<'a> ImageReader<'a> {
    /// Opens the image of this container.
    ///
    /// # Errors
    /// Docker cannot create a container from it.
    pub async fn open(runtime: &'a dyn ContainerRuntime, of: &NewContainer) -> Result<Self, EngineError> {
        let mut reader = NewContainer {
            name: format!("{}-image", of.name),
            // Docker requires a command, but does not look for it until the start.
            command: vec!["none".to_owned()],
            mounts: Vec::new(),
            tmpfs: BTreeMap::new(),
            addresses: Vec::new(),
            uses_agent_dns: false,
            ports: Vec::new(),
            deviations: Deviations::default(),
            ..of.clone()
        };
        // With this label it is not taken for the member, and the next agent removes it if this one is interrupted.
        reader.labels.insert(LABEL_TASK.to_owned(), "image".to_owned());
        runtime.remove(&reader.name).await?;
        Ok(Self { runtime, id: runtime.create(&reader).await? })
    }

    /// The content of a text file; empty if it does not exist.
    ///
    /// # Errors
    /// Docker cannot read it, or it is too large.
    pub async fn text(&self, path: &str) -> Result<String, EngineError> {
        let mut current = PathBuf::from(path);
        for _ in 0..LINKS_MAX {
            let mut archive = Limited(Vec::new());
            if !self.runtime.archive(&self.id, &current.to_string_lossy(), &mut archive).await? {
                return Ok(String::new());
            }
            let unreadable =
                |error| EngineError::Refused(format!("cannot read {path} in the image: {error}"));
            match first_entry(&archive.0).map_err(unreadable)? {
                Entry::Text(text) => return Ok(text),
                Entry::Link(target) => {
                    current = current.parent().unwrap_or_else(|| Path::new("/")).join(target);
                }
            }
        }
        Err(EngineError::Refused(format!("too many symbolic links at {path} in the image")))
    }

    /// Writes a directory as a tar archive whose first entry is `./`. False if it does not exist.
    ///
    /// # Errors
    /// It is not a directory, or cannot be copied.
    pub async fn directory(&self, path: &str, to: &mut (dyn Write + Send)) -> Result<bool, EngineError> {
        self.runtime.archive(&self.id, &format!("{}/.", path.trim_end_matches('/')), to).await
    }

    /// Removes the container, with the anonymous volumes that Docker created for it.
    pub async fn close(self) {
        if let Err(error) = self.runtime.remove(&self.id).await {
            tracing::warn!(%error, "cannot remove the container that was used to read an image");
        }
    }
}

enum Entry {
    Text(String),
    Link(PathBuf),
}

fn first_entry(archive: &[u8]) -> std::io::Result<Entry> {
    let mut archive = tar::Archive::new(archive);
    let mut entry = archive.entries()?.next().ok_or(std::io::ErrorKind::UnexpectedEof)??;
    if let Some(target) = entry.link_name()? {
        return Ok(Entry::Link(target.into_owned()));
    }
    let mut content = Vec::new();
    entry.read_to_end(&mut content)?;
    Ok(Entry::Text(String::from_utf8_lossy(&content).into_owned()))
}

/// A buffer of at most [`TEXT_MAX`] bytes.
struct Limited(Vec<u8>);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        if self.0.len() + bytes.len() > TEXT_MAX {
            return Err(std::io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
