//! Records what the agent does to members whose change belongs to a trace.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_model::ids::MemberId;
use muster_model::time::Timestamp;
use muster_model::trace::{Span, SpanContext};
use muster_proto::agents::TraceParents;
use muster_runtime::clock::SystemClock;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::decide::host::Outcome;

/// Spans that wait for export; further ones are dropped.
const SPANS_MAX: usize = 512;
/// The leader withdraws a parent when its work ends. This limits its use on a host that has lost the leader.
const PARENTS_LIFE: Duration = Duration::from_secs(3600);

/// The parent spans that the leader has named, and the finished spans.
#[derive(Debug, Default)]
pub struct Recorder {
    tables: Mutex<Tables>,
    /// Notified when a span has ended.
    pub(crate) recorded: Notify,
    /// Notified when Docker is told to start a container.
    pub start_wake: Notify,
}

#[derive(Debug, Default)]
struct Tables {
    parents: BTreeMap<MemberId, SpanContext>,
    told: Option<Instant>,
    spans: Vec<Span>,
    begun: u64,
}

impl Recorder {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the parent spans. Malformed ones are ignored.
    pub fn tell(&self, told: &TraceParents) {
        let parents = told.parents.iter().filter_map(|parent| {
            let (trace, span) = (parent.trace_id[..].try_into().ok()?, parent.span_id[..].try_into().ok()?);
            Some((MemberId(parent.member), SpanContext { trace, span }))
        });
        let mut tables = self.tables();
        (tables.parents, tables.told) = (parents.collect(), Some(Instant::now()));
    }

    pub(super) fn begin(&self, member: MemberId, name: &str) -> Option<Span> {
        let mut tables = self.tables();
        tables.told.filter(|told| told.elapsed() < PARENTS_LIFE)?;
        let (parent, start) = (*tables.parents.get(&member)?, now());
        tables.begun += 1;
        let context = parent.named(&format!("agent/{member}/{}/{}", start.0, tables.begun));
        Some(Span::new(context, name, start).below(parent))
    }

    /// Ends a span, with the code of its failure if it failed.
    pub fn end(&self, span: Option<Span>, error: Option<&str>) {
        let Some(span) = span else { return };
        let spans = &mut self.tables().spans;
        if spans.len() < SPANS_MAX {
            spans.push(span.ended(now(), error));
        }
        self.recorded.notify_one();
    }

    /// Ends the span of a step.
    pub fn end_step(&self, span: Option<Span>, outcome: &Outcome) {
        let error = match outcome {
            Outcome::Done | Outcome::Made(_) | Outcome::Renewed(_) | Outcome::Released(_) => None,
            Outcome::Failed(_) => Some("failed"),
            Outcome::Unknown => Some("unconfirmed"),
            Outcome::Guarded(_) => Some("guard-failed"),
        };
        self.end(span, error);
    }

    pub(crate) fn take(&self) -> Vec<Span> {
        std::mem::take(&mut self.tables().spans)
    }
}

/// Spans are compared with those of other machines, so they use the wall clock.
fn now() -> Timestamp {
    Timestamp(SystemClock::shared().now_ms())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use muster_proto::agents::TraceParent;

    use super::*;

    fn parent(member: u64, length: usize) -> TraceParent {
        TraceParent { member, trace_id: Bytes::from(vec![1; length]), span_id: Bytes::from(vec![2; 8]) }
    }

    #[tokio::test]
    async fn steps_are_recorded_only_while_the_leader_names_their_member() {
        let recorder = Recorder::default();
        let step = |member| recorder.end(recorder.begin(MemberId(member), "start container"), None);
        step(1);
        recorder.tell(&TraceParents { parents: vec![parent(1, 16), parent(2, 15)] });
        [1, 1, 2, 3].into_iter().for_each(step);
        recorder.tell(&TraceParents::default());
        step(1);
        let spans = recorder.take();
        assert_eq!(spans.iter().map(|span| span.parent).collect::<Vec<_>>(), [Some([2; 8]); 2]);
        assert_ne!(spans[0].context, spans[1].context);

        recorder.tell(&TraceParents { parents: vec![parent(1, 16)] });
        (0..SPANS_MAX + 10).for_each(|_| step(1));
        assert_eq!(recorder.take().len(), SPANS_MAX);
    }
}
