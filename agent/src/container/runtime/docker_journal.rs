//! Makes new images durable, and removes those that a power cut may have damaged.
//!
//! Docker syncs its record of a layer, but not the layer's files. After a power cut, an image can therefore have empty files,
//! and a layer that no image has yet is reused by the next load. A journal records which layers were synced before a load, pull
//! or build began. If the host boots before that has ended, the others are suspect. Creating a container syncs the file system,
//! so an image that has one is intact.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bollard::query_parameters::RemoveImageOptions;
use muster_runtime::state_dir::write_atomic;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, watch};

use super::EngineError;
use super::docker::DockerEngine;
use super::docker_errors::within;
use super::images::{EngineImage, ImageEngine};

const FILE: &str = "image-journal-1.json";
const PATIENCE: Duration = Duration::from_secs(120);

/// The chain IDs of layers. The containerd store does not show its layers, so there they are the IDs of images.
type Keys = BTreeSet<String>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// While images are being added: the boot, and what was synced.
    open: Option<(String, Keys)>,
    suspects: Keys,
}

impl Record {
    /// Within one boot nothing is lost, whatever became of the agent.
    fn close(&mut self, boot: &str, present: &Keys) {
        if let Some((_, synced)) = self.open.take().filter(|(opened, _)| opened != boot) {
            self.suspects.extend(present.difference(&synced).cloned());
        }
    }
}

pub struct Journal {
    file: PathBuf,
    record: watch::Sender<Record>,
    /// Held while the record is being changed.
    turn: Mutex<()>,
    adding: AtomicUsize,
    /// An addition has ended without a commit.
    is_abandoned: AtomicBool,
}

impl Journal {
    async fn store(&self, record: Record) -> Result<(), EngineError> {
        let (file, bytes) = (self.file.clone(), serde_json::to_vec(&record).map_err(unsynced)?);
        tokio::task::spawn_blocking(move || write_atomic(&file, &bytes, 0o600))
            .await
            .map_err(unsynced)?
            .map_err(unsynced)?;
        self.record.send_replace(record);
        Ok(())
    }
}

/// A load, pull or build in progress.
pub struct Adding<'a>(&'a DockerEngine, Option<&'a Journal>);

impl Adding<'_> {
    /// Syncs the new images. False if one had to be removed instead, which frees its suspect layers for another attempt.
    pub async fn commit(mut self) -> Result<bool, EngineError> {
        let Some(journal) = self.1 else { return Ok(true) };
        let _turn = journal.turn.lock().await;
        self.0.image_list.invalidate();
        let is_intact = self.0.settle(journal, journal.adding.load(SeqCst) > 1).await?;
        self.1 = None;
        journal.adding.fetch_sub(1, SeqCst);
        Ok(is_intact)
    }

    /// The same for a caller that does not make another attempt.
    pub async fn finish(self) -> Result<(), EngineError> {
        let damaged =
            || EngineError::Refused("removed layers that a power cut may have damaged; try again".to_owned());
        self.commit().await?.then_some(()).ok_or_else(damaged)
    }
}

impl Drop for Adding<'_> {
    fn drop(&mut self) {
        if let Some(journal) = self.1 {
            journal.adding.fetch_sub(1, SeqCst);
            journal.is_abandoned.store(true, SeqCst);
        }
    }
}

impl DockerEngine {
    /// Keeps the journal in the agent's state directory.
    pub fn journal_images_in(&self, state: &Path) {
        let file = state.join(FILE);
        let record: Record =
            fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        self.journal.get_or_init(|| Journal {
            file,
            is_abandoned: record.open.is_some().into(),
            record: watch::Sender::new(record),
            turn: Mutex::new(()),
            adding: AtomicUsize::new(0),
        });
    }

