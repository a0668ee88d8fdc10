//! Places the workers of an operation, and tracks their work order.

use muster_model::backup::{BackupError, OrderReport, OrderState};
use muster_model::ids::{HostId, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::{STEP_SPAN, capacity, condition, is_up, reason};
use crate::facts::{backups, layout_of, restore};
use crate::model::backup::RESTORE_ROLE;
use crate::reconcile::operations::step::Turn;
use crate::state::command::{Act, Advance};
use crate::state::{Member, SwapChange, SwapStep};

/// How long a worker's host may be down before the work starts again elsewhere. A reboot takes less.
const HOST_GRACE: Millis = Millis::seconds(180);

/// The state of a work order.
#[expect(clippy::large_enum_variant, reason = "it is returned once per round and never stored")]
pub enum Progress {
    /// It has not ended; this is the operation's next advance, if it has one.
    Pending(Option<Advance>),
    /// It failed in at least one worker.
    Failed(BackupError),
    /// It succeeded in all workers; this is the first one's report, with the warnings of all.
    Done(Box<OrderReport>),
}

/// The name of the operation's worker service.
pub fn name(turn: &Turn<'_>) -> Option<Name> {
    Name::new(format!("{}-{RESTORE_ROLE}", turn.root())).ok()
}

/// The workers, by slot.
pub fn members<'a>(turn: &Turn<'a>) -> Vec<(MemberId, &'a Member)> {
    name(turn).map(|name| turn.state.members_of(&name).into_values().collect()).unwrap_or_default()
}

/// Places missing workers, on `host` if one is given, and waits for the end of the order with this number.
pub fn run(turn: &Turn<'_>, number: u64, host: Option<&HostId>) -> Progress {
    if let Err(next) = place(turn, host) {
        return Progress::Pending(next.map(|next| *next));
    }
    let workers = members(turn);
    if let Some((_, stopped)) = workers.iter().find(|(id, _)| turn.state.disk_stop(*id).is_some()) {
        let host = turn.state.host_name(&stopped.host);
        return Progress::Failed(BackupError {
            code: "not-enough-disk".to_owned(),
            message: format!("{} was stopped because it was filling the disk of {host}", stopped.slot),
            hint: "free disk space, or add a host".to_owned(),
        });
    }
    let report = |member: &Member| {
        let order = backups::report(member)?.order;
        order.filter(|order| order.number == number && is_up(turn.state, member))
    };
    let reports: Vec<(&Member, Option<OrderReport>)> =
        workers.iter().map(|(_, it)| (*it, report(it))).collect();
    let known = || reports.iter().filter_map(|(_, report)| report.as_ref());
    if let Some(failed) = known().find(|report| report.state == OrderState::Failed) {
        return Progress::Failed(failed.error.clone().unwrap_or_default());
    }
    if let Some((silent, _)) = reports.iter().find(|(_, report)| report.is_none()) {
        let (host, detail) = (turn.state.host_name(&silent.host), condition(turn.state, silent));
        return Progress::Pending(turn.wait(STEP_SPAN, &reason::worker_silent(&silent.slot, &host, &detail)));
    }
    if let Some(running) = known().find(|report| report.state != OrderState::Done) {
        return Progress::Pending(turn.show(&match running.percent {
            Some(percent) => reason::progress_percent(&running.phase, percent),
            None => reason::progress(&running.phase),
        }));
    }
    let Some(first) = known().next() else { return Progress::Pending(None) };
    let id = |report: &OrderReport| report.backup.as_ref().map(|backup| backup.id.clone());
    if known().any(|report| id(report) != id(first)) {
        return Progress::Failed(BackupError {
            code: "backups-differ".to_owned(),
            message: "the members were restored from different backups".to_owned(),
            hint: "name one with `--backup`".to_owned(),
        });
    }
    let warnings = backups::warnings(turn.state, known().flat_map(|report| &report.warnings));
    Progress::Done(Box::new(OrderReport { warnings, ..first.clone() }))
}

/// One step towards a worker in every slot. The error is the operation's next advance.
fn place(turn: &Turn<'_>, host: Option<&HostId>) -> Result<(), Option<Box<Advance>>> {
    let state = turn.state;
    let wait = |why: &Reason| turn.wait(STEP_SPAN, why).map(Box::new);
    let pending = || wait(&reason::worker_pending(&format!("{}-{RESTORE_ROLE}", turn.root())));
    let name = name(turn).ok_or_else(pending)?;
    let act =
        |act: Act| Some(Box::new(Advance { deadline: None, ..turn.same() }.with_acts(&name, vec![act])));
    let row = state.services.get(&name).filter(|row| row.parent.is_some()).ok_or_else(pending)?;
    if row.removing.is_some() {
        // The removal of an earlier worker ends only when its host returns.
        let is_stuck = state.members.of(&name).all(|(_, it)| !it.is_planned() && !is_up(state, it));
        return Err(if is_stuck { act(Act::Swap(SwapChange::Reuse)) } else { pending() });
    }
    let is_loaded = restore::is_loaded(state, turn.root());
    let may_move =
        host.is_none() && (is_loaded || !turn.operation.swap_step().is_some_and(SwapStep::is_committed));
    let is_lost = |member: &Member| {
        state.hosts.get(&member.host).is_some_and(|it| !it.is_up() && turn.now.since(it.since) >= HOST_GRACE)
    };
    let filled = state.members_of(&name);
    if let Some((id, lost)) = filled.values().find(|(_, member)| may_move && is_lost(member)) {
        let note = reason::worker_moved(&lost.slot, &state.host_name(&lost.host));
        return Err(act(retire(*id)).map(|next| Box::new(Advance { note: Some(note), ..*next })));
    }
    let slots = layout_of(&name, row).map(|layout| layout.indexes()).unwrap_or_default();
    let Some(slot) = slots.into_iter().find(|slot| !filled.contains_key(slot)) else { return Ok(()) };
    let wanted = restore::worker(state, turn.root()).map(|it| backups::with_image(state, turn.root(), it));
    if wanted.is_none_or(|wanted| wanted.spec != *row.spec) {
        return Err(pending());
    }
    let placed = match host {
        None if !is_loaded => capacity::place_for_successor(state, &name, slot),
        _ => capacity::place(state, &name, slot, host),
    };
    Err(placed.map_or_else(|why| wait(&reason::worker_unplaced(&why)), act))
}

fn retire(member: MemberId) -> Act {
    Act::Retire { member, why: "its work has ended".to_owned(), destroy: true, lost: true }
}

/// Adds the steps that remove the workers with their volumes.
pub fn discard(turn: &Turn<'_>, next: Advance) -> Advance {
    let acts: Vec<Act> = members(turn).into_iter().map(|(id, _)| retire(id)).collect();
    match name(turn).filter(|_| !acts.is_empty()) {
        Some(name) => next.with_acts(&name, acts),
        None => next,
    }
}

/// The status of an operation whose worker failed.
pub fn failure(error: &BackupError) -> Reason {
    reason::worker_failed(&error.code, &error.message, &error.hint)
}
