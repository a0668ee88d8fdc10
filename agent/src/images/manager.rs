//! The task that receives, loads and removes images, one at a time to bound memory.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use muster_model::image::PushState;
use muster_model::image::pin::tag_digits;
use muster_model::observed::Condition;
use muster_model::plan::HostPlan;
use muster_model::time::Millis;
use muster_proto::agents::ImageOffer;
use muster_runtime::spool::Spool;
use muster_runtime::tasks::TaskGroup;

use super::fetch::{FetchError, ImageClient};
use super::free_space::{is_store_short, peak_size, room, until_used_up};
use super::repack::unpacked_size;
use super::{layers, receive};
use crate::container::image_contents::Contents;
use crate::container::image_index::{Idle, ImageIndex, Retention, SETTLED};
use crate::container::runtime::EngineError;
use crate::container::runtime::images::{EngineImage, ImageEngine, ImageStore};
use crate::decide::diff::may_stop;
use crate::shared::{Shared, pause};
use crate::state::identity_dir::Link;
use crate::storage::disk::{Disk, Fill};

/// Interval between two inventories of the images.
const PERIOD: Duration = Duration::from_secs(15);
/// How long a removal is reported as a condition.
const REPORTED_FOR: Duration = Duration::from_secs(600);
/// A push fails once Docker has been unresponsive for this long. After two minutes without a status, the coordinator would
/// assume an outdated agent instead.
const ENGINE_SILENT: Millis = Millis::seconds(60);
/// How long an offer waits for superseded images to become removable.
const ROOM_WAIT: Duration = Duration::from_millis(2 * SETTLED.0);

pub struct ImageManager {
    pub shared: Arc<Shared>,
    pub link: Arc<Link>,
    pub engine: Arc<dyn ImageEngine>,
    /// Its images by content.
    pub contents: Arc<Contents>,
    /// The agent's state directory.
    pub state: PathBuf,
    /// Images unused for this long are removed. Zero disables removal.
    pub grace: Millis,
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(manager: ImageManager, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    let mut index = ImageIndex::load(&manager.state);
    let mut reported_at: Option<Instant> = None;
    let period = period(manager.grace);
    let mut due = Instant::now();
    while !token.is_cancelled() {
        let act = async {
            manager.see(&mut index);
            while let Some(offer) = manager.shared.images.next() {
                manager.answer(&offer, &mut index).await;
                // A small archive follows its first offer at once, and should not wait for a check of all images.
                due = due.min(Instant::now() + Duration::from_secs(u64::from(!offer.ready)));
            }
            if Instant::now() >= due || manager.shared.images.check_due.swap(false, Ordering::Relaxed) {
                due = Instant::now() + period;
                match manager.refresh(&mut index).await {
                    Ok(removed) if !removed.is_empty() => {
                        reported_at = Some(Instant::now());
                        manager.shared.say("images", vec![removal(&removed)]);
                    }
                    Ok(_) if reported_at.is_some_and(|at| at.elapsed() > REPORTED_FOR) => {
                        reported_at = None;
                        manager.shared.say("images", Vec::new());
                    }
                    Ok(_) => {}
                    Err(error) => tracing::debug!(%error, "cannot check images"),
                }
            }
            pause(due.saturating_duration_since(Instant::now()), &manager.shared.images.manager_wake).await;
        };
        token.run_until_cancelled(act).await;
    }
    Ok(())
}

/// The inventory interval, which is shorter for a short grace period.
fn period(grace: Millis) -> Duration {
    match grace.0 {
        0 => PERIOD,
        ms => PERIOD.min(Duration::from_millis(ms / 2).max(Duration::from_secs(1))),
    }
}

impl ImageManager {
    fn spool(&self) -> Spool {
        self.contents.spool()
    }

