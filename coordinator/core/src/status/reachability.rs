//! Lowers the health of a service whose members are ready, but which clients outside the platform cannot reach.

use std::net::Ipv4Addr;

use muster_model::ids::{Name, Slot};
use muster_model::plan::{FLOATING_ADDRESS_FAILED, IPV6_FAILED, PORTS_UNREACHABLE};
use muster_model::reason::Reason;
use muster_model::view::{Health, HealthWord};

use crate::facts::backends::may_receive;
use crate::facts::entry::EntryPoint;
use crate::kinds::gateway::UNPROBED;
use crate::kinds::gateway::entry::{Floating, FloatingProvider};
use crate::state::{Member, Silence, State};

muster_model::reasons! {
    "entry-unusable" fn entry_unusable(address: Ipv4Addr, cause: &str) => "no host can take the floating address {address}: {cause}";
    "entry-unassigned" fn entry_unassigned(address: Ipv4Addr) => "the floating address {address} is not on a host with a ready member";
    "entry-host-unfit" fn entry_host_unfit(host: &str, cause: &str) => "{host} cannot take the floating address: {cause}";
    "entry-ipv6-failed" fn ipv6_failed(host: &str, cause: &str) => "{host}: {cause}";
    "published-ports-unreachable" fn ports_unreachable(slot: &Slot, host: &str) =>
        "the published ports of {slot} are unreachable, because Docker's firewall rules on {host} are missing";
}

/// Adds the faults of the service's floating address and published ports.
pub fn add(state: &State, name: &Name, health: &mut Health) {
    let mut faults =
        EntryPoint::of(state, name).and_then(|point| floating(state, &point)).unwrap_or_default();
    for (_, member) in state.members.of(name).filter(|(_, row)| may_receive(state, row)) {
        let mut ports = member.rendering.iter().flat_map(|it| &it.rendered.ports);
        if condition(state, member, PORTS_UNREACHABLE).is_some() && ports.any(|port| port.publish.is_some()) {
            faults.push((
                HealthWord::Degraded,
                ports_unreachable(&member.slot, &state.host_name(&member.host)),
            ));
        }
        if let Some(cause) =
            condition(state, member, IPV6_FAILED).filter(|_| EntryPoint::of(state, name).is_some())
        {
            faults.push((HealthWord::Degraded, ipv6_failed(&state.host_name(&member.host), cause)));
        }
    }
    for (word, reason) in faults {
        health.word = health.word.max(word);
        health.reasons.push(reason);
    }
}

/// The text of a condition of the member's host.
fn condition<'a>(state: &'a State, member: &Member, code: &str) -> Option<&'a str> {
    let host = state.hosts.get(&member.host).filter(|host| host.is_up())?;
    host.conditions.iter().find(|it| it.code == code).map(|it| it.text.as_str())
}

/// Absent without a floating address, and while no member serves, which is reason enough.
fn floating(state: &State, point: &EntryPoint<'_>) -> Option<Vec<(HealthWord, Reason)>> {
    let floating = point.floating()?;
    let serving: Vec<&Member> = point.members().filter(|member| may_serve(state, member)).collect();
    let failure = |member: &Member| {
        condition(state, member, FLOATING_ADDRESS_FAILED)
            .or_else(|| point.entry.unfit.get(&member.host).map(String::as_str))
    };
    let first = serving.first()?;
    if serving.iter().any(|member| receives(state, point, floating, member)) {
        let unfit =
            |member: &&Member| Some(entry_host_unfit(&state.host_name(&member.host), failure(member)?));
        return Some(serving.iter().filter_map(unfit).map(|reason| (HealthWord::Degraded, reason)).collect());
    }
    let of_hosts = failure(first).filter(|_| serving.iter().all(|member| failure(member).is_some()));
    let reason = match of_hosts.or_else(|| point.problem()) {
        Some(cause) => entry_unusable(floating.address, cause),
        None => entry_unassigned(floating.address),
    };
    Some(vec![(HealthWord::Down, reason)])
}

/// A silent or restarted agent says nothing about its gateway.
fn may_serve(state: &State, member: &Member) -> bool {
    let host = state.hosts.get(&member.host);
    may_receive(state, member)
        || host.is_some_and(|host| {
            !host.receives_plans() && !host.resting && host.silence != Some(Silence::Lost)
        })
        || member.observed.as_ref().is_some_and(|seen| seen.facts.contains_key(UNPROBED))
}

/// Whether packets for the address arrive at the member's host.
fn receives(state: &State, point: &EntryPoint<'_>, floating: &Floating, member: &Member) -> bool {
    let is_routed = matches!(floating.provider, FloatingProvider::Arp { .. })
        || point.entry.assigned.as_ref() == Some(&member.host);
    is_routed
        && state.hosts.get(&member.host).is_some_and(|host| host.facts.floating.contains(&floating.address))
}
