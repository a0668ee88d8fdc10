//! Tracks the images that Muster manages and since when each is unused, and selects those to remove. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use muster_model::image::HeldImage;
use muster_model::image::pin::{PINNED_PREFIX, tag_digits};
use muster_model::image::reference::Reference;
use muster_model::plan::{HostPlan, TaskKind};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::state_dir::{self, PRIVATE, StateError};
use serde::{Deserialize, Serialize};

use crate::container::image_names::listed;
use crate::container::runtime::images::EngineImage;

const FORMAT: u32 = 1;
/// Maximum number of tracked names. Untracked images are not removed.
const KNOWN_MAX: usize = 1_000;
/// Unused images that are kept of each repository.
const SPARE: usize = 5;
/// How long a pushed image waits for its first use before it can be removed early.
const AWAITED: Millis = Millis::seconds(3_600);
/// How long an image must be unused before it can be removed early: two of the leader's lists.
pub const SETTLED: Millis = Millis::seconds(20);

/// The current and the previous image of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SlotImages {
    now: String,
    before: Option<String>,
}

/// The persistent record of the images that the agent manages and may remove.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageIndex {
    format: u32,
    slots: BTreeMap<String, SlotImages>,
    /// When each name was last needed.
    known: BTreeMap<String, Timestamp>,
    /// By name: when an operator last pushed or built it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pushes: BTreeMap<String, Timestamp>,
    /// The names that the host plan or the platform needs now.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    wanted: BTreeSet<String>,
    /// By Docker's id: the name under which it was pushed, and when it last had that name. The next push can take the name away.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pushed_ids: BTreeMap<String, (String, Timestamp)>,
}

/// What decides how long unused images stay.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// The period after which an unused image is removed.
    pub grace: Millis,
    /// The disk is short of bytes or inodes.
    pub pressure: bool,
    /// An operation is open. Its later steps may need one of Muster's own images that no member has yet.
    pub operating: bool,
}

/// An image of the platform that nothing needs.
struct Unused<'a> {
    image: &'a EngineImage,
    /// The names that say which repositories it belongs to.
    names: Vec<Reference<'a>>,
    /// When it was last needed or pushed.
    last: Timestamp,
    pushed: Option<Timestamp>,
}

impl Unused<'_> {
    fn awaits_first_use(&self, now: Timestamp) -> bool {
        self.pushed == Some(self.last) && now.since(self.last) < AWAITED
    }

    /// `is_spare`: it is among the [`SPARE`] newest of a repository.
    fn is_due(&self, is_spare: bool, retention: Retention, now: Timestamp) -> bool {
        if retention.operating && self.names.iter().any(|name| name.own_name().is_some()) {
            return false;
        }
        let (age, is_deployed) = (now.since(self.last), self.names.iter().any(Reference::is_deployed));
        // No registry can return a deployed image for a rollback.
        let is_expired = age >= retention.grace && !(is_deployed && is_spare);
        // The builds of one service supersede each other; the tags of another repository may be applied together.
        let is_awaited = self.awaits_first_use(now) && (is_spare || !is_deployed);
        is_expired || (retention.pressure || !is_spare) && age >= SETTLED && !is_awaited
    }
}

/// An image that may be removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idle {
    /// The references to remove: its tags, or its id if it has none.
    pub names: Vec<String>,
    /// Its digest references, which can keep it after its tags are gone.
    pub digests: Vec<String>,
    pub bytes: u64,
}

impl ImageIndex {
    fn path(state: &Path) -> PathBuf {
        state.join("images.json")
    }

    /// Loads the index. A damaged file or an unknown format yields an empty index, which tracks images as they are used
    /// again.
    #[must_use]
    pub fn load(state: &Path) -> Self {
        let text = state_dir::read_text(&Self::path(state)).unwrap_or_default();
        let read: Option<Self> = serde_json::from_str(&text).ok();
        let fresh = || Self { format: FORMAT, ..Self::default() };
        read.filter(|index| index.format == FORMAT).unwrap_or_else(fresh)
    }

