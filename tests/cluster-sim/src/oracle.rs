//! What must hold at every moment, seen from outside: one state at each place of the log, nothing that was applied is
//! taken back, and no vote that made a leader is forgotten. Two leaders in one term are no mistake: votes order them by
//! their numbers, too.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use muster_coordinator::lifecycle::run::Parts;
use muster_core::state::format::encode_state;

/// What was seen so far.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Who led, in which term.
    leaders: BTreeSet<(u64, usize)>,
    /// Digest of the state at a place of the log, and who had it first.
    states: BTreeMap<u64, (u64, usize)>,
    /// Leader, term and place of each coordinator when it was last looked at.
    seen: BTreeMap<usize, (Option<u64>, u64, u64)>,
}

fn digest(parts: &Parts) -> (u64, u64) {
    let state = parts.replica.state();
    let mut hasher = DefaultHasher::new();
    encode_state(&state).hash(&mut hasher);
    (state.index.0, hasher.finish())
}

impl Oracle {
    /// Looks at a coordinator that runs; what changed there, if anything did.
    ///
    /// # Errors
    /// What must never happen.
    pub fn look(&mut self, who: usize, parts: &Parts) -> Result<Option<String>, String> {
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

    /// To be asked while all of a group run: a majority remembers the term of the newest leader, for it voted in it.
    ///
    /// # Errors
    /// It does not.
    pub fn votes(&self, group: usize) -> Result<(), String> {
        let newest = self.leaders.last().map_or(0, |(term, _)| *term);
        let terms: Vec<u64> = self.seen.values().map(|(_, term, _)| *term).collect();
        // One that has just begun has not read its own yet.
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

    /// A coordinator stopped: it may begin further back.
    pub fn stopped(&mut self, who: usize) {
        self.seen.remove(&who);
    }

    /// How many leaders there were.
    #[must_use]
    pub fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// The furthest place of the log that anybody had applied.
    #[must_use]
    pub fn furthest(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(index, _)| *index)
    }
}
