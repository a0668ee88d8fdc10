//! Advances operations. Updates and rollbacks are implemented here; other operations have their own modules.

use std::ops::ControlFlow;

use muster_model::ids::{MemberId, Name, OperationId};
use muster_model::reason::{Reason, Signal};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use super::reason::{step as reason, update};
use super::replace::COPY_SPAN;
use super::step::{Turn, gets_revision};
use super::{
    check, confirm, container, deploy, disk_stop, drill, host_loss, prepare, procedure, redundancy, replace,
    restart, rollout, server_errors, stop, surge, switchover,
};
use crate::apply::apply;
use crate::facts::{jobs, kind_of, prerequisites, service_facts, settings, soak};
use crate::kind::parts::title;
use crate::kind::reason::{host_down, host_in_maintenance, not_caught_up, not_ready, not_running};
use crate::kind::{Kind, MemberFacts, ServiceFacts, UpdateStep, fails_independently, why_not_ready};
use crate::plan::draft::Source;
use crate::reconcile::members::dependencies::unmet;
use crate::reconcile::members::revision::start_revision;
use crate::reconcile::members::unguard::order;
use crate::reconcile::reason::{service_being_removed, stop_guard_failed};
use crate::state::command::{Act, Advance, Command, LogMeta};
use crate::state::{Host, Member, Operation, OperationKind, Outcome, Rendering, SERVED_IMAGE, State, Step};

/// At most one command per running operation.
///
/// Each step is applied to a copy of the state, so that later operations see which members earlier ones stop.
pub fn operate(state: &State, now: Timestamp) -> Vec<Command> {
    let running = state.operations.iter().filter(|(_, op)| op.outcome.is_none());
    let mut running = running.peekable();
    let mut copy: Option<State> = None;
    let mut commands = Vec::new();
    while let Some((id, operation)) = running.next() {
        let turn = Turn { state: copy.as_ref().unwrap_or(state), id: *id, operation, now };
        let Some(command) = next(&turn).map(Advance::command) else { continue };
        if running.peek().is_some() {
            let mut after = turn.state.clone();
            // Fences stay valid for the real state, because steps of other service groups do not change them.
            if apply(&mut after, &command, LogMeta { index: state.index, at: now }).is_ok() {
                copy = Some(after);
            }
        }
        commands.push(command);
    }
    commands
}

/// The next advance of an operation. A paused operation still runs the recovery procedures of its service.
fn next(turn: &Turn<'_>) -> Option<Advance> {
    if let Some(end) = procedure::yield_to_replacement(turn) {
        return Some(end);
    }
    if let Some(step) = turn.operation.swap_step() {
        return super::swap::next(turn, step);
    }
    if turn.operation.cancel {
        return dispatch(turn);
    }
    if let Some(end) = confirm::superseded_restart(turn)
        .or_else(|| replace::abort(turn))
        .or_else(|| disk_stop::abort_move(turn))
    {
        return Some(end);
    }
    let urgent = procedure::start_nested(turn).or_else(|| confirm::roll_back_failed_settings(turn));
    urgent.or_else(|| match turn.operation.needs_operator {
        Some(_) => procedure::changed(turn).or_else(|| resumed(turn)),
        None => dispatch(turn),
    })
}

/// Resumes paused rollouts whose spec has changed. A pause inside a procedure is excluded: it may need a confirmation
/// that only an operator can give.
#[must_use]
pub fn woken(before: &State, state: &State, now: Timestamp) -> Vec<Command> {
    let revision = |state: &State, operation: &Operation| {
        state.services.get(&operation.service).map(|service| service.revision)
    };
    let waits = |op: &Operation| {
        let is_paused = op.outcome.is_none() && op.needs_operator.is_some();
        is_paused && op.kind.is_rollout() && !matches!(op.step, Step::Procedure { .. })
    };
    let changed = |op: &Operation| revision(before, op) != revision(state, op);
    let found = state.operations.iter().filter(|(_, op)| waits(op) && changed(op));
    let resume = |(id, operation): (&OperationId, &Operation)| {
        let turn = Turn { state, id: *id, operation, now };
        // The pause cleared the switchover task, so that step would never complete.
        let step = match &operation.step {
            Step::Switching { .. } => Step::Choose,
            step => step.clone(),
        };
        turn.to(step, None, reason::resumed_spec_changed()).command()
    };
    found.map(resume).collect()
}