    /// Handles an offer. The coordinator repeats it until it receives a final status.
    async fn answer(&self, offer: &ImageOffer, index: &mut ImageIndex) {
        let mut line = match ImageClient::open(&self.link).await {
            Ok(line) => line,
            Err(status) => return tracing::debug!(%status, "cannot connect to download an image"),
        };
        let got = Box::pin(self.get(offer, index, &mut line)).await;
        if let Err(FetchError::Interrupted(why)) = &got {
            tracing::info!(why, names = ?offer.names, "image download incomplete");
        }
        let Some((state, text)) = self.push_status(got) else { return };
        if state.is_final() {
            self.shared.images.withdraw(&offer.sha256);
            tracing::info!(%state, text, names = ?offer.names, "image push finished");
        }
        if let Err(status) = line.say(&offer.sha256, state, &text).await {
            tracing::debug!(%status, "cannot report the image state");
        }
    }

    /// The status to report, or `None` if the transfer will be retried.
    fn push_status(&self, got: Result<PushState, FetchError>) -> Option<(PushState, String)> {
        match got {
            Ok(state) => Some((state, String::new())),
            Err(FetchError::Failed(why)) => Some((PushState::Failed, why)),
            Err(FetchError::Interrupted(why)) => self.lacks_engine().then(|| {
                let remedy =
                    "check `systemctl status docker` on that host, and push again once Docker responds";
                (PushState::Failed, format!("{why}; {remedy}"))
            }),
        }
    }

    fn lacks_engine(&self) -> bool {
        let engine = self.shared.state().engine.clone();
        !engine.answering && self.shared.clock.now().since(engine.since) >= ENGINE_SILENT
    }

    async fn get(
        &self,
        offer: &ImageOffer,
        index: &mut ImageIndex,
        line: &mut ImageClient,
    ) -> Result<PushState, FetchError> {
        let (spool, offered_at) = (self.spool(), Instant::now());
        if offer.build.is_none() && self.has(offer).await? {
            self.note_received(offer, index);
            spool.remove(&offer.sha256);
            return Ok(PushState::Had);
        }
        let left = offer.size.saturating_sub(spool.have(&offer.sha256));
        let store = self.engine.store().await.map_err(failed)?;
        let build = offer.build.as_ref().map(|build| super::build::disk_bytes(&store, build));
        let stored = build.unwrap_or_else(|| peak_size(&store, offer.size));
        self.make_room(index, &store, (left, stored), offered_at).await?;
        room(&self.state, &store, left, offer.size).map_err(FetchError::Failed)?;
        if !offer.ready {
            return Ok(PushState::Wanted);
        }
        let archive = line.fetch(offer, &spool).await?;
        line.say(&offer.sha256, PushState::Loading, "").await.ok();
        let taken = match &offer.build {
            Some(build) => super::build::run(&self.contents.docker, &archive, (offer, build), line).await,
            None if offer.layered => {
                // The load reports a malformed archive.
                let size = tokio::task::block_in_place(|| unpacked_size(&archive)).unwrap_or_default();
                self.make_room(index, &store, (size, peak_size(&store, size)), offered_at).await?;
                let loaded = layers::load(&self.contents, &store, offer, &archive).await;
                loaded.map(|local_tags| index.copied(&local_tags, self.shared.clock.now()))
            }
            None => {
                let loaded = self.load(offer, &archive, &store.directory).await;
                loaded.map(|()| layers::keep_manifests(&self.contents, &store, &archive))
            }
        };
        spool.remove(&offer.sha256);
        taken?;
        self.note_received(offer, index);
        Ok(PushState::Loaded)
    }

    /// Whether the offered image is here under its names. A copy gets them now.
    async fn has(&self, offer: &ImageOffer) -> Result<bool, FetchError> {
        if !offer.fingerprint.is_empty() {
            return receive::tag_copy(&self.contents, offer).await.map_err(failed);
        }
        if offer.layered {
            return Ok(layers::is_present(&self.contents, offer).await);
        }
        // The containerd store makes up its own id for an archive without an index; the fingerprint is the same everywhere.
        let all = self.contents.all().await.map_err(failed)?.into_iter();
        let by_content = all.map(|(image, content)| EngineImage { id: content.fingerprint, ..image });
        Ok(has(&self.all().await?, offer) || has(&by_content.collect::<Vec<_>>(), offer))
    }

