//! Commands about operations.

use std::sync::Arc;

use muster_model::ids::{MemberId, Name, OperationId};
use muster_model::observed::TaskOutcome;
use muster_model::plan::Task;
use muster_model::reason::{Reason, Signal};
use muster_model::view::KeptReason;

use super::{
    PLATFORM, Refusal, acts, event, fresh, operation_event, reason, refusals, storable, unfit, unknown,
};
use crate::model::drill::{DrillProgress, DrillStep};
use crate::model::procedure::{OPERATOR_CONFIRMATION, ProcedureProgress};
use crate::state::command::{Act, Advance, LogMeta, Rejected, TaskDraft, Verb};
use crate::state::format::{FORMAT_4, FORMAT_5, FORMAT_6};
use crate::state::{
    DrillReport, Host, OPERATIONS_KEPT, Operation, OperationKind, Outcome, State, Step, SwapStep, TaskRow,
    restarted_key,
};

/// The number of task results kept per operation.
const ANSWERS_KEPT: usize = 16;

/// Starts an operation, unless another one holds the service group.
///
/// Some operations supersede the holder:
///
/// * A rollback or a removal supersedes a paused update or procedure.
/// * The replacement of a member that lost its data or its host supersedes paused work on members.
/// * An operator's request supersedes housekeeping.
/// * The start or restart of a member that was stopped for disk space supersedes paused work on members.
/// * A stop supersedes any work on members.
pub fn start(
    state: &mut State,
    service: &Name,
    kind: &OperationKind,
    actor: &str,
    meta: LogMeta,
) -> Result<OperationId, Refusal> {
    if !state.services.contains_key(service) {
        return Err(unknown("service", service));
    }
    if let Some((id, holder)) = state.holder(service) {
        let stuck = may_yield(state, service, kind, holder) && holder.needs_operator.is_some()
            || super::supersedes(state, kind, holder)
            || interrupts_rollout(state, kind, holder);
        let stops = *kind == OperationKind::Stop
            && !holder.kind.swaps_data()
            && !matches!(holder.kind, OperationKind::Remove | OperationKind::Drill(_));
        if !(stuck || stops || holder.is_housekeeping() && actor != PLATFORM) {
            let (operation, kind) = (id, holder.kind.name().to_owned());
            return Err(Rejected::Held { service: service.clone(), operation, kind }.into());
        }
        supersede(state, id, service, kind, meta);
    }
    let todo = begin(state, service, kind, meta)?;
    note_restart(state, service, kind, actor);
    let id = state.next_operation.next();
    state.next_operation = id;
    let (step, drill) = match kind {
        OperationKind::Remove => (Step::Removing, None),
        OperationKind::Restore(_) => (Step::Swap(SwapStep::Stage { repairs: true }), None),
        OperationKind::Recall { .. } => (Step::Swap(SwapStep::Stop { lost: Vec::new() }), None),
        OperationKind::Drill(_) => (Step::Drill(DrillStep::Writer), Some(Box::<DrillProgress>::default())),
        OperationKind::Procedure(procedure) => {
            let (service, procedure) = (service.clone(), procedure.clone());
            (
                Step::Procedure {
                    service,
                    procedure,
                    then: Box::new(Step::Choose),
                    until: None,
                    paused: None,
                },
                None,
            )
        }
        _ => (Step::Choose, None),
    };
    let is_planned = matches!(kind, OperationKind::Replace { confirm_lost: false, .. });
    let in_sync =
        todo.first().copied().filter(|id| is_planned && state.format >= FORMAT_6 && is_in_sync(state, *id));
    let operation = Operation {
        service: service.clone(),
        kind: kind.clone(),
        epoch: 0,
        step,
        step_since: meta.at,
        todo,
        in_sync,
        answers: Vec::new(),
        attempts: 0,
        deadline: None,
        cancel: false,
        needs_operator: None,
        drill,
        procedure: None,
        actor: actor.to_owned(),
        started: meta.at,
        outcome: None,
        status: storable(state, &reason::operation_starting()),
        log: Vec::new(),
        result: None,
    };
    state.operations.insert(id, operation);
    forget_oldest(state);
    bump(state, service, meta);
    event(state, meta, service.as_str(), &reason::operation_started(id, kind.title(), actor));
    Ok(id)
}

fn is_in_sync(state: &State, id: MemberId) -> bool {
    state.members.get(&id).is_some_and(|row| {
        row.seen().is_some_and(|seen| seen.ready) && state.hosts.get(&row.host).is_some_and(Host::works)
    })
}

