//! A service's row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{HostId, LogIndex, Name, OperationId, Revision};
use muster_model::spec::ServiceSpec;
use serde::{Deserialize, Serialize};

use super::{Entry, Fence, FenceTimes, History, JobState, Pins, Primaries};

/// Earlier specs kept for a rollback.
pub const PREVIOUS_KEPT: usize = 10;

/// The maximum number of records of one service.
pub const RECORDS_MAX: usize = 64;
pub const RECORD_LEN_MAX: usize = 1024;

/// The record key of the image that last served, for kinds that restrict version changes. An image that rules out a
/// downgrade is recorded as soon as its first member serves.
pub const SERVED_IMAGE: &str = "served-image";

/// Record of a service: its [`Served`] revision and image, separated by a space. Only in state format 4.
pub const SERVED_REVISION: &str = "served-revision";

/// The last revision that served. Its spec and its image pin are kept however many revisions follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    pub revision: Revision,
    /// The name of its image.
    pub image: String,
}

/// Start order of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChildOrder {
    /// The owner waits for it.
    BeforeOwner,
    /// It waits for the owner.
    AfterOwner,
}

/// The link from a child service to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceParent {
    /// Its name.
    pub owner: Name,
    /// The child's role in the owner.
    pub role: Name,
    /// Whether the child starts before or after the owner.
    pub order: ChildOrder,
}

/// The options of a service's removal in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// Data may be deleted; otherwise it is quarantined on its hosts.
    pub destroy: bool,
}

/// One service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Service {
    pub spec: Arc<ServiceSpec>,
    /// Revision of that spec.
    pub revision: Revision,
    /// Earlier revisions: the last [`PREVIOUS_KEPT`] and the [`Served`] one.
    pub previous: BTreeMap<Revision, Arc<ServiceSpec>>,
    /// Who created its revisions, and which of them served. Empty for a child service.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// Set for a child service.
    pub parent: Option<ServiceParent>,
    /// The drill that this temporary service belongs to. Such a service is hidden, and not in the spec.
    pub internal: Option<OperationId>,
    /// Whether the cluster has been bootstrapped. Bootstrap happens only once, so this is never undone while the service
    /// exists.
    pub formed: bool,
    /// The revision whose update was cancelled, and does not restart automatically.
    pub held: Option<Revision>,
    /// The revision that restored an earlier spec. It is rolled out as a rollback, and never rolled back itself.
    pub rolled_back: Option<Revision>,
    /// Set while it is being removed.
    pub removing: Option<Removal>,
    /// Persistent facts that its kind recorded, such as a cluster UUID, a deployment ID or an epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub records: BTreeMap<String, String>,
    /// The content that its image names stand for.
    #[serde(default, skip_serializing_if = "Pins::is_empty")]
    pub pins: Pins,
    /// An operator stopped it; nothing of it runs until an operator starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The latest revisions that met their prerequisites; only those that have any.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub cleared: BTreeSet<Revision>,
    /// Its runs, if it is a job.
    #[serde(default, skip_serializing_if = "JobState::is_empty")]
    pub job: JobState,
    /// The changes of its primaries, if it is a database.
    #[serde(default, skip_serializing_if = "Primaries::is_empty")]
    pub primaries: Primaries,
    /// Its fences, by the lost host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fences: BTreeMap<HostId, Fence>,
    /// The course of the latest one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fence: Option<FenceTimes>,
    /// Its entry point, if it is a gateway.
    #[serde(default, skip_serializing_if = "Entry::is_empty")]
    pub entry: Arc<Entry>,
    /// The index of the last entry that changed an input to decisions about it.
    pub version: LogIndex,
}

/// The record key of the revision at which a slot had the restart that its engine required.
#[must_use]
pub fn restarted_key(slot: u32) -> String {
    format!("restarted-{slot}")
}

impl Service {
    /// Whether an operator stopped the update to its present revision.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.held == Some(self.revision)
    }

    /// Whether this record is within the limits.
    #[must_use]
    pub fn can_record(&self, key: &str, value: &str) -> bool {
        let has_room = self.records.len() < RECORDS_MAX || self.records.contains_key(key);
        has_room && key.len() <= RECORD_LEN_MAX && value.len() <= RECORD_LEN_MAX
    }

    /// The last revision that was recorded as serving.
    #[must_use]
    pub fn served(&self) -> Option<Served> {
        let (revision, image) = self.records.get(SERVED_REVISION)?.split_once(' ')?;
        Some(Served { revision: Revision(revision.parse().ok()?), image: image.to_owned() })
    }

    /// Records that a revision met its prerequisites, for as long as a rollback can reach it.
    pub fn clear(&mut self, revision: Revision) {
        self.cleared.insert(revision);
        if self.cleared.len() > PREVIOUS_KEPT + 1 {
            self.cleared.pop_first();
        }
    }

    /// The pinned content of a revision's `image`.
    #[must_use]
    pub fn content_at(&self, revision: Revision) -> Option<&muster_model::image::pin::Content> {
        self.pins.get(self.spec_at(revision)?.image()?, revision)
    }

    /// The spec of a revision, present or kept.
    #[must_use]
    pub fn spec_at(&self, revision: Revision) -> Option<&Arc<ServiceSpec>> {
        if revision == self.revision { Some(&self.spec) } else { self.previous.get(&revision) }
    }
}
