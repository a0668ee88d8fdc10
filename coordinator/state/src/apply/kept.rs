//! Records kept sets, brings them back, and deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::Purge;
use muster_model::view::KeptReason;

use super::{Refusal, acts, event, platform, unfit, unknown};
use crate::state::command::LogMeta;
use crate::state::{
    KEPT_MAX, KeptSet, Member, OperationKind, Phase, SecretRow, Service, State, secret_is_of,
};

muster_model::reasons! {
    "data-kept" fn data_kept(set: u64) => "its data is kept as set {set}";
    "data-returned" fn data_returned(set: u64) => "kept set {set} is in use again";
    "data-discarded" fn data_discarded(what: &str) => "deleting {what}";
    "kept-set-in-use" fn set_in_use(set: u64, operation: u64) =>
        "kept set {set} is needed by operation {operation}; wait for it, or run `muster op cancel {operation}`";
    "directory-in-use" fn directory_in_use(member: MemberId) =>
        "the directory of member {member} belongs to a kept set or is about to be used; see `muster data ls`";
    "kept-slot-taken" fn slot_taken(service: &Name) => "{service} still has members";
}

/// Records the data of a service and its children, before their members are retired.
pub fn keep(state: &mut State, root: &Name, set: u64, reason: KeptReason, meta: LogMeta) {
    let mut names: Vec<&Name> = state.family(root).map(|(name, _)| name).collect();
    names.retain(|name| state.stores_data(name));
    if !names.contains(&root) {
        return;
    }
    let planned = names.iter().flat_map(|name| state.members.of(name)).filter(|(_, row)| row.is_planned());
    let is_password = |name: &str, row: &SecretRow| {
        row.certificate.is_none() && names.iter().any(|service| secret_is_of(name, service))
    };
    let secrets = state.secrets.iter().filter(|(name, row)| is_password(name, row));
    let kept = KeptSet {
        service: root.clone(),
        reason,
        at: meta.at,
        services: names
            .iter()
            .filter_map(|name| Some(((*name).clone(), kept_service(state, name)?)))
            .collect(),
        members: planned.map(|(id, row)| (id, kept_member(id, row))).collect(),
        secrets: secrets.map(|(name, row)| (name.clone(), row.clone())).collect(),
    };
    state.kept.insert(set, Arc::new(kept));
    if state.kept.len() > KEPT_MAX {
        state.kept.pop_first();
    }
    event(state, meta, root.as_str(), &data_kept(set));
}

fn kept_service(state: &State, name: &Name) -> Option<Service> {
    let mut row = Service { removing: None, held: None, ..state.services.get(name)?.clone() };
    // The renderings are not kept, and they were the evidence that this revision may start.
    let used = state.members.of(name).filter(|(_, member)| member.started || member.has_data);
    if let Some(revision) = used.filter_map(|(_, member)| Some(member.rendering.as_ref()?.revision)).max() {
        row.clear(revision);
    }
    Some(row)
}

fn kept_member(id: MemberId, row: &Member) -> Member {
    Member {
        addresses: row.addresses.clone(),
        phase: row.phase.clone(),
        parked: true,
        has_data: row.has_data,
        inherits: row.inherits.or(Some(id)),
        ..Member::placed(row.slot.clone(), row.host.clone(), row.joins_existing, row.placed_at)
    }
}

/// Makes a set the data of its service, which exists, has the spec to run with, and has no members with data.
pub fn bring_back(state: &mut State, root: &Name, id: u64, meta: LogMeta) -> Result<(), Refusal> {
    let set =
        state.kept.remove(&id).filter(|set| set.service == *root).ok_or_else(|| unknown("kept set", id))?;
    for (name, kept) in &set.services {
        if state.members.of(name).any(|(_, member)| member.is_planned()) {
            return Err(unfit(&slot_taken(name)));
        }
        let mut row = Service { version: meta.index, ..kept.clone() };
        if let Some(present) = state.services.get(name) {
            if present.parent != kept.parent {
                return Err(unfit(&slot_taken(name)));
            }
            row.stopped = present.stopped;
            if name == root {
                platform::set_spec(&mut row, &present.spec, meta.index);
            }
        }
        state.services.insert(name.clone(), row);
    }
    for (member, row) in &set.members {
        // The slot of a member whose host was removed is filled like any other empty slot.
        let Some(host) = state.hosts.get(&row.host).map(|host| host.name.to_string()) else { continue };
        // Its row is still there if its host has been down since it was retired.
        state.members.remove(*member);
        acts::refuse_taken(state, &row.host, &host, &row.addresses)?;
        state.members.insert(*member, row.clone());
    }
    restore_secrets(state, &set.secrets, meta);
    event(state, meta, root.as_str(), &data_returned(id));
    Ok(())
}

/// Hosts learn of a changed value by its version, so that never goes back.
fn restore_secrets(state: &mut State, secrets: &BTreeMap<String, SecretRow>, meta: LogMeta) {
    for (name, kept) in secrets {
        let present = state.secrets.get(name);
        if present.is_none_or(|present| present.sealed != kept.sealed) {
            let version = present.map_or(kept.version, |present| present.version.max(kept.version) + 1);
            state.secrets.insert(name.clone(), SecretRow { version, changed: meta.at, ..kept.clone() });
        }
    }
}

/// Forgets a set, and has its hosts delete it as soon as they are up.
pub fn discard(state: &mut State, id: u64, meta: LogMeta) -> Result<(), Refusal> {
    let running = state.operations.iter().filter(|(_, operation)| operation.outcome.is_none());
    let mut users = running.filter(|(number, operation)| {
        operation.kind == OperationKind::Recall { set: id } || number.0 == id && operation.kind.swaps_data()
    });
    if let Some((operation, _)) = users.next() {
        return Err(unfit(&set_in_use(id, operation.0)));
    }
    let set = state.kept.remove(&id).ok_or_else(|| unknown("kept set", id))?;
    for (member, row) in &set.members {
        if let Some(Phase::Retiring { destroy, .. }) = state.members.get_mut(*member).map(|it| &mut it.phase)
        {
            *destroy = true;
        }
        if state.hosts.contains_key(&row.host) {
            state.purges.entry(row.host.clone()).or_default().insert(Purge { member: *member, since: None });
        }
    }
    event(state, meta, set.service.as_str(), &data_discarded(&format!("kept set {id}")));
    Ok(())
}

/// Has a host delete a directory that belongs to no set.
pub fn discard_directory(state: &mut State, id: &HostId, purge: Purge, meta: LogMeta) -> Result<(), Refusal> {
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    let found = host.facts.quarantine.iter().find(|found| purge.since.is_some() && purge.selects(found));
    let found = found.ok_or_else(|| unknown("directory of member", purge.member))?;
    if state.needs_directory(id, found) {
        return Err(unfit(&directory_in_use(found.member)));
    }
    let (name, what) = (host.name.to_string(), format!("the kept directory {}", found.directory()));
    state.purges.entry(id.clone()).or_default().insert(purge);
    event(state, meta, &name, &data_discarded(&what));
    Ok(())
}

/// Forgets the deletions that a host has carried out, according to its facts.
pub fn forget_purged(state: &mut State, id: &HostId) {
    let (Some(purges), Some(host)) = (state.purges.get_mut(id), state.hosts.get(id)) else { return };
    purges.retain(|purge| {
        let is_retiring = purge.since.is_none() && state.members.contains_key(&purge.member);
        is_retiring || host.facts.quarantine.iter().any(|found| purge.selects(found))
    });
    state.purges.retain(|host, purges| !purges.is_empty() && state.hosts.contains_key(host));
}
