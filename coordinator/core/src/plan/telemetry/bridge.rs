//! The agents' place in the monitoring network, from which they serve metrics and send logs and traces.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, Name};
use muster_model::plan::TELEMETRY_FEATURE;

use crate::kind::parts;
use crate::model::{addresses, roles};
use crate::state::{Host, Member, State};

/// The monitoring network.
#[must_use]
pub fn network() -> Name {
    parts::known_name("monnet")
}

/// Whether the platform has a service that agents deal with.
#[must_use]
pub fn is_needed(state: &State) -> bool {
    let is_store = |role: &str| [roles::METRICS, roles::LOGS, roles::TRACES].contains(&role);
    state.pins_images()
        && state.spec().is_some_and(|spec| spec.services.values().filter_map(roles::of).any(is_store))
}

/// Whether this host's agent can be a bridge.
#[must_use]
pub fn is_able(host: &Host) -> bool {
    host.facts.supports(TELEMETRY_FEATURE)
}

/// The address of a host's agent; absent for an old agent, before the host has its block, or if none is needed.
#[must_use]
pub fn address(state: &State, host: &HostId) -> Option<Ipv4Addr> {
    state.hosts.get(host).filter(|row| is_able(row) && is_needed(state))?;
    state.gateway(&network(), host)
}

/// A member's address in the monitoring network.
#[must_use]
pub fn address_of(member: &Member) -> Option<Ipv4Addr> {
    member.addresses.iter().find(|place| place.network == network()).map(|place| place.address)
}

/// The addresses of the started members of the service with this role, by slot.
#[must_use]
pub fn members(state: &State, role: &str) -> Vec<Ipv4Addr> {
    let Some(holder) = state.spec().and_then(|spec| roles::holder(spec, role)) else { return Vec::new() };
    let started = state.members_of(holder.name).into_values().filter(|(_, member)| member.started);
    started.filter_map(|(_, member)| address_of(member)).collect()
}

/// The blocks of the monitoring network that no host has, lowest first.
pub fn free_blocks(state: &State) -> impl Iterator<Item = Ipv4Net> {
    let subnet = state.spec().and_then(|spec| spec.network(&network())).map(|network| network.subnet);
    let taken = state.blocks.get(&network());
    let is_free = move |block: &Ipv4Net| taken.is_none_or(|taken| !taken.contains_key(block));
    subnet.into_iter().flat_map(addresses::blocks).filter(is_free)
}

/// The hosts that are left out of monitoring, each with the reason.
pub fn left_out(state: &State) -> impl Iterator<Item = (&Host, &'static str)> {
    let hosts = is_needed(state).then_some(&state.hosts).into_iter().flatten();
    hosts.filter_map(|(id, host)| {
        let why = match is_able(host) {
            false if host.facts.agent_version.is_empty() => return None,
            false => "its agent is older than 0.2.0",
            true if address(state, id).is_some() || free_blocks(state).next().is_some() => return None,
            true => "network monnet has no free address block; see docs/services/monitoring.md#limits",
        };
        Some((host, why))
    })
}
