//! Applies the changes that a command makes to services, all or none.

use std::sync::Arc;

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, MemberId, Name, OperationId, Slot};
use muster_model::plan::Attachment;
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;

use super::revisions;
use super::{
    Refusal, event, job, platform, reason, refusals, security, statements, traffic, unfit, unknown,
    volume_copy,
};
use crate::model::rollback::Scope;
use crate::state::command::{Act, LogMeta, NewBlock, Rejected};
use crate::state::format::FORMAT_6;
use crate::state::secret_is_of;
use crate::state::{Member, Phase, Removal, Rendering, Service, ServiceParent, State};

/// The maximum number of services of a platform.
pub const SERVICES_MAX: usize = 500;
const MEMBERS_MAX: usize = 5_000;

/// Applies the steps in order. Works on a copy, so that a refused step undoes the ones before it.
pub fn all(state: &mut State, acts: &[(Name, Vec<Act>)], meta: LogMeta) -> Result<(), Refusal> {
    let mut next = state.clone();
    for (name, acts) in acts {
        for act in acts {
            one(&mut next, name, act, meta)?;
        }
        if let Some(service) = next.services.get_mut(name) {
            service.version = meta.index;
        }
    }
    *state = next;
    Ok(())
}

fn form(state: &mut State, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    service(state, name)?.formed = true;
    event(state, meta, name.as_str(), &reason::service_bootstrapped());
    Ok(())
}

fn accept_restore(
    state: &mut State,
    name: &Name,
    id: MemberId,
    mark: u64,
    meta: LogMeta,
) -> Result<(), Refusal> {
    change(state, name, id, meta, &reason::member_accepts_restore(), |row| {
        (row.accepts_restore, row.told) = (Some(mark), None);
    })
}

fn one(state: &mut State, name: &Name, act: &Act, meta: LogMeta) -> Result<(), Refusal> {
    match act {
        Act::Create { spec, parent, internal } => create(state, name, spec, parent.as_ref(), *internal, meta),
        Act::SetSpec { spec } => service(state, name).map(|row| platform::set_spec(row, spec, meta.index)),
        Act::MarkRemoved { destroy } => {
            service(state, name)?.removing = Some(Removal { destroy: *destroy });
            Ok(())
        }
        Act::Forget => forget(state, name, meta),
        Act::ForgetAll => forget_with_secrets(state, name, meta),
        Act::Place { slot, member, host, addresses, blocks, joins_existing } => {
            let row = placed(name, *slot, host, addresses, meta);
            place(state, *member, Member { joins_existing: *joins_existing, ..row }, blocks, meta)
        }
        Act::PlaceIncoming { slot, member, host, addresses, blocks } => {
            let row = placed(name, *slot, host, addresses, meta);
            place(state, *member, Member { phase: Phase::Incoming, ..row }, blocks, meta)
        }
        Act::Promote { member } => traffic::promote(state, name, *member, meta),
        Act::Drain { member, change } => traffic::drain(state, name, *member, *change, meta),
        Act::Clear { revision } => service(state, name).map(|row| row.clear(*revision)),
        Act::Backup(change) => super::backups::change(state, name, change, meta),
        Act::Job(change) => job::change(state, name, change, meta),
        Act::Statements(change) => statements::change(state, name, change, meta),
        Act::Render { member, rendering } => render(state, name, *member, rendering),
        Act::Pend { member: id, rendering } => {
            member(state, name, *id).map(|row| row.pending.clone_from(rendering))
        }
        Act::Reserve { member, addresses, blocks } => reserve(state, name, *member, addresses, blocks),
        Act::Adopt { member } => adopt(state, name, *member, meta),
        Act::Start { member } => start(state, name, *member, meta),
        Act::Stop { member } => change(state, name, *member, meta, &reason::member_stop_requested(), |row| {
            (row.started, row.parked, row.told) = (false, true, None);
        }),
        Act::Restart { member } => {
            change(state, name, *member, meta, &reason::member_restart_requested(), |row| {
                row.restarts += 1;
                (row.unguarded, row.told, row.drain) = (false, None, None);
            })
        }
        Act::Relieve { member } => {
            let text = reason::member_outgoing(member);
            change(state, name, *member, meta, &text, |row| {
                (row.phase, row.pending) = (Phase::Outgoing, None);
            })
        }
        Act::ShutOut { member } => {
            let text = reason::member_fenced_off(member);
            change(state, name, *member, meta, &text, |row| row.shut_out = Some(meta.at))
        }
        Act::LetIn { member } => {
            let text = reason::member_unfenced(member);
            change(state, name, *member, meta, &text, |row| row.shut_out = None)
        }
        Act::Fence { host, change } => super::fence::change(state, name, host, change, meta),
        Act::Unguard { member } => self::member(state, name, *member).map(|row| row.unguarded = true),
        Act::Retire { member, why, destroy, lost } => {
            retire(state, name, *member, why, (*destroy, *lost), meta)
        }
        Act::Formed => form(state, name, meta),
        Act::Record { key, value } => record(service(state, name)?, key, value),
        Act::PromoteSecrets { names } => {
            names.iter().try_for_each(|secret| security::promote_secret(state, name, secret, meta))
        }
        Act::ForgetPrevious { names } => {
            names.iter().for_each(|secret| security::forget_previous(state, secret));
            Ok(())
        }
        Act::RetainSecrets { names } => names.iter().try_for_each(|it| security::retain_secret(state, it)),
        Act::ForgetRetained { names } => security::forget_retained(state, names),
        Act::HasData { member } => self::member(state, name, *member).map(|row| row.has_data = true),
        Act::Hold { revision } => service(state, name).map(|row| row.held = *revision),
        Act::Upgrade { spec } => super::upgrade::set_spec(state, name, spec, meta),
        Act::Swap(change) => super::swap::change(state, name, change, meta),
        Act::Copy { member, copy, age } => volume_copy::set(state, name, *member, copy.clone(), *age, meta),
        Act::UseCopy { member, from } => volume_copy::take_over(state, name, *member, *from, meta),
        Act::UseOriginal { member, standby } => {
            volume_copy::use_original(state, name, *member, *standby, meta)
        }
        Act::AcceptRestore { member, mark } => accept_restore(state, name, *member, *mark, meta),
        Act::RetireToReserve { member, why } => super::reserve::begin(state, name, *member, why, meta),
        Act::EndReserve { member, returns } => super::reserve::end(state, name, *member, *returns, meta),
        Act::Lease { member: id, lease } => member(state, name, *id).map(|row| row.lease.clone_from(lease)),
        Act::Entry(entry) => super::entry::set(state, name, entry, meta),
        Act::GoBack => revisions::roll_back(state, name, None, Scope::default(), meta),
        Act::GoBackTo { revision } => {
            revisions::roll_back(state, name, Some(*revision), Scope::default(), meta)
        }
        Act::UndoDeploy { deploy, to } => revisions::undo_deploy(state, name, *deploy, *to, meta),
    }
}