/// Whether a paused operation gives way to a new one of this kind.
fn may_yield(state: &State, service: &Name, kind: &OperationKind, holder: &Operation) -> bool {
    match &holder.kind {
        OperationKind::Upgrade(_) | OperationKind::Remove | OperationKind::Drill(_) => false,
        _ if *kind == OperationKind::Remove && state.format >= FORMAT_5 => true,
        OperationKind::Update
        | OperationKind::Rollback
        | OperationKind::RollbackTo { .. }
        | OperationKind::Restart { .. }
        | OperationKind::Replace { .. }
            if resumes(state, service, kind) =>
        {
            true
        }
        OperationKind::Update | OperationKind::Procedure(_) => takes_place(state, service, kind),
        // The platform restarts members for a change of the spec. A coordinator of 0.1 would refuse this.
        OperationKind::Restart { .. } if holder.actor == PLATFORM && state.pins_images() => {
            takes_place(state, service, kind)
        }
        OperationKind::Restart { .. } | OperationKind::Switchover { .. } => {
            replaces_lost(state, service, kind)
        }
        OperationKind::Rollback | OperationKind::RollbackTo { .. } => replaces_lost(state, service, kind),
        OperationKind::Restore(_) | OperationKind::Recall { .. } => *kind == OperationKind::Remove,

        OperationKind::Stop => matches!(kind, OperationKind::Start | OperationKind::Remove),
        OperationKind::Replace { .. } | OperationKind::Start => false,
    }
}

/// Whether it resumes a member that was stopped for disk space. A paused operation may be waiting for that very member.
fn resumes(state: &State, service: &Name, kind: &OperationKind) -> bool {
    matches!(kind, OperationKind::Start | OperationKind::Restart { .. })
        && state.members.of(service).any(|(id, _)| state.disk_stop(id).is_some())
}

/// Cancels operation `id` in favour of a new one.
fn supersede(state: &mut State, id: OperationId, service: &Name, kind: &OperationKind, meta: LogMeta) {
    if replaces_unreachable(state, service, kind) {
        hold_failed_update(state, id);
    }
    end(state, id, Outcome::Cancelled, &reason::operation_superseded(kind.title()), meta);
}

/// An app can be rolled back at any step of a rollout, except during a migration.
fn interrupts_rollout(state: &State, kind: &OperationKind, holder: &Operation) -> bool {
    let is_app = state.services.get(&holder.service).is_some_and(|row| row.spec.kind.as_str() == "app");
    let can_stop =
        holder.kind.is_rollout() && !matches!(holder.step, Step::Job { .. } | Step::Procedure { .. });
    state.format >= FORMAT_4 && matches!(kind, OperationKind::RollbackTo { .. }) && is_app && can_stop
}

fn takes_place(state: &State, service: &Name, kind: &OperationKind) -> bool {
    let ends_it = kind.name() == OperationKind::Rollback.name() || *kind == OperationKind::Remove;
    ends_it || replaces_lost(state, service, kind)
}

/// Whether it replaces a member that lost its data or its host. A paused operation may be waiting for that very member.
fn replaces_lost(state: &State, service: &Name, kind: &OperationKind) -> bool {
    let OperationKind::Replace { slot, .. } = kind else { return false };
    state.members_of(service).get(slot).is_some_and(|(_, member)| member.has_lost_data())
        || replaces_unreachable(state, service, kind)
}

/// Whether it replaces a member whose host is down. A coordinator of 0.2 gives that no precedence.
fn replaces_unreachable(state: &State, service: &Name, kind: &OperationKind) -> bool {
    let OperationKind::Replace { slot, .. } = kind else { return false };
    let host = state.members_of(service).get(slot).and_then(|(_, member)| state.hosts.get(&member.host));
    state.format >= FORMAT_4 && host.is_some_and(|host| !host.is_up())
}

/// Keeps an update that is paused by its own failure from starting again after it was superseded.
fn hold_failed_update(state: &mut State, id: OperationId) {
    let Some(update) = state.operations.get(&id).filter(|it| it.kind.is_rollout()) else { return };
    let has_failed = update.needs_operator.as_ref().is_some_and(|it| !it.reason.has(Signal::HostUnavailable));
    if let Some(row) = state.services.get_mut(&update.service).filter(|_| has_failed) {
        row.held = Some(row.revision);
    }
}

/// Records an automatic restart that the engine required, so that it is not repeated at the same revision.
fn note_restart(state: &mut State, service: &Name, kind: &OperationKind, actor: &str) {
    if let (OperationKind::Restart { slot: Some(slot) }, PLATFORM, Some(row)) =
        (kind, actor, state.services.get_mut(service))
    {
        row.records.insert(restarted_key(*slot), row.revision.to_string());
    }
}

