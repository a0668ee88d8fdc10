//! Messages between the session and the image manager.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use muster_model::image::{HeldImage, IMAGE_MAX, IMAGE_NAMES_MAX, is_digest, is_image_name};
use muster_proto::agents::ImageOffer;
use tokio::sync::Notify;

use crate::container::image_contents::Contents;
use crate::container::image_names::listed;

/// Maximum number of queued offers. The coordinator repeats those that are dropped.
const OFFERS_MAX: usize = 16;
/// How long the leader's status stays valid. Every heartbeat acknowledgement repeats it.
const HEARD: Duration = Duration::from_secs(5);
/// So old its list of images may be: it comes at least once a minute, and with the first beat of each session.
const LISTED: Duration = Duration::from_secs(300);
/// A pull without progress for this long is stalled. It continues, but the leader also arranges a copy.
const STALLED: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Papers {
    offers: BTreeMap<String, ImageOffer>,
    /// When the leader last responded.
    heard: Option<Instant>,
    quiet: bool,
    held: Option<Vec<HeldImage>>,
    needed: Vec<String>,
    /// When the leader last listed the images that the platform needs.
    listed: Option<Instant>,
    /// By local tag: how far a pull is, or why it failed.
    progress: BTreeMap<String, String>,
    /// By local tag of an image to pull: its last progress; absent after a failure.
    pulls: BTreeMap<String, Option<Instant>>,
}

#[derive(Default)]
pub struct ImageMailbox {
    papers: Mutex<Papers>,
    /// Wakes the image manager.
    pub bell: Notify,
    /// An image has been removed since the last check.
    pub removed: AtomicBool,
    /// Notified when a pinned image may be missing, or may have arrived.
    pub supply_wake: Notify,
    /// Docker's images by content; unset in an agent without Docker.
    pub contents: OnceLock<Arc<Contents>>,
}

impl ImageMailbox {
    fn papers(&self) -> MutexGuard<'_, Papers> {
        self.papers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an offer from the leader, unless it is invalid or the queue is full.
    pub fn offer(&self, mut offer: ImageOffer) {
        let within = is_digest(&offer.sha256)
            && (1..=IMAGE_MAX).contains(&offer.size)
            && (1..=IMAGE_NAMES_MAX).contains(&offer.names.len())
            && offer.ids.len() <= 2 * IMAGE_NAMES_MAX
            && offer.names.iter().chain(&offer.ids).all(|text| is_image_name(text));
        let mut papers = self.papers();
        if !within || papers.offers.len() >= OFFERS_MAX {
            return;
        }
        // Archives from other tools may spell the same reference differently.
        offer.names = offer.names.iter().map(|name| listed(name)).collect();
        papers.offers.insert(offer.sha256.clone(), offer);
        drop(papers);
        self.bell.notify_one();
    }

    /// The next offer.
    #[must_use]
    pub fn next(&self) -> Option<ImageOffer> {
        self.papers().offers.pop_first().map(|(_, offer)| offer)
    }

    /// Drops an offer that was repeated while it was being handled.
    pub fn withdraw(&self, sha256: &str) {
        self.papers().offers.remove(sha256);
    }

    /// Records the progress of a missing image; returns whether it changed.
    #[must_use]
    pub fn set_progress(&self, tag: &str, text: String) -> bool {
        self.papers().progress.insert(tag.to_owned(), text.clone()) != Some(text)
    }

    /// Forgets the progress of images that are no longer missing.
    pub fn keep_progress(&self, is_missing: impl Fn(&str) -> bool) {
        let mut papers = self.papers();
        papers.progress.retain(|tag, _| is_missing(tag));
        papers.pulls.retain(|tag, _| is_missing(tag));
    }

    /// An image has to be pulled. Its wait for a turn counts as time without progress.
    pub fn expect_pull(&self, tag: &str) {
        self.papers().pulls.entry(tag.to_owned()).or_insert_with(|| Some(Instant::now()));
    }

