//! A coordinator's spans: follows rollouts and operations, tells agents their parent spans, and exports the result.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use muster_core::status::traces::{self, RECENT};
use muster_model::ids::MemberId;
use muster_model::trace::{Span, SpanContext};
use muster_proto::agents::{TraceParent, TraceParents, to_agent};
use muster_runtime::clock::next_tick;
use muster_runtime::otlp;

use crate::shared::Parts;
use crate::shared::outbox::Outbox;
use crate::shared::traces::Parents;

/// The names under which a trace store lists the spans of coordinators and of the CLI.
pub const COORDINATOR: &str = "muster-coordinator";
/// See [`COORDINATOR`].
pub const CLI: &str = "muster";

const PERIOD: Duration = Duration::from_millis(500);
/// Spans in one batch, which keeps it well below the outbox's limit.
const BATCH: usize = 200;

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