/// Applies an operation's initial changes, and returns the members that it must process.
fn begin(
    state: &mut State,
    service: &Name,
    kind: &OperationKind,
    meta: LogMeta,
) -> Result<Vec<MemberId>, Refusal> {
    match kind {
        OperationKind::Restart { slot } => {
            let members = state.members_of(service).into_iter();
            let wanted = members.filter(|(index, _)| slot.is_none_or(|slot| slot == *index));
            let todo: Vec<MemberId> = wanted.map(|(_, (id, _))| id).collect();
            if todo.is_empty() { Err(unfit(&refusals::no_member_to_restart(service))) } else { Ok(todo) }
        }
        OperationKind::Replace { slot, .. } => {
            let found = state.members_of(service).remove(slot);
            let (id, _) = found.ok_or_else(|| unfit(&refusals::no_member_to_replace(service, slot)))?;
            Ok(vec![id])
        }
        OperationKind::Rollback => {
            let row = state.services.get(service).ok_or_else(|| unknown("service", service))?;
            if let Some(parent) = &row.parent {
                let owner = state.services.get(&parent.owner);
                if owner.is_none_or(|owner| owner.rolled_back != Some(owner.revision)) {
                    return Err(unfit(&refusals::rollback_of_child_service(service, &parent.owner)));
                }
            } else if row.rolled_back != Some(row.revision) {
                acts::all(state, &[(service.clone(), vec![Act::GoBack])], meta)?;
            }
            Ok(Vec::new())
        }
        OperationKind::Upgrade(_) => Ok(Vec::new()),
        OperationKind::RollbackTo { revision, scope } => {
            super::revisions::roll_back(state, service, Some(*revision), *scope, meta)?;
            Ok(Vec::new())
        }
        OperationKind::Update => {
            let row = state.services.get_mut(service).ok_or_else(|| unknown("service", service))?;
            row.held = None;
            Ok(Vec::new())
        }
        OperationKind::Stop | OperationKind::Start => {
            let row = state.services.get_mut(service).ok_or_else(|| unknown("service", service))?;
            if row.stopped && *kind == OperationKind::Start {
                // It starts at the newest revision, whose prerequisites a cancelled update would never meet.
                row.held = None;
            }
            row.stopped = *kind == OperationKind::Stop;
            if row.stopped {
                let started = state.members.of(service).filter(|(_, row)| row.is_planned() && row.started);
                // They start again at the newest revision.
                let stop = |(member, _)| [Act::Stop { member }, Act::Pend { member, rendering: None }];
                let stops = started.flat_map(stop).collect();
                acts::all(state, &[(service.clone(), stops)], meta)?;
                // A retired member on a lost host must not make the service count as running.
                let retired =
                    state.members.values_mut().filter(|row| row.is_of(service) && !row.is_planned());
                retired.for_each(|row| row.started = false);
            }
            Ok(Vec::new())
        }
        OperationKind::Recall { set } => match state.kept.get(set) {
            Some(kept) if kept.service == *service => Ok(Vec::new()),
            _ => Err(unknown("kept set", set)),
        },
        OperationKind::Switchover { .. }
        | OperationKind::Restore(_)
        | OperationKind::Remove
        | OperationKind::Drill(_)
        | OperationKind::Procedure(_) => Ok(Vec::new()),
    }
}

/// Marks a service and its children as removed, and starts the operation that waits for their members to go.
pub fn remove_service(
    state: &mut State,
    service: &Name,
    destroy: bool,
    actor: &str,
    meta: LogMeta,
) -> Result<OperationId, Refusal> {
    let row = state.services.get(service).ok_or_else(|| unknown("service", service))?;
    if let Some(parent) = &row.parent {
        return Err(unfit(&refusals::removal_of_child_service(service, &parent.owner)));
    }
    if row.spec.kind.as_str() == crate::model::backup::KIND {
        return Err(unfit(&refusals::removal_of_backup_service(service)));
    }
    let id = start(state, service, &OperationKind::Remove, actor, meta)?;
    state.held.remove(service);
    // A coordinator of 0.1 would record nothing.
    if !destroy && state.pins_images() {
        super::kept::keep(state, service, id.0, KeptReason::Removal, meta);
    }
    let family: Vec<Name> = state.family(service).map(|(name, _)| name.clone()).collect();
    let marks: Vec<(Name, Vec<Act>)> =
        family.into_iter().map(|name| (name, vec![Act::MarkRemoved { destroy }])).collect();
    acts::all(state, &marks, meta)?;
    // Remove it from the current spec too, or the next plan would show it as unchanged.
    if let Some(platform) = &mut state.platform {
        let mut whole = (*platform.spec).clone();
        if whole.services.remove(service).is_some() {
            whole.drills.retain(|_, drill| drill.service != *service);
            platform.spec = Arc::new(whole);
            platform.spec_index = meta.index;
        }
    }
    Ok(id)
}

