//! One rollout or operation: its span, a span for each member that it starts, and when they end.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name, OperationId};
use muster_model::time::{Millis, Timestamp};
use muster_model::trace::{Span, SpanContext};

use crate::facts::{jobs, service_facts};
use crate::state::{Member, Operation, Outcome, Phase, Service, State};

/// A rollout ends with an error when it has been unfinished for this long without a running operation.
pub const STALLED: Millis = Millis::seconds(15 * 60);

#[derive(Debug)]
pub struct Work {
    /// The top-level service.
    pub service: Name,
    span: Span,
    /// Absent for a rollout.
    operation: Option<OperationId>,
    /// `None` once the member's span has ended.
    members: BTreeMap<MemberId, Option<Span>>,
}

impl Work {
    pub fn rollout(
        state: &State,
        service: &Name,
        trace: SpanContext,
        parent: Option<SpanContext>,
        at: Timestamp,
    ) -> Self {
        let name = format!("rollout {service}");
        let mut span = Span::new(trace.named(&name), name, at).with("service", service);
        span.parent = parent.map(|parent| parent.span);
        if let Some(row) = state.services.get(service) {
            span = span.with("kind", &row.spec.kind).with("revision", row.revision);
        }
        Self { service: service.clone(), span, operation: None, members: BTreeMap::new() }
    }

    pub fn operation(state: &State, id: OperationId, operation: &Operation, trace: SpanContext) -> Self {
        let name = format!("{} {}", operation.kind.name(), operation.service);
        let span = Span::new(trace, name, operation.started).with("service", &operation.service);
        Self {
            service: state.root(&operation.service).clone(),
            span: span.with("operation", id),
            operation: Some(id),
            members: BTreeMap::new(),
        }
    }

    pub fn is_rollout_of(&self, service: &Name) -> bool {
        self.operation.is_none() && self.service == *service
    }

    /// The span to which an agent's steps for this member belong.
    pub fn parent_of(&self, member: MemberId) -> SpanContext {
        self.members.get(&member).and_then(Option::as_ref).unwrap_or(&self.span).context
    }

    /// Opens a span for each member that is to run and is not ready.
    pub fn begin_members(&mut self, state: &State) {
        let parent = self.span.context;
        for (id, member) in members(state, &self.service).filter(|(_, member)| is_starting(state, member)) {
            self.members.entry(id).or_insert_with(|| {
                let context = parent.named(&format!("{}/{id}", self.span.name));
                let span = Span::new(context, format!("member {}", member.slot), state.at).below(parent);
                let span = span.with("service", &member.slot.service).with("slot", &member.slot);
                Some(span.with("host", state.host_name(&member.host)))
            });
        }
    }

    /// Adds the spans that have ended; true once all have.
    pub fn follow(&mut self, state: &State, now: Timestamp, ended: &mut Vec<Span>) -> bool {
        for (id, open) in &mut self.members {
            if state.members.get(id).is_none_or(|member| !is_starting(state, member)) {
                ended.extend(open.take().map(|span| span.ended(state.at, None)));
            }
        }
        let end = match self.operation.map(|id| state.operations.get(&id)) {
            Some(Some(operation)) => operation.outcome.map(|(at, outcome)| (at, failure(outcome))),
            Some(None) => Some((state.at, None)),
            None => self.end_of_rollout(state, now),
        };
        end.is_some_and(|(at, error)| {
            self.end(at, error, ended);
            true
        })
    }

    /// Ends it because a later apply has changed the service again.
    pub fn supersede(&mut self, at: Timestamp, ended: &mut Vec<Span>) {
        self.span.attributes.push(("superseded", "true".to_owned()));
        self.end(at, None, ended);
    }

    fn end(&mut self, at: Timestamp, error: Option<&str>, ended: &mut Vec<Span>) {
        let open = self.members.values_mut().filter_map(Option::take);
        ended.extend(open.map(|span| span.ended(at, error.and(Some("not-ready")))));
        ended.push(self.span.clone().ended(at, error));
    }

    fn end_of_rollout(&self, state: &State, now: Timestamp) -> Option<(Timestamp, Option<&'static str>)> {
        let is_update = |operation: &&Operation| {
            operation.kind.is_rollout() && *state.root(&operation.service) == self.service
        };
        let (mut running, mut active) = (false, self.span.start);
        for update in state.operations.values().filter(is_update) {
            let is_own = update.started >= self.span.start;
            match update.outcome {
                None if update.needs_operator.is_none() => running = true,
                None if is_own => return Some((state.at, Some("needs-operator"))),
                Some((at, outcome)) if is_own && outcome != Outcome::Done => {
                    return Some((at, failure(outcome)));
                }
                Some((at, _)) => active = active.max(at),
                None => {}
            }
        }
        if running {
            return None;
        }
        if is_settled(state, &self.service) {
            return Some((state.at, None));
        }
        (now.since(active) > STALLED).then_some((now, Some("not-ready")))
    }
}

const fn failure(outcome: Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Done => None,
        Outcome::Failed => Some("failed"),
        Outcome::Cancelled => Some("cancelled"),
        Outcome::RolledBack => Some("rolled-back"),
    }
}

/// The members of a service and its children, including those that are being removed.
pub fn members<'a>(state: &'a State, service: &'a Name) -> impl Iterator<Item = (MemberId, &'a Member)> {
    state.family(service).flat_map(|(name, _)| state.members.of(name))
}

/// Jobs never become ready, and stopped services are not meant to.
fn serves(service: &Service) -> bool {
    jobs::policy(service).is_none() && !service.stopped && service.removing.is_none()
}

fn is_starting(state: &State, member: &Member) -> bool {
    let is_wanted = matches!(member.phase, Phase::Active | Phase::Incoming)
        && state.services.get(&member.slot.service).is_some_and(serves);
    is_wanted && !member.seen().is_some_and(|seen| seen.ready)
}

/// Every slot of the service and its children has a ready member at the newest revision, and no reachable host
/// still has a member to remove.
pub fn is_settled(state: &State, service: &Name) -> bool {
    let family = || state.family(service).filter(|(_, row)| serves(row));
    let is_current = |row: &Service, member: &Member| {
        let is_newest = member.rendering.as_ref().is_some_and(|rendering| rendering.revision == row.revision);
        match member.is_planned() {
            true => is_newest && member.pending.is_none() && !is_starting(state, member),
            false => state.hosts.get(&member.host).is_none_or(|host| !host.works()),
        }
    };
    let is_full =
        |name| service_facts(state, name, state.at).is_none_or(|all| all.members.len() >= all.slots as usize);
    family().all(|(name, row)| state.members.of(name).all(|(_, member)| is_current(row, member)))
        && family().all(|(name, _)| is_full(name))
}
