//! Replaces one member: removes it when that is safe, and waits until the new member in its slot is ready.

use std::ops::ControlFlow;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::Guard;
use muster_model::reason::{Reason, Signal};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;

use super::reason::replace as reason;
use super::redundancy::Blocked;
use super::step::Turn;
use super::{redundancy, surge, switchover};
use crate::facts::{kind_of, layout_of, mass_failure_hold, prerequisites, service_facts};
use crate::kind::parts::title;
use crate::kind::{Kind, Layout, MemberFacts, ServiceFacts, progress, rotate};
use crate::placement::scheduler::choose;
use crate::reconcile::copies::operation as moves;
use crate::reconcile::members::place::filled;
use crate::reconcile::members::retire::{abandon_member, retire_replaced};
use crate::reconcile::reason::unplaceable;
use crate::state::command::{Act, Advance};
use crate::state::{Host, Member, OperationKind, Outcome, Phase, State, Step};

/// Time for a new member to copy its data and to catch up, counted from its latest progress if it reports any.
pub(crate) const COPY_SPAN: Millis = Millis::seconds(3_600);

/// Time for the agent to check the stop guard.
const GUARD_SPAN: Millis = Millis::seconds(60);

/// Interval between checks of a failed guard while the operation is paused.
const GUARD_INTERVAL: Millis = Millis::seconds(60);

/// How long a running peer may fail its health checks before the replacement is aborted.
const PEER_GRACE: Millis = Millis::seconds(10);

/// The operation `replace`. `todo` holds the old member until its removal starts.
pub fn replace(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    slot: u32,
    confirm_lost: bool,
) -> Option<Advance> {
    let old = facts.members.iter().find(|member| turn.operation.todo.contains(&member.member));
    let Some(old) = old else { return await_replacement(turn, facts, kind, slot) };
    if let ControlFlow::Break(next) = moves::advance(turn, old.member, confirm_lost) {
        return next;
    }
    let span = turn.policy().deadline.0;
    if must_switch(facts, kind, old) {
        let candidate = kind.switchover_candidate(facts, slot);
        return if turn.backoff_elapsed() { switchover::begin(turn, facts, kind, candidate) } else { None };
    }
    let title = format!("{}/{slot}", facts.name);
    let must_stop = must_stop(turn.state, facts, kind, old);
    if must_stop && !old.started {
        return turn.wait(span, &reason::stopping(&title, &old.host_name));
    }
    let allowed = may_replace(turn.state, facts, kind, old.member, confirm_lost);
    // A member that is already out of service uses up no redundancy. If it waited, two replacements could wait for each other.
    let is_out = old.lost
        || turn.state.hosts.get(&old.host).is_some_and(|host| !host.is_up())
        || redundancy::disrupted(turn.state, turn.operation).is_some();
    let may_disrupt =
        |()| if is_out { Ok(()) } else { redundancy::may_disrupt(turn, facts.name, old.member) };
    if let Err(blocked) = allowed.map_err(Blocked::Service).and_then(may_disrupt) {
        if turn.answer().is_none() {
            return blocked.wait(turn);
        }
        // Discard the guard check: its result would be stale after the wait.
        let (Blocked::Service(why) | Blocked::Operation(why)) = blocked;
        return Some(turn.to(Step::Choose, Some(span), why));
    }
    if can_overlap(turn.state, facts, kind, old) {
        let status = reason::keeping_old(&title, &old.host_name);
        let next = turn.to(Step::Choose, Some(span), status);
        let act = Act::Relieve { member: old.member };
        return Some(Advance { todo: Some(Vec::new()), ..next.with_acts(facts.name, vec![act]) });
    }
    if let ControlFlow::Break(wait) = surge::drain(turn, old.member) {
        return wait;
    }
    if let Some(guard) = guard(turn.state, old) {
        match turn.answer() {
            Some(Some(TaskOutcome::Done { .. })) => {}
            answer => return check_guard(turn, facts, old, guard, answer.flatten()),
        }
    }
    if must_stop {
        let next = turn.to(Step::Choose, Some(span), reason::stopping(&title, &old.host_name));
        return Some(next.with_acts(facts.name, vec![Act::Stop { member: old.member }]));
    }
    let (service, row) = (turn.state.services.get(facts.name)?, turn.state.members.get(&old.member)?);
    let lost = confirm_lost && !old.host_up;
    let act = abandon_member(service, old.member, row, "it is being replaced".to_owned(), lost);
    let gone = matches!(act, Act::Retire { .. });
    let status = match gone {
        true => reason::removing(&title, &old.host_name),
        false => reason::fencing(&title, &old.host_name),
    };
    let next = turn.to(Step::Choose, Some(span), status).with_acts(facts.name, vec![act]);
    Some(Advance { todo: gone.then(Vec::new), ..next })
}

