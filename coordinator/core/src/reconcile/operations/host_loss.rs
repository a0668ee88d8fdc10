//! What an operation does when its service loses a host: it lets the lost members be replaced, and does not give their
//! replacements a revision that has already failed.

use std::ops::ControlFlow;

use muster_model::ids::{MemberId, Name};
use muster_model::reason::{Reason, Signal};
use muster_model::time::Timestamp;

use super::step::Turn;
use crate::facts::{layout_of, per_host, policy_of, served, service_facts};
use crate::kind::reason::slots_unfilled;
use crate::kind::{MemberFacts, ServiceFacts, why_not_ready};
use crate::placement::scheduler::choose;
use crate::state::command::{Act, Advance};
use crate::state::{Host, Member, State};

/// Record of a service: the operation and revision with which a member had failed before it was lost.
const FAILED_UPDATE: &str = "failed-update";

fn is_down(state: &State, member: &Member) -> bool {
    state.hosts.get(&member.host).is_some_and(|host| !host.is_up() && !host.is_in_maintenance())
}

fn host_works(state: &State, member: &Member) -> bool {
    state.hosts.get(&member.host).is_some_and(Host::works)
}

/// Whether updates and restarts skip a member, because its host is unavailable and no other member depends on it. Another
/// update begins if the host returns.
pub fn is_skipped(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let is_stateless = |service| {
        policy_of(service).independent_members && layout_of(name, service).is_some_and(|it| !it.has_data)
    };
    per_host::is_absent(state, member)
        || is_down(state, member)
            && state.services.get(name).is_some_and(is_stateless)
            && state.members_of(name).values().any(|(_, other)| host_works(state, other))
}

/// A service without the members that updates and restarts skip.
#[must_use]
pub fn present_facts<'a>(state: &'a State, name: &'a Name, now: Timestamp) -> Option<ServiceFacts<'a>> {
    let mut facts = service_facts(state, name, now)?;
    facts
        .members
        .retain(|it| it.host_up || state.members.get(&it.member).is_none_or(|row| !is_skipped(state, row)));
    Some(facts)
}

/// Whether a serving member may be stopped after the loss of another: not while that one's slot is about to be refilled, and not
/// if it is the last one.
pub fn may_stop(turn: &Turn<'_>, name: &Name, member: MemberId) -> Result<(), Reason> {
    let state = turn.state;
    let service = state.services.get(name).filter(|service| !policy_of(service).per_host);
    let Some(layout) = service.and_then(|service| layout_of(name, service)) else { return Ok(()) };
    let active = state.members_of(name);
    let lost = state.members.of(name).filter(|(_, row)| is_down(state, row)).map(|(_, row)| row.slot.index);
    let mut vacant = lost.filter(|slot| !active.contains_key(slot) && layout.indexes().contains(slot));
    if vacant.any(|slot| choose(state, name, &layout, slot).is_ok()) {
        return Err(slots_unfilled(active.len(), layout.slots));
    }
    let is_last = active.values().all(|(id, row)| *id == member || is_skipped(state, row));
    let Some(facts) = is_last.then(|| service_facts(state, name, turn.now)).flatten() else { return Ok(()) };
    let skipped = facts.members.iter().find(|other| other.member != member);
    skipped.map_or(Ok(()), |other| Err(why_not_ready(&facts, other)))
}

/// Whether a member is a replacement that is still starting at the last revision that served. An update would otherwise
/// take it for a failed member, and re-create it at once.
pub fn is_starting(turn: &Turn<'_>, id: MemberId) -> bool {
    let Some(member) = turn.state.members.get(&id) else { return false };
    let name = &member.slot.service;
    let replaces = |(_, old): (MemberId, &Member)| old.slot == member.slot && !old.is_planned();
    member.observed.as_ref().is_none_or(|seen| !seen.ready && seen.failure.is_none())
        && turn.now.since(member.placed_at) < turn.policy().deadline.0
        && (member.placed_at >= turn.operation.started || turn.state.members.of(name).any(replaces))
        && member.rendering.as_ref().map(|it| it.revision) == served::revision(turn.state, name)
}

/// An outdated member that does not respond at a revision that has never served, while the host of another is down. Its kind
/// would assume that it only waits for that host.
pub fn failed_member(state: &State, facts: &ServiceFacts<'_>) -> Option<MemberId> {
    facts.members.iter().find(|member| !member.host_up)?;
    let served = served::revision(state, facts.name)?;
    let service = state.services.get(facts.name)?;
    // A return to an earlier spec serves at once, in the members that the failed update did not reach.
    let is_reverted = |revision| service.previous.range(..revision).any(|(_, spec)| *spec == service.spec);
    let is_unproven = |revision| revision > served || revision < served && is_reverted(revision);
    let has_failed = |member: &&MemberFacts| {
        let is_silent = member.seen.as_ref().is_some_and(|seen| !seen.ready && seen.role.is_none());
        let is_outdated = state.members.get(&member.member).is_some_and(super::step::gets_revision);
        member.started && is_unproven(member.revision) && is_outdated && (is_silent || member.missing)
    };
    facts.members.iter().find(has_failed).map(|member| member.member)
}

/// Keeps a rollout paused whose failed member is lost, until the spec changes or an operator resumes it. Another attempt would
/// stop a member that serves.
pub fn stay_paused(turn: &Turn<'_>) -> ControlFlow<Option<Advance>> {
    let (state, operation) = (turn.state, turn.operation);
    let failed = operation.needs_operator.as_ref().filter(|asked| {
        let has_other_cause =
            asked.reason.has(Signal::HostUnavailable) || asked.reason.has(Signal::StopGuardFailed);
        operation.kind.is_rollout() && !has_other_cause
    });
    let (Some(id), Some(service)) =
        (failed.and_then(|_| operation.awaited_member()), state.services.get(&operation.service))
    else {
        return ControlFlow::Continue(());
    };
    let member = state.members.get(&id);
    if member.is_some_and(|member| member.is_planned() && host_works(state, member)) {
        return ControlFlow::Continue(());
    }
    // The member's row is deleted when its host returns.
    let value = format!("{} {}", turn.id, service.revision);
    if service.records.get(FAILED_UPDATE) == Some(&value) {
        return ControlFlow::Break(None);
    }
    let rendering = member.and_then(|member| member.rendering.as_ref());
    if rendering.is_none_or(|it| it.revision != service.revision)
        || !service.can_record(FAILED_UPDATE, &value)
    {
        return ControlFlow::Continue(());
    }
    let paused = Advance { needs_operator: failed.cloned(), ..turn.same() };
    let record = Act::Record { key: FAILED_UPDATE.to_owned(), value };
    ControlFlow::Break(Some(paused.with_acts(&operation.service, vec![record])))
}
