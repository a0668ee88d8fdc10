//! Messages between the session and the image manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use muster_model::image::{HeldImage, IMAGE_MAX, IMAGE_NAMES_MAX, is_digest, is_image_name};
use muster_proto::agents::{ImageOffer, ProtectedImages};
use tokio::sync::Notify;

use crate::container::image_contents::Contents;
use crate::container::image_names::listed;

/// Maximum number of queued offers. The coordinator repeats those that are dropped.
const OFFERS_MAX: usize = 16;
/// How long the leader's status stays valid. Every heartbeat acknowledgement repeats it.
const STATUS_VALID_FOR: Duration = Duration::from_secs(5);
/// How long its list of images stays valid. It comes at least once a minute, and with the first heartbeat of each session.
const LISTED: Duration = Duration::from_secs(300);
/// A pull without progress for this long is stalled. It continues, but the leader also arranges a copy.
const STALLED: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Inner {
    offers: BTreeMap<String, ImageOffer>,
    /// When the leader last responded.
    heard: Option<Instant>,
    quiet: bool,
    held: Option<Vec<HeldImage>>,
    needed: Vec<String>,
    /// When the leader last listed the images that the platform needs.
    listed: Option<Instant>,
    protected: Option<Vec<String>>,
    /// By local tag: how far a pull is, or why it failed.
    progress: BTreeMap<String, String>,
    /// By local tag of an image to pull: its last progress; absent after a failure.
    pulls: BTreeMap<String, Option<Instant>>,
}

#[derive(Default)]
pub struct ImageMailbox {
    inner: Mutex<Inner>,
    /// Wakes the image manager.
    pub manager_wake: Notify,
    /// The images must be checked before the next period.
    pub check_due: AtomicBool,
    /// Notified when a pinned image may be missing, or may have arrived.
    pub supply_wake: Notify,
    /// Notified when the images to protect have changed.
    pub keeper_wake: Notify,
    /// Docker's images by content; unset in an agent without Docker.
    pub contents: OnceLock<Arc<Contents>>,
}

impl ImageMailbox {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When the leader last listed the images that the platform needs.
    pub fn listed_at(&self) -> Option<Instant> {
        self.inner().listed
    }

    /// Makes the manager check the images now.
    pub fn request_check(&self) {
        self.check_due.store(true, Ordering::Relaxed);
        self.manager_wake.notify_one();
    }

    /// Queues an offer from the leader, unless it is invalid or the queue is full.
    pub fn offer(&self, mut offer: ImageOffer) {
        let within = is_digest(&offer.sha256)
            && (1..=IMAGE_MAX).contains(&offer.size)
            && (1..=IMAGE_NAMES_MAX).contains(&offer.names.len())
            && offer.ids.len() <= 2 * IMAGE_NAMES_MAX
            && offer.names.iter().chain(&offer.ids).all(|text| is_image_name(text));
        let mut inner = self.inner();
        if !within || inner.offers.len() >= OFFERS_MAX {
            return;
        }
        // Archives from other tools may spell the same reference differently.
        offer.names = offer.names.iter().map(|name| listed(name)).collect();
        inner.offers.insert(offer.sha256.clone(), offer);
        drop(inner);
        self.manager_wake.notify_one();
    }

    /// The next offer.
    #[must_use]
    pub fn next(&self) -> Option<ImageOffer> {
        self.inner().offers.pop_first().map(|(_, offer)| offer)
    }

    /// Drops an offer that was repeated while it was being handled.
    pub fn withdraw(&self, sha256: &str) {
        self.inner().offers.remove(sha256);
    }

    /// Records the progress of a missing image; returns whether it changed.
    #[must_use]
    pub fn set_progress(&self, tag: &str, text: String) -> bool {
        self.inner().progress.insert(tag.to_owned(), text.clone()) != Some(text)
    }

    /// Forgets the progress of images that are no longer missing.
    pub fn keep_progress(&self, is_missing: impl Fn(&str) -> bool) {
        let mut inner = self.inner();
        inner.progress.retain(|tag, _| is_missing(tag));
        inner.pulls.retain(|tag, _| is_missing(tag));
    }

    /// An image has to be pulled. Its wait for a turn counts as time without progress.
    pub fn expect_pull(&self, tag: &str) {
        self.inner().pulls.entry(tag.to_owned()).or_insert_with(|| Some(Instant::now()));
    }

    /// Whether the image is still missing and planned.
    #[must_use]
    pub fn expects_pull(&self, tag: &str) -> bool {
        self.inner().pulls.contains_key(tag)
    }