/// Keeps the keys of its backups.
fn forget_with_secrets(state: &mut State, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    forget(state, name, meta)?;
    state
        .secrets
        .retain(|secret, _| !secret_is_of(secret, name) || crate::model::backup::key_owner(secret).is_some());
    Ok(())
}

fn service<'a>(state: &'a mut State, name: &Name) -> Result<&'a mut Service, Refusal> {
    state.services.get_mut(name).ok_or_else(|| unknown("service", name))
}

pub(super) fn member<'a>(state: &'a mut State, name: &Name, id: MemberId) -> Result<&'a mut Member, Refusal> {
    let row = state.members.get_mut(id).filter(|m| m.is_of(name) && m.is_planned());
    row.ok_or_else(|| unknown("member", id))
}

/// Modifies a member and records an event.
fn change(
    state: &mut State,
    name: &Name,
    id: MemberId,
    meta: LogMeta,
    reason: &Reason,
    how: impl FnOnce(&mut Member),
) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    how(row);
    let about = row.slot.to_string();
    event(state, meta, &about, reason);
    Ok(())
}

fn start(state: &mut State, name: &Name, id: MemberId, meta: LogMeta) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    if row.rendering.is_none() {
        return Err(unfit(&refusals::member_not_rendered(&row.slot)));
    }
    change(state, name, id, meta, &reason::member_start_requested(), |row| {
        (row.started, row.parked, row.told) = (true, false, None);
    })
}

fn record(service: &mut Service, key: &str, value: &str) -> Result<(), Refusal> {
    if !service.can_record(key, value) {
        return Err(unfit(&refusals::record_limit_exceeded(key)));
    }
    service.records.insert(key.to_owned(), value.to_owned());
    if let Some(served) = service.served() {
        service.history.mark_served(served.revision);
    }
    Ok(())
}

fn create(
    state: &mut State,
    name: &Name,
    spec: &Arc<ServiceSpec>,
    parent: Option<&ServiceParent>,
    internal: Option<OperationId>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    if state.services.contains_key(name) {
        return Err(Rejected::Exists { what: "service".to_owned(), name: name.to_string() }.into());
    }
    if state.services.len() >= SERVICES_MAX {
        return Err(unfit(&refusals::service_limit(SERVICES_MAX)));
    }
    let mut row = platform::new_service(Arc::clone(spec), meta.index);
    row.parent = parent.cloned();
    row.internal = internal;
    state.services.insert(name.clone(), row);
    Ok(())
}

fn forget(state: &mut State, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    if state.members.of(name).next().is_some() {
        return Err(unfit(&refusals::service_not_empty(name)));
    }
    // The job of `muster run` is removed without ending its run.
    if let Some(since) = state.services.get(name).and_then(|row| Some(row.job.run.as_ref()?.requested)) {
        statements::request(state, name, since);
    }
    statements::remove(state, name);
    let row = state.services.remove(name).ok_or_else(|| unknown("service", name))?;
    for (_, task) in row.fences.values().filter_map(|fence| fence.asked.as_ref()) {
        state.tasks.remove(task);
    }
    if row.internal.is_none() {
        event(state, meta, name.as_str(), &reason::service_deleted());
    }
    super::backups::service_removed(state, name, meta)
}

