//! Holds services, and resets them for other data.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::ids::{Name, OperationId};
use muster_model::spec::ServiceSpec;

use super::{
    PLATFORM, Refusal, SERVICES_MAX, acts, event, kept, operation, platform, refusals, unfit, unknown,
};
use crate::model::backup::KIND;
use crate::state::command::{LogMeta, Rejected};
use crate::state::{Addition, INCOMPLETE_DATA, Operation, OperationKind, Phase, Removal, State, SwapChange};

muster_model::reasons! {
    "held-for-restore" fn held_for_restore() => "held: no member is placed until its data is restored";
    "hold-released" fn hold_released() => "no longer held; it starts empty";
    "incomplete-data-accepted" fn data_accepted() => "its incomplete data was accepted; backups resume";
    "hold-needs-empty-service" fn has_members(service: &Name) => "{service} cannot be held, because it has members";
    "service-not-held" fn not_held(service: &Name) => "{service} is not waiting for a restore";
}

pub fn change(state: &mut State, name: &Name, change: &SwapChange, meta: LogMeta) -> Result<(), Refusal> {
    state.services.get(name).ok_or_else(|| unknown("service", name))?;
    match change {
        SwapChange::Keep { set, reason } => kept::keep(state, name, *set, *reason, meta),
        SwapChange::Reset { spec } => reset(state, name, spec.as_deref(), meta)?,
        SwapChange::Inherit { member, from } => acts::member(state, name, *member)?.inherits = Some(*from),
        SwapChange::Release => {
            state.held.remove(name);
            operation::unpark(state, name);
        }
        SwapChange::Return { set } => kept::bring_back(state, name, *set, meta)?,
        SwapChange::Abandon { destroy } => abandon(state, name, *destroy, meta)?,
        SwapChange::Reuse => state.services.get_mut(name).into_iter().for_each(|row| row.removing = None),
    }
    Ok(())
}

fn family(state: &State, root: &Name) -> Vec<Name> {
    state.family(root).map(|(name, _)| name.clone()).collect()
}

fn hold_one(state: &mut State, name: &Name) -> Result<(), Refusal> {
    if state.members.of(name).any(|(_, member)| member.is_planned()) {
        return Err(unfit(&has_members(name)));
    }
    state.held.insert(name.clone());
    Ok(())
}

fn reset(state: &mut State, root: &Name, spec: Option<&ServiceSpec>, meta: LogMeta) -> Result<(), Refusal> {
    hold_one(state, root)?;
    let names = family(state, root);
    for member in state.members.values_mut().filter(|member| names.contains(&member.slot.service)) {
        if let Phase::Retiring { lost, .. } = &mut member.phase {
            // It has stopped, so its slot need not wait for a host that is down.
            (*lost, member.started) = (true, false);
        }
    }
    let rows = state.services.iter_mut().filter(|(name, _)| names.contains(name));
    for (name, row) in rows.filter(|(_, row)| row.spec.kind.as_str() != KIND) {
        (row.formed, row.held, row.version) = (false, None, meta.index);
        row.records.clear();
        row.primaries.slots.clear();
        if let Some(spec) = spec.filter(|_| name == root) {
            platform::set_spec(row, spec, meta.index);
        }
    }
    if let Some(spec) = spec {
        set_written(state, root, Some(spec), meta);
    }
    Ok(())
}

/// Changes the platform's spec with the service, so that the next plan shows the difference to the operator's file.
fn set_written(state: &mut State, name: &Name, spec: Option<&ServiceSpec>, meta: LogMeta) {
    let Some(platform) = state.platform.as_mut().filter(|it| it.spec.services.get(name) != spec) else {
        return;
    };
    let services = &mut Arc::make_mut(&mut platform.spec).services;
    match spec {
        Some(spec) => services.insert(name.clone(), spec.clone()),
        None => services.remove(name),
    };
    platform.spec_index = meta.index;
    super::claims::refresh(state, meta);
}

fn abandon(state: &mut State, root: &Name, destroy: bool, meta: LogMeta) -> Result<(), Refusal> {
    if !state.held.remove(root) {
        return Err(unfit(&not_held(root)));
    }
    let names = family(state, root);
    for (_, row) in state.services.iter_mut().filter(|(name, _)| names.contains(name)) {
        (row.removing, row.version) = (Some(Removal { destroy }), meta.index);
    }
    set_written(state, root, None, meta);
    Ok(())
}

/// Holds services, which need not exist yet.
pub fn hold(state: &mut State, services: &BTreeSet<Name>, meta: LogMeta) -> Result<(), Refusal> {
    if state.held.union(services).count() > SERVICES_MAX {
        return Err(unfit(&refusals::service_limit(SERVICES_MAX)));
    }
    let mut next = state.clone();
    for name in services {
        hold_one(&mut next, name)?;
        // A placement that was decided before the hold must not be applied after it.
        operation::bump(&mut next, name, meta);
        event(&mut next, meta, name.as_str(), &held_for_restore());
    }
    *state = next;
    Ok(())
}

/// Lets a held service start without data, or accepts the incomplete data of a failed restore.
pub fn start_empty(state: &mut State, service: &Name, meta: LogMeta) -> Result<(), Refusal> {
    if let Some((operation, holder)) = state.holder(service) {
        let kind = holder.kind.name().to_owned();
        return Err(Rejected::Held { service: service.clone(), operation, kind }.into());
    }
    let was_held = state.held.remove(service);
    if !was_held && !state.is_incomplete(service) {
        return Err(unfit(&not_held(service)));
    }
    if let Some(row) = state.services.get_mut(service) {
        row.records.remove(INCOMPLETE_DATA);
    }
    operation::bump(state, service, meta);
    event(state, meta, service.as_str(), &if was_held { hold_released() } else { data_accepted() });
    Ok(())
}

/// Adds a held service and starts its operation, both or neither.
pub fn add(state: &mut State, new: &Addition, actor: &str, meta: LogMeta) -> Result<OperationId, Refusal> {
    if state.services.contains_key(&new.service) {
        return Err(Rejected::Exists { what: "service".to_owned(), name: new.service.to_string() }.into());
    }
    let mut next = state.clone();
    platform::apply_spec(&mut next, &new.spec, &Arc::from(""), Some(new.at), meta)?;
    next.services.get_mut(&new.service).ok_or_else(|| unknown("service", &new.service))?.stopped =
        new.stopped;
    hold_one(&mut next, &new.service)?;
    let id = operation::start(&mut next, &new.service, &new.kind, actor, meta)?;
    *state = next;
    Ok(id)
}

/// Whether a restore or a recall ends this operation: the platform's own attempt to repair a service that has failed.
#[must_use]
pub fn supersedes(state: &State, kind: &OperationKind, holder: &Operation) -> bool {
    let mut members = state.members.of(state.root(&holder.service));
    let is_down = !members.any(|(_, member)| member.seen().is_some_and(|seen| seen.ready));
    matches!(kind, OperationKind::Restore(_) | OperationKind::Recall { .. })
        && matches!(holder.kind, OperationKind::Procedure(_))
        && holder.actor == PLATFORM
        && (holder.needs_operator.is_some() || is_down)
}
