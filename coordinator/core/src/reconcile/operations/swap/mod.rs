//! Restores and recalls: stage other data, stop the service, keep its data, and start it with the other (ADR 46).

pub(crate) mod capacity;
mod reason;
mod replace;
mod start;
pub(crate) mod stop;
pub(crate) mod workers;

pub use replace::{commit, recalled_spec};

use std::ops::ControlFlow;
use std::sync::Arc;

use muster_model::backup::BackupError;
use muster_model::ids::{HostId, Name};
use muster_model::reason::{Reason, Signal};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{KeptReason, RestoreResult};
use serde_json::json;

use self::workers::Progress;
use super::procedure;
use super::reason::step::{cancelled, paused, service_gone};
use super::step::Turn;
use crate::facts::backups::{origin, warnings};
use crate::facts::{clones, jobs, layout_of, policy_of, restore};
use crate::state::command::{Act, Advance};
use crate::state::{
    ChildOrder, Host, INCOMPLETE_DATA, Member, NeedsOperator, OperationKind, Outcome, Service, State, Step,
    SwapChange, SwapStep,
};

/// How long a step waits without progress before the operation pauses. It resumes automatically.
const STEP_SPAN: Millis = Millis::seconds(900);

fn is_up(state: &State, member: &Member) -> bool {
    state.hosts.get(&member.host).is_some_and(Host::is_up)
}

/// Whether a service's members hold its data. Backup containers only have scratch space.
fn has_data(state: &State, name: &Name) -> bool {
    let row = state.services.get(name).filter(|row| !policy_of(row).auxiliary);
    row.is_some_and(|row| row.parent.is_none() || layout_of(name, row).is_some_and(|layout| layout.has_data))
}

/// Whether a swap retires this member: it has data, or the new members would wait for it on a host that is down.
fn is_replaced(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let row = state.services.get(name).filter(|row| !policy_of(row).auxiliary);
    let starts_first =
        row.and_then(|row| row.parent.as_ref()).is_some_and(|it| it.order == ChildOrder::BeforeOwner);
    has_data(state, name) || starts_first && !is_up(state, member)
}

/// A service, and the children that its clients depend on.
fn serving<'a>(state: &'a State, root: &'a Name) -> impl Iterator<Item = (&'a Name, &'a Service)> {
    state.family(root).filter(|(_, row)| {
        let policy = policy_of(row);
        row.removing.is_none() && !policy.sidecar && !policy.auxiliary && jobs::policy(row).is_none()
    })
}

/// Describes the state of a member that is not ready, for status messages.
fn condition(state: &State, member: &Member) -> String {
    match member.observed.as_ref().filter(|seen| !seen.detail.is_empty()) {
        _ if !is_up(state, member) => "its host is down".to_owned(),
        Some(seen) => seen.detail.clone(),
        None => "starting".to_owned(),
    }
}

/// Whether the operation writes staged data into the service once that runs.
fn must_load(turn: &Turn<'_>) -> bool {
    restore::is_loaded(turn.state, turn.root())
        && !matches!(turn.operation.kind, OperationKind::Recall { .. })
}

fn mark_incomplete(is_incomplete: bool) -> Act {
    Act::Record { key: INCOMPLETE_DATA.to_owned(), value: is_incomplete.to_string() }
}

/// Whether the kind's urgent procedures, such as a failover or a cold start, may interrupt this step.
pub fn allows_procedures(turn: &Turn<'_>, step: &SwapStep) -> bool {
    match step {
        SwapStep::Stage { repairs } => *repairs && !workers::members(turn).is_empty(),
        SwapStep::Start | SwapStep::Load => true,
        SwapStep::Stop { .. } | SwapStep::Confirm { .. } | SwapStep::Replace { .. } => false,
    }
}

/// Whether non-urgent procedures may run too, because they create the users and buckets that the data is loaded into.
pub fn awaits_housekeeping(turn: &Turn<'_>) -> bool {
    turn.operation.step == Step::Swap(SwapStep::Start) && must_load(turn)
}

/// The next advance of an operation in a swap step.
pub fn next(turn: &Turn<'_>, step: &SwapStep) -> Option<Advance> {
    let operation = turn.operation;
    if turn.state.services.get(&operation.service).is_none_or(|row| row.removing.is_some()) {
        return Some(turn.end(Outcome::Failed, service_gone()));
    }
    if operation.cancel {
        return Some(abort(turn, step, Outcome::Cancelled, &cancelled()));
    }
    if let Some(source) = clones::refreshed_from(operation).filter(|_| !step.is_committed())
        && let Err(why) = clones::consent(turn.state, turn.root(), &source.service)
    {
        return Some(abort(turn, step, Outcome::Failed, &why));
    }
    if matches!(operation.step, Step::Procedure { .. }) {
        return in_procedure(turn, step);
    }
    let is_paused = operation.needs_operator.is_some();
    // A step that sets a deadline is still waiting for the same thing; one that reports progress sets none.
    let resumes = |next: &Advance| moves_on(next) || next.deadline.is_none();
    let next = advance(turn, step).filter(|next| !is_paused || resumes(next));
    if next.as_ref().is_some_and(moves_on) { next } else { procedure::start_nested(turn).or(next) }
}

