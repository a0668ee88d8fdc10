//! The spans that a coordinator has not exported yet. Not replicated.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use muster_core::state::State;
use muster_core::status::traces::Tracker;
use muster_model::ids::{HostId, MemberId};
use muster_model::trace::{Span, SpanContext};

use super::Parts;

/// Spans that wait in each queue; the oldest are dropped.
const QUEUE_MAX: usize = 4096;

/// The parent span of each member of a host.
pub type Parents = BTreeMap<MemberId, SpanContext>;

/// The traces in progress; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Traces(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub tracker: Tracker,
    /// Spans that every coordinator derives. The leader exports them; a follower keeps the recent ones in case it is elected.
    pub derived: VecDeque<Span>,
    /// Spans that only this coordinator has, with their program.
    pub own: VecDeque<(&'static str, Span)>,
    /// What each agent was told last, and in which session.
    pub sent: BTreeMap<HostId, (u64, Parents)>,
}

impl Traces {
    pub(crate) fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues spans for export.
    pub fn record(&self, program: &'static str, spans: impl IntoIterator<Item = Span>) {
        bounded(&mut self.tables().own, spans.into_iter().map(|span| (program, span)));
    }
}

impl Tables {
    /// Derives the spans of the entries applied since the last call, and returns the state after them.
    pub fn follow(&mut self, parts: &Parts) -> Arc<State> {
        let (state, applies) = parts.replica.state_and_applies();
        bounded(&mut self.derived, self.tracker.follow(&state, applies, parts.time.now()));
        state
    }
}

fn bounded<T>(queue: &mut VecDeque<T>, more: impl IntoIterator<Item = T>) {
    queue.extend(more);
    queue.drain(..queue.len().saturating_sub(QUEUE_MAX));
}
