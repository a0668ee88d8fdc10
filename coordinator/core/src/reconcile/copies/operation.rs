//! The operation `replace` for a member with volumes. It decides when the members stop, and reports the progress.

use std::ops::ControlFlow;

use muster_model::ids::{MemberId, Name};
use muster_model::plan::{CopyProblem, CopyProgress, CopyStage};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use super::{change, reason, target};
use crate::facts::copies::{Group, is_owner, is_usable};
use crate::facts::{backups, jobs};
use crate::reconcile::operations::step::Turn;
use crate::reconcile::operations::surge;
use crate::state::command::Advance;
use crate::state::{OperationKind, Outcome, State, Step, VolumeCopy};

/// How long passes may keep failing before the operation pauses.
const FAILING_FOR: Millis = Millis::seconds(60);

/// The group that replacing this member moves. Absent if the member's successor starts without data.
pub fn moved_group(state: &State, id: MemberId) -> Option<Group<'_>> {
    state.members.get(&id).filter(|row| is_owner(state, row))?;
    Group::of(state, id)
        .filter(|group| !group.is_unavailable() || group.copies().any(|copy| copy.as_of.is_some()))
}

/// Whether the group can move, or fail over.
///
/// # Errors
/// What prevents it, such as a missing confirmation or an unusable copy.
pub fn check(state: &State, group: &Group<'_>, confirm_lost: bool, now: Timestamp) -> Result<(), Reason> {
    let present = match group.is_unavailable() {
        true if !confirm_lost && !group.all_copies(VolumeCopy::is_sealed) => {
            let age = now.since(group.has_usable_copy()?);
            return Err(reason::needs_confirmation(&group.first().1.slot, &state.host_name(group.host), age));
        }
        true => group.has_usable_copy().map(|_| group.target())?,
        false => group.target().filter(|id| {
            is_usable(state, id)
                && matches!(state.hosts[*id].scheduling, Scheduling::Open | Scheduling::Cordoned)
        }),
    };
    present.map_or_else(
        || target::choose(state, group).map(drop),
        |host| target::relocation(state, group, host).map(drop),
    )
}

/// The next step, until the reconciler has replaced the member.
pub fn advance(turn: &Turn<'_>, id: MemberId, confirm_lost: bool) -> ControlFlow<Option<Advance>> {
    let state = turn.state;
    match (moved_group(state, id), state.members.get(&id)) {
        (Some(group), _) => ControlFlow::Break(step(turn, &group, id, confirm_lost)),
        // Even with `confirm_lost`, what began as a move must not end on empty volumes.
        (None, Some(row))
            if is_owner(state, row)
                && state
                    .hosts
                    .get(&row.host)
                    .is_some_and(|host| !host.is_up() && host.since >= turn.operation.started) =>
        {
            let why = reason::source_unavailable(&row.slot, &state.host_name(&row.host));
            ControlFlow::Break(Some(turn.end(Outcome::Failed, why)))
        }
        (None, _) => ControlFlow::Continue(()),
    }
}

fn step(turn: &Turn<'_>, group: &Group<'_>, id: MemberId, confirm_lost: bool) -> Option<Advance> {
    let (state, span) = (turn.state, turn.policy().deadline.0);
    if let Err(why) = check(state, group, confirm_lost, turn.now) {
        return Some(turn.end(Outcome::Failed, why));
    }
    let (slot, host) = (&group.first().1.slot, state.host_name(group.target()?));
    if group.is_unavailable() {
        return turn.wait(span, &reason::fencing(slot, &host));
    }
    if target::target(state, group, turn.now).ok() != group.target() {
        return None;
    }
    let is_sealing = group.copies().any(|copy| matches!(copy.stage, CopyStage::Sealing(_)));
    if let Some(problem) = group
        .copies()
        .find_map(|copy| copy.sent.problem.as_ref().filter(|it| **it != CopyProblem::FreezeTooLong))
    {
        let why = reason::failing(slot, &host, problem);
        return match problem {
            CopyProblem::NoSpace { .. } => Some(turn.end(Outcome::Failed, why)),
            _ if is_sealing => Some(turn.pause(&why)),
            _ => turn.wait(FAILING_FOR, &why),
        };
    }
    if is_sealing {
        return turn.wait(span, &reason::last_pass(slot, &host));
    }
    if !group.all_copies(|copy| copy.stage == CopyStage::Moving && copy.sent.caught_up) {
        let sent = group.copies().filter_map(|copy| copy.sent.progress).reduce(|a, b| CopyProgress {
            done: a.done.saturating_add(b.done),
            total: a.total.saturating_add(b.total),
        });
        return turn.show(
            &sent.map_or_else(|| reason::copying(slot, &host), |it| reason::progress(slot, &host, &it)),
        );
    }
    if !group.all_copies(|copy| copy.received.has_images) {
        return turn.wait(span, &reason::awaiting_image(slot, &host));
    }
    if let Some(service) = busy_service(state, group) {
        return turn.show(&reason::in_use(service));
    }
    if let ControlFlow::Break(wait) = surge::drain(turn, id) {
        return wait;
    }
    let stage = CopyStage::Sealing(state.index.0);
    let acts = change(group, |row| row.copy.as_deref().map(|copy| VolumeCopy { stage, ..copy.clone() }));
    Some(Advance { acts, ..turn.to(Step::Choose, Some(span), reason::last_pass(slot, &host)) })
}

/// A service of the group whose work the stop would interrupt.
fn busy_service<'a>(state: &State, group: &Group<'a>) -> Option<&'a Name> {
    group.members.iter().find_map(|(id, row)| {
        let name = &row.slot.service;
        let is_held = state.holder(name).is_some_and(|(_, it)| {
            it.needs_operator.is_none() && !matches!(it.kind, OperationKind::Replace { .. })
        });
        let runs_job = jobs::is_job(state, name) && row.started && !jobs::is_finished(state, row);
        (is_held || runs_job || backups::is_paused(state, *id, row)).then_some(name)
    })
}
