//! Starts the scheduled refreshes of clones, and deletes the data that a successful refresh has replaced.

use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;

use super::{fenced, swap_capacity, unreachable_hosts};
use crate::facts::clones::{NEXT_REFRESH, last_refresh, latest, refreshed_from, schedule};
use crate::kind::clone::CloneSettings;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::{OperationKind, Outcome, RestoreSpec, Service, State};

muster_model::reasons! {
    "clone-not-idle" fn not_idle() => "it is stopped, an operation holds it, or one of its hosts is down";
}

pub fn clones(state: &State, now: Timestamp) -> Vec<Command> {
    let is_replaced = |set: &u64| {
        state.operations.get(&OperationId(*set)).is_some_and(|it| {
            let is_clone =
                state.services.get(&it.service).is_some_and(|row| CloneSettings::of(&row.spec).is_some());
            is_clone && refreshed_from(it).is_some() && matches!(it.outcome, Some((_, Outcome::Done)))
        })
    };
    let discarded = state
        .kept
        .keys()
        .copied()
        .filter(is_replaced)
        .map(|set| Command::internal(CommandKind::DiscardKept { set }));
    discarded
        .chain(state.services.iter().filter_map(|(name, row)| scheduled(state, name, row, now)))
        .collect()
}

fn scheduled(state: &State, name: &Name, row: &Service, now: Timestamp) -> Option<Command> {
    let (schedule, next) =
        schedule(state, row).filter(|_| row.removing.is_none() && state.holder(name).is_none())?;
    if state.is_drill_copy() || next.is_some_and(|next| now < next) {
        return None;
    }
    if next.is_none_or(|next| last_refresh(state, name).is_some_and(|(_, it)| it.started >= next)) {
        let value = format!("{} {}", schedule.next(now).ok()?.0, schedule.as_str());
        return fenced(state, name, vec![Act::Record { key: NEXT_REFRESH.to_owned(), value }]);
    }
    let kind = refresh(state, name, &CloneSettings::of(&row.spec)?.original, now).ok()?;
    Some(Command::internal(CommandKind::StartOperation {
        service: name.clone(),
        kind,
        seen: Some(state.fence(name)),
    }))
}

/// The operation of a refresh that is due.
///
/// # Errors
/// What it waits for.
pub fn refresh(state: &State, name: &Name, original: &Name, now: Timestamp) -> Result<OperationKind, Reason> {
    if state.services.get(name).is_none_or(|row| row.stopped)
        || state.holder(name).is_some()
        || !unreachable_hosts(state, name).is_empty()
    {
        return Err(not_idle());
    }
    let source = latest(state, original)?;
    swap_capacity(state, name, None, now)?;
    Ok(OperationKind::Restore(Box::new(RestoreSpec { source, created: false, lost: Vec::new() })))
}