    /// Saves the index.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn store(&self, state: &Path) -> Result<(), StateError> {
        let path = Self::path(state);
        let text = serde_json::to_vec(self).map_err(|error| StateError::invalid(&path, error))?;
        state_dir::write_atomic(&path, &text, PRIVATE)
    }

    /// Whether the index must be saved. Timestamps are ignored: they matter only once an image is no longer needed.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> bool {
        self.slots != before.slots
            || self.wanted != before.wanted
            || !self.pushed_ids.keys().eq(before.pushed_ids.keys())
            || !self.known.keys().eq(before.known.keys())
    }

    /// Records the images that the plan needs, and those needed `elsewhere` in the platform. The latter do not become
    /// managed.
    pub fn see(&mut self, plan: &HostPlan, elsewhere: &[String], now: Timestamp) {
        let names = plan.members.iter().map(|m| (m.slot.to_string(), listed(&m.rendered.image)));
        let pinned = plan
            .members
            .iter()
            .filter_map(|m| Some((format!("{} pin", m.slot), m.images.current.as_ref()?.local_tag()?)));
        let wanted: BTreeMap<String, String> = names.chain(pinned).collect();
        self.slots.retain(|slot, _| wanted.contains_key(slot));
        for (slot, image) in wanted {
            let entry = self.slots.entry(slot);
            let slotted = entry.or_insert_with(|| SlotImages { now: image.clone(), before: None });
            if slotted.now != image {
                slotted.before = Some(std::mem::replace(&mut slotted.now, image));
            }
        }
        let mut needed: Vec<String> = self.needed().into_iter().cloned().collect();
        for planned in plan.images() {
            needed.extend(planned.local_tag().into_iter().chain([listed(&planned.image)]));
        }
        for task in &plan.tasks {
            if let TaskKind::OneShot { image: Some(image), .. } = &task.what {
                needed.push(listed(image));
            }
        }
        for name in &needed {
            self.note(name.clone(), now);
        }
        self.wanted = needed.into_iter().chain(elsewhere.iter().map(|name| listed(name))).collect();
        for name in &self.wanted {
            if let Some(last) = self.known.get_mut(name) {
                *last = now;
            }
        }
    }

    /// Whether a needed revision is pinned to this fingerprint.
    #[must_use]
    pub fn is_pinned(&self, fingerprint: &str) -> bool {
        let digits = tag_digits(fingerprint);
        self.wanted.iter().any(|name| name.starts_with(PINNED_PREFIX) && name.ends_with(&digits))
    }

    /// Records a push of these names.
    pub fn pushed(&mut self, names: &[String], now: Timestamp) {
        self.copied(names, now);
        self.pushes.extend(names.iter().map(|name| (name.clone(), now)));
    }

    /// When an operator last pushed or built this name.
    #[must_use]
    pub fn pushed_at(&self, name: &str) -> Option<Timestamp> {
        self.pushes.get(name).copied()
    }

    /// An image was copied here from another host.
    pub fn copied(&mut self, names: &[String], now: Timestamp) {
        for name in names {
            self.note(name.clone(), now);
        }
    }

    fn note(&mut self, name: String, now: Timestamp) {
        if self.known.len() < KNOWN_MAX || self.known.contains_key(&name) {
            self.known.insert(name, now);
        }
    }

    /// The current and previous images of this host's slots.
    fn needed(&self) -> BTreeSet<&String> {
        self.slots.values().flat_map(|slotted| std::iter::once(&slotted.now).chain(&slotted.before)).collect()
    }

    /// The images to remove, least recently used first. `in_use` has the ids of images that must stay.
    #[must_use]
    pub fn idle(
        &self,
        images: &[EngineImage],
        in_use: &BTreeSet<String>,
        retention: Retention,
        now: Timestamp,
    ) -> Vec<Idle> {
        let free = images.iter().filter(|image| !in_use.contains(&image.id));
        let mut unused: Vec<Unused<'_>> = free.filter_map(|image| self.unused(image)).collect();
        unused.sort_by_key(|one| std::cmp::Reverse((one.last, one.pushed, &one.image.id)));
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        unused.retain(|one| {
            let mut is_spare = false;
            for repository in one.names.iter().map(Reference::repository).collect::<BTreeSet<_>>() {
                let is_orphaned = !one.awaits_first_use(now) && self.is_of_removed_app(&repository);
                let count = counts.entry(repository).or_default();
                *count += 1;
                is_spare |= *count <= SPARE && !is_orphaned;
            }
            one.is_due(is_spare, retention, now)
        });
        let idle = |image: &EngineImage| Idle {
            names: if image.tags.is_empty() { vec![image.id.clone()] } else { image.tags.clone() },
            digests: image.digests.clone(),
            bytes: image.bytes,
        };
        unused.iter().rev().map(|one| idle(one.image)).collect()
    }

    /// Whether an image became unused less than [`SETTLED`] ago, so that it can soon make room.
    #[must_use]
    pub fn is_settling(&self, images: &[EngineImage], now: Timestamp) -> bool {
        let mut unused = images.iter().filter_map(|image| self.unused(image));
        unused.any(|one| now.since(one.last) < SETTLED && !one.awaits_first_use(now))
    }

    /// Whether this is the repository of an app's deploys, and the platform needs none of them.
    fn is_of_removed_app(&self, repository: &str) -> bool {
        Reference::parse(repository).is_deployed()
            && self.wanted.iter().all(|name| Reference::parse(name).repository() != repository)
    }

    /// Absent if the image is needed, or has a tag that is not ours.
    fn unused<'a>(&'a self, image: &'a EngineImage) -> Option<Unused<'a>> {
        // Labels are inherited, so one counts only if a plan named it.
        let label = image.label.iter().filter(|label| self.known.contains_key(*label));
        let own: Vec<&String> = image.tags.iter().chain(label).collect();
        if own.iter().any(|name| self.wanted.contains(*name) || !self.known.contains_key(*name)) {
            return None;
        }
        let latest = |times: &BTreeMap<String, Timestamp>| {
            own.iter().filter_map(|name| times.get(*name).copied()).max()
        };
        let former = self.pushed_ids.get(&image.id);
        let last = latest(&self.known).or_else(|| former.map(|(_, at)| *at))?;
        let all = own.iter().copied().chain(&image.digests).chain(former.map(|(name, _)| name));
        let (pinned, named): (Vec<_>, Vec<_>) =
            all.map(String::as_str).partition(|name| name.starts_with(PINNED_PREFIX));
        let names = if named.is_empty() { pinned } else { named };
        let names = names.into_iter().map(Reference::parse).collect();
        Some(Unused { image, names, last, pushed: latest(&self.pushes) })
    }

    /// Records what Docker has, and forgets names that are neither needed nor here.
    pub fn sync(&mut self, images: &[EngineImage], now: Timestamp) {
        self.pushed_ids.retain(|id, _| images.iter().any(|image| image.id == *id));
        for (image, tag) in images.iter().flat_map(|image| image.tags.iter().map(move |tag| (image, tag))) {
            if self.pushes.contains_key(tag) {
                self.pushed_ids.insert(image.id.clone(), (tag.clone(), now));
            } else if tag.starts_with(PINNED_PREFIX) && !self.known.contains_key(tag) {
                // Its plan came and went during a long build or load.
                self.note(tag.clone(), now);
            }
        }
        let here: BTreeSet<&String> = images.iter().flat_map(EngineImage::names).collect();
        self.known.retain(|name, _| here.contains(name) || self.wanted.contains(name));
        self.pushes.retain(|name, _| self.known.contains_key(name));
    }

    /// The managed images on this host, for the report.
    #[must_use]
    pub fn held(&self, images: &[EngineImage]) -> Vec<HeldImage> {
        let needed = self.needed();
        let ours = |image: &EngineImage| {
            let mut names: Vec<&String> =
                image.names().filter(|name| self.known.contains_key(*name)).collect();
            if names.iter().any(|name| !name.starts_with(PINNED_PREFIX)) {
                names.retain(|name| !name.starts_with(PINNED_PREFIX));
            }
            names
                .into_iter()
                .map(|name| HeldImage {
                    name: name.clone(),
                    id: image.id.clone(),
                    bytes: image.bytes,
                    needed: needed.contains(name),
                })
                .collect::<Vec<_>>()
        };
        let mut held: Vec<HeldImage> = images.iter().flat_map(ours).collect();
        held.sort_by(|a, b| a.name.cmp(&b.name));
        held.truncate(KNOWN_MAX / 5);
        held
    }
}

#[cfg(test)]
#[path = "image_index_tests.rs"]
mod tests;
