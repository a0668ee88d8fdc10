//! What a restore needs from others: its worker, the worker's order, and that nothing uses the service meanwhile.

use muster_model::backup::{Order, Source, Work};
use muster_model::ids::{Name, OperationId};
use muster_model::reason::Reason;
use muster_model::view::RestoreResult;

use super::{clones, kind_of, policy_of, prerequisites};
use crate::kind::Child;
use crate::kinds::backup;
use crate::model::backup::{RESTORE_ROLE, WorkerNeed};
use crate::state::{Operation, OperationKind, State, SwapStep};

muster_model::reasons! {
    "awaiting-restore" fn awaiting_restore(service: &Name) =>
        "waiting for its data: run `muster restore {service}`, bring kept data back (`muster data ls`), or start it empty \
         with `muster restore {service} --empty`";
    "data-incomplete" fn data_incomplete(service: &Name) =>
        "its data is incomplete and is not backed up: run `muster restore {service}`, bring kept data back \
         (`muster data ls`), or accept the present data with `muster restore {service} --empty`";
    "closed-to-clients" fn closed_to_clients() => "clients cannot connect until its data is complete";
    "being-restored" fn being_restored(operation: OperationId) =>
        "its data is being replaced; see `muster op watch {operation}`";
    "awaiting-restored-dependency" fn awaiting_dependency(service: &Name) => "waiting for {service} to be restored";
}

/// What to do about incomplete data, unless an operation is about to complete or replace it.
#[must_use]
pub fn incompleteness(state: &State, name: &Name) -> Option<Reason> {
    let is_swapping = state.holder(name).is_some_and(|(_, operation)| operation.swap_step().is_some());
    (state.is_incomplete(name) && !is_swapping).then(|| data_incomplete(name))
}

/// The number of an operation's order to load. It differs from those of the orders before it.
#[must_use]
pub const fn load_order(operation: OperationId) -> u64 {
    (1 << 32) + operation.0
}

/// What an operation has recorded so far.
#[must_use]
pub fn result(operation: &Operation) -> RestoreResult {
    operation.result.clone().and_then(|result| serde_json::from_value(result).ok()).unwrap_or_default()
}

/// Whether staged data is written into the running service, instead of becoming the volumes of a member.
#[must_use]
pub fn is_loaded(state: &State, owner: &Name) -> bool {
    let method = state.services.get(owner).and_then(|row| backup::method(&row.spec));
    method.is_some_and(|method| !method.is_local())
}

/// Whether a service or its proxy is closed to clients, because only a part of the restored data has been loaded.
#[must_use]
pub fn refuses_clients(state: &State, name: &Name) -> bool {
    let root = state.root(name);
    state.is_incomplete(root)
        && is_loaded(state, root)
        && state.services.get(name).is_some_and(|row| !policy_of(row).sidecar)
}

/// The worker of the operation that holds a service, while it is needed.
#[must_use]
pub fn worker(state: &State, owner: &Name) -> Option<Child> {
    let (_, operation) = state.holder(owner)?;
    let loads = is_loaded(state, owner);
    if !loads && operation.swap_step().is_some_and(SwapStep::is_committed) {
        return None;
    }
    match &operation.kind {
        OperationKind::Restore(restore) => {
            let (source, spec) = (&restore.source.service, &*state.services.get(owner)?.spec);
            let need = WorkerNeed { source, spec, upgrade_from: None, mounts_slot: None, loads };
            Some(backup::worker(owner, RESTORE_ROLE, &need))
        }
        OperationKind::Upgrade(_) => super::upgrade::worker(state, owner),
        _ => None,
    }
}

/// The order of that worker. It is the same for all slots.
#[must_use]
pub fn order(state: &State, owner: &Name, _slot: u32) -> Option<Order> {
    let (id, operation) = state.holder(owner)?;
    match &operation.kind {
        OperationKind::Restore(restore) => {
            let source = restore.source.clone();
            Some(match operation.swap_step()? {
                SwapStep::Load => {
                    let backup =
                        result(operation).backup.map(|staged| staged.id).or_else(|| source.backup.clone());
                    Order { number: load_order(id), work: Work::Load { source: Source { backup, ..source } } }
                }
                _ if clones::refreshed_from(operation).is_some() => {
                    let mask = clones::consent(state, owner, &source.service).ok()?.mask.clone();
                    Order { number: id.0, work: Work::Clone { source, mask } }
                }
                _ => Order { number: id.0, work: Work::Stage { source, thorough: false, upgrade_to: None } },
            })
        }
        OperationKind::Upgrade(_) if operation.swap_step().is_none() => super::upgrade::order(state, owner),
        _ => None,
    }
}

/// Whether a service has no data to serve: it is held, or its data is incomplete or being replaced.
#[must_use]
pub fn is_unavailable(state: &State, service: &Name) -> bool {
    let is_swapping = |step: &SwapStep| !matches!(step, SwapStep::Stage { .. });
    state.held.contains(state.root(service))
        || state.is_incomplete(state.root(service))
        || state.holder(service).and_then(|(_, operation)| operation.swap_step()).is_some_and(is_swapping)
}

/// Whether the scheduler leaves a service's slots empty: it is held, or it is a worker, which its operation places.
#[must_use]
pub fn is_withheld(state: &State, name: &Name) -> bool {
    let parent = state.services.get(name).and_then(|row| row.parent.as_ref());
    let is_worker = |role: &Name| role.as_str() == RESTORE_ROLE;
    state.held.contains(state.root(name)) || parent.is_some_and(|parent| is_worker(&parent.role))
}

/// Why a held service has no members, and what to do.
#[must_use]
pub fn hold(state: &State, name: &Name) -> Option<Reason> {
    let root = state.root(name);
    let is_auxiliary = || state.services.get(name).is_some_and(|row| policy_of(row).auxiliary);
    (state.held.contains(root) && !is_auxiliary()).then(|| match state.holder(root) {
        Some((id, _)) => being_restored(id),
        None => awaiting_restore(root),
    })
}

/// Why a service that does not run yet must not start: it would find another one empty, and might initialize it.
#[must_use]
pub fn awaited(state: &State, name: &Name) -> Option<Reason> {
    let row = state.services.get(name).filter(|row| !policy_of(row).auxiliary)?;
    if state.members.of(name).any(|(_, member)| member.started) {
        return None;
    }
    let listed = prerequisites::of(row).into_iter().flat_map(|all| &all.depends_on);
    let mut needed = kind_of(row)?.reads(&row.spec).into_iter().chain(listed.map(|it| it.service.clone()));
    let found = needed.find(|other| state.root(other) != state.root(name) && is_unavailable(state, other))?;
    Some(awaiting_dependency(&found))
}