/// Whether an advance does more than change the status.
fn moves_on(next: &Advance) -> bool {
    next.step.is_some() || next.outcome.is_some() || !next.acts.is_empty()
}

/// Staging does not wait for the repair of data that it is about to replace.
fn in_procedure(turn: &Turn<'_>, step: &SwapStep) -> Option<Advance> {
    let is_paused = turn.operation.needs_operator.is_some();
    if matches!(step, SwapStep::Stage { .. })
        && (is_paused || advance(turn, step).as_ref().is_some_and(moves_on))
    {
        return Some(to(turn, SwapStep::Stage { repairs: false }, reason::staging()));
    }
    if is_paused { procedure::changed(turn) } else { procedure::procedure(turn) }
}

fn to(turn: &Turn<'_>, step: SwapStep, status: Reason) -> Advance {
    turn.to(Step::Swap(step), None, status)
}

fn advance(turn: &Turn<'_>, step: &SwapStep) -> Option<Advance> {
    match step {
        SwapStep::Stage { .. } => stage(turn, step),
        SwapStep::Stop { lost } => stop(turn, step, &still_down(turn.state, lost, turn.operation.step_since)),
        SwapStep::Confirm { lost } => {
            let down = stop::unreachable(turn.state, turn.root());
            let lost = match turn.operation.needs_operator {
                None => still_down(turn.state, lost, turn.operation.step_since),
                Some(_) if down.is_empty() => Vec::new(),
                Some(_) => return None,
            };
            Some(to(turn, SwapStep::Stop { lost }, reason::stop_resumed()))
        }
        SwapStep::Replace { staged } => replace::successors(turn, staged),
        SwapStep::Start => match start::healthy(turn) {
            ControlFlow::Break(next) => next,
            ControlFlow::Continue(()) if must_load(turn) => {
                Some(to(turn, SwapStep::Load, reason::loading(turn.root())))
            }
            ControlFlow::Continue(()) => Some(finish(turn)),
        },
        SwapStep::Load => match workers::run(turn, restore::load_order(turn.id), None) {
            Progress::Pending(next) => next,
            Progress::Failed(error) => Some(failed(turn, step, &error)),
            Progress::Done(report) => {
                let mut result = turn.operation.result.clone().unwrap_or_else(|| json!({}));
                let staged = restore::result(turn.operation);
                result["checks"] = json!([staged.checks, report.checks].concat());
                result["warnings"] =
                    json!(warnings(turn.state, staged.warnings.iter().chain(&report.warnings)));
                let done = finish(turn).with_acts(turn.root(), vec![mark_incomplete(false)]);
                Some(Advance { result: Some(result), ..done })
            }
        },
    }
}

/// A confirmation that a host is off ends when the host is heard from again.
fn still_down(state: &State, hosts: &[HostId], confirmed: Timestamp) -> Vec<HostId> {
    let is_down =
        |id: &&HostId| state.hosts.get(*id).is_some_and(|host| !host.is_up() && host.since <= confirmed);
    hosts.iter().filter(is_down).cloned().collect()
}

fn stage(turn: &Turn<'_>, step: &SwapStep) -> Option<Advance> {
    let report = match workers::run(turn, turn.id.0, None) {
        Progress::Pending(next) => return next,
        Progress::Failed(error) => return Some(failed(turn, step, &error)),
        Progress::Done(report) => *report,
    };
    let status = reason::staged(report.backup.as_ref().map_or("", |backup| &backup.id));
    let lost = match &turn.operation.kind {
        OperationKind::Restore(restore) => still_down(turn.state, &restore.lost, turn.operation.started),
        _ => Vec::new(),
    };
    let (backup, restored_to, checks) = (report.backup, report.restored_to, report.checks);
    let result =
        RestoreResult { backup, restored_to, checks, warnings: report.warnings, kept: None, error: None };
    Some(Advance { result: Some(json!(result)), ..to(turn, SwapStep::Stop { lost }, status) })
}