/// Whether the member must stop before it is fenced. Hosts apply a fence one after another, so a member that still serves could
/// store a write with only some of its peers, which could not be repaired without it.
fn must_stop(state: &State, facts: &ServiceFacts<'_>, kind: &dyn Kind, old: &MemberFacts) -> bool {
    // While the stop is in progress, the agent reports the member as neither running nor stopped.
    let is_stopping =
        state.members.get(&old.member).is_some_and(|row| row.parked) && !old.stopped && !old.lost;
    let may_write = is_stopping
        || old.seen.as_ref().is_some_and(|seen| if old.started { seen.ready } else { seen.running });
    kind.policy(facts.spec).fences_lost_members && old.shut_out.is_none() && old.host_up && may_write
}

/// Ends a replacement that has stopped a working member, if a peer has failed since. The member is then unfenced and started.
pub fn abort(turn: &Turn<'_>) -> Option<Advance> {
    let (state, operation) = (turn.state, turn.operation);
    let OperationKind::Replace { .. } = operation.kind else { return None };
    let stopped = operation.todo.iter().find(|id| state.members.get(id).is_some_and(|row| row.parked))?;
    let facts = service_facts(state, &operation.service, turn.now)?;
    let kind = kind_of(state.services.get(facts.name)?)
        .filter(|kind| kind.policy(facts.spec).fences_lost_members)?;
    let old =
        facts.members.iter().find(|member| member.member == *stopped && member.host_up && !member.lost)?;
    let has_failed = |peer: &&MemberFacts| {
        let is_lasting = turn.now.since(peer.seen_since) >= PEER_GRACE;
        !peer.host_up
            || peer.lost
            || peer.seen.as_ref().is_some_and(|seen| !seen.running || !seen.ready && is_lasting)
                && kind.health(&facts).word == HealthWord::Down
    };
    let peer = facts.members.iter().filter(|peer| peer.member != old.member).find(has_failed)?;
    Some(turn.end(Outcome::Failed, reason::aborted(&title(&facts, old), &title(&facts, peer))))
}

/// Whether the old member can keep serving while its replacement starts, so that no redundancy is lost.
fn can_overlap(state: &State, facts: &ServiceFacts<'_>, kind: &dyn Kind, old: &MemberFacts) -> bool {
    let serves = old.host_up && old.seen.as_ref().is_some_and(|seen| seen.ready);
    if !serves || !(kind.policy(facts.spec).adds_before_removing || surge::starts_first(state, old.member)) {
        return false;
    }
    let mut beside = state.clone();
    if let Some(row) = beside.members.get_mut(old.member) {
        row.phase = Phase::Outgoing;
    }
    let layout = beside.services.get(facts.name).and_then(|row| layout_of(facts.name, row));
    layout.is_some_and(|layout| choose(&beside, facts.name, &layout, old.slot).is_ok())
}

/// The guard that must pass immediately before the member is retired. Its peers drop it at that point, however much
/// later its agent stops it. A member that is not serving needs no guard.
fn guard(state: &State, old: &MemberFacts) -> Option<Guard> {
    let serves = old.host_up && old.seen.as_ref().is_some_and(|seen| seen.ready);
    let rendering = state.members.get(&old.member)?.rendering.as_ref()?;
    rendering.guard.as_deref().filter(|_| serves).cloned()
}

