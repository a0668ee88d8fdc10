//! A coordinator's spans: follows rollouts and operations, tells agents their parent spans, and exports the result.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use muster_core::state::State;
use muster_core::status::traces::{self, RECENT, Tracker};
use muster_model::ids::{HostId, MemberId};
use muster_model::trace::{Span, SpanContext};
use muster_proto::agents::{TraceParent, TraceParents, to_agent};
use muster_runtime::clock::next_tick;
use muster_runtime::otlp;

use super::Outbox;
use crate::lifecycle::run::Parts;

/// The names under which a trace store lists the spans of coordinators and of the CLI.
pub const COORDINATOR: &str = "muster-coordinator";
/// See [`COORDINATOR`].
pub const CLI: &str = "muster";

const PERIOD: Duration = Duration::from_millis(500);
/// Spans that wait in each queue; the oldest are dropped.
const QUEUE_MAX: usize = 4096;
/// Spans in one batch, which keeps it well below the outbox's limit.
const BATCH: usize = 200;

type Parents = BTreeMap<MemberId, SpanContext>;

/// The traces in progress; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Traces(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
struct Tables {
    tracker: Tracker,
    /// Spans that every coordinator derives. The leader exports them; a follower keeps the recent ones in case it is elected.
    derived: VecDeque<Span>,
    /// Spans that only this coordinator has, with their program.
    own: VecDeque<(&'static str, Span)>,
    /// What each agent was told last, and in which session.
    sent: BTreeMap<HostId, (u64, Parents)>,
}

impl Traces {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues spans for export.
    pub fn record(&self, program: &'static str, spans: impl IntoIterator<Item = Span>) {
        bounded(&mut self.tables().own, spans.into_iter().map(|span| (program, span)));
    }
}

impl Tables {
    fn follow(&mut self, parts: &Parts) -> Arc<State> {
        let (state, applies) = parts.replica.state_and_applies();
        bounded(&mut self.derived, self.tracker.follow(&state, applies, parts.time.now()));
        state
    }
}

fn bounded<T>(queue: &mut VecDeque<T>, more: impl IntoIterator<Item = T>) {
    queue.extend(more);
    queue.drain(..queue.len().saturating_sub(QUEUE_MAX));
}

/// Sends each agent its members' parent spans if they have changed. The leader calls this before it sends plans.
pub fn tell_agents(parts: &Parts) {
    let mut tables = parts.traces.tables();
    let state = tables.follow(parts);
    let mut parents = tables.tracker.parents(&state);
    if !traces::is_wanted(&state) && tables.sent.is_empty() {
        return;
    }
    let before = std::mem::take(&mut tables.sent);
    for (host, session) in parts.sessions.views() {
        let now = (session.number, parents.remove(&host).unwrap_or_default());
        // A new session is told even an empty list, because its agent may still have that of the previous leader.
        if before.get(&host) == Some(&now) || parts.sessions.send(&host, message(&now.1)) {
            tables.sent.extend(traces::is_wanted(&state).then_some((host, now)));
        }
    }
}

fn message(parents: &Parents) -> to_agent::Message {
    let parent = |(member, context): (&MemberId, &SpanContext)| TraceParent {
        member: member.0,
        trace_id: Bytes::copy_from_slice(&context.trace),
        span_id: Bytes::copy_from_slice(&context.span),
    };
    to_agent::Message::Traces(TraceParents { parents: parents.iter().map(parent).collect() })
}

/// Hands finished spans to the outbox, until the future is dropped.
///
/// # Errors
/// Never.
pub async fn run(parts: Parts, outbox: Outbox) -> Result<(), Infallible> {
    loop {
        next_tick(PERIOD).await;
        export(&parts, &outbox);
    }
}

fn export(parts: &Parts, outbox: &Outbox) {
    let mut programs: BTreeMap<&str, Vec<Span>> = BTreeMap::new();
    let leads = parts.consensus.watch_leadership().borrow().am_leader;
    let state = {
        let mut tables = parts.traces.tables();
        let (state, now) = (tables.follow(parts), parts.time.now());
        tables.derived.retain(|span| now.since(span.end) <= RECENT);
        if leads {
            programs.insert(COORDINATOR, std::mem::take(&mut tables.derived).into());
        }
        for (program, span) in std::mem::take(&mut tables.own) {
            programs.entry(program).or_default().push(span);
        }
        state
    };
    let Some(platform) = &state.platform else { return };
    for (program, spans) in programs {
        for batch in spans.chunks(BATCH) {
            outbox.push(otlp::encode(program, &[("platform", platform.name.as_str())], batch));
        }
    }
}
