//! What the fences around lost hosts mean for host plans and for decisions.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::{FENCING, ProbeSpec};

use super::kind_of;
use crate::state::{Member, State};

/// All fenced members.
#[must_use]
pub fn members(state: &State) -> Vec<&Member> {
    let fences = state.services.values().flat_map(|service| service.fences.values());
    let superseded = state.members.values().filter(|member| super::copies::is_fenced(state, member));
    fences.flat_map(|fence| &fence.members).filter_map(|id| state.members.get(id)).chain(superseded).collect()
}

/// The addresses of fenced members that a host must refuse.
pub fn refused_by<'a>(
    state: &'a State,
    host: &'a HostId,
    fenced: &'a [&Member],
) -> impl Iterator<Item = Ipv4Addr> {
    let addresses = fenced.iter().filter(move |member| member.host != *host).flat_map(|it| &it.addresses);
    addresses.filter(|place| state.is_in_network(&place.network, host)).map(|place| place.address)
}

/// Whether a member is an old primary that stays fenced until it has restarted.
#[must_use]
pub fn is_held(state: &State, id: MemberId, member: &Member) -> bool {
    let fence = state.services.get(&member.slot.service).and_then(|service| service.fences.get(&member.host));
    fence.is_some_and(|fence| fence.restarts.contains_key(&id))
}

/// The members of a service and of its children, including retired ones, which may still run on a lost host.
pub fn family<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = (MemberId, &'a Member)> {
    state.family(name).flat_map(|(name, _)| state.members.of(name))
}

/// The members of other services in one of this service's networks, including retired ones.
pub fn clients<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = &'a Member> {
    let places = family(state, name).flat_map(|(_, member)| &member.addresses);
    let networks: BTreeSet<&Name> = places.map(|place| &place.network).collect();
    state.members.values().filter(move |member| {
        state.root(&member.slot.service) != name
            && member.addresses.iter().any(|place| networks.contains(&place.network))
    })
}

/// Whether one of the service's [`clients`] is on this host.
#[must_use]
pub fn has_clients(state: &State, name: &Name, host: &HostId) -> bool {
    clients(state, name).any(|member| member.host == *host)
}

/// The health check that a member's kind needs for fencing, if the member's agent can run it.
#[must_use]
pub fn probe(state: &State, member: &Member) -> Option<ProbeSpec> {
    let fencing = kind_of(state.services.get(&member.slot.service)?)?.fencing()?;
    let is_supported = state.pins_images() && state.hosts.get(&member.host)?.facts.supports(FENCING);
    fencing.probe(&member.rendering.as_ref().filter(|_| is_supported)?.rendered)
}