    /// Records progress, which does not undo an earlier failure.
    pub fn pull_advanced(&self, tag: &str) {
        if let Some(Some(last)) = self.inner().pulls.get_mut(tag) {
            *last = Instant::now();
        }
    }

    /// Records a failure.
    pub fn pull_failed(&self, tag: &str) {
        self.inner().pulls.insert(tag.to_owned(), None);
    }

    /// The local tags whose pull has failed or makes no progress.
    #[must_use]
    pub fn stalled(&self) -> BTreeSet<String> {
        let inner = self.inner();
        let stalled = inner.pulls.iter().filter(|(_, last)| last.is_none_or(|at| at.elapsed() >= STALLED));
        stalled.map(|(tag, _)| tag.clone()).collect()
    }

    /// The progress of missing images, by local tag.
    #[must_use]
    pub fn progress(&self) -> BTreeMap<String, String> {
        self.inner().progress.clone()
    }

    /// Records the leader's status. `quiet` means that no operation is running.
    pub fn set_quiet(&self, quiet: bool) {
        let mut inner = self.inner();
        (inner.heard, inner.quiet) = (Some(Instant::now()), quiet);
    }

    /// Records the images that any host of the platform needs. An empty list means that the leader sent none this time.
    pub fn set_needed(&self, images: Vec<String>) {
        if !images.is_empty() {
            let mut inner = self.inner();
            inner.needed = images;
            inner.listed = Some(Instant::now());
        }
    }

    /// Records the images that this host protects from a prune, if the leader has sent them.
    pub fn set_protected(&self, images: Option<ProtectedImages>) {
        let Some(ProtectedImages { references }) = images else { return };
        let mut inner = self.inner();
        if inner.protected.as_ref() != Some(&references) {
            inner.protected = Some(references);
            self.keeper_wake.notify_one();
        }
    }

    /// Those images; absent until a leader has sent them.
    #[must_use]
    pub fn protected(&self) -> Option<Vec<String>> {
        self.inner().protected.clone()
    }

    /// The leader's latest list.
    #[must_use]
    pub fn needed(&self) -> Vec<String> {
        self.inner().needed.clone()
    }

    /// Whether no operation is open.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.inner().quiet
    }

    /// Whether the leader responds, and its list is recent enough to remove images by it.
    #[must_use]
    pub fn is_informed(&self) -> bool {
        let inner = self.inner();
        let listed = inner.listed.is_some_and(|at| at.elapsed() < LISTED);
        listed && inner.heard.is_some_and(|at| at.elapsed() < STATUS_VALID_FOR)
    }

    /// Records the images on this host. Returns whether they changed.
    #[must_use]
    pub fn hold(&self, held: Vec<HeldImage>) -> bool {
        let mut inner = self.inner();
        let news = inner.held.as_ref() != Some(&held);
        inner.held = Some(held);
        news
    }

    /// The images on this host; `None` before the first inventory.
    #[must_use]
    pub fn held(&self) -> Option<Vec<HeldImage>> {
        self.inner().held.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(sha256: &str) -> ImageOffer {
        let names = vec!["app:1".to_owned()];
        ImageOffer { sha256: sha256.to_owned(), size: 5, names, ready: true, ..ImageOffer::default() }
    }

    #[test]
    fn an_invalid_offer_is_ignored() {
        let (mailbox, digest) = (ImageMailbox::default(), "a0".repeat(32));
        mailbox.offer(offer("../../etc/passwd"));
        mailbox.offer(ImageOffer { size: IMAGE_MAX + 1, ..offer(&digest) });
        mailbox.offer(ImageOffer { names: vec!["../../containers".to_owned()], ..offer(&digest) });
        mailbox.offer(ImageOffer { names: Vec::new(), ..offer(&digest) });
        assert!(mailbox.next().is_none());
        mailbox.offer(offer(&digest));
        mailbox.offer(ImageOffer { ready: false, ..offer(&digest) });
        assert!(!mailbox.next().unwrap().ready, "the newest word counts");
        assert!(mailbox.next().is_none());
    }

    #[test]
    fn removal_needs_the_leaders_list() {
        let mailbox = ImageMailbox::default();
        assert!(!mailbox.is_informed());
        mailbox.set_quiet(true);
        mailbox.set_needed(Vec::new());
        assert!(!mailbox.is_informed(), "what other hosts need is not known yet");
        mailbox.set_needed(vec!["app:1".to_owned()]);
        assert!(mailbox.is_informed());
        mailbox.set_quiet(false);
        assert!(mailbox.is_informed() && !mailbox.is_quiet());
    }
}