/// Has the member's agent check the guard, with a limited number of attempts.
fn check_guard(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    old: &MemberFacts,
    guard: Guard,
    answer: Option<&TaskOutcome>,
) -> Option<Advance> {
    let title = format!("{}/{}", facts.name, old.slot);
    match answer {
        Some(TaskOutcome::Refused { why } | TaskOutcome::Failed { why }) => {
            Some(turn.retry(Step::Choose, &reason::guard_failed(&title, why)))
        }
        Some(TaskOutcome::Interrupted | TaskOutcome::Done { .. }) => {
            Some(turn.retry(Step::Choose, &reason::guard_interrupted(&title)))
        }
        None if turn.answer().is_some() => turn.wait(GUARD_SPAN, &reason::awaiting_agent(&title)),
        None if !turn.backoff_elapsed() => None,
        None => {
            let status = reason::checking_guard(&title, &guard.name);
            let next = turn.to(Step::Choose, Some(GUARD_SPAN), status);
            let next = next.with_task(rotate::check(old.member, guard));
            Some(Advance { attempts: turn.operation.attempts, ..next })
        }
    }
}

/// Resumes a replacement that was paused by a failed guard. The guard is polled during the pause: resuming only to
/// check it would alert the operator repeatedly.
pub fn resumed(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<Advance> {
    let asked = turn
        .operation
        .needs_operator
        .as_ref()
        .filter(|asked| asked.reason.has(Signal::RemovalGuardFailed))?;
    let old = facts.members.iter().find(|member| turn.operation.todo.contains(&member.member))?;
    let status = reason::resumed(facts.name, old.slot);
    let resume = turn.to(Step::Choose, None, status);
    let Some(guard) = guard(turn.state, old).filter(|_| !must_switch(facts, kind, old)) else {
        return Some(resume);
    };
    if let Some(Some(TaskOutcome::Done { .. })) = turn.answer() {
        // The next step needs this result.
        return Some(Advance { clear_tasks: false, ..resume });
    }
    let due = turn.operation.deadline.map_or_else(|| turn.backoff_elapsed(), |at| turn.now >= at);
    due.then(|| Advance {
        deadline: Some(turn.now.after(GUARD_INTERVAL)),
        needs_operator: Some(asked.clone()),
        ..turn.same().with_task(rotate::check(old.member, guard))
    })
}

/// Waits for the new member to be placed and become ready, then removes the old one if it is still running.
fn await_replacement(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    slot: u32,
) -> Option<Advance> {
    let title = format!("{}/{slot}", facts.name);
    let Some(new) = facts.members.iter().find(|member| member.slot == slot) else {
        return turn.wait(turn.policy().deadline.0, &why_empty(turn.state, facts.name, kind, slot, turn.now));
    };
    // The new member takes part in the bootstrap, which may be waiting for other work, so it only has to be running.
    let is_bootstrapping = !facts.formed && kind.is_made_once(facts.name, facts.spec);
    let runs = new.seen.as_ref().is_some_and(|seen| seen.running);
    if is_bootstrapping && runs
        || kind.settled(facts, new.member)
        || prerequisites::is_dormant(turn.state, facts.name)
    {
        if let ControlFlow::Break(wait) = surge::await_departures(turn, facts.name) {
            return wait;
        }
        let Some(old) = facts.outgoing.iter().find(|old| old.slot == slot) else {
            let status = reason::done(&title, new.member, &new.host_name);
            return Some(turn.end(Outcome::Done, status));
        };
        let span = turn.policy().deadline.0;
        let Some(act) = retire_replaced(turn.state, facts.name, turn.now) else {
            return turn.wait(span, &reason::awaiting_catch_up(&title, &old.host_name));
        };
        let status = reason::removing_old(&title, &old.host_name);
        return Some(turn.to(Step::Choose, Some(span), status).with_acts(facts.name, vec![act]));
    }
    let status = reason::starting(&title, &new.host_name);
    if is_bootstrapping {
        return turn.wait(COPY_SPAN, &status);
    }
    let step = Step::Settle { member: new.member, good_since: None };
    Some(turn.to(step, Some(COPY_SPAN), status))
}

/// Moves a deadline that has passed, if the member that the operation waits for has advanced within its span.
pub fn extended(turn: &Turn<'_>, member: &MemberFacts) -> Option<Advance> {
    turn.operation.deadline.filter(|deadline| turn.now >= *deadline)?;
    let copies = matches!(turn.operation.kind, OperationKind::Replace { .. });
    let span = if copies { COPY_SPAN } else { turn.policy().deadline.0 };
    let deadline = progress::last(member)?.after(span);
    (deadline > turn.now).then(|| Advance { deadline: Some(deadline), ..turn.same() })
}

/// Whether the slot's new member is ready, and the old one is gone or may be removed now.
pub fn is_refilled(state: &State, facts: &ServiceFacts<'_>, kind: &dyn Kind, slot: u32) -> bool {
    let new = facts.members.iter().find(|member| member.slot == slot);
    let away = facts.outgoing.iter().all(|old| old.slot != slot);
    let leaves = away || retire_replaced(state, facts.name, facts.now).is_some();
    new.is_some_and(|new| kind.settled(facts, new.member)) && leaves
}

fn why_empty(state: &State, name: &Name, kind: &dyn Kind, slot: u32, now: Timestamp) -> Reason {
    let title = format!("{name}/{slot}");
    let row = state.services.get(name);
    let layout = row.map(|row| kind.layout(name, &row.spec));
    let why = layout.and_then(|layout| choose(state, name, &layout, slot).err());
    let order = || service_facts(state, name, now).and_then(|facts| kind.may_place(&facts).err());
    mass_failure_hold(state)
        .map(|hold| reason::awaiting_host(&title, hold))
        .or_else(|| Some(reason::awaiting_host(&title, why?)))
        .or_else(|| Some(reason::placement_blocked(&title, &order()?)))
        .unwrap_or_else(|| reason::awaiting_placement(&title))
}

/// Whether the member is the primary and a switchover is possible. The switchover then precedes its removal.
fn must_switch(facts: &ServiceFacts<'_>, kind: &dyn Kind, member: &MemberFacts) -> bool {
    kind.leads(facts, member.slot)
        && kind.switchover(facts, kind.switchover_candidate(facts, member.slot)).is_ok()
}

/// Why a request to replace this slot is refused. Checked before the operation starts.
#[must_use]
pub fn refusal(state: &State, name: &Name, slot: u32, confirm_lost: bool, now: Timestamp) -> Option<Reason> {
    let kind = kind_of(state.services.get(name)?)?;
    let facts = service_facts(state, name, now)?;
    let Some(old) = facts.members.iter().find(|member| member.slot == slot) else {
        return Some(reason::slot_empty(name, slot));
    };
    if must_switch(&facts, kind, old) {
        return None;
    }
    may_replace(state, &facts, kind, old.member, confirm_lost).err()
}

/// Checks that a member may be replaced: the new one can be placed, and the others can keep the service available.
fn may_replace(
    state: &State,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    id: MemberId,
    confirm_lost: bool,
) -> Result<(), Reason> {
    if let Some(hold) = mass_failure_hold(state) {
        return Err(reason::on_hold(hold));
    }
    if let Some(group) = moves::moved_group(state, id) {
        return moves::check(state, &group, confirm_lost, facts.now);
    }
    let layout = state.services.get(facts.name).and_then(|row| layout_of(facts.name, row));
    let (Some(layout), Some(row)) = (layout, state.members.get(&id)) else {
        return Err(reason::member_gone());
    };
    if facts.members.iter().any(|member| member.member == id && member.lost) {
        // Removing a lost member costs nothing, and peers that are not ready may be waiting for its replacement.
        let agreed = kind_allows(facts, kind, id, confirm_lost);
        if layout.exclusive && agreed.is_err() && facts.slots == 1 {
            return Err(reason::only_copy_lost(&row.slot));
        }
        return agreed.and_then(|()| check_capacity(state, facts, &layout, row, id));
    }
    let host_up = facts.members.iter().any(|member| member.member == id && member.host_up);
    let host = state.host_name(&row.host);
    // On a host in maintenance, the member is stopped but its data is intact.
    if layout.exclusive && state.hosts.get(&row.host).is_some_and(Host::is_up) {
        return Err(match host_up {
            true => reason::only_copy(&row.slot, &host),
            false => reason::only_copy_stopped(&row.slot, &host),
        });
    }
    if layout.exclusive && !confirm_lost {
        return Err(reason::may_still_run(&row.slot, &host));
    }
    if layout.has_data && !layout.exclusive && !facts.formed {
        return Err(reason::not_bootstrapped(facts.name));
    }
    // Members on lost hosts must not block each other's replacement, and a primary may be waiting for the new replica.
    // If an operator has confirmed the loss, the removal costs nothing.
    let in_maintenance = state.hosts.get(&row.host).is_some_and(Host::is_in_maintenance);
    let gone = !host_up && !in_maintenance;
    let is_dormant = prerequisites::is_dormant(state, facts.name);
    let excused = |m: &MemberFacts| {
        is_dormant
            || facts.per_host && !m.host_up
            || gone && (confirm_lost || !layout.exclusive && (!m.host_up || kind.leads(facts, m.slot)))
    };
    let ready = |m: &MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.ready);
    let other = facts.members.iter().find(|m| m.member != id && !ready(m) && !excused(m));
    if let Some(other) = other {
        return Err(match gone && !confirm_lost {
            true => reason::peer_not_ready_host_lost(&title(facts, other), &host),
            false => reason::peer_not_ready(&title(facts, other)),
        });
    }
    check_capacity(state, facts, &layout, row, id)?;
    let serves = facts.members.iter().any(|m| m.member == id && m.seen.as_ref().is_some_and(|s| s.ready));
    if serves {
        kind.may_stop(facts, id)?;
    }
    kind_allows(facts, kind, id, confirm_lost)
}