    pub(super) async fn begin_adding(&self) -> Result<Adding<'_>, EngineError> {
        let Some(journal) = self.journal.get() else { return Ok(Adding(self, None)) };
        self.recover(journal).await?;
        let _turn = journal.turn.lock().await;
        let record = journal.record.borrow().clone();
        journal.adding.fetch_add(1, SeqCst);
        let adding = Adding(self, Some(journal));
        if record.open.is_none() {
            journal.store(Record { open: Some((boot(), self.keys().await?)), ..record }).await?;
        }
        Ok(adding)
    }

    /// The images from which a container may be created.
    pub(super) async fn list_images(&self, patience: Duration) -> Result<Vec<EngineImage>, EngineError> {
        let Some(journal) = self.journal.get() else { return self.list_all_images(patience).await };
        match Box::pin(self.recover(journal)).await {
            // A full disk must not keep the members from starting.
            Err(EngineError::Refused(error)) => tracing::warn!(error, "cannot close the image journal"),
            other => other?,
        }
        let record = journal.record.borrow().clone();
        let mut images = self.list_all_images(patience).await?;
        if record.open.is_some() {
            let suspects = self.suspect_images(&record.suspects).await?;
            images.retain(|image| suspects.iter().all(|(id, _)| *id != image.id));
        }
        Ok(images)
    }

    async fn recover(&self, journal: &Journal) -> Result<(), EngineError> {
        if journal.is_abandoned.load(SeqCst) {
            let _turn = journal.turn.lock().await;
            let others = journal.adding.load(SeqCst);
            if journal.is_abandoned.load(SeqCst) {
                self.settle(journal, others > 0).await?;
                journal.is_abandoned.store(journal.adding.load(SeqCst) != others, SeqCst);
            }
        }
        Ok(())
    }

    /// Removes the images with suspect layers, and syncs the others. Returns whether it removed none.
    async fn settle(&self, journal: &Journal, stays_open: bool) -> Result<bool, EngineError> {
        let mut record = journal.record.borrow().clone();
        record.close(&boot(), &self.keys().await?);
        let is_intact = !self.remove_suspects(&mut record.suspects).await?;
        let (synced, directory) = (self.keys().await?, self.store().await?.directory);
        let sync = move || std::io::Result::Ok(rustix::fs::syncfs(fs::File::open(directory)?)?);
        tokio::task::spawn_blocking(sync).await.map_err(unsynced)?.map_err(unsynced)?;
        record.suspects.retain(|key| synced.contains(key));
        record.open = stays_open.then(|| (boot(), synced));
        journal.store(record).await.map(|()| is_intact)
    }

    /// Returns whether it removed an image. The layers of one that has a container cease to be suspect.
    async fn remove_suspects(&self, suspects: &mut Keys) -> Result<bool, EngineError> {
        let (images, mut has_removed) = (self.suspect_images(suspects).await?, false);
        let used = if images.is_empty() { Keys::new() } else { self.in_use().await? };
        suspects.retain(|key| !images.iter().any(|(id, keys)| used.contains(id) && keys.contains(key)));
        for (id, _) in images.iter().filter(|(_, keys)| !keys.is_disjoint(suspects)) {
            let (_changing, force) =
                (self.image_list.changing(), RemoveImageOptions { force: true, ..Default::default() });
            let removed = within(PATIENCE, self.client().await?.remove_image(id, Some(force), None)).await;
            tracing::warn!(image = id, error = ?removed.as_ref().err(), "removing an image that a power cut may have damaged");
            match removed {
                Err(error @ EngineError::NotAnswering(_)) => return Err(error),
                // One that Docker keeps must not block other images.
                removed => has_removed |= removed.is_ok(),
            }
        }
        Ok(has_removed)
    }

    async fn keys(&self) -> Result<Keys, EngineError> {
        let store = self.store().await?;
        if store.keeps_layers {
            return Ok(self.list_all_images(PATIENCE).await?.into_iter().map(|image| image.id).collect());
        }
        let drivers = fs::read_dir(store.directory.join("image")).map_err(unsynced)?.flatten();
        let layers =
            drivers.flat_map(|driver| fs::read_dir(driver.path().join("layerdb/sha256"))).flatten().flatten();
        Ok(layers.map(|layer| format!("sha256:{}", layer.file_name().display())).collect())
    }

    /// The ID and the keys of each image that has one of these.
    async fn suspect_images(&self, suspects: &Keys) -> Result<Vec<(String, Keys)>, EngineError> {
        let mut found = Vec::new();
        if suspects.is_empty() {
            return Ok(found);
        }
        for EngineImage { id, .. } in self.list_all_images(PATIENCE).await? {
            let layers = match self.image_layers(&id).await {
                Err(error @ EngineError::NotAnswering(_)) => return Err(error),
                // It may have been removed meanwhile.
                layers => layers.unwrap_or_default(),
            };
            let keys: Keys = chain_ids(layers).chain([id.clone()]).collect();
            found.extend((!keys.is_disjoint(suspects)).then_some((id, keys)));
        }
        Ok(found)
    }
}

/// As the OCI image specification defines them.
fn chain_ids(layers: Vec<String>) -> impl Iterator<Item = String> {
    layers.into_iter().scan(None, |below: &mut Option<String>, layer| {
        let chained = below
            .take()
            .map(|below| format!("sha256:{}", hex::encode(Sha256::digest(format!("{below} {layer}")))));
        *below = chained.or(Some(layer));
        below.clone()
    })
}

/// The kernel's boot ID, and the start time of PID 1 for a host that shares its kernel.
fn boot() -> String {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (id, init) = (read("/proc/sys/kernel/random/boot_id"), read("/proc/1/stat"));
    format!("{} {}", id.trim(), init.split(' ').nth(21).unwrap_or_default())
}

fn unsynced(error: impl std::fmt::Display) -> EngineError {
    EngineError::Refused(format!("cannot sync the image store: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reboot_makes_the_new_layers_suspect() {
        let keys = |text: &str| text.split(' ').map(str::to_owned).collect::<Keys>();
        for (boot, suspects) in [("first", "earlier"), ("second", "earlier new")] {
            // The stored form of format 1.
            let mut record: Record =
                serde_json::from_str(r#"{"open":["first",["old"]],"suspects":["earlier"]}"#).unwrap();
            record.close(boot, &keys("old new"));
            assert_eq!(record, Record { open: None, suspects: keys(suspects) });
        }
    }
}