pub fn advance(state: &mut State, new: &Advance, meta: LogMeta) -> Result<(), Refusal> {
    let operation =
        state.operations.get(&new.operation).ok_or_else(|| unknown("operation", new.operation))?;
    if operation.outcome.is_some() || operation.epoch != new.epoch {
        return Err(unfit(&refusals::operation_already_advanced(new.operation)));
    }
    let service = operation.service.clone();
    fresh(state, &service, new.seen)?;
    let leaves = |id: &MemberId| operation.todo.contains(id) && new.todo.as_ref().is_some_and(Vec::is_empty);
    // This operation stopped and fenced it, and the kind has since found no data that depends on it.
    let is_fenced = |id: &MemberId| state.members.get(id).is_some_and(|row| row.shut_out.is_some());
    let in_sync = operation.in_sync.filter(|_| new.needs_operator.is_none());
    let in_sync = in_sync.filter(|id| !leaves(id) || is_in_sync(state, *id) || is_fenced(id));
    acts::all(state, &new.acts, meta)?;
    withdraw_tasks(state, new);
    for draft in new.task.iter().chain(&new.more_tasks) {
        give_task(state, Some(new.operation), draft)?;
    }
    let Some(operation) = state.operations.get_mut(&new.operation) else { return Ok(()) };
    operation.epoch += 1;
    operation.in_sync = in_sync;
    let was = matches!(operation.step, Step::Procedure { .. });
    if let Some(step) = &new.step {
        if *step != operation.step {
            operation.step_since = meta.at;
        }
        operation.step = step.clone();
    }
    let leaves_procedure = was && !matches!(operation.step, Step::Procedure { .. });
    operation.deadline = new.deadline;
    operation.attempts = new.attempts;
    operation.status.clone_from(&new.status);
    operation.needs_operator.clone_from(&new.needs_operator);
    if let Some(todo) = &new.todo {
        operation.todo.clone_from(todo);
    }
    if new.drill.is_some() {
        operation.drill.clone_from(&new.drill);
    }
    if new.procedure.is_some() {
        operation.procedure.clone_from(&new.procedure);
    }
    if new.result.is_some() {
        operation.result.clone_from(&new.result);
    }
    if let Some(note) = &new.note {
        operation.note(meta.at, note.text());
        operation_event(state, meta, &service, &reason::operation_progress(new.operation, note));
    }
    if leaves_procedure {
        unpark(state, &service);
    }
    bump(state, &service, meta);
    if let Some(outcome) = new.outcome {
        end(state, new.operation, outcome, &new.status, meta);
    }
    Ok(())
}

fn withdraw_tasks(state: &mut State, new: &Advance) {
    if !new.clear_tasks && new.task.is_none() {
        return;
    }
    let done: Vec<_> = state
        .tasks
        .iter()
        .filter(|(_, row)| row.operation == Some(new.operation))
        .map(|(id, _)| *id)
        .collect();
    for id in done {
        let answer = state.tasks.remove(&id).and_then(|row| row.answer);
        let operation = state.operations.get_mut(&new.operation);
        if let (Some((_, outcome)), Some(operation)) = (answer, operation) {
            operation.answers.push((id, outcome));
            if operation.answers.len() > ANSWERS_KEPT {
                operation.answers.remove(0);
            }
        }
    }
}

pub(super) fn give_task(
    state: &mut State,
    operation: Option<OperationId>,
    draft: &TaskDraft,
) -> Result<muster_model::ids::TaskId, Refusal> {
    let member = state.members.get(&draft.member).ok_or_else(|| unknown("member", draft.member))?;
    let host = member.host.clone();
    let id = state.next_task.next();
    state.next_task = id;
    let task = Task {
        id,
        member: draft.member,
        guard: draft.guard.clone(),
        what: draft.what.clone(),
        timeout_ms: draft.timeout_ms,
    };
    state.tasks.insert(id, TaskRow { host, task, operation, answer: None });
    Ok(id)
}

/// The number of operator confirmations that a procedure keeps.
const CONFIRMATIONS_MAX: usize = 8;

