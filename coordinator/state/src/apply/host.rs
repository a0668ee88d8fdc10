//! Commands about hosts.

use std::net::Ipv4Addr;
use std::sync::Arc;

use muster_model::ids::{BootId, HostId, LogIndex, MemberId, Name};
use muster_model::observed::{Condition, HostFacts};
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;

use super::{Refusal, event, fresh, reason, refusals, touch_services_on, unfit, unknown};
use crate::state::command::{HostRegistration, LogMeta, NewBlock, Rejected};
use crate::state::{Host, Liveness, Member, Phase, State};
use crate::state::{Impaired, Shutdown, ShutdownChange, key_holders};

/// The maximum number of hosts of one platform.
const HOSTS_MAX: usize = 256;

pub fn register(state: &mut State, new: &HostRegistration, meta: LogMeta) -> Result<Ipv4Addr, Refusal> {
    if state.hosts.iter().any(|(id, host)| *id != new.id && host.name == new.name) {
        return Err(Rejected::Exists { what: "host".to_owned(), name: new.name.to_string() }.into());
    }
    if let Some(known) = state.hosts.get_mut(&new.id) {
        known.name = new.name.clone();
        known.address = new.address;
        known.zone.clone_from(&new.zone);
        known.labels = new.labels.clone();
        known.key_digest.clone_from(&new.key_digest);
        known.version = meta.index;
        let address = known.mesh_address;
        touch_services_on(state, &new.id, meta.index);
        event(state, meta, new.name.as_str(), &reason::host_rejoined(new.address));
        return Ok(address);
    }
    if state.hosts.len() >= HOSTS_MAX {
        return Err(unfit(&refusals::host_limit(HOSTS_MAX)));
    }
    let mesh_address = free_mesh_address(state)?;
    let host = Host {
        name: new.name.clone(),
        address: new.address,
        zone: new.zone.clone(),
        labels: new.labels.clone(),
        key_digest: new.key_digest.clone(),
        mesh_address,
        liveness: Liveness::Down,
        since: meta.at,
        returned: false,
        silence: None,
        lost_at: None,
        awaited_since: None,
        impaired: None,
        boot: None,
        scheduling: Scheduling::Open,
        outage_accepted: false,
        resting: false,
        shutdown: None,
        former_name: None,
        facts: Arc::default(),
        engine: (false, meta.at),
        conditions: Vec::new(),
        disk: None,
        plan_counter: 0,
        plan_hash: String::new(),
        inventory: None,
        version: meta.index,
    };
    state.hosts.insert(new.id.clone(), host);
    event(state, meta, new.name.as_str(), &reason::host_joined(new.address, mesh_address));
    Ok(mesh_address)
}

/// Registers a host after a recovery. An unknown host may run members that are newer than the recovered state, so nothing on
/// it is stopped before its agent has reported them.
pub fn register_found(state: &mut State, new: &HostRegistration, meta: LogMeta) -> Result<Ipv4Addr, Refusal> {
    let is_new = !state.hosts.contains_key(&new.id);
    let address = register(state, new, meta)?;
    if let Some(host) = state.hosts.get_mut(&new.id).filter(|_| is_new) {
        host.inventory = Some(Vec::new());
    }
    Ok(address)
}

/// Records the unknown members found on a host after a recovery. `None` completes the inventory, after which the host's
/// plans may stop and remove members again.
pub fn inventory(
    state: &mut State,
    id: &HostId,
    found: Option<&[String]>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    if host.inventory.is_none() {
        return Err(unfit(&refusals::inventory_already_complete(&host.name)));
    }
    host.inventory = found.map(<[String]>::to_vec);
    host.version = meta.index;
    let name = host.name.clone();
    let text = match found {
        None => reason::inventory_complete(),
        Some(found) => reason::inventory_has_unknown_members(&found.join(", ")),
    };
    event(state, meta, name.as_str(), &text);
    Ok(())
}

fn free_mesh_address(state: &State) -> Result<Ipv4Addr, Refusal> {
    let subnet = state.spec().ok_or(Rejected::NotInitialised)?.mesh.subnet;
    let taken = |address: &Ipv4Addr| state.hosts.values().any(|host| host.mesh_address == *address);
    subnet
        .hosts()
        .take(HOSTS_MAX + 1)
        .find(|address| !taken(address))
        .ok_or_else(|| unfit(&refusals::mesh_subnet_full(subnet)))
}

