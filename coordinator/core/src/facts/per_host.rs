//! Derives the slots of a service with one member per host from the hosts. Nothing is stored: a host keeps its slot
//! through the member that is on it.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::{HostId, Name};
use muster_model::observed::Encryption;
use muster_model::view::Scheduling;

use super::policy_of;
use crate::state::{Host, Member, Phase, Service, State};

/// Whether the service has one member on every host.
#[must_use]
pub fn is_per_host(state: &State, name: &Name) -> bool {
    state.services.get(name).is_some_and(|service| policy_of(service).per_host)
}

/// Whether this member is of such a service, and its host is down or in maintenance. Nothing waits for it.
#[must_use]
pub fn is_absent(state: &State, member: &Member) -> bool {
    !state.hosts.get(&member.host).is_some_and(Host::works) && is_per_host(state, &member.slot.service)
}

/// The host of each slot: every host that `place` allows, and that has a member or can be given one now.
#[must_use]
pub fn slots<'a>(state: &'a State, name: &Name, service: &Service) -> BTreeMap<u32, &'a HostId> {
    let place = &service.spec.place;
    let is_allowed = |host: &Host| {
        (place.hosts.is_empty() || place.hosts.contains(&host.name))
            && place.labels.iter().all(|(key, value)| host.labels.get(key) == Some(value))
    };
    let mut hosts: Vec<(&HostId, &Host)> = state.hosts.iter().filter(|(_, host)| is_allowed(host)).collect();
    hosts.sort_by_key(|(_, host)| &host.name);
    let members: Vec<&Member> = state.members.of(name).map(|(_, member)| member).collect();
    let mut slots = BTreeMap::new();
    let mut vacant = Vec::new();
    for (id, host) in hosts {
        let active = members.iter().filter(|member| member.host == *id && member.phase == Phase::Active);
        match active.map(|member| member.slot.index).min() {
            Some(slot) => drop(slots.insert(slot, id)),
            // Only new members depend on the encryption: a changed report must not remove a member.
            None if place.encrypted && host.facts.encryption != Encryption::Encrypted => {}
            None if accepts(host) => vacant.push(id),
            None => {}
        }
    }
    let used: BTreeSet<u32> = members.iter().map(|member| member.slot.index).collect();
    let mut unused = (1..=u32::MAX).filter(|slot| !used.contains(slot));
    let filled = state.members_of(name);
    for id in vacant {
        // The successor of a member that is being replaced gets the same slot.
        let former = members.iter().filter(|member| member.host == *id).map(|member| member.slot.index);
        let former = former.filter(|slot| !slots.contains_key(slot) && !filled.contains_key(slot)).min();
        slots.extend(former.or_else(|| unused.next()).map(|slot| (slot, id)));
    }
    slots
}

/// A cordon does not keep such a member away, but a drain does: it precedes the removal of a host.
fn accepts(host: &Host) -> bool {
    host.is_up() && matches!(host.scheduling, Scheduling::Open | Scheduling::Cordoned)
}

/// The only host that can fill this slot; `None` for other services.
#[must_use]
pub fn host_of<'a>(state: &'a State, name: &Name, slot: u32) -> Option<&'a HostId> {
    let service = state.services.get(name).filter(|service| policy_of(service).per_host)?;
    let occupied = || state.members.of(name).find(|(_, member)| member.slot.index == slot);
    slots(state, name, service).remove(&slot).or_else(|| occupied().map(|(_, member)| &member.host))
}
