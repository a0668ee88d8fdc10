//! Starts an update when members have pending changes, for one service of a group at a time.

use muster_model::ids::Name;

use super::host_loss::is_skipped;
use crate::facts::{prerequisites, settings};
use crate::reconcile::members::dependencies::unmet;
use crate::state::ChildOrder;
use crate::state::command::{Command, CommandKind};
use crate::state::{Member, OperationKind, Service, State};

/// At most one command per service group.
pub fn rollout(state: &State) -> Vec<Command> {
    let roots =
        state.services.iter().filter(|(_, service)| service.parent.is_none() && service.internal.is_none());
    let free = roots.filter(|(name, root)| root.removing.is_none() && state.holder(name).is_none());
    free.filter_map(|(name, root)| {
        let service = next_in_family(state, name)?;
        let back = root.rolled_back == Some(root.revision);
        let kind = if back { OperationKind::Rollback } else { OperationKind::Update };
        let seen = Some(state.fence(name));
        Some(Command::internal(CommandKind::StartOperation { service: service.clone(), kind, seen }))
    })
    .collect()
}

/// The first service with pending changes, in the group's start order. Services after an owner whose update is on hold
/// are skipped: their update could wait for the owner, and would block the operator from resuming the owner's.
pub fn next_in_family<'a>(state: &'a State, root: &'a Name) -> Option<&'a Name> {
    let mut family: Vec<_> =
        state.family(root).filter(|(name, row)| needs_update(state, name, row)).collect();
    family.sort_by_key(|(name, row)| (turn_of(row), *name));
    let (name, row) = family.into_iter().find(|(name, row)| !row.is_held() || *name == root)?;
    (!row.is_held()).then_some(name)
}

/// Services whose pending changes are on hold until an operator requests the update.
pub fn held_updates(state: &State) -> impl Iterator<Item = &Name> {
    state
        .services
        .iter()
        .filter(|(name, row)| row.is_held() && needs_update(state, name, row))
        .map(|(name, _)| name)
}

/// A service's position in the update order of its group.
pub fn turn_of(service: &Service) -> u8 {
    match service.parent.as_ref().map(|parent| parent.order) {
        Some(ChildOrder::BeforeOwner) => 0,
        None => 1,
        Some(ChildOrder::AfterOwner) => 2,
    }
}

fn needs_update(state: &State, name: &Name, service: &Service) -> bool {
    if service.removing.is_some() || service.stopped {
        return false;
    }
    let members = state.members_of(name);
    if !prerequisites::block_start(state, name) {
        let is_outdated = |member: &Member| member.pending.is_some() && !is_skipped(state, member);
        return members.values().any(|(_, member)| is_outdated(member))
            || settings::are_held(state, name)
            || settings::need_update(state, name, service);
    }
    // A first start waits for its dependencies without an operation, and so without a deadline.
    let is_rendered = !members.is_empty() && members.values().all(|(_, member)| member.rendering.is_some());
    is_rendered && unmet(state, name, state.at).is_none()
}