pub fn liveness(
    state: &mut State,
    id: &HostId,
    liveness: Liveness,
    boot: &Option<BootId>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let boot = boot.as_ref();
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    if host.liveness == liveness && (boot.is_none() || host.boot.as_ref() == boot) {
        return Ok(());
    }
    let changed = host.liveness != liveness;
    if changed {
        host.liveness = liveness;
        host.since = meta.at;
        (host.silence, host.lost_at, host.awaited_since) = (None, None, None);
        host.returned = host.is_up() && host.boot.is_some() && !host.is_in_maintenance();
    }
    let was_impaired = host.impaired.take().is_some();
    let other_boot = boot.is_some() && host.boot.as_ref() != boot;
    if let Some(boot) = boot {
        host.boot = Some(boot.clone());
    }
    host.version = meta.index;
    let name = host.name.to_string();
    // Earlier observations may be stale or from another run of the agent. Drop them until it reports.
    let keeps_primaries = liveness == Liveness::Down && state.pins_images();
    for member in state.members.values_mut().filter(|m| m.host == *id) {
        let last = member.observed.take().filter(|seen| seen.running && super::primaries::has_role(seen));
        member.last_primary = last.filter(|_| keeps_primaries).map(Box::new);
    }
    super::primaries::note_all_vacancies(state, meta.at);
    touch_services_on(state, id, meta.index);
    let text = match (liveness, other_boot) {
        (Liveness::Down, _) => reason::host_went_down(),
        (Liveness::Up, _) if was_impaired => reason::host_returned_to_service(),
        (Liveness::Up, true) => reason::agent_started(),
        (Liveness::Up, false) => reason::heartbeat_resumed(),
    };
    event(state, meta, &name, &text);
    Ok(())
}

pub fn impair(
    state: &mut State,
    id: &HostId,
    impaired: &Option<Impaired>,
    boot: &Option<BootId>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let (impaired, boot) = (impaired.as_ref(), boot.as_ref());
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    let before = std::mem::replace(&mut host.impaired, impaired.cloned());
    host.boot = boot.or(host.boot.as_ref()).cloned();
    host.version = meta.index;
    let name = host.name.to_string();
    if host.is_up() && impaired.is_some() {
        (host.liveness, host.since, host.returned) = (Liveness::Down, meta.at, false);
        for member in state.members.values_mut().filter(|member| member.host == *id) {
            let last = member.observed.take().filter(|seen| seen.running && super::primaries::has_role(seen));
            member.last_primary = last.map(Box::new).or_else(|| member.last_primary.take());
        }
        super::primaries::note_all_vacancies(state, meta.at);
    }
    if let Some(impaired) = impaired {
        super::primaries::note_evictions(state, id, before.as_ref(), impaired, meta.at);
    }
    touch_services_on(state, id, meta.index);
    if before.map(|it| it.cause) != impaired.map(|it| it.cause) {
        let text = impaired.map_or_else(reason::host_went_down, |it| reason::host_impaired(it.cause.text()));
        event(state, meta, &name, &text);
    }
    Ok(())
}

pub fn facts(
    state: &mut State,
    id: &HostId,
    boot: &BootId,
    facts: &Arc<HostFacts>,
    engine: (bool, Timestamp),
    conditions: &[Condition],
    meta: LogMeta,
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    require_current_boot(host, boot)?;
    let was = (host.engine.0, host.conditions.clone());
    let earlier = std::mem::replace(&mut host.facts, Arc::clone(facts));
    host.engine = engine;
    host.conditions = conditions.to_vec();
    host.version = meta.index;
    let name = host.name.to_string();
    super::kept::forget_purged(state, id);
    super::kept::announce_image_volumes(state, &name, &earlier.quarantine, &facts.quarantine, meta);
    let earlier_mark = earlier.restored.as_ref().map(|it| it.mark);
    if let Some(restored) = facts.restored.as_ref().filter(|it| Some(it.mark) != earlier_mark) {
        event(state, meta, &name, &reason::disk_restored(restored.noticed.since(restored.as_of)));
    }
    if was.0 != engine.0 {
        let text = if engine.0 { reason::docker_responding() } else { reason::docker_stopped_responding() };
        event(state, meta, &name, &text);
    }
    for condition in conditions.iter().filter(|c| !was.1.contains(c)) {
        event(state, meta, &name, &reason::host_condition(&condition.code, &condition.text));
    }
    Ok(())
}