fn stop(turn: &Turn<'_>, step: &SwapStep, lost: &[HostId]) -> Option<Advance> {
    let (state, root) = (turn.state, turn.root());
    let (why, spec) = match turn.operation.kind {
        OperationKind::Recall { set } => {
            (KeptReason::Recall, state.kept.get(&set).and_then(|set| recalled_spec(state, set)).map(Arc::new))
        }
        _ => {
            // The staged data must still be there, and have a place to run, until the moment of the swap.
            match workers::run(turn, turn.id.0, None) {
                Progress::Pending(next) => return next,
                Progress::Failed(error) => return Some(failed(turn, step, &error)),
                Progress::Done(_) => {}
            }
            if let Err(why) = capacity::check(state, root, None, turn.now) {
                return turn.wait(STEP_SPAN, &why);
            }
            (KeptReason::Restore, None)
        }
    };
    let down = stop::unreachable(state, root);
    if down.iter().any(|host| !lost.contains(host)) {
        return Some(request_confirmation(turn, down));
    }
    match stop::family(turn, lost) {
        ControlFlow::Break(next) => next,
        ControlFlow::Continue(()) => Some(commit(turn, why, spec)),
    }
}

/// Unreachable does not mean stopped: only an operator can know that the old members accept no more writes.
fn request_confirmation(turn: &Turn<'_>, down: Vec<HostId>) -> Advance {
    let hosts: Vec<String> = down.iter().map(|host| turn.state.host_name(host)).collect();
    let (why, id) = (reason::unconfirmed(turn.root(), &hosts.join(", ")), turn.id);
    let remedy = format!(
        "bring the hosts back; or make sure that they are powered off, then confirm with `muster op continue {id}`; \
         or cancel with `muster op cancel {id}`"
    );
    let needs_operator =
        Some(NeedsOperator { reason: why.clone(), remedy, signal: Some(Signal::NeedsConfirmation) });
    Advance { needs_operator, note: Some(paused(&why)), ..to(turn, SwapStep::Confirm { lost: down }, why) }
}

fn finish(turn: &Turn<'_>) -> Advance {
    let root = turn.root();
    let done =
        if start::is_dormant(turn.state, root) { reason::done_dormant(root) } else { reason::done(root) };
    let kept = turn.state.kept.contains_key(&turn.id.0) && clones::refreshed_from(turn.operation).is_none();
    let status = if kept { reason::done_and_kept(turn.id.0, &done) } else { done };
    let next = workers::discard(turn, turn.end(Outcome::Done, status));
    match record_origin(turn) {
        Some(act) => next.with_acts(root, vec![act]),
        None => next,
    }
}

/// Links the new data to the backups that it descends from, so that those can expire. A recalled set has its own record.
fn record_origin(turn: &Turn<'_>) -> Option<Act> {
    let (state, root) = (turn.state, turn.root());
    let origin = match &turn.operation.kind {
        OperationKind::Restore(restore) if restore.source.service == *root => {
            state.backups.get(root)?.lineage(&restore.source.lineage)?.origin().to_owned()
        }
        OperationKind::Upgrade(_) => origin::recorded(state.kept.get(&turn.id.0)?.services.get(root)?)?,
        _ => return None,
    };
    origin::record(state, root, &origin)
}

fn failed(turn: &Turn<'_>, step: &SwapStep, error: &BackupError) -> Advance {
    let mut result = turn.operation.result.clone().unwrap_or_else(|| json!({}));
    result["error"] = json!(error);
    Advance { result: Some(result), ..abort(turn, step, Outcome::Failed, &workers::failure(error)) }
}

/// Ends the operation with incomplete data, and tells the operator how to recover.
fn partial(turn: &Turn<'_>, outcome: Outcome, why: &Reason) -> Advance {
    let (root, set) = (turn.root(), turn.id.0);
    let status = reason::partial(root, why);
    let status = if turn.state.kept.contains_key(&set) { reason::way_back(set, &status) } else { status };
    workers::discard(turn, turn.end(outcome, status)).with_acts(root, vec![mark_incomplete(true)])
}

/// Ends the operation early, and says what state that leaves the service in.
fn abort(turn: &Turn<'_>, step: &SwapStep, outcome: Outcome, why: &Reason) -> Advance {
    let root = turn.root();
    let end = |status| workers::discard(turn, turn.end(outcome, status));
    match &turn.operation.kind {
        _ if step.is_committed() && turn.state.is_incomplete(root) => partial(turn, outcome, why),
        _ if turn.state.kept.contains_key(&turn.id.0) => end(reason::way_back(turn.id.0, why)),
        _ if step.is_committed() => end(reason::incomplete(root, why)),
        OperationKind::Restore(restore) if restore.created && turn.state.held.contains(root) => {
            // The passwords of a service that was removed before may belong to data that is still on its hosts.
            let abandon = SwapChange::Abandon { destroy: restore.source.service != *root };
            end(reason::abandoned(root, why)).with_acts(root, vec![Act::Swap(abandon)])
        }
        _ => end(reason::unchanged(why)),
    }
}
