//! Records kept sets, brings them back, and deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, Name, OperationId};
use muster_model::plan::{Purge, Quarantined};
use muster_model::view::KeptReason;

use super::{Refusal, acts, event, left_behind, operation, platform, unfit, unknown};
use crate::state::command::LogMeta;
use crate::state::{
    DirectoryRecall, KEPT_MAX, KeptSet, Member, OperationKind, Phase, SecretRow, Service, State, secret_is_of,
};

muster_model::reasons! {
    "data-kept" fn data_kept(set: u64) => "its data is kept as set {set}";
    "data-returned" fn data_returned(set: u64) => "kept set {set} is in use again";
    "data-discarded" fn data_discarded(what: &str) => "deleting {what}";
    "image-volume-kept" fn image_volume_kept(path: &str, id: &str) =>
        "the files of its previous container at {path}, a VOLUME of its image that was not mounted, are kept as {id}; see `muster data ls`";
    "kept-set-in-use" fn set_in_use(set: u64, operation: u64) =>
        "kept set {set} is needed by operation {operation}; wait for it, or run `muster op cancel {operation}`";
    "directory-in-use" fn directory_in_use(member: MemberId) =>
        "the directory of member {member} belongs to a kept set or is about to be used; see `muster data ls`";
    "recall-spec-changed" fn spec_changed(service: &Name) => "the spec of {service} has just changed; run the command again";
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
        partial: false,
    };
    insert(state, set, kept);
    event(state, meta, root.as_str(), &data_kept(set));
}

fn insert(state: &mut State, id: u64, set: KeptSet) {
    state.kept.insert(id, Arc::new(set));
    if state.kept.len() > KEPT_MAX {
        state.kept.pop_first();
    }
}

/// Makes a directory a partial set with the service's present settings, and starts its recall: both or neither.
pub fn recall_directory(
    state: &mut State,
    recall: &DirectoryRecall,
    actor: &str,
    meta: LogMeta,
) -> Result<OperationId, Refusal> {
    let DirectoryRecall { slot, host, addresses, .. } = recall;
    let (service, purge) = (&slot.service, Purge { member: recall.member, since: Some(recall.since) });
    let found = free_directory(state, host, purge)?;
    if state.purges.get(host).is_some_and(|all| all.iter().any(|purge| purge.selects(&found))) {
        return Err(unknown("directory of member", found.member));
    }
    let row = kept_service(state, service).ok_or_else(|| unknown("service", service))?;
    if row.revision != recall.revision {
        return Err(unfit(&spec_changed(service)));
    }
    let mut next = state.clone();
    acts::take_blocks(&mut next, host, &recall.blocks)?;
    acts::refuse_taken(&next, host, &state.host_name(host), addresses)?;
    let member = Member {
        addresses: addresses.clone(),
        parked: true,
        has_data: true,
        inherits: Some(found.member),
        restores: Some(found.since),
        ..Member::placed(slot.clone(), host.clone(), false, meta.at)
    };
    let set = KeptSet {
        service: service.clone(),
        reason: KeptReason::Leftover,
        at: found.since,
        services: [(service.clone(), row)].into(),
        members: [(next.next_member, member)].into(),
        secrets: BTreeMap::new(),
        partial: true,
    };
    // The set takes a number that no operation gets.
    (next.next_member, next.next_operation) = (next.next_member.next(), next.next_operation.next());
    let number = next.next_operation.0;
    insert(&mut next, number, set);
    let id = operation::start(&mut next, service, &OperationKind::Recall { set: number }, actor, meta)?;
    *state = next;
    Ok(id)
}

/// Takes the members in the other slots out of the set that the recall of a partial set has just created.
fn unaffected(state: &mut State, partial: &KeptSet) -> BTreeMap<MemberId, Member> {
    let Some(id) = state.holder(&partial.service).map(|(id, _)| id.0) else { return BTreeMap::new() };
    let Some(replaced) = state.kept.get_mut(&id).map(Arc::make_mut) else { return BTreeMap::new() };
    let is_replaced = |row: &Member| partial.members.values().any(|new| new.slot == row.slot);
    let others: BTreeMap<MemberId, Member>;
    (replaced.members, others) =
        std::mem::take(&mut replaced.members).into_iter().partition(|(_, row)| is_replaced(row));
    replaced.partial = true;
    if replaced.members.is_empty() {
        state.kept.remove(&id);
    }
    others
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
        restores: row.restores,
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
    let others = if set.partial { unaffected(state, &set) } else { BTreeMap::new() };
    for (member, row) in set.members.iter().chain(&others) {
        // The slot of a member whose host was removed is filled like any other empty slot.
        let Some(host) = state.hosts.get(&row.host).map(|host| host.name.to_string()) else { continue };
        if let Some(source) = source_of(state, row) {
            left_behind::resolve(state, &row.host, &source);
        }
        // Its row is still there if its host has been down since it was retired.
        state.members.remove(*member);
        acts::refuse_taken(state, &row.host, &host, &row.addresses)?;
        state.members.insert(*member, row.clone());
    }
    restore_secrets(state, &set.secrets, meta);
    event(state, meta, root.as_str(), &data_returned(id));
    Ok(())
}

/// The directory that was restored into a member, while it is still in the quarantine.
fn source_of(state: &State, member: &Member) -> Option<Quarantined> {
    let purge = Purge { member: member.inherits?, since: Some(member.restores?) };
    state.hosts.get(&member.host)?.facts.quarantine.iter().find(|found| purge.selects(found)).cloned()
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
        if let Some(source) = source_of(state, row) {
            purge_directory(state, &row.host, &source);
        }
    }
    event(state, meta, set.service.as_str(), &data_discarded(&format!("kept set {id}")));
    Ok(())
}

/// Has a host delete a directory that belongs to no set.
pub fn discard_directory(state: &mut State, id: &HostId, purge: Purge, meta: LogMeta) -> Result<(), Refusal> {
    let found = free_directory(state, id, purge)?;
    let (name, what) = (state.host_name(id), format!("the kept directory {}", found.directory()));
    purge_directory(state, id, &found);
    event(state, meta, &name, &data_discarded(&what));
    Ok(())
}

fn purge_directory(state: &mut State, id: &HostId, found: &Quarantined) {
    state
        .purges
        .entry(id.clone())
        .or_default()
        .insert(Purge { member: found.member, since: Some(found.since) });
    left_behind::resolve(state, id, found);
}

/// The one directory that `purge` selects, if no set or member needs it.
fn free_directory(state: &State, id: &HostId, purge: Purge) -> Result<Quarantined, Refusal> {
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    let found = host.facts.quarantine.iter().find(|found| purge.since.is_some() && purge.selects(found));
    let found = found.ok_or_else(|| unknown("directory of member", purge.member))?;
    if state.needs_directory(id, found) {
        return Err(unfit(&directory_in_use(found.member)));
    }
    Ok(found.clone())
}

/// Adds an event for each image's volume that is new in a host's quarantine. A restart has no plan that would say so.
pub fn announce_image_volumes(
    state: &mut State,
    host: &str,
    before: &[Quarantined],
    now: &[Quarantined],
    meta: LogMeta,
) {
    for found in now
        .iter()
        .filter(|found| before.iter().all(|old| (old.member, old.since) != (found.member, found.since)))
    {
        for path in found.volumes.iter().filter_map(|volume| volume.image_path.as_deref()) {
            let about = found.slot.as_ref().map_or_else(|| host.to_owned(), ToString::to_string);
            event(state, meta, &about, &image_volume_kept(path, &format!("{host}/{}", found.directory())));
        }
    }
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
