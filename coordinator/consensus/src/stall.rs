//! Detects a leader that has a quorum and still cannot commit. Its reads succeed, but the state no longer changes.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Entries that wait for this long are stalled. A slow disk alone delays them less.
const STALLED_AFTER: Duration = Duration::from_secs(8);

/// Why the leader commits nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stall {
    /// The leader rejects entries, because its own disk is full.
    pub disk_full: bool,
    /// How long the entries in its log have waited for a commit.
    pub waited: Duration,
}

impl Stall {
    pub(crate) fn of(disk_full: bool, waited: Duration) -> Option<Self> {
        (disk_full || waited >= STALLED_AFTER).then_some(Self { disk_full, waited })
    }
}

/// A term and an applied index, and since when entries after that index have waited.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<Option<((u64, u64), Instant)>>);

impl Backlog {
    /// How long the log has had unapplied entries without applying one, as far as the calls have shown.
    pub fn waited(&self, term: u64, applied: u64, last_log: u64) -> Duration {
        let mut mark = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        mark.take_if(|(position, _)| last_log <= applied || *position != (term, applied));
        mark.get_or_insert_with(|| ((term, applied), Instant::now())).1.elapsed()
    }
}
