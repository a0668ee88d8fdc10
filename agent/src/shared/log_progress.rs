//! What each store has received, and the unsent last lines of containers that were removed.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_model::ids::{MemberId, Slot};
use muster_runtime::state_dir::{read_text, write_atomic};

use crate::container::runtime::LogEntry;
use crate::shared::log_cursor::Position;

/// In the agent's state directory. Without it, lines are only sent again.
pub const FILE: &str = "log-positions.json";
/// Bytes of all removed containers; the oldest are dropped first.
const REMOVED_MAX: usize = 1 << 20;

/// By the store's member number and the container's id.
pub type Positions = BTreeMap<u64, BTreeMap<String, Position>>;

/// A container whose log is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub container: String,
    pub slot: Slot,
    pub member: MemberId,
}

/// The end of a removed container's log.
#[derive(Debug)]
pub struct Removed {
    pub source: Source,
    pub entries: VecDeque<LogEntry>,
}

pub const fn size_of_entry(entry: &LogEntry) -> usize {
    entry.data.len() + 64
}

/// Shared by the shipper and the step that removes containers. Empty while the platform has no log store.
#[derive(Debug, Default)]
pub struct LogProgress(Mutex<Progress>);

impl LogProgress {
    /// Never held across an await.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Progress> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Has an entry for each store.
    pub positions: Positions,
    pub removed: VecDeque<Arc<Removed>>,
    /// Lines of removed containers that did not fit, since they were last counted.
    pub dropped: u64,
}

impl Progress {
    pub fn position(&self, store: MemberId, container: &str) -> Position {
        self.positions.get(&store.0).and_then(|all| all.get(container)).copied().unwrap_or_default()
    }

    /// Whether every store has the entry.
    pub fn is_sent(&self, container: &str, entry: &LogEntry) -> bool {
        self.positions.values().all(|all| all.get(container).is_some_and(|position| position.covers(entry)))
    }

    pub fn add_removed(&mut self, removed: Removed) {
        // The removal may be attempted more than once.
        self.removed.retain(|other| other.source != removed.source);
        self.removed.push_back(Arc::new(removed));
        while self.removed.iter().flat_map(|one| &one.entries).map(size_of_entry).sum::<usize>() > REMOVED_MAX
        {
            self.dropped += self.removed.pop_front().map_or(0, |oldest| oldest.entries.len() as u64);
        }
    }

    /// Forgets the containers that no longer exist and have been sent.
    pub fn prune(&mut self, exists: impl Fn(&str) -> bool) {
        let mut removed = std::mem::take(&mut self.removed);
        removed.retain(|one| !one.entries.iter().all(|entry| self.is_sent(&one.source.container, entry)));
        for all in self.positions.values_mut() {
            all.retain(|id, _| exists(id) || removed.iter().any(|one| one.source.container == *id));
        }
        self.removed = removed;
    }
}

/// The stored positions; none if the file is missing or damaged.
pub fn load(path: &Path) -> Positions {
    let text = match read_text(path) {
        Err(error) if error.is_not_found() => return Positions::new(),
        read => read.map_err(|error| error.to_string()),
    };
    let parsed = text.and_then(|text| serde_json::from_str(&text).map_err(|error| error.to_string()));
    parsed.unwrap_or_else(|error| {
        tracing::warn!(error, "cannot read the log positions; the members' logs are sent again");
        Positions::new()
    })
}

/// Returns whether they were written. A full disk is reported elsewhere.
pub fn save(path: &Path, positions: &Positions) -> bool {
    let json = serde_json::to_vec(positions).expect("plain data always has a JSON form");
    let written = write_atomic(path, &json, 0o600);
    written.inspect_err(|error| tracing::debug!(%error, "cannot write the log positions")).is_ok()
}