pub(super) fn take_blocks(state: &mut State, host: &HostId, blocks: &[NewBlock]) -> Result<(), Refusal> {
    for block in blocks {
        let rows = state.blocks.entry(block.network.clone()).or_default();
        let overlaps = |net: &Ipv4Net| net.contains(&block.net) || block.net.contains(net);
        if rows.keys().any(overlaps) {
            return Err(unfit(&refusals::address_block_in_use(block.net, &block.network)));
        }
        rows.give(block.net, host.clone());
    }
    Ok(())
}

fn placed(service: &Name, index: u32, host: &HostId, addresses: &[Attachment], meta: LogMeta) -> Member {
    let slot = Slot { service: service.clone(), index };
    Member { addresses: addresses.to_vec(), ..Member::placed(slot, host.clone(), false, meta.at) }
}

fn place(
    state: &mut State,
    id: MemberId,
    member: Member,
    blocks: &[NewBlock],
    meta: LogMeta,
) -> Result<(), Refusal> {
    let (slot, host) = (&member.slot, &member.host);
    // A service that is gone has no fence to refuse a delayed command. A coordinator of 0.1 would accept it.
    if state.pins_images() && !state.services.contains_key(&slot.service) {
        return Err(unknown("service", &slot.service));
    }
    take_blocks(state, host, blocks)?;
    if id != state.next_member {
        return Err(unfit(&refusals::member_id_out_of_order(state.next_member, id)));
    }
    if state.members.len() >= MEMBERS_MAX {
        return Err(unfit(&refusals::member_limit(MEMBERS_MAX)));
    }
    let row = state.hosts.get(host).ok_or_else(|| unknown("host", host))?;
    if !row.is_up() {
        return Err(unfit(&refusals::placement_host_down(&row.name)));
    }
    let host_name = row.name.to_string();
    if state.members.of(&slot.service).any(|(_, m)| m.slot == *slot && m.phase == member.phase) {
        return Err(unfit(&refusals::slot_in_use(slot)));
    }
    refuse_taken(state, host, &host_name, &member.addresses)?;
    let about = slot.to_string();
    let is_sibling = |other: &Member| other.is_of(&slot.service) && other.slot != *slot && other.is_planned();
    let crowded = state.format >= FORMAT_6 && state.members.on(host).any(|(_, other)| is_sibling(other));
    state.members.insert(id, Member { crowded, ..member });
    state.next_member = id.next();
    event(state, meta, &about, &reason::member_placed(id, &host_name));
    Ok(())
}

/// Checks that a member's addresses are in its host's blocks and belong to no other member.
pub(super) fn refuse_taken(
    state: &State,
    host: &HostId,
    host_name: &str,
    addresses: &[Attachment],
) -> Result<(), Refusal> {
    for new in addresses {
        let owned = |net: &Ipv4Net| net.contains(&new.address);
        if !state.blocks_of(&new.network, host).iter().any(owned) {
            return Err(unfit(&refusals::address_outside_host_blocks(new.address, host_name)));
        }
        if state.members.on(host).any(|(_, m)| m.held_addresses().any(|held| held == new)) {
            return Err(unfit(&refusals::address_in_use(new.address)));
        }
    }
    Ok(())
}

fn reserve(
    state: &mut State,
    name: &Name,
    id: MemberId,
    addresses: &[Attachment],
    blocks: &[NewBlock],
) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    row.reserved.clear();
    let host = row.host.clone();
    take_blocks(state, &host, blocks)?;
    refuse_taken(state, &host, &state.host_name(&host), addresses)?;
    member(state, name, id)?.reserved = addresses.to_vec();
    Ok(())
}

fn render(state: &mut State, name: &Name, id: MemberId, rendering: &Rendering) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    let present = row.rendering.as_ref().filter(|_| row.started);
    if present.is_some_and(|p| p.container_hash != rendering.container_hash) {
        return Err(unfit(&refusals::member_needs_rolling_update(&row.slot)));
    }
    if row.pending.as_ref().is_some_and(|p| p.inputs == rendering.inputs) {
        row.pending = None;
    }
    if row.rendering.as_ref().is_none_or(|p| p.container_hash != rendering.container_hash) {
        row.told = None;
    }
    row.set_rendering(rendering.clone());
    Ok(())
}

fn adopt(state: &mut State, name: &Name, id: MemberId, meta: LogMeta) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    let pending =
        row.pending.take().ok_or_else(|| unfit(&refusals::member_without_pending_revision(&row.slot)))?;
    let text = reason::member_recreation_requested(pending.revision);
    row.set_rendering(pending);
    (row.unguarded, row.told, row.drain) = (false, None, None);
    let about = row.slot.to_string();
    event(state, meta, &about, &text);
    Ok(())
}

pub(super) fn retire(
    state: &mut State,
    name: &Name,
    id: MemberId,
    why: &str,
    (destroy, lost): (bool, bool),
    meta: LogMeta,
) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    row.phase = Phase::Retiring { since: meta.at, destroy, dropped_at: None, lost };
    row.pending = None;
    let about = row.slot.to_string();
    event(state, meta, &about, &reason::member_retired(id, why));
    Ok(())
}