/// Rejects a report from an earlier run of the agent.
pub fn require_current_boot(host: &Host, boot: &BootId) -> Result<(), Refusal> {
    if host.boot.as_ref() == Some(boot) {
        Ok(())
    } else {
        Err(unfit(&refusals::agent_restarted_since_report(&host.name)))
    }
}

pub fn scheduling(
    state: &mut State,
    id: &HostId,
    scheduling: Scheduling,
    outage: bool,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    let rested = host.resting && scheduling != Scheduling::Maintenance;
    host.shutdown = None;
    host.outage_accepted = outage && scheduling == Scheduling::Maintenance;
    if host.scheduling != scheduling {
        host.scheduling = scheduling;
        host.version = meta.index;
        let name = host.name.to_string();
        event(state, meta, &name, &reason::scheduling_changed(&format!("{scheduling:?}").to_lowercase()));
        touch_services_on(state, id, meta.index);
    }
    if rested {
        set_resting(state, id, false, meta);
    }
    Ok(())
}

/// A change that is repeated, or belongs to an earlier shutdown, has no effect.
pub fn shutdown(
    state: &mut State,
    id: &HostId,
    boot: &BootId,
    change: ShutdownChange,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    let (name, before, outage) = (host.name.to_string(), host.scheduling, host.outage_accepted);
    match (change, &mut host.shutdown) {
        (ShutdownChange::Announce, None) => {
            require_current_boot(host, boot)?;
            scheduling(state, id, Scheduling::Maintenance, outage, meta)?;
            let joint = state.hosts.values().any(|other| other.shutdown.is_some());
            for other in state.hosts.values_mut().filter_map(|other| other.shutdown.as_mut()) {
                other.joint = true;
            }
            let new =
                Shutdown { boot: boot.clone(), since: meta.at, scheduling: before, joint, released: false };
            if let Some(host) = state.hosts.get_mut(id) {
                (host.shutdown, host.version) = (Some(new), meta.index);
            }
        }
        (ShutdownChange::Release, Some(shutdown)) if shutdown.boot == *boot => {
            (shutdown.released, host.version) = (true, meta.index);
        }
        (ShutdownChange::End, Some(shutdown)) if shutdown.boot == *boot => {
            let earlier = shutdown.scheduling;
            event(state, meta, &name, &reason::host_shutdown_ended());
            scheduling(state, id, earlier, outage, meta)?;
        }
        _ => {}
    }
    Ok(())
}

/// Makes the plan of a host in maintenance stop all its members.
pub fn rest(state: &mut State, id: &HostId, seen: LogIndex, meta: LogMeta) -> Result<(), Refusal> {
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    if !host.is_in_maintenance() || !host.works() {
        return Err(unfit(&refusals::host_not_entering_maintenance(&host.name)));
    }
    let name = host.name.to_string();
    let services: Vec<Name> = state.members_on(id).map(|(_, m)| m.slot.service.clone()).collect();
    for service in &services {
        fresh(state, service, seen)?;
    }
    set_resting(state, id, true, meta);
    event(state, meta, &name, &reason::host_entered_maintenance());
    Ok(())
}

/// Sets [`Host::resting`]. Safety: it resets [`Member::told`], so that a report under an earlier plan cannot confirm a stop.
fn set_resting(state: &mut State, id: &HostId, resting: bool, meta: LogMeta) {
    if let Some(host) = state.hosts.get_mut(id) {
        host.resting = resting;
        host.version = meta.index;
    }
    for member in state.members.values_mut().filter(|m| m.host == *id) {
        (member.told, member.unguarded) = (None, false);
    }
    touch_services_on(state, id, meta.index);
}

