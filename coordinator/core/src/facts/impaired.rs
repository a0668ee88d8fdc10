//! Which members of an impaired host are fenced (ADR 48).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, Name};
use muster_model::observed::Impairment;
use muster_model::time::Timestamp;

use super::{disk_space, fences, holds, kind_of, layout_of, policy_of, service_facts, survivability};
use crate::state::{FenceStage, Impaired, Member, State};

/// Whether a service, or the one that it belongs to, has not set `auto_repair: false`.
#[must_use]
pub fn allows_repair(state: &State, name: &Name) -> bool {
    state.services.get(state.root(name)).is_some_and(|service| service.spec.auto_repair != Some(false))
}

/// Whether a service's failover from this impaired host waits, because it has failed over too often or has filled the disk.
#[must_use]
pub fn is_held(state: &State, name: &Name, host: &HostId) -> bool {
    state.hosts.get(host).and_then(|row| row.impaired.as_ref()).is_some_and(|it| it.held.contains(name))
}

/// The record of a host that is to be out of service. Once it is stored, only its holds can end.
#[must_use]
pub fn of(state: &State, host: &HostId, cause: Impairment, now: Timestamp) -> Impaired {
    let stored = state.hosts.get(host).and_then(|row| row.impaired.clone());
    let mut impaired = stored.unwrap_or_else(|| Impaired {
        cause,
        services: services(state, host),
        held: state.roles_on(host).into_iter().collect(),
    });
    let cause = impaired.cause;
    let has_filled = |name: &Name| {
        let mut here = state.members.of(name).filter(|(_, row)| row.host == *host);
        cause == Impairment::DiskFailing && here.any(|(id, row)| disk_space::has_filled(state, id, row))
    };
    impaired.held.retain(|name| {
        has_filled(name)
            || holds::failover_limits(state, name, now).iter().any(|(limited, _)| *limited == cause)
    });
    impaired
}

/// The clustered services with members on this host that continue without it. For any other, an impaired member is
/// better than none.
fn services(state: &State, host: &HostId) -> Vec<Name> {
    let here: BTreeSet<&Name> =
        state.members_on(host).map(|(_, row)| state.root(&row.slot.service)).collect();
    let continues = |name: &Name| {
        let service = state.services.get(name)?;
        let is_cluster = layout_of(name, service)?.has_data && !policy_of(service).independent_members;
        let mut facts = service_facts(state, name, state.at)?;
        // Peers that wait for the impaired member fail their checks too.
        let children = facts.children.values_mut().flat_map(|child| &mut child.members);
        for seen in facts.members.iter_mut().chain(children).filter_map(|member| member.seen.as_mut()) {
            seen.ready = seen.running;
        }
        let outcome = survivability::of_facts(state, kind_of(service)?, &facts);
        Some(is_cluster && allows_repair(state, name) && !outcome.stops_writes.contains_key(host))
    };
    here.into_iter().filter(|name| continues(name) == Some(true)).cloned().collect()
}

/// The addresses that all agents refuse now. The engines then treat those members as lost.
#[must_use]
pub fn fenced_addresses(state: &State) -> Vec<Ipv4Addr> {
    let mut addresses = Vec::new();
    for (host, impaired) in state.hosts.iter().filter_map(|(id, row)| Some((id, row.impaired.as_ref()?))) {
        for name in impaired.services.iter().filter(|name| !impaired.held.contains(name)) {
            let (here, others): (Vec<&Member>, Vec<&Member>) =
                fences::family(state, name).map(|(_, row)| row).partition(|row| row.host == *host);
            let mut peers = others.iter().filter(|row| row.has_data && row.is_planned());
            let peers_run = peers.all(|row| row.observed.as_ref().is_some_and(|seen| seen.running));
            let still_serves = impaired.cause == Impairment::LossyNetwork && keeps_primary(state, name, host);
            if peers_run && !still_serves {
                addresses.extend(here.iter().flat_map(|row| &row.addresses).map(|place| place.address));
            }
        }
    }
    addresses
}

/// Whether the host has a primary that its kind has not agreed to replace, for example for lack of a standby.
fn keeps_primary(state: &State, name: &Name, host: &HostId) -> bool {
    state.services.get(name).is_some_and(|service| {
        let mut here = state.members.of(name).filter(|(_, row)| row.host == *host);
        kind_of(service).is_some_and(|kind| kind.fencing().is_some())
            && service.fences.get(host).is_none_or(|fence| fence.stage != FenceStage::Holding)
            && here.any(|(_, row)| service.primaries.includes(row.slot.index))
    })
}