/// Resumes a paused operation once its cause is gone: a slow copy finished, a host returned, a guard passed, a switchover
/// completed late, or a newer revision can fix the member. The signals of the pause say what the cause was.
fn resumed(turn: &Turn<'_>) -> Option<Advance> {
    let operation = turn.operation;
    let pause = operation.needs_operator.as_ref()?;
    if let ControlFlow::Break(paused) = host_loss::stay_paused(turn) {
        return paused;
    }
    let facts = facts_of(turn)?;
    let kind = kind_of(turn.state.services.get(&operation.service)?)?;
    let missed_host = pause.reason.has(Signal::HostUnavailable);
    // The stop is still in the host plan, and the agent performs it once the guard passes. The resumed step checks the
    // result.
    let guard_failed = pause.reason.has(Signal::StopGuardFailed);
    let carried_out =
        |id: &MemberId| guard_failed && turn.state.members.get(id).is_some_and(has_applied_plan);
    let is_there = |id: &MemberId| facts.members.iter().any(|member| member.member == *id);
    match &operation.step {
        _ if is_overtaken(turn, &facts) => Some(turn.to(Step::Choose, None, reason::resumed_spec_changed())),
        Step::Surge { member, .. } if surge::is_obsolete(turn.state, *member) => {
            surge::watch(turn, *member, None)
        }
        Step::Check { revision } | Step::Confirm { revision } if *revision != facts.revision => {
            Some(turn.to(Step::Choose, None, reason::resumed_spec_changed()))
        }
        Step::Check { .. } if pause.reason.has(Signal::UpdateRejected) => check::again(turn),
        Step::Choose
            if pause.reason.has(Signal::UpdateRejected)
                && prerequisites::are_pending(turn.state, facts.name) =>
        {
            let is_met = unmet(turn.state, facts.name, turn.now).is_none();
            is_met.then(|| turn.to(Step::Choose, None, reason::resumed_update_accepted()))
        }
        Step::Settle { member, .. } if !is_there(member) => {
            Some(turn.to(Step::Choose, None, reason::resumed_member_removed(*member)))
        }
        Step::Settle { member, .. } => {
            let replaces = matches!(operation.kind, OperationKind::Replace { .. });
            let recovered = (replaces || missed_host) && kind.settled(&facts, *member) || carried_out(member);
            let resumes = recovered
                || operation.kind.is_rollout() && needs_newer_rendering(turn, &facts, kind, *member);
            resumes.then(|| {
                let step = Step::Settle { member: *member, good_since: None };
                turn.to(step, Some(turn.policy().deadline.0), reason::resumed())
            })
        }
        Step::Choose if pause.reason.has(Signal::UpdateRejected) => {
            let waits = matches!(kind.next_update(&facts), UpdateStep::Fail(_) | UpdateStep::Wait(_));
            (!waits).then(|| turn.to(Step::Choose, None, reason::resumed_update_accepted()))
        }
        Step::Choose if guard_failed && others_have_applied_plan(turn) => {
            Some(turn.to(Step::Choose, None, reason::resumed_stops_completed()))
        }
        Step::Choose if missed_host && (group_is_ready(turn) || can_repair(turn, &facts, kind)) => {
            Some(turn.to(Step::Choose, None, reason::resumed_hosts_up()))
        }
        Step::Choose => {
            let OperationKind::Replace { slot, .. } = &operation.kind else { return None };
            let recovered =
                !operation.todo.iter().any(is_there) && replace::is_refilled(turn.state, &facts, kind, *slot);
            let resumes = || turn.to(Step::Choose, None, reason::resumed_replacement_ready());
            recovered.then(resumes).or_else(|| replace::resumed(turn, &facts, kind))
        }
        Step::Switching { from, to } => {
            let leader = switchover::moved(&facts, kind, *from, *to)?;
            let status = reason::resumed_primary_changed(facts.name, leader);
            Some(turn.to(operation.step.clone(), None, status))
        }
        _ => None,
    }
}