/// Applies the kind's own check, which an operator's confirmation that the data is lost may override.
fn kind_allows(
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    id: MemberId,
    confirm_lost: bool,
) -> Result<(), Reason> {
    let Err(why) = kind.may_replace(facts, id) else { return Ok(()) };
    match kind.replaced_on_confirmation(facts, id) {
        true if confirm_lost => Ok(()),
        true => Err(reason::needs_confirm_lost(&why)),
        false => Err(why),
    }
}

/// Checks that a host can take the new member, even after all other empty slots have been filled.
fn check_capacity(
    state: &State,
    facts: &ServiceFacts<'_>,
    layout: &Layout,
    old: &Member,
    id: MemberId,
) -> Result<(), Reason> {
    let slot = old.slot.index;
    let fits = |state: &State| {
        choose(state, facts.name, layout, slot).map(drop).map_err(|why| unplaceable(&old.slot, why))
    };
    fits(state)?;
    let mut after = state.clone();
    after.members.remove(id);
    let after = filled(&after, facts.now).unwrap_or(after);
    if after.members_of(facts.name).contains_key(&slot) { Ok(()) } else { fits(&after) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::CommandKind;
    use crate::tests::{World, name};

    #[test]
    fn the_deadline_of_a_copy_counts_from_its_latest_progress() {
        let mut world = World::with_postgres();
        world.join(4);
        let service = name("pg-main");
        let kind = OperationKind::Replace { slot: 2, confirm_lost: false };
        let start = CommandKind::StartOperation { service: service.clone(), kind, seen: None };
        let id = world.must(start).operation.unwrap();
        let mut operation = world.operation(id.0).clone();
        let deadline = world.now.after(COPY_SPAN);
        operation.deadline = Some(deadline);
        let mut member = service_facts(&world.state, &service, world.now).unwrap().members.remove(2);
        member.seen_since = world.now.after(Millis::seconds(3_000));
        let moved_to = |member: &MemberFacts, now| {
            extended(&Turn { state: &world.state, id, operation: &operation, now }, member)?.deadline
        };
        assert_eq!(moved_to(&member, deadline), None, "it reports no progress");
        progress::record(member.seen.as_mut().unwrap(), 1);
        let later = member.seen_since.after(COPY_SPAN);
        assert_eq!(moved_to(&member, world.now), None, "the deadline has not passed");
        assert_eq!(moved_to(&member, deadline), Some(later));
        assert_eq!(moved_to(&member, later), None, "it has stalled");
    }
}
