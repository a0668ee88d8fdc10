//! Records changes of a database's primary, and tells failovers from switchovers.
//!
//! This happens in the entry that reports the new role, when the operation that caused it, if any, is still at that step.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::time::Timestamp;

use super::observe::PRIMARY_ROLES;
use crate::model::observed::Observed;
use crate::state::format::{FORMAT_4, FORMAT_5, PINS_FORMAT};
use crate::state::{Impaired, OperationKind, Primaries, PrimaryChange, State, Step};

/// etcd and NATS elect leaders too, but their clients do not depend on which one.
const KINDS: [&str; 3] = ["mariadb", "postgres", "redis"];
/// Enough for the limit on failovers with each cause.
const EVICTIONS_KEPT: usize = 16;

/// Records the primaries of the databases that exist when the state format is raised.
pub fn begin(state: &mut State, at: Timestamp) {
    if state.format < PINS_FORMAT {
        return;
    }
    for member in state.members.values().filter(|member| member.observed.as_ref().is_some_and(serves)) {
        let service = state.services.get_mut(&member.slot.service);
        if let Some(service) = service.filter(|row| KINDS.contains(&row.spec.kind.as_str())) {
            service.primaries.slots.entry(Primaries::shard(member.slot.index)).or_insert(member.slot.index);
        }
    }
    note_all_vacancies(state, at);
}

/// [`note_vacancies`] for every service.
pub fn note_all_vacancies(state: &mut State, at: Timestamp) {
    let databases = state.services.iter().filter(|(_, row)| !row.primaries.slots.is_empty());
    let names: Vec<Name> = databases.map(|(name, _)| name.clone()).collect();
    for name in &names {
        note_vacancies(state, name, at);
    }
}

/// Records which shards have lost or regained their primary, after the observations of a service have changed.
pub fn note_vacancies(state: &mut State, name: &Name, at: Timestamp) {
    let Some(service) = state.services.get_mut(name).filter(|_| state.format >= FORMAT_4) else { return };
    let is_galera = service.spec.kind.as_str() == "mariadb";
    let Primaries { slots, vacant_since, .. } = &mut service.primaries;
    for shard in slots.keys() {
        let mut members =
            state.members.of(name).filter(|(_, row)| Primaries::shard(row.slot.index) == *shard);
        // Galera's writer is not ready while it is a donor, but continues to write.
        let works =
            |seen: &Observed| serves(seen) || has_role(seen) && seen.writes == Some(true) && is_galera;
        if members.any(|(_, row)| row.observed.as_ref().is_some_and(works)) {
            vacant_since.remove(shard);
        } else {
            vacant_since.entry(*shard).or_insert(at);
        }
    }
}

/// Records the services that fail over from an impaired host from now on. A drill's fault does not count.
pub fn note_evictions(
    state: &mut State,
    host: &HostId,
    before: Option<&Impaired>,
    now: &Impaired,
    at: Timestamp,
) {
    if state.format < FORMAT_5
        || state.operations.values().any(|it| it.outcome.is_none() && it.drill.is_some())
    {
        return;
    }
    for name in state.roles_on(host) {
        let is_new = !now.held.contains(&name) && before.is_none_or(|it| it.held.contains(&name));
        if let Some(service) = state.services.get_mut(&name).filter(|_| is_new) {
            let evictions = &mut service.primaries.evictions;
            evictions.push((at, now.cause));
            evictions.drain(..evictions.len().saturating_sub(EVICTIONS_KEPT));
        }
    }
}

/// Takes note of an observation, before it replaces the member's stored one.
pub fn note(state: &mut State, id: MemberId, new: &Observed, at: Timestamp) {
    let Some(member) = state.members.get(&id).filter(|_| state.format >= PINS_FORMAT && has_role(new)) else {
        return;
    };
    let (name, to, old) = (member.slot.service.clone(), member.slot.index, member.observed.as_ref());
    let Some(service) = state.services.get(&name).filter(|row| KINDS.contains(&row.spec.kind.as_str()))
    else {
        return;
    };
    let from = service.primaries.slots.get(&Primaries::shard(to)).copied();
    let planned = from.is_some_and(|from| is_planned(state, &name, from));
    // A server can claim the role without having it, as an empty Redis does. So a failover counts only once it serves,
    // which in a switchover may be after the operation has moved on.
    let promoted = match (old, from) {
        (_, None) => new.ready,
        (Some(old), _) if new.ready => !serves(old),
        (Some(old), _) => planned && was_standby(old, new),
        // The first report of a host that was frozen may still show it as the primary that it was.
        (None, Some(from)) => {
            let mut in_slot = state.members.of(&name).filter(|(_, other)| other.slot.index == from);
            new.ready && !in_slot.any(|(_, other)| other.observed.as_ref().is_some_and(serves))
        }
    };
    let Some(service) = state.services.get_mut(&name).filter(|_| promoted) else { return };
    let history = &mut service.primaries;
    history.slots.insert(Primaries::shard(to), to);
    match from.filter(|from| *from != to) {
        Some(_) if planned => history.switchovers += 1,
        Some(from) => {
            history.failovers += 1;
            history.last_failover = Some(PrimaryChange { at, from, to });
        }
        None => {}
    }
}

pub(super) fn has_role(seen: &Observed) -> bool {
    seen.role.as_deref().is_some_and(|role| PRIMARY_ROLES.contains(&role))
}

fn serves(seen: &Observed) -> bool {
    seen.ready && has_role(seen)
}

fn was_standby(old: &Observed, new: &Observed) -> bool {
    old.started_at == new.started_at && old.role.is_some() && !has_role(old)
}

/// Whether the primary in slot `from` is giving up its role on purpose.
fn is_planned(state: &State, service: &Name, from: u32) -> bool {
    let primary =
        state.members.of(service).find(|(_, member)| member.slot.index == from && member.is_planned());
    let rests =
        primary.is_some_and(|(_, member)| state.hosts.get(&member.host).is_some_and(|host| host.resting));
    let Some((_, operation)) = state.holder(service).filter(|(_, operation)| operation.service == *service)
    else {
        return rests;
    };
    let moves = match (&operation.kind, &operation.step) {
        (OperationKind::Switchover { .. } | OperationKind::Start, _) | (_, Step::Switching { .. }) => true,
        (_, Step::Settle { member, .. }) => primary.is_some_and(|(id, _)| id == *member),
        _ => false,
    };
    rests || moves && operation.needs_operator.is_none()
}