    async fn load(&self, offer: &ImageOffer, archive: &Path, directory: &Path) -> Result<(), FetchError> {
        let is_copy = !offer.fingerprint.is_empty();
        if is_copy {
            tokio::task::block_in_place(|| receive::check_nameless(archive)).map_err(FetchError::Failed)?;
        }
        let loaded = tokio::select! {
            loaded = self.engine.load(archive) => loaded,
            why = until_used_up(directory) => Err(EngineError::Refused(why)),
        };
        if let Err(error) = loaded {
            // The containerd store keeps the names of an image that it could not unpack; the next push would skip this host.
            if !is_copy && self.has(offer).await.unwrap_or(false) {
                for name in &offer.names {
                    self.engine.remove_reference(name).await.ok();
                }
            }
            return Err(not_loaded(error, directory));
        }
        if is_copy && !self.has(offer).await? {
            return Err(FetchError::Failed("the copy does not have the pinned content".to_owned()));
        }
        let all = self.all().await?;
        match offer.names.iter().find(|name| !all.iter().any(|image| image.tags.contains(name))) {
            Some(missing) => {
                Err(FetchError::Failed(format!("Docker loaded the archive, but {missing} is missing")))
            }
            None => Ok(()),
        }
    }

    async fn all(&self) -> Result<Vec<EngineImage>, FetchError> {
        self.engine.all().await.map_err(failed)
    }

    fn note_received(&self, offer: &ImageOffer, index: &mut ImageIndex) {
        let note = if offer.fingerprint.is_empty() { ImageIndex::pushed } else { ImageIndex::copied };
        note(index, &offer.names, self.shared.clock.now());
        self.store(index);
        self.shared.wake.notify_one();
        self.shared.images.supply_wake.notify_one();
    }

    fn store(&self, index: &ImageIndex) {
        if let Err(error) = index.store(&self.state) {
            tracing::warn!(%error, "cannot write the image index");
        }
    }

    /// Records the images that the plan needs. Called for each plan, so that no revision is missed.
    fn see(&self, index: &mut ImageIndex) -> Option<Arc<HostPlan>> {
        let plan = self.shared.state().host.ledger.plan.clone()?;
        let before = index.clone();
        index.see(&plan, &self.shared.images.needed(), self.shared.clock.now());
        if index.changed_since(&before) {
            self.store(index);
        }
        Some(plan)
    }

    /// Updates the index and removes unused images. Returns the removed ones.
    async fn refresh(&self, index: &mut ImageIndex) -> Result<Vec<Idle>, EngineError> {
        self.spool().sweep(&[]);
        let disk = Disk::new(&self.engine.store().await?.directory);
        let images = self.engine.all().await?;
        let removed = self.collect(index, &images, || disk.fill().is_ok_and(Fill::is_under_pressure)).await?;
        let images = if removed.is_empty() { images } else { self.engine.all().await? };
        // Forget images that were removed outside Muster, because the index has a size limit.
        let before = index.clone();
        index.sync(&images, self.shared.clock.now());
        if index.changed_since(&before) {
            self.store(index);
        }
        let has_changed = self.contents.all().await.is_ok_and(|all| {
            let digits = BTreeSet::from_iter(all.iter().map(|(_, content)| tag_digits(&content.fingerprint)));
            let digits = Vec::from_iter(digits);
            let builds = all.iter().flat_map(|(image, content)| {
                let ids = content.digests.iter().chain([&content.fingerprint]).map(|id| tag_digits(id));
                let names = image.tags.iter().filter(|name| name.starts_with("muster/")).cloned();
                ids.chain(names).map(|key| (key, content.build()))
            });
            let facts = &mut self.shared.state().facts;
            let before =
                (facts.fingerprints.replace(digits), std::mem::replace(&mut facts.builds, builds.collect()));
            before.0 != facts.fingerprints || before.1 != facts.builds
        });
        if self.shared.images.hold(index.held(&images)) || has_changed {
            self.shared.changed.notify_one();
        }
        Ok(removed)
    }

