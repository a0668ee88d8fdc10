//! The swap itself: keeps the stopped data, and puts other data in its place.

use std::sync::Arc;

use muster_model::ids::{MemberId, Name};
use muster_model::spec::ServiceSpec;
use muster_model::view::KeptReason;
use serde_json::{Value, json};

use super::{STEP_SPAN, capacity, is_replaced, is_up, reason, workers};
use crate::facts::{clones, restore, settings};
use crate::kind::clone;
use crate::model::backup::BACKUP_ROLE;
use crate::model::claims;
use crate::reconcile::operations::step::Turn;
use crate::state::command::{Act, Advance};
use crate::state::{BackupChange, KeptSet, Member, OperationKind, Staged, State, Step, SwapChange, SwapStep};

/// The members that a swap retires, each with whether its volumes are deleted. A sidecar mounts the old volumes.
fn leaving<'a>(state: &'a State, root: &'a Name) -> impl Iterator<Item = (MemberId, &'a Member, bool)> {
    state.family(root).flat_map(move |(name, row)| {
        let is_sidecar = row.parent.as_ref().is_some_and(|parent| parent.role.as_str() == BACKUP_ROLE);
        let members =
            state.members.of(name).filter(move |(_, member)| is_sidecar || is_replaced(state, member));
        members.map(move |(id, member)| (id, member, is_sidecar))
    })
}

/// In one entry: keeps the present data, retires its members, and holds the service. All of them must have stopped.
///
/// The workers are retired too if their volumes are inherited. From here on, [`super::next`] runs the operation.
pub fn commit(turn: &Turn<'_>, why: KeptReason, spec: Option<Arc<ServiceSpec>>) -> Advance {
    let (state, root, set) = (turn.state, turn.root(), turn.id.0);
    let inherited = if restore::is_loaded(state, root) { Vec::new() } else { workers::members(turn) };
    let stage = |(member, row): &(MemberId, &Member)| Staged {
        slot: row.slot.index,
        member: *member,
        host: row.host.clone(),
    };
    let step = SwapStep::Replace { staged: inherited.iter().map(stage).collect() };
    let keeps = state.stores_data(root);
    let status = if keeps { reason::data_kept(set) } else { reason::nothing_kept() };
    let mut next = turn.to(Step::Swap(step), None, status);
    next = next.with_acts(root, vec![Act::Swap(SwapChange::Keep { set, reason: why })]);
    let planned = leaving(state, root).filter(|(_, member, _)| member.is_planned());
    for (member, row, destroy) in planned.chain(inherited.iter().map(|(id, row)| (*id, *row, false))) {
        let why = "the service's data is being replaced".to_owned();
        next = next.with_acts(&row.slot.service, vec![Act::Retire { member, why, destroy, lost: true }]);
    }
    let close = state.backups.contains_key(root).then_some(Act::Backup(BackupChange::CloseLineage));
    // Recorded here, so that it holds however the operation ends before the data is loaded.
    let unloaded = super::must_load(turn).then(|| super::mark_incomplete(true));
    let acts = close.into_iter().chain([Act::Swap(SwapChange::Reset { spec })]).chain(unloaded).collect();
    let mut result = turn.operation.result.clone().filter(Value::is_object).unwrap_or_else(|| json!({}));
    result["kept"] = json!((keeps && clones::refreshed_from(turn.operation).is_none()).then_some(set));
    Advance { result: Some(result), ..next.with_acts(root, acts) }
}

/// The spec with which a kept set runs again. Claims, backup settings and those of a clone are not part of the data, so they
/// stay.
#[must_use]
pub fn recalled_spec(state: &State, set: &KeptSet) -> Option<ServiceSpec> {
    let kept = &set.services.get(&set.service)?.spec;
    Some(match state.services.get(&set.service) {
        Some(present) => {
            let spec = clone::carried_over(claims::carried_over(kept, &present.spec), &present.spec);
            ServiceSpec { backup: present.spec.backup.clone(), ..spec }
        }
        None if state.spec()?.backup.is_some() => (**kept).clone(),
        None => ServiceSpec { backup: None, ..(**kept).clone() },
    })
}

/// Waits until the retired members have left their hosts, then ends the hold.
pub fn successors(turn: &Turn<'_>, staged: &[Staged]) -> Option<Advance> {
    let (state, root) = (turn.state, turn.root());
    let workers = staged.iter().filter_map(|it| state.members.get(&it.member));
    let left =
        leaving(state, root).map(|(_, member, _)| member).filter(|it| !it.is_planned() && is_up(state, it));
    let left: Vec<String> =
        left.chain(workers).map(|it| format!("{} on {}", it.slot, state.host_name(&it.host))).collect();
    if !left.is_empty() {
        return turn.wait(STEP_SPAN, &reason::removing(&left.join(", ")));
    }
    match release(turn, staged) {
        Ok(acts) => {
            Some(turn.to(Step::Swap(SwapStep::Start), None, reason::starting(root)).with_acts(root, acts))
        }
        Err(why) => turn.wait(STEP_SPAN, &reason::no_capacity(root, &why)),
    }
}

/// The members that inherit are placed in the entry that ends the hold: otherwise an empty one could bootstrap first.
fn release(turn: &Turn<'_>, staged: &[Staged]) -> Result<Vec<Act>, String> {
    let (mut copy, root) = (turn.state.clone(), turn.root());
    let mut acts = vec![Act::Swap(SwapChange::Release)];
    if let OperationKind::Recall { set } = turn.operation.kind {
        acts.push(Act::Swap(SwapChange::Return { set }));
    } else if let Some(row) = copy.services.get(root).filter(|row| settings::check_of(row).is_some()) {
        // The check of a database's settings is an operation of its own, which could not start beside this one.
        acts.push(Act::Clear { revision: row.revision });
    }
    capacity::try_on(&mut copy, root, acts.clone())?;
    for staged in staged {
        let inherit = SwapChange::Inherit { member: copy.next_member, from: staged.member };
        let more = vec![capacity::place(&copy, root, staged.slot, Some(&staged.host))?, Act::Swap(inherit)];
        capacity::try_on(&mut copy, root, more.clone())?;
        acts.extend(more);
    }
    Ok(acts)
}