/// Whether a rollout that is waiting for a member has a newer revision now, which must first meet its prerequisites.
fn is_overtaken(turn: &Turn<'_>, facts: &ServiceFacts<'_>) -> bool {
    let awaits_member = matches!(turn.operation.step, Step::Settle { .. } | Step::Surge { .. });
    turn.operation.kind.is_rollout()
        && awaits_member
        && prerequisites::are_pending(turn.state, facts.name)
        && (settings::are_held(turn.state, facts.name) || rendered(turn.state, facts))
}

/// Whether a member runs as planned or is stopped. The absence of a refusal is not enough: a restarted agent has not
/// checked the guard yet, so the operation would resume and pause repeatedly.
fn has_applied_plan(member: &Member) -> bool {
    let seen = member.observed.as_ref().filter(|_| member.refused().is_none());
    seen.is_some_and(|seen| !seen.running || member.seen().is_some())
}

/// Whether no member has an outstanding stop. A member that is being replaced is ignored, since it may be permanently
/// lost.
fn others_have_applied_plan(turn: &Turn<'_>) -> bool {
    let replaces = matches!(turn.operation.kind, OperationKind::Replace { .. });
    let leaves = |id: &MemberId| replaces && turn.operation.todo.contains(id);
    let mut members = turn.state.members_of(&turn.operation.service).into_values();
    members.all(|(id, row)| leaves(&id) || has_applied_plan(row))
}

/// Whether all members of the service and its serving children are ready.
fn group_is_ready(turn: &Turn<'_>) -> bool {
    let family =
        crate::facts::serving_family(turn.state, turn.root()).filter(|(_, row)| jobs::policy(row).is_none());
    let mut members = family.flat_map(|(name, _)| turn.state.members_of(name).into_values());
    let host_works = |row: &Member| turn.state.hosts.get(&row.host).is_some_and(Host::works);
    members.all(|(_, row)| host_works(row) && row.seen().is_some_and(|seen| seen.ready))
}

/// Whether a rollout can re-create a failed member. The service group cannot become ready before that.
fn can_repair(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> bool {
    let has_failed = |member| serves_not(turn.state, facts, member);
    turn.operation.kind.is_rollout()
        && (matches!(kind.next_update(facts), UpdateStep::Recreate(member) if has_failed(member))
            || host_loss::failed_member(turn.state, facts).is_some())
}

/// The service as this operation sees it.
fn facts_of<'a>(turn: &Turn<'a>) -> Option<ServiceFacts<'a>> {
    let (kind, name) = (&turn.operation.kind, &turn.operation.service);
    match kind.is_rollout() || matches!(kind, OperationKind::Restart { slot: None }) {
        true => host_loss::present_facts(turn.state, name, turn.now),
        false => service_facts(turn.state, name, turn.now),
    }
}