pub fn steer(
    state: &mut State,
    id: OperationId,
    verb: Verb,
    actor: &str,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let operation = state.operations.get_mut(&id).ok_or_else(|| unknown("operation", id))?;
    if operation.outcome.is_some() {
        return Err(unfit(&refusals::operation_already_ended(id)));
    }
    match verb {
        Verb::Continue => {
            let Some(asked) = operation.needs_operator.take() else {
                return Err(unfit(&refusals::operation_not_paused(id)));
            };
            operation.attempts = 0;
            operation.deadline = None;
            // Drop the task results, which may have caused the pause. Keep the operator's confirmations.
            let mut answers = operation.procedure.take().map(|progress| progress.answers).unwrap_or_default();
            answers.retain(|(label, _)| label == OPERATOR_CONFIRMATION);
            answers.drain(..answers.len().saturating_sub(CONFIRMATIONS_MAX - 1));
            answers.push((
                OPERATOR_CONFIRMATION.to_owned(),
                TaskOutcome::Done { answer: asked.reason.identity() },
            ));
            let procedure = matches!(operation.step, Step::Procedure { .. });
            operation.procedure = procedure.then(|| Box::new(ProcedureProgress { asked: None, answers }));
            if matches!(operation.step, Step::Settle { .. } | Step::Switching { .. }) {
                operation.step = Step::Choose;
                operation.step_since = meta.at;
            }
        }
        Verb::Cancel if matches!(operation.kind, OperationKind::Remove) => {
            return Err(unfit(&refusals::removal_not_cancellable()));
        }
        Verb::Cancel => operation.cancel = true,
        Verb::FaultDone => match &mut operation.drill {
            Some(drill) if operation.step == Step::Drill(DrillStep::AwaitFault) => {
                drill.fault_said = Some(meta.at);
            }
            _ => return Err(unfit(&refusals::operation_not_awaiting_fault(id))),
        },
    }
    operation.epoch += 1;
    let service = operation.service.clone();
    operation.note(meta.at, &format!("{actor} sent `{}`", word(verb)));
    bump(state, &service, meta);
    event(state, meta, service.as_str(), &reason::operation_steered(id, actor, word(verb)));
    Ok(())
}

/// Resumes an operation only if it still asks `question`. Safety: a confirmation must not apply to another question.
pub fn answer(
    state: &mut State,
    id: OperationId,
    question: &str,
    actor: &str,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let asked = state.operations.get(&id).and_then(|operation| operation.needs_operator.as_ref());
    if asked.is_some_and(|asked| asked.reason.text() != question) {
        return Err(unfit(&refusals::operation_question_changed()));
    }
    steer(state, id, Verb::Continue, actor, meta)
}

const fn word(verb: Verb) -> &'static str {
    match verb {
        Verb::Continue => "continue",
        Verb::Cancel => "cancel",
        Verb::FaultDone => "fault-done",
    }
}

fn end(state: &mut State, id: OperationId, outcome: Outcome, status: &Reason, meta: LogMeta) {
    let stored = storable(state, status);
    state.tasks.retain(|_, row| row.operation != Some(id));
    let Some(operation) = state.operations.get_mut(&id) else { return };
    operation.outcome = Some((meta.at, outcome));
    operation.epoch += 1;
    operation.needs_operator = None;
    operation.status = stored;
    operation.note(meta.at, status.text());
    let (service, kind) = (operation.service.clone(), operation.kind.title().to_owned());
    let report = operation.result.clone().filter(|_| operation.drill.is_some());
    if let Some(report) = report {
        let row =
            DrillReport { operation: id, service: service.clone(), index: meta.index, at: meta.at, report };
        super::drill_history::store(state, row);
    }
    unpark(state, &service);
    bump(state, &service, meta);
    let ending = match outcome {
        Outcome::Done => "succeeded",
        Outcome::Failed => "failed",
        Outcome::Cancelled => "was cancelled",
        Outcome::RolledBack => "was rolled back",
    };
    operation_event(state, meta, &service, &reason::operation_ended(id, &kind, ending, status));
}

/// Members that a procedure stopped and did not start again are free to start in their usual order.
pub(super) fn unpark(state: &mut State, service: &Name) {
    let family: Vec<Name> = state.family(state.root(service)).map(|(name, _)| name.clone()).collect();
    for member in state.members.values_mut().filter(|m| m.parked && family.contains(&m.slot.service)) {
        member.parked = false;
    }
}

pub(super) fn bump(state: &mut State, service: &Name, meta: LogMeta) {
    if let Some(row) = state.services.get_mut(service) {
        row.version = meta.index;
    }
}

fn forget_oldest(state: &mut State) {
    while state.operations.len() > OPERATIONS_KEPT {
        let ended = state.operations.iter().find(|(_, op)| op.outcome.is_some()).map(|(id, _)| *id);
        let Some(id) = ended else { return };
        state.operations.remove(&id);
    }
}
