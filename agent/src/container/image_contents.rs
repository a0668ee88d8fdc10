//! The images on this host by content: Docker's list with a fingerprint for each.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use muster_model::image::query::{Inventory, LocalImage, MemberImage, NamedImage};
use muster_runtime::spool::Spool;

use crate::container::image_index::ImageIndex;
use crate::container::image_names::listed;
use crate::container::runtime::EngineError;
use crate::container::runtime::docker::DockerEngine;
use crate::container::runtime::images::{EngineImage, ImageEngine as _};

/// Images that are inspected at the same time.
const INSPECTIONS: usize = 4;

/// Docker, with the fingerprints that are known so far.
pub struct Contents {
    pub docker: Arc<DockerEngine>,
    state: PathBuf,
    /// By Docker's id, which stands for one content permanently.
    known: Mutex<BTreeMap<String, LocalImage>>,
}

impl Contents {
    /// `state` is the agent's state directory.
    #[must_use]
    pub fn new(docker: Arc<DockerEngine>, state: &Path) -> Arc<Self> {
        Arc::new(Self { docker, state: state.to_owned(), known: Mutex::default() })
    }

    /// Where archives are kept on their way in or out.
    #[must_use]
    pub fn spool(&self) -> Spool {
        Spool::new(&self.state.join("images"))
    }

    /// Every image with its content.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn all(&self) -> Result<Vec<(EngineImage, LocalImage)>, EngineError> {
        let images = self.docker.all().await?;
        self.known().retain(|id, _| images.iter().any(|image| image.id == *id));
        let described = stream::iter(images).map(|image| async move {
            let Some(mut content) = self.describe(&image.id).await? else { return Ok(None) };
            content.digests =
                image.digests.iter().filter_map(|name| Some(name.split_once('@')?.1.to_owned())).collect();
            Ok(Some((image, content)))
        });
        described.buffered(INSPECTIONS).try_filter_map(|image| async move { Ok(image) }).try_collect().await
    }

    fn known(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, LocalImage>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Absent if the image was removed meanwhile, or has no content for this host.
    pub(crate) async fn describe(&self, id: &str) -> Result<Option<LocalImage>, EngineError> {
        if let Some(known) = self.known().get(id).cloned() {
            return Ok(Some(known));
        }
        match self.docker.describe_image(id).await {
            // The containerd store lists an image before its configuration has arrived.
            Ok(content) if content.architecture.is_empty() => Ok(None),
            Ok(content) => {
                self.known().insert(id.to_owned(), content.clone());
                Ok(Some(content))
            }
            Err(error @ EngineError::NotAnswering(_)) => Err(error),
            Err(EngineError::Refused(_) | EngineError::Gone(_)) => Ok(None),
        }
    }

    /// The image with this fingerprint or manifest digest.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn find(&self, id: &str) -> Result<Option<(EngineImage, LocalImage)>, EngineError> {
        let is_it = |content: &LocalImage| {
            content.fingerprint == id || content.digests.iter().any(|digest| digest == id)
        };
        Ok(self.all().await?.into_iter().find(|(_, content)| is_it(content)))
    }

    /// What the leader needs to know about these names and this platform's members.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn inventory(&self, platform: &str, names: &[String]) -> Result<Inventory, EngineError> {
        let all = self.all().await?;
        let book = ImageIndex::load(&self.state);
        let mut inventory = Inventory::default();
        for name in names {
            let wanted = listed(name);
            if let Some((_, content)) =
                all.iter().find(|(image, _)| image.names().any(|name| *name == wanted))
            {
                let named =
                    NamedImage { fingerprint: content.fingerprint.clone(), pushed: book.pushed_at(&wanted) };
                inventory.names.insert(name.clone(), named);
            }
        }
        for (member, (image, id)) in self.docker.member_images(platform).await? {
            if let Some((_, content)) = all.iter().find(|(image, _)| image.id == id) {
                inventory
                    .members
                    .insert(member, MemberImage { image, fingerprint: content.fingerprint.clone() });
            }
        }
        inventory.images = all.into_iter().map(|(_, content)| content).collect();
        Ok(inventory)
    }
}