fn dispatch(turn: &Turn<'_>) -> Option<Advance> {
    let service = turn.state.services.get(&turn.operation.service);
    if turn.operation.kind == OperationKind::Remove {
        return removal(turn);
    }
    let facts = facts_of(turn);
    let (Some(facts), Some(kind)) = (facts, service.and_then(kind_of)) else {
        return Some(turn.end(Outcome::Failed, reason::service_gone()));
    };
    if let (Step::Procedure { .. }, false) = (&turn.operation.step, turn.operation.cancel) {
        return procedure::procedure(turn);
    }
    if let OperationKind::Upgrade(request) = &turn.operation.kind {
        return super::upgrade::upgrade(turn, request);
    }
    if let OperationKind::Drill(spec) = &turn.operation.kind {
        return drill::drill(turn, spec, &facts, kind);
    }
    if service.is_some_and(|service| service.removing.is_some()) {
        return Some(turn.end(Outcome::Failed, service_being_removed()));
    }
    if turn.operation.cancel {
        return Some(cancelled(turn));
    }
    let demote = || demote_blocked_primary(turn, &facts, kind);
    if let Some(next) = (turn.operation.step == Step::Choose).then(demote).flatten() {
        return Some(next);
    }
    match (&turn.operation.step, &turn.operation.kind) {
        _ if is_overtaken(turn, &facts) => Some(turn.to(Step::Choose, None, update::prerequisites_changed())),
        _ if let Some(failed) = deploy::crash_loop(turn) => Some(failed),
        _ if let ControlFlow::Break(next) = server_errors::check(turn) => next,
        _ if let Some(failed) = stopped_member(turn, &facts) => Some(failed),
        (Step::Surge { member, good_since }, _) => surge::watch(turn, *member, *good_since),
        (Step::Accounts { revision }, _) => prepare::await_accounts(turn, *revision, facts.revision),
        (Step::Check { revision }, _) => check::await_verdict(turn, *revision),
        (Step::Confirm { revision }, _) => confirm::await_actions(turn, &facts, *revision),
        (Step::Job { service, revision }, _) => prepare::await_job(turn, service, *revision, facts.revision),
        (_, OperationKind::Stop) => stop::stop(turn),
        (_, OperationKind::Start) => Some(disk_stop::start(turn)),
        (Step::Settle { member, good_since }, _) => settle(turn, &facts, kind, *member, *good_since),
        (Step::Switching { from, to }, _) => switchover::switching(turn, &facts, kind, *from, *to),
        (_, rollout) if rollout.is_rollout() => update(turn, &facts, kind),
        (_, OperationKind::Switchover { to }) => switchover::switchover(turn, &facts, kind, *to),
        (_, OperationKind::Restart { slot }) => restart::restart(turn, &facts, kind, *slot),
        (_, OperationKind::Replace { slot, confirm_lost }) => {
            replace::replace(turn, &facts, kind, *slot, *confirm_lost)
        }
        _ => None,
    }
}

/// Fails an operation whose member was stopped for disk space. A newer revision that is not rendered yet may be the fix.
fn stopped_member(turn: &Turn<'_>, facts: &ServiceFacts<'_>) -> Option<Advance> {
    let failed = disk_stop::failure(turn, turn.operation.awaited_member()?)?;
    (!turn.operation.kind.is_rollout() || rendered(turn.state, facts)).then_some(failed)
}

/// Ends a cancelled operation without undoing its steps. A rollout is put on hold so that it does not restart
/// automatically.
fn cancelled(turn: &Turn<'_>) -> Advance {
    let end = turn.end(Outcome::Cancelled, reason::cancelled());
    let revision = turn.state.services.get(&turn.operation.service).map(|service| service.revision);
    if turn.operation.kind.is_rollout() {
        return end.with_acts(&turn.operation.service, vec![Act::Hold { revision }]);
    }
    end
}