    /// Removes unused images until so many more bytes fit in the spool and in Docker's store, or none is left to remove.
    async fn make_room(
        &self,
        index: &mut ImageIndex,
        store: &ImageStore,
        (spooled, stored): (u64, u64),
        offered_at: Instant,
    ) -> Result<(), FetchError> {
        let is_short = || is_store_short(&self.state, store, spooled, stored);
        while self.grace.0 > 0 && is_short() {
            let (images, now) = (self.all().await?, self.shared.clock.now());
            let is_list_old = self.shared.images.listed_at().is_some_and(|at| at < offered_at);
            self.collect(index, &images, is_short).await.map_err(failed)?;
            // Right after a deploy, the image that it has superseded is still on the leader's list, and then has to settle.
            let may_free_more = is_list_old || index.is_settling(&images, now);
            if !is_short() || !may_free_more || offered_at.elapsed() >= ROOM_WAIT {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Removes the images that are due. It decides again after each, because the plan and the disk change meanwhile.
    async fn collect(
        &self,
        index: &mut ImageIndex,
        images: &[EngineImage],
        pressure: impl Fn() -> bool,
    ) -> Result<Vec<Idle>, EngineError> {
        let (mut removed, mut tried) = (Vec::new(), BTreeSet::new());
        let mut in_use = self.engine.in_use().await?;
        // An image that lost its tag to a later push can still be the content of a revision.
        let has_untagged = images.iter().any(|image| image.tags.is_empty());
        let contents = if has_untagged { self.contents.all().await? } else { Vec::new() };
        // In this order, so that the index has seen the list that permits the removal.
        while self.shared.images.is_informed() && self.see(index).is_some_and(|plan| self.may_remove(&plan)) {
            let pinned = contents.iter().filter(|(_, content)| index.is_pinned(&content.fingerprint));
            in_use.extend(pinned.map(|(image, _)| image.id.clone()));
            let retention = Retention {
                grace: self.grace,
                pressure: pressure(),
                operating: !self.shared.images.is_quiet(),
            };
            let due = index.idle(images, &in_use, retention, self.shared.clock.now());
            let Some(idle) = due.into_iter().find(|idle| tried.insert(idle.names.clone())) else { break };
            if self.remove(&idle).await {
                removed.push(idle);
            }
        }
        Ok(removed)
    }

    fn may_remove(&self, plan: &HostPlan) -> bool {
        self.grace.0 > 0
            && plan.platform == self.shared.platform
            && may_stop(plan, &self.shared.state().host.ledger)
    }

    async fn remove(&self, idle: &Idle) -> bool {
        for name in &idle.names {
            if let Err(error) = self.engine.remove_reference(name).await {
                tracing::info!(%error, name, "cannot remove image");
                return false;
            }
        }
        for digest in &idle.digests {
            // Most are gone with the last tag.
            self.engine.remove_reference(digest).await.ok();
        }
        tracing::info!(names = ?idle.names, bytes = idle.bytes, "image removed");
        true
    }
}

fn failed(error: EngineError) -> FetchError {
    match error {
        EngineError::NotAnswering(_) => FetchError::Interrupted(error.to_string()),
        EngineError::Refused(_) | EngineError::Gone(_) => FetchError::Failed(error.to_string()),
    }
}

/// Adds the store's directory to a load error, because Docker's message rarely names the disk.
fn not_loaded(error: EngineError, directory: &Path) -> FetchError {
    match failed(error) {
        FetchError::Failed(why) => {
            FetchError::Failed(format!("Docker could not load the image into {}: {why}", directory.display()))
        }
        interrupted => interrupted,
    }
}

/// Whether every offered name exists and refers to an image of the archive.
fn has(images: &[EngineImage], offer: &ImageOffer) -> bool {
    let of = |name: &String| images.iter().find(|image| image.tags.contains(name));
    offer.names.iter().all(|name| of(name).is_some_and(|image| offer.ids.contains(&image.id)))
}

fn removal(removed: &[Idle]) -> Condition {
    let names: Vec<&str> = removed.iter().flat_map(|idle| &idle.names).map(String::as_str).collect();
    let bytes: u64 = removed.iter().map(|idle| idle.bytes).sum();
    let text = format!(
        "removed images that no member on this host uses: {} ({} MiB)",
        names.join(", "),
        bytes >> 20
    );
    Condition { code: "images-removed".to_owned(), text }
}

#[cfg(test)]
#[path = "manager_tests.rs"]
mod tests;
