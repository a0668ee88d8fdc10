//! A service's image pins: the content that each of its image names stands for, by revision.

use std::collections::BTreeMap;

use muster_model::ids::{Name, Revision};
use muster_model::image::pin::Content;
use serde::{Deserialize, Serialize};

use super::{PREVIOUS_KEPT, Served};

/// Rows per name, and names per service: enough for every revision that a rollback can reach.
const KEPT: usize = PREVIOUS_KEPT + 2;

/// The content of a name from one revision until the next row's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinRow {
    /// The first revision. A name's first row also covers all revisions before.
    pub from: Revision,
    pub content: Content,
    /// It replaced other content under the same name, so it is part of the container hash. A name's first pin is not:
    /// recording what runs must restart nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces: bool,
    /// By architecture: the fingerprint of what a digest was pulled as, against which copies are verified. Since format 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fingerprints: BTreeMap<String, String>,
}

impl PinRow {
    /// A row without fingerprints.
    #[must_use]
    pub const fn new(from: Revision, content: Content, replaces: bool) -> Self {
        Self { from, content, replaces, fingerprints: BTreeMap::new() }
    }
}

/// What the members of a service got when they pulled a digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PulledImage {
    pub service: Name,
    /// The pinned digest.
    pub digest: String,
    /// The architecture of their hosts.
    pub architecture: String,
    /// The content.
    pub fingerprint: String,
}

/// Rows by image name, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pins(BTreeMap<String, Vec<PinRow>>);

fn position(rows: &[PinRow], revision: Revision) -> usize {
    rows.iter().rposition(|row| row.from <= revision).unwrap_or(0)
}

impl Pins {
    /// Whether nothing is pinned.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What `image` stands for in a revision.
    #[must_use]
    pub fn get(&self, image: &str, revision: Revision) -> Option<&Content> {
        let rows = self.0.get(image)?;
        rows.get(position(rows, revision)).map(|row| &row.content)
    }

    /// Whether this was the first content of a name, whose containers have no content in their hash.
    #[must_use]
    pub fn was_first(&self, image: &str, content: &Content) -> bool {
        self.0
            .get(image)
            .into_iter()
            .flatten()
            .rfind(|row| row.content == *content)
            .is_some_and(|row| !row.replaces)
    }

    /// The fingerprint that a digest was pulled as.
    #[must_use]
    pub fn fingerprint(&self, digest: &str, architecture: &str) -> Option<&str> {
        let mut rows = self.0.values().flatten().filter(|row| row.content.id() == Some(digest));
        rows.find_map(|row| row.fingerprints.get(architecture)).map(String::as_str)
    }

    /// Records that fingerprint, unless one is known.
    pub fn record_fingerprint(&mut self, digest: &str, architecture: &str, fingerprint: &str) {
        let first = self.fingerprint(digest, architecture).unwrap_or(fingerprint).to_owned();
        for row in self.0.values_mut().flatten().filter(|row| row.content.id() == Some(digest)) {
            row.fingerprints.insert(architecture.to_owned(), first.clone());
        }
    }

    /// Every name with its row in a revision.
    pub fn at(&self, revision: Revision) -> impl Iterator<Item = (&str, &PinRow)> {
        let rows = self.0.iter();
        rows.filter_map(move |(image, rows)| Some((image.as_str(), rows.get(position(rows, revision))?)))
    }

    /// The names whose content in a revision is a replacement, each with the content's id.
    #[must_use]
    pub fn replaced(&self, revision: Revision) -> BTreeMap<&str, &str> {
        let rows = self.at(revision).filter(|(_, row)| row.replaces);
        rows.filter_map(|(image, row)| Some((image, row.content.id()?))).collect()
    }

    /// Sets the content of the row that covers a revision, or adds a name's first row.
    pub fn set(&mut self, image: &str, revision: Revision, content: Content, served: Option<&Served>) {
        match self.0.get_mut(image).and_then(|rows| {
            let at = position(rows, revision);
            rows.get_mut(at)
        }) {
            Some(row) => *row = PinRow::new(row.from, content, row.replaces),
            None => self.push(image, PinRow::new(revision, content, false), served),
        }
    }

    /// Adds a row for the newest revision, and drops the oldest one that `served` does not need.
    pub fn push(&mut self, image: &str, row: PinRow, served: Option<&Served>) {
        let rows = self.0.entry(image.to_owned()).or_default();
        rows.push(row);
        if rows.len() > KEPT {
            let is_needed = served.is_some_and(|it| it.image == image && position(rows, it.revision) == 0);
            rows.remove(usize::from(is_needed));
        }
        if self.0.len() > KEPT {
            let others = self
                .0
                .iter()
                .filter(|(name, _)| *name != image && served.is_none_or(|it| it.image != **name));
            let oldest = others.min_by_key(|(_, rows)| rows.last().map(|row| row.from));
            if let Some(name) = oldest.map(|(name, _)| name.clone()) {
                self.0.remove(&name);
            }
        }
    }

    /// Gives the next revision the pins of an earlier one. Returns whether any differs from the newest.
    pub fn restore(&mut self, earlier: Revision, next: Revision, served: Option<&Served>) -> bool {
        let newest = |image: &str| self.0.get(image).and_then(|rows| rows.last());
        let differs = |(image, row): &(&str, &PinRow)| {
            newest(image).is_some_and(|last| (&last.content, last.replaces) != (&row.content, row.replaces))
        };
        let copy = |(image, row): (&str, &PinRow)| (image.to_owned(), PinRow { from: next, ..row.clone() });
        let restored: Vec<(String, PinRow)> = self.at(earlier).filter(differs).map(copy).collect();
        let changed = !restored.is_empty();
        for (image, row) in restored {
            self.push(&image, row, served);
        }
        changed
    }
}