/// Starts a switchover if the primary has an outstanding stop that its guard blocks, because no other member may be
/// stopped until then. Does nothing if several members are blocked: they would pass the role back and forth.
fn demote_blocked_primary(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<Advance> {
    if matches!(turn.operation.kind, OperationKind::Switchover { .. }) || !turn.backoff_elapsed() {
        return None;
    }
    let blocked: Vec<_> = blocked_members(turn.state, facts).collect();
    let [leader] = blocked[..] else { return None };
    let candidate = kind.switchover_candidate(facts, leader.slot);
    if !kind.leads(facts, leader.slot) || kind.switchover(facts, candidate).is_err() {
        return None;
    }
    switchover::begin(turn, facts, kind, candidate)
}

/// Members with an outstanding stop that their agent refuses because the stop guard fails.
fn blocked_members<'a>(state: &State, facts: &'a ServiceFacts<'_>) -> impl Iterator<Item = &'a MemberFacts> {
    let is_refused = |id: &MemberId| state.members.get(id).and_then(Member::refused).is_some();
    facts.members.iter().filter(move |row| is_refused(&row.member))
}

/// The member to re-create next. A blocked member takes precedence over the kind's choice, if that one is serving: it
/// would have to wait for the blocked members, which may in turn need this update.
fn next_to_recreate(state: &State, facts: &ServiceFacts<'_>, kind: &dyn Kind, chosen: MemberId) -> MemberId {
    if serves_not(state, facts, chosen) {
        return chosen;
    }
    let mut blocked = blocked_members(state, facts)
        .filter(|row| !kind.leads(facts, row.slot) && kind.may_stop(facts, row.member).is_ok());
    blocked.next().map_or(chosen, |row| row.member)
}

/// Runs an update or rollback, one member at a time, in the order that the kind chooses.
fn update(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<Advance> {
    let policy = turn.policy();
    if turn.state.services.get(facts.name).is_some_and(|service| service.stopped) {
        return Some(turn.end(Outcome::Done, update::service_is_stopped()));
    }
    if settings::are_held(turn.state, facts.name) {
        return check::begin(turn, facts, kind);
    }
    if !rendered(turn.state, facts) {
        return turn.wait(policy.deadline.0, &update::awaiting_configuration());
    }
    if prerequisites::are_pending(turn.state, facts.name) {
        return prepare::prepare(turn, facts.revision);
    }
    if let Some(why) = deploy::awaited_migration(turn) {
        return turn.show(&why);
    }
    if let ControlFlow::Break(wait) = surge::await_departures(turn, facts.name) {
        return wait;
    }
    if let Some(why) = deploy::unstable_member(turn) {
        return turn.show(&why);
    }
    let crossed = crossed(turn.state, facts, kind);
    if let Some(why) = crossed.filter(|_| turn.operation.kind == OperationKind::Update) {
        return Some(turn.fail(&update::version_refused(why)));
    }
    let next = match kind.next_update(facts) {
        UpdateStep::Recreate(chosen) => {
            UpdateStep::Recreate(next_to_recreate(turn.state, facts, kind, chosen))
        }
        other => other,
    };
    match next {
        UpdateStep::Done => confirm::finish(turn, facts, kind),
        UpdateStep::Wait(why) => match host_loss::failed_member(turn.state, facts) {
            Some(member) => recreate(turn, facts, kind, member, policy.deadline.0),
            None => {
                let failed = facts.members.iter().find_map(|it| disk_stop::failure(turn, it.member));
                failed.or_else(|| wait_or_defer(turn, facts, &why))
            }
        },
        UpdateStep::Recreate(member) if host_loss::is_starting(turn, member) => {
            turn.show(&why_not_ready(facts, facts.members.iter().find(|it| it.member == member)?))
        }
        // It serves nothing, and its full host may have no room for a successor.
        UpdateStep::Recreate(member) if turn.state.disk_stop(member).is_some() => {
            recreate(turn, facts, kind, member, policy.deadline.0)
        }
        UpdateStep::Recreate(_) if let ControlFlow::Break(next) = surge::begin_blue_green(turn) => next,
        UpdateStep::Fail(why) => {
            let mut next = turn.fail(&why);
            if let Some(pause) = &mut next.needs_operator {
                pause.reason = update::rejected(&why);
            }
            Some(next)
        }
        UpdateStep::Recreate(member) => match kind.may_stop(facts, member) {
            Err(why) if !serves_not(turn.state, facts, member) => wait_or_defer(turn, facts, &why),
            Ok(()) => renew(turn, facts, kind, member),
            Err(_) => recreate(turn, facts, kind, member, policy.deadline.0),
        },
        UpdateStep::Switch { to, .. } if turn.backoff_elapsed() => {
            let slot = facts.members.iter().find(|m| m.member == to).map(|m| m.slot);
            switchover::begin(turn, facts, kind, slot)
        }
        UpdateStep::Switch { .. } => None,
    }
}

/// Updates a member that may be stopped: by starting its successor first where possible, otherwise in place after a drain.
fn renew(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind, member: MemberId) -> Option<Advance> {
    let span = turn.policy().deadline.0;
    // A running member that is not ready may only be waiting for the first health check of a restarted agent.
    let may_serve =
        |row: &Member| row.pending.is_some() && row.observed.as_ref().is_none_or(|seen| seen.running);
    let starts_first =
        turn.state.members.get(&member).is_some_and(may_serve) && surge::starts_first(turn.state, member);
    let no_room = match starts_first.then(|| surge::begin(turn, &[member])) {
        Some(Ok(next)) => return next,
        Some(Err(why)) => Some(update::no_room_beside(&turn.state.members.get(&member)?.slot, why)),
        None => None,
    };
    if let Err(blocked) = may_disrupt(turn, facts, kind, member) {
        return blocked.wait(turn);
    }
    if server_errors::awaits_baseline(turn) {
        return None;
    }
    if let ControlFlow::Break(wait) = surge::drain(turn, member) {
        return wait;
    }
    let next = recreate(turn, facts, kind, member, span)?;
    Some(match no_room {
        Some(why) => Advance { status: why.clone(), note: Some(why), ..next },
        None => next,
    })
}

/// The redundancy check for an update. It ignores other blocked members if the kind stops this blocked member
/// deliberately. Otherwise they would deadlock: each waits for the others, and their guards need this member's update.
fn may_disrupt(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
) -> Result<(), redundancy::Blocked> {
    let blocked = blocked_members(turn.state, facts).any(|row| row.member == member);
    if blocked && kind.stops_on_purpose(facts, member) {
        return redundancy::check_other_services(turn, facts.name, member);
    }
    redundancy::may_disrupt(turn, facts.name, member)
}

/// Why the update must not continue: the new version is not a permitted change for another member. Members that return
/// from a failed image to the last one that served are ignored, because their data files are still of that version.
pub fn crossed(state: &State, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<String> {
    let line = kind.policy(facts.spec).release_line?;
    let newest = |member: &MemberFacts| {
        let row = state.members.get(&member.member)?;
        Some(&row.pending.as_ref().or(row.rendering.as_ref())?.rendered.image)
    };
    let upgrade = facts.records.get(crate::state::UPGRADE_IMAGE);
    if upgrade.is_some() && facts.members.iter().all(|member| newest(member) == upgrade) {
        return None;
    }
    let served = |it: &Rendering| facts.records.get(SERVED_IMAGE) == Some(&it.rendered.image);
    let returns = |member: &MemberFacts| {
        let row = state.members.get(&member.member);
        row.is_some_and(|row| {
            row.pending.as_ref().is_some_and(served) && !row.rendering.as_ref().is_some_and(served)
        })
    };
    let mut others = facts.clone();
    others.members.retain(|member| !returns(member));
    line.crossed(&others)
}

/// Waits, or ends the update if a service that comes earlier in the group has pending changes. This update may depend
/// on them.
fn wait_or_defer(turn: &Turn<'_>, facts: &ServiceFacts<'_>, why: &Reason) -> Option<Advance> {
    let place = |name: &Name| turn.state.services.get(name).map(rollout::turn_of);
    let first =
        rollout::next_in_family(turn.state, turn.root()).filter(|first| place(first) < place(facts.name));
    match first.filter(|_| turn.operation.kind == OperationKind::Update) {
        Some(first) => Some(turn.end(Outcome::Done, update::deferred(first, why))),
        None => turn.wait(turn.policy().deadline.0, why),
    }
}

/// Whether a member is known not to serve, at any revision, and is not merely waiting for its peers. Stopping it then
/// costs no availability. An unknown status does not count.
pub(crate) fn serves_not(state: &State, facts: &ServiceFacts<'_>, member: MemberId) -> bool {
    let row = state.members.get(&member);
    let seen = row.and_then(|row| row.observed.as_ref());
    seen.is_some_and(|seen| !seen.running || (!seen.ready && fails_independently(facts, member)))
}

fn recreate(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
    span: Millis,
) -> Option<Advance> {
    let slot = facts.members.iter().find(|m| m.member == member)?.slot;
    let row = turn.state.members.get(&member)?;
    let step = Step::Settle { member, good_since: None };
    let next = turn.to(step, Some(span), update::recreating(facts.name, slot));
    // The change is already in the host plan, and only the stop guard has delayed it.
    let under_way =
        row.pending.is_none() && row.observed.as_ref().is_some_and(|seen| !seen.refused.is_empty());
    let act = match row.pending {
        _ if under_way => None,
        Some(_) => Some(Act::Adopt { member }),
        None => Some(Act::Restart { member }),
    };
    // Records that this update deployed a new revision, which makes a later failure eligible for a rollback.
    let todo = (turn.operation.kind.is_rollout() && gets_revision(row)).then(|| vec![member]);
    Some(Advance { todo, ..next.with_acts(facts.name, order(turn, facts, kind, member, act)) })
}

/// Whether every member's newest rendering is stored. Until then, it is unknown which members are outdated.
fn rendered(state: &State, facts: &ServiceFacts<'_>) -> bool {
    let Some(newest) = Source::new(state, facts.name, facts.revision) else { return false };
    let members = state.members_of(facts.name);
    members.values().filter(|(_, member)| member.started || start_revision(state, member).is_none()).all(
        |(id, member)| {
            let inputs = newest.draft(*id, member).map(|draft| draft.inputs());
            let stored = member.pending.as_ref().or(member.rendering.as_ref()).map(|r| &r.inputs);
            inputs.as_ref() == stored
        },
    )
}

/// Waits until a member is ready and has stayed ready for the soak time.
fn settle(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
    good_since: Option<Timestamp>,
) -> Option<Advance> {
    let policy = turn.policy();
    let Some(row) = facts.members.iter().find(|m| m.member == member) else {
        return Some(turn.to(Step::Choose, None, reason::member_removed(member)));
    };
    let stored = turn.state.members.get(&member)?;
    if let Some(guard) = stored.refused() {
        return refused(turn, facts, kind, row, guard);
    }
    let title = title(facts, row);
    let good = kind.settled(facts, member);
    let copies = matches!(turn.operation.kind, OperationKind::Replace { .. });
    match (good, good_since) {
        (true, Some(since)) if soak::has_passed(turn.state, stored, since, turn.now) => {
            Some(turn.to(Step::Choose, None, reason::member_settled(&title)))
        }
        (true, Some(_)) => None,
        (true, None) => Some(mark(turn, member, Some(turn.now), reason::member_soaking(&title))),
        (false, Some(_)) => Some(mark(turn, member, None, waits_for(turn.state, &title, row))),
        (false, None) if needs_newer_rendering(turn, facts, kind, member) => {
            recreate(turn, facts, kind, member, if copies { COPY_SPAN } else { policy.deadline.0 })
        }
        (false, None)
            if !copies && let Some(why) = container::stopping(turn, stored, turn.operation.step_since) =>
        {
            turn.show(&reason::waiting_for_member(&title, &why))
        }
        (false, None) => {
            let successor =
                stored.observed.as_ref().map(|seen| seen.successor.as_str()).filter(|why| !why.is_empty());
            let kept = successor.map(|why| reason::waiting_for_new_container(&title, why));
            replace::extended(turn, row).or_else(|| {
                turn.wait(policy.deadline.0, &kept.unwrap_or_else(|| waits_for(turn.state, &title, row)))
            })
        }
    }
}

/// Whether a new or updated member has failed and should get its pending rendering now. That rendering may fix it, and
/// would otherwise be deployed only after this operation.
fn needs_newer_rendering(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
) -> bool {
    let creates_members =
        matches!(turn.operation.kind, OperationKind::Replace { .. }) || turn.operation.kind.is_rollout();
    let pending = turn.state.members.get(&member).is_some_and(|row| row.pending.is_some());
    let crosses = || crossed(turn.state, facts, kind).is_some();
    let first = || matches!(kind.next_update(facts), UpdateStep::Recreate(next) if next == member);
    let free = || serves_not(turn.state, facts, member) || may_stop_kept_container(turn, facts, kind, member);
    let is_next = || free() && first() || host_loss::failed_member(turn.state, facts) == Some(member);
    creates_members
        && pending
        && !prerequisites::are_pending(turn.state, facts.name)
        && !host_loss::is_starting(turn, member)
        && is_next()
        && !crosses()
}

/// Whether a member still runs its old container because the new one cannot be created, and may safely be stopped.
fn may_stop_kept_container(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
) -> bool {
    let mut facts = facts.clone();
    let Some(row) = facts.members.iter_mut().find(|row| row.member == member && row.kept) else {
        return false;
    };
    // Let the kind evaluate the running container, whatever its revision.
    row.seen = turn.state.members.get(&member).and_then(|row| row.observed.clone());
    kind.may_stop(&facts, member).is_ok() && redundancy::may_disrupt(turn, facts.name, member).is_ok()
}

/// Handles a stop that the member's guard has blocked. The agent retries automatically, so this waits, with two
/// exceptions: a member that has become the primary needs a switchover, and a failed peer that the guard may need is
/// updated first.
fn refused(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    row: &MemberFacts,
    guard: &str,
) -> Option<Advance> {
    if kind.leads(facts, row.slot) {
        return switchover::begin(turn, facts, kind, kind.switchover_candidate(facts, row.slot));
    }
    let why = stop_guard_failed(format!("{}/{}", facts.name, row.slot), guard);
    let updates = turn.operation.kind.is_rollout();
    match kind.next_update(facts) {
        UpdateStep::Recreate(other)
            if updates && other != row.member && serves_not(turn.state, facts, other) =>
        {
            Some(turn.to(Step::Choose, None, why))
        }
        _ => turn.wait(turn.policy().deadline.0, &why),
    }
}

fn mark(turn: &Turn<'_>, member: MemberId, good_since: Option<Timestamp>, status: Reason) -> Advance {
    Advance { step: Some(Step::Settle { member, good_since }), status, ..turn.same() }
}

/// Why the operation is waiting for this member.
fn waits_for(state: &State, title: &str, row: &MemberFacts) -> Reason {
    // A failing container can be of another revision, or be absent between two attempts.
    let stored = state.members.get(&row.member);
    let last = stored.and_then(|member| member.observed.as_ref());
    let failing = last.filter(|seen| row.missing || !seen.ready && seen.failure.is_some());
    let what = match row.seen.as_ref().or(failing) {
        _ if !row.host_up && row.scheduling == Scheduling::Maintenance => host_in_maintenance(),
        _ if !row.host_up => host_down(),
        None => because(
            stored.map_or_else(reason::container_not_reported, container::unreported),
            &row.create_error,
        ),
        Some(seen) if !seen.running => because(not_running(), &seen.detail),
        Some(seen) if !seen.ready => because(not_ready(), &seen.detail),
        Some(seen) => because(not_caught_up(), &seen.detail),
    };
    reason::waiting_for_member(title, &what)
}

fn because(what: Reason, detail: &str) -> Reason {
    if detail.is_empty() { what } else { reason::with_detail(&what, detail) }
}

/// Tracks the progress of a removal. The `retire` reconciler removes the members.
fn removal(turn: &Turn<'_>) -> Option<Advance> {
    if !turn.state.services.contains_key(&turn.operation.service) {
        return Some(turn.end(Outcome::Done, reason::removed()));
    }
    let family: Vec<_> = turn.state.family(&turn.operation.service).map(|(name, _)| name).collect();
    let left = family.iter().flat_map(|name| turn.state.members.of(name)).map(|(_, m)| m);
    let places: Vec<String> =
        left.map(|m| format!("{} on {}", m.slot, turn.state.host_name(&m.host))).collect();
    let status = reason::removal_waiting(&places.join(", "));
    (!turn.operation.status.is_same(&status)).then(|| Advance { status, ..turn.same() })
}
