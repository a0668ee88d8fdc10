//! The interface to Docker's image store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::container::runtime::Call;

/// An image as Docker lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EngineImage {
    pub id: String,
    /// References of the form `name:tag`.
    pub tags: Vec<String>,
    /// `name@sha256:...` under which registries serve it.
    pub digests: Vec<String>,
    /// The `muster.image` label, `name@recipe`.
    pub label: Option<String>,
    pub bytes: u64,
}

impl EngineImage {
    /// All names by which a plan may refer to the image.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.tags.iter().chain(&self.label)
    }
}

/// Operations on this host's images.
pub trait ImageEngine: Send + Sync {
    fn all(&self) -> Call<'_, Vec<EngineImage>>;
    /// Ids of the images of all containers, including stopped and foreign ones.
    fn in_use(&self) -> Call<'_, BTreeSet<String>>;
    /// Loads an image archive.
    fn load<'a>(&'a self, archive: &'a Path) -> Call<'a, ()>;
    /// Removes a reference, and the image with its last one. Docker refuses while a container uses the image.
    fn remove_reference<'a>(&'a self, name: &'a str) -> Call<'a, ()>;
    fn store(&self) -> Call<'_, ImageStore>;
}

/// Where an engine keeps images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageStore {
    pub directory: PathBuf,
    /// It is the containerd image store, which keeps an archive's layers as well as the unpacked files.
    pub keeps_layers: bool,
}
