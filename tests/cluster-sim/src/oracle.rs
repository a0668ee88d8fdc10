//! Invariants checked at every step: all nodes have the same state at each log index, the applied index never decreases, and
//! no vote that elected a leader is lost. Two leaders in one term are legal, because votes are also ordered by node ID.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use muster_coordinator::shared::Parts;
use muster_core::state::format::encode_state;

/// The observations so far.
#[derive(Debug, Default)]
pub struct Oracle {
    /// The (term, coordinator) of every leader.
    leaders: BTreeSet<(u64, usize)>,
    /// The state's digest at each log index, and the first coordinator that reached it.
    states: BTreeMap<u64, (u64, usize)>,
    /// Each coordinator's last observed leader, term and applied index.
    seen: BTreeMap<usize, (Option<u64>, u64, u64)>,
}

fn digest(parts: &Parts) -> (u64, u64) {
    let state = parts.replica.state();
    let mut hasher = DefaultHasher::new();
    encode_state(&state).hash(&mut hasher);
    (state.index.0, hasher.finish())
}

impl Oracle {
    /// Checks a running coordinator. Returns a trace line if anything changed.
    ///
    /// # Errors
    /// An invariant is violated.
    pub fn observe(&mut self, who: usize, parts: &Parts) -> Result<Option<String>, String> {
        let leadership = *parts.consensus.watch_leadership().borrow();
        let applied = *parts.consensus.watch_applied().borrow();
        let now = (leadership.leader, leadership.term, applied);
        let before = self.seen.insert(who, now);
        if before == Some(now) {
            return Ok(None);
        }
        if before.is_some_and(|(.., before)| before > applied) {
            return Err(format!("{who} regressed from entry {before:?} to {applied}"));
        }
        if leadership.am_leader {
            self.leaders.insert((leadership.term, who));
        }
        let (index, digest) = digest(parts);
        let (first, whose) = *self.states.entry(index).or_insert((digest, who));
        if first != digest {
            return Err(format!("{whose} and {who} have different states after entry {index}"));
        }
        let (leader, term) = (leadership.leader.unwrap_or_default(), leadership.term);
        Ok(Some(format!("{who}: leader {leader}, term {term}, entry {applied}")))
    }

    /// Checks that a majority remembers the latest leader's term, in which it must have voted. Skipped unless all nodes run.
    ///
    /// # Errors
    /// A vote was lost.
    pub fn votes(&self, group: usize) -> Result<(), String> {
        let newest = self.leaders.last().map_or(0, |(term, _)| *term);
        let terms: Vec<u64> = self.seen.values().map(|(_, term, _)| *term).collect();
        // A node that has just started has not loaded its term yet.
        if terms.len() < group || terms.contains(&0) {
            return Ok(());
        }
        if terms.iter().filter(|term| **term >= newest).count() <= group / 2 {
            return Err(format!(
                "there was a leader in term {newest}, but the coordinators are in terms {terms:?}: votes \
                 were forgotten"
            ));
        }
        Ok(())
    }

    /// Records that a coordinator has stopped. It may restart at a lower applied index.
    pub fn stopped(&mut self, who: usize) {
        self.seen.remove(&who);
    }

    /// How many leaders there were.
    #[must_use]
    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// The highest index that any node has applied.
    #[must_use]
    pub fn furthest(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(index, _)| *index)
    }
}