    /// Whether the image is still missing and planned.
    #[must_use]
    pub fn expects_pull(&self, tag: &str) -> bool {
        self.papers().pulls.contains_key(tag)
    }

    /// Records progress, which does not undo an earlier failure.
    pub fn pull_advanced(&self, tag: &str) {
        if let Some(Some(last)) = self.papers().pulls.get_mut(tag) {
            *last = Instant::now();
        }
    }

    /// Records a failure.
    pub fn pull_failed(&self, tag: &str) {
        self.papers().pulls.insert(tag.to_owned(), None);
    }

    /// The local tags whose pull has failed or makes no progress.
    #[must_use]
    pub fn stalled(&self) -> BTreeSet<String> {
        let papers = self.papers();
        let stalled = papers.pulls.iter().filter(|(_, last)| last.is_none_or(|at| at.elapsed() >= STALLED));
        stalled.map(|(tag, _)| tag.clone()).collect()
    }

    /// The progress of missing images, by local tag.
    #[must_use]
    pub fn progress(&self) -> BTreeMap<String, String> {
        self.papers().progress.clone()
    }

    /// Records the leader's status. `quiet` means that no operation is running.
    pub fn leader_says(&self, quiet: bool) {
        let mut papers = self.papers();
        (papers.heard, papers.quiet) = (Some(Instant::now()), quiet);
    }

    /// Records the images that any host of the platform needs. An empty list means that the leader sent none this time.
    pub fn leader_needs(&self, images: Vec<String>) {
        if !images.is_empty() {
            let mut papers = self.papers();
            papers.needed = images;
            papers.listed = Some(Instant::now());
        }
    }

    /// The leader's latest list.
    #[must_use]
    pub fn needed(&self) -> Vec<String> {
        self.papers().needed.clone()
    }

    /// Whether no operation is open.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.papers().quiet
    }

    /// Whether the leader responds, and its list is recent enough to remove images by it.
    #[must_use]
    pub fn is_informed(&self) -> bool {
        let papers = self.papers();
        let listed = papers.listed.is_some_and(|at| at.elapsed() < LISTED);
        listed && papers.heard.is_some_and(|at| at.elapsed() < HEARD)
    }

    /// Records the images on this host. Returns whether they changed.
    #[must_use]
    pub fn hold(&self, held: Vec<HeldImage>) -> bool {
        let mut papers = self.papers();
        let news = papers.held.as_ref() != Some(&held);
        papers.held = Some(held);
        news
    }

    /// The images on this host; `None` before the first inventory.
    #[must_use]
    pub fn held(&self) -> Option<Vec<HeldImage>> {
        self.papers().held.clone()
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
    fn an_offer_beyond_the_limits_is_not_believed() {
        let (desk, digest) = (ImageMailbox::default(), "a0".repeat(32));
        desk.offer(offer("../../etc/passwd"));
        desk.offer(ImageOffer { size: IMAGE_MAX + 1, ..offer(&digest) });
        desk.offer(ImageOffer { names: vec!["../../containers".to_owned()], ..offer(&digest) });
        desk.offer(ImageOffer { names: Vec::new(), ..offer(&digest) });
        assert!(desk.next().is_none());
        desk.offer(offer(&digest));
        desk.offer(ImageOffer { ready: false, ..offer(&digest) });
        assert!(!desk.next().unwrap().ready, "the newest word counts");
        assert!(desk.next().is_none());
    }

    #[test]
    fn removal_needs_the_leaders_list() {
        let desk = ImageMailbox::default();
        assert!(!desk.is_informed());
        desk.leader_says(true);
        desk.leader_needs(Vec::new());
        assert!(!desk.is_informed(), "what other hosts need is not known yet");
        desk.leader_needs(vec!["app:1".to_owned()]);
        assert!(desk.is_informed());
        desk.leader_says(false);
        assert!(desk.is_informed() && !desk.is_quiet());
    }
}
