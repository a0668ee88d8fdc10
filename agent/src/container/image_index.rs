//! Tracks the images that Muster manages and since when each is unused, and selects those to remove. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use muster_model::image::HeldImage;
use muster_model::image::pin::PINNED_PREFIX;
use muster_model::plan::{HostPlan, TaskKind};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::state_dir::{self, PRIVATE, StateError};
use serde::{Deserialize, Serialize};

use crate::container::image_names::listed;
use crate::container::runtime::images::EngineImage;

const FORMAT: u32 = 1;
/// Names that are remembered; images beyond them are not ours to remove.
const KNOWN_MAX: usize = 1_000;

/// What a slot runs, and ran before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Slotted {
    now: String,
    before: Option<String>,
}

/// The book.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageIndex {
    format: u32,
    slots: BTreeMap<String, Slotted>,
    /// By name: when it was needed last.
    known: BTreeMap<String, Timestamp>,
    /// By name: when an operator last pushed or built it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pushes: BTreeMap<String, Timestamp>,
}

/// An image that may go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idle {
    /// What to take away: its tags, or its id where it has none.
    pub names: Vec<String>,
    /// Its digest references, which can keep it after its tags are gone.
    pub digests: Vec<String>,
    /// Size in bytes.
    pub bytes: u64,
}

impl ImageIndex {
    fn path(state: &Path) -> PathBuf {
        state.join("images.json")
    }

    /// Reads it. One that is damaged or of a later version is begun anew: then nothing is ours until it is seen again.
    #[must_use]
    pub fn load(state: &Path) -> Self {
        let text = state_dir::read_text(&Self::path(state)).unwrap_or_default();
        let read: Option<Self> = serde_json::from_str(&text).ok();
        let fresh = || Self { format: FORMAT, ..Self::default() };
        read.filter(|book| book.format == FORMAT).unwrap_or_else(fresh)
    }

    /// Writes it.
    ///
    /// # Errors
    /// The disk does not take it.
    pub fn store(&self, state: &Path) -> Result<(), StateError> {
        let path = Self::path(state);
        let text = serde_json::to_vec(self).map_err(|error| StateError::invalid(&path, error))?;
        state_dir::write_atomic(&path, &text, PRIVATE)
    }

    /// Whether it must be written: how long ago something was needed counts only once it is no longer.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> bool {
        self.slots != before.slots || !self.known.keys().eq(before.known.keys())
    }

    /// Takes in what the plan needs now.
    pub fn see(&mut self, plan: &HostPlan, now: Timestamp) {
        let names = plan.members.iter().map(|m| (m.slot.to_string(), listed(&m.rendered.image)));
        let pinned = plan
            .members
            .iter()
            .filter_map(|m| Some((format!("{} pin", m.slot), m.images.current.as_ref()?.local_tag()?)));
        let wanted: BTreeMap<String, String> = names.chain(pinned).collect();
        self.slots.retain(|slot, _| wanted.contains_key(slot));
        for (slot, image) in wanted {
            let entry = self.slots.entry(slot);
            let slotted = entry.or_insert_with(|| Slotted { now: image.clone(), before: None });
            if slotted.now != image {
                slotted.before = Some(std::mem::replace(&mut slotted.now, image));
            }
        }
        let mut needed: Vec<String> = self.needed().into_iter().cloned().collect();
        needed.extend(plan.members.iter().filter_map(|member| member.images.next.as_ref()?.local_tag()));
        for task in &plan.tasks {
            if let TaskKind::OneShot { image: Some(image), .. } = &task.what {
                needed.push(listed(image));
            }
        }
        for name in needed {
            self.note(name, now);
        }
    }

    /// An image was pushed here.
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

    /// The platform needs these, if not here: a member may come. Which of them are ours does not change by it.
    pub fn needed_elsewhere(&mut self, names: &[String], now: Timestamp) {
        for name in names {
            if let Some(last) = self.known.get_mut(&listed(name)) {
                *last = now;
            }
        }
    }

    fn note(&mut self, name: String, now: Timestamp) {
        if self.known.len() < KNOWN_MAX || self.known.contains_key(&name) {
            self.known.insert(name, now);
        }
    }

    /// What a slot here runs, or ran before.
    fn needed(&self) -> BTreeSet<&String> {
        self.slots.values().flat_map(|slotted| std::iter::once(&slotted.now).chain(&slotted.before)).collect()
    }

    /// Images of ours that no slot here needs, and has not for `grace`, and that nothing is made of. An image that has a
    /// name besides which is not ours is somebody else's too.
    #[must_use]
    pub fn idle(
        &self,
        images: &[EngineImage],
        in_use: &BTreeSet<String>,
        grace: Millis,
        now: Timestamp,
    ) -> Vec<Idle> {
        let needed = self.needed();
        let may_go = |name: &String| {
            !needed.contains(name) && self.known.get(name).is_some_and(|last| now.since(*last) >= grace)
        };
        // Whoever builds on an image of ours takes its label over: beside tags it says nothing unless a plan meant it.
        let label_goes = |image: &EngineImage| match &image.label {
            Some(label) if self.known.contains_key(label) => may_go(label),
            _ => !image.tags.is_empty(),
        };
        let goes = |image: &&EngineImage| {
            label_goes(image) && image.tags.iter().all(may_go) && !in_use.contains(&image.id)
        };
        let idle = |image: &EngineImage| Idle {
            names: if image.tags.is_empty() { vec![image.id.clone()] } else { image.tags.clone() },
            digests: image.digests.clone(),
            bytes: image.bytes,
        };
        images.iter().filter(goes).map(idle).collect()
    }

    /// Forgets names that are neither needed nor here.
    pub fn forget_gone(&mut self, images: &[EngineImage]) {
        let here: BTreeSet<&String> = images.iter().flat_map(EngineImage::names).collect();
        let needed: BTreeSet<String> = self.needed().into_iter().cloned().collect();
        self.known.retain(|name, _| here.contains(name) || needed.contains(name));
        self.pushes.retain(|name, _| self.known.contains_key(name));
    }

    /// Images of ours that are here, for the report.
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
