//! Derives the spans of rollouts and operations from the replicated state.
//!
//! Every coordinator runs a [`Tracker`] in memory, and all ids follow from the platform's id and a log index or an
//! operation's number. A new leader therefore continues the same traces, and nothing is stored.

#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;

use muster_model::ids::{HostId, LogIndex, MemberId, Name, OperationId};
use muster_model::time::{Millis, Timestamp};
use muster_model::trace::{Span, SpanContext};

use self::work::Work;
use crate::apply::PLATFORM;
use crate::model::roles;
use crate::state::State;
use crate::state::command::{Command, CommandKind};

/// A span that ended longer ago was exported by an earlier leader, or comes from a replay of the log.
pub const RECENT: Millis = Millis::seconds(10);

/// Whether the platform has a trace store.
#[must_use]
pub fn is_wanted(state: &State) -> bool {
    state.spec().is_some_and(|spec| roles::holder(spec, roles::TRACES).is_some())
}

/// The root of the trace of the apply at this index; absent without a trace store.
#[must_use]
pub fn of_apply(state: &State, index: LogIndex) -> Option<SpanContext> {
    root(state, &format!("apply/{index}"))
}

/// The span of an apply's commit, which is the parent of its rollouts.
#[must_use]
pub fn commit(apply: SpanContext) -> SpanContext {
    apply.named("commit")
}

fn root(state: &State, name: &str) -> Option<SpanContext> {
    let platform = state.platform.as_ref().filter(|_| is_wanted(state))?;
    Some(SpanContext::root(&format!("{}/{}/{name}", platform.id, platform.incarnation)))
}

/// A log entry that changed the spec.
#[derive(Debug, Clone)]
pub struct Applied {
    index: LogIndex,
    at: Timestamp,
    /// It comes from `muster apply`, and not from a command that changes one setting.
    from_file: bool,
    services: Vec<Name>,
}

impl Applied {
    /// Describes the command that has just led to `state`; absent for other commands, and without a trace store.
    #[must_use]
    pub fn of(command: &Command, state: &State) -> Option<Self> {
        let (CommandKind::ApplySpec { yaml, .. } | CommandKind::ApplyPinnedSpec { yaml, .. }) = &command.what
        else {
            return None;
        };
        let changed = state.services.iter().filter(|(_, row)| row.version == state.index);
        is_wanted(state).then(|| Self {
            index: state.index,
            at: state.at,
            from_file: !yaml.is_empty(),
            services: changed.map(|(name, _)| name.clone()).collect(),
        })
    }
}

/// The rollouts and operations that are in progress.
#[derive(Debug, Default)]
pub struct Tracker {
    /// Oldest first.
    works: Vec<Work>,
    /// The newest operation that has been seen.
    last_operation: OperationId,
}

impl Tracker {
    /// Takes in a newer state and the applies that led to it; returns the spans that have ended.
    pub fn follow(&mut self, state: &State, applies: Vec<Applied>, now: Timestamp) -> Vec<Span> {
        let mut ended = Vec::new();
        if !is_wanted(state) {
            self.works.clear();
            return ended;
        }
        for applied in applies {
            self.begin_rollouts(state, &applied, now, &mut ended);
        }
        self.begin_operations(state);
        let newest: BTreeMap<Name, usize> =
            self.works.iter().enumerate().map(|(at, work)| (work.service.clone(), at)).collect();
        let mut positions = 0..;
        self.works.retain_mut(|work| {
            if positions.next() == newest.get(&work.service).copied() {
                work.begin_members(state);
            }
            !work.follow(state, now, &mut ended)
        });
        ended.retain(|span| now.since(span.end) <= RECENT);
        ended
    }

    fn begin_rollouts(&mut self, state: &State, applied: &Applied, now: Timestamp, ended: &mut Vec<Span>) {
        let Some(trace) = of_apply(state, applied.index) else { return };
        for service in &applied.services {
            for mut older in self.works.extract_if(.., |work| work.is_rollout_of(service)) {
                older.supersede(applied.at, ended);
            }
            let age = now.since(applied.at);
            let is_past = age > work::STALLED || age > RECENT && work::is_settled(state, service);
            if !is_past {
                let parent = applied.from_file.then(|| commit(trace));
                self.works.push(Work::rollout(state, service, trace, parent, applied.at));
            }
        }
    }

    /// Automatic operations belong to a rollout, or to no trace.
    fn begin_operations(&mut self, state: &State) {
        for (id, operation) in state.operations.range(self.last_operation.next()..) {
            if operation.actor != PLATFORM
                && let Some(trace) = root(state, &format!("operation/{id}"))
            {
                self.works.push(Work::operation(state, *id, operation, trace));
            }
        }
        self.last_operation =
            state.operations.keys().next_back().copied().unwrap_or_default().max(self.last_operation);
    }

    /// By host, the spans below which agents record what they do to each member.
    #[must_use]
    pub fn parents(&self, state: &State) -> BTreeMap<HostId, BTreeMap<MemberId, SpanContext>> {
        let mut parents: BTreeMap<HostId, BTreeMap<MemberId, SpanContext>> = BTreeMap::new();
        for work in &self.works {
            for (id, member) in work::members(state, &work.service) {
                parents.entry(member.host.clone()).or_default().insert(id, work.parent_of(id));
            }
        }
        parents
    }
}
