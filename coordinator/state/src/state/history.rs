//! What is recorded about a service's revisions besides their specs. Only in state format 4.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{LogIndex, Revision};
use muster_model::time::Timestamp;
use muster_model::view::RevisionCause;
use serde::{Deserialize, Serialize};

const KEPT: usize = 50;

/// The log entry that created a revision. The apps of one deploy have the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creation {
    pub index: LogIndex,
    /// Its time.
    pub at: Timestamp,
    /// Who requested it.
    pub actor: String,
}

/// The record of one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionRecord {
    /// Absent for a revision of an earlier format.
    pub created: Option<Creation>,
    /// What created it.
    #[serde(flatten)]
    pub cause: RevisionCause,
    /// Its setting `image`.
    pub image: Option<String>,
    /// The commit that the image was built from.
    pub commit: Option<String>,
    /// A member stayed ready for the soak time.
    pub served: bool,
}

/// The newest records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    records: Arc<BTreeMap<Revision, RevisionRecord>>,
    /// When the command of the latest deploy started, even if it changed nothing. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deploy_began: Option<Timestamp>,
    /// The cause and commit of a revision that the entry being applied has created. Absent between entries.
    #[serde(skip)]
    pub(crate) next: Option<(RevisionCause, Option<String>)>,
}

impl History {
    /// Whether nothing is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The record of a revision.
    #[must_use]
    pub fn get(&self, revision: Revision) -> Option<&RevisionRecord> {
        self.records.get(&revision)
    }

    /// The recorded revisions, oldest first.
    pub fn revisions(&self) -> impl Iterator<Item = Revision> {
        self.records.keys().copied()
    }

    /// The revision that this one returned to, if it is a rollback.
    #[must_use]
    pub fn restores(&self, revision: Revision) -> Option<Revision> {
        match self.get(revision)?.cause {
            RevisionCause::Rollback { to } => Some(to),
            RevisionCause::Change | RevisionCause::Deploy => None,
        }
    }

    /// Identifies the deploy that created a revision.
    #[must_use]
    pub fn deploy(&self, revision: Revision) -> Option<LogIndex> {
        Some(
            self.get(revision)
                .filter(|record| record.cause == RevisionCause::Deploy)?
                .created
                .as_ref()?
                .index,
        )
    }

    /// Whether a later rollback returned to an earlier revision.
    #[must_use]
    pub fn is_reverted(&self, revision: Revision) -> bool {
        self.records
            .range(revision.next()..)
            .any(|(_, later)| matches!(later.cause, RevisionCause::Rollback { to } if to < revision))
    }

    /// Adds the newest record. Without a commit, it takes that of an earlier one with the same image.
    pub(crate) fn push(&mut self, revision: Revision, mut record: RevisionRecord) {
        let records = Arc::make_mut(&mut self.records);
        if record.cause != RevisionCause::Deploy {
            record.commit =
                records.values().rfind(|it| it.image == record.image).and_then(|it| it.commit.clone());
        }
        records.insert(revision, record);
        if records.len() > KEPT {
            records.pop_first();
        }
    }

    pub(crate) fn mark_served(&mut self, revision: Revision) {
        Arc::make_mut(&mut self.records).entry(revision).and_modify(|record| record.served = true);
    }
}