/// Revokes the keys of a lost host, and renames it, so that a successor can join under its name.
pub fn give_up(state: &mut State, id: &HostId, meta: LogMeta) -> Result<(), Refusal> {
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    if host.former_name.is_some() {
        return Ok(());
    }
    let former = host.name.clone();
    if host.receives_plans() {
        return Err(unfit(&refusals::host_not_lost(&former)));
    }
    let names =
        [format!("{former}-lost"), format!("lost-{id}")].into_iter().filter_map(|it| Name::new(it).ok());
    let name = { names }.find(|name| state.host_named(name).is_none()).ok_or_else(|| unknown("host", id))?;
    for serial in key_holders::of_host(state, id).unwrap_or_default() {
        super::security::revoke(state, &serial, "its host was replaced", meta)?;
    }
    scheduling(state, id, Scheduling::Cordoned, false, meta)?;
    event(state, meta, former.as_str(), &reason::host_given_up(&name));
    if let Some(host) = state.hosts.get_mut(id) {
        (host.name, host.former_name, host.awaited_since, host.version) =
            (name, Some(former), None, meta.index);
    }
    touch_services_on(state, id, meta.index);
    Ok(())
}

/// Removes a host and revokes its keys, so that its agent cannot return. Departing members whose stop the agent never
/// confirmed are dropped too: by removing the host, the operator confirms that they are gone.
pub fn remove(state: &mut State, id: &HostId, meta: LogMeta) -> Result<(), Refusal> {
    let host = state.hosts.get(id).ok_or_else(|| unknown("host", id))?;
    let (name, up) = (host.name.to_string(), host.is_up());
    let stays = |member: &Member| up || member.phase == Phase::Active;
    let left: Vec<String> =
        state.members_on(id).filter(|(_, m)| stays(m)).map(|(_, m)| m.slot.to_string()).collect();
    if !left.is_empty() {
        return Err(unfit(&refusals::host_not_empty(&name, &left.join(", "))));
    }
    for serial in key_holders::of_host(state, id).unwrap_or_default() {
        super::security::revoke(state, &serial, "its host was removed", meta)?;
    }
    touch_services_on(state, id, meta.index);
    let abandoned: Vec<MemberId> = state.members_on(id).map(|(member, _)| member).collect();
    for member in abandoned {
        state.members.remove(member);
    }
    for blocks in state.blocks.values_mut() {
        blocks.free(id);
    }
    state.hosts.remove(id);
    event(state, meta, &name, &reason::host_removed());
    Ok(())
}

/// Has no effect if a placement has given the host a block meanwhile.
pub fn give_block(state: &mut State, host: &HostId, block: &NewBlock) -> Result<(), Refusal> {
    state.hosts.get(host).ok_or_else(|| unknown("host", host))?;
    if state.blocks_of(&block.network, host).is_empty() {
        super::acts::take_blocks(state, host, std::slice::from_ref(block))?;
    }
    Ok(())
}

/// Safety: an address of a member that may still run is never given to another host.
pub fn free_blocks(state: &mut State, network: &Name, host: &HostId) -> Result<(), Refusal> {
    if state.is_in_network(network, host) {
        return Err(unfit(&refusals::address_blocks_in_use(host, network)));
    }
    if let Some(blocks) = state.blocks.get_mut(network) {
        blocks.free(host);
    }
    state.blocks.retain(|_, blocks| !blocks.is_empty());
    Ok(())
}

/// Increments the counter of a host's plan, which nothing else does. Two leaders cannot send different plans under one
/// generation, because only one of their `PublishPlan` commands has the next counter.
pub fn publish(
    state: &mut State,
    id: &HostId,
    counter: u64,
    hash: &str,
    (dropped, told): (&[MemberId], &[MemberId]),
) -> Result<(), Refusal> {
    let host = state.hosts.get_mut(id).ok_or_else(|| unknown("host", id))?;
    if counter != host.plan_counter + 1 {
        return Err(unfit(&refusals::host_plan_out_of_order(counter, id, host.plan_counter)));
    }
    host.plan_counter = counter;
    hash.clone_into(&mut host.plan_hash);
    for member in dropped {
        let row = state.members.get_mut(*member).filter(|m| m.host == *id);
        if let Some(Phase::Retiring { dropped_at: at @ None, .. }) = row.map(|m| &mut m.phase) {
            *at = Some(counter);
        }
    }
    for member in told {
        // If the member has changed since this was proposed, the plan's hash differs and it is never sent under this
        // counter.
        if let Some(row) = state.members.get_mut(*member).filter(|m| m.host == *id) {
            row.told.get_or_insert(counter);
        }
    }
    Ok(())
}
