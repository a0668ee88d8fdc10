//! Which single losses stop writes, stop reads or lose data, computed from the placement.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, Name};
use muster_model::spec::{FailureDomain, Span};
use muster_model::time::Timestamp;
use muster_model::view::CoordinatorView;

use crate::facts::copies::{Group, is_usable};
use crate::facts::{fences, kind_of, service_facts};
use crate::kind::{Kind, ServiceFacts, Survivability};
use crate::state::State;

/// What the loss of one host, or of one zone, does to a service. A zone is named by one of its hosts.
#[must_use]
pub fn of_service(
    state: &State,
    name: &Name,
    now: Timestamp,
    domain: FailureDomain,
) -> Option<Survivability> {
    let kind = kind_of(state.services.get(name)?)?;
    let mut facts = service_facts(state, name, now)?;
    if domain == FailureDomain::Zone {
        merge_zones(state, &mut facts);
    }
    Some(of_facts(state, kind, &facts))
}

/// Like [`of_service`], after the failovers to standby volumes. Those lose data, so no planned work relies on them.
#[must_use]
pub fn with_standbys(
    state: &State,
    name: &Name,
    now: Timestamp,
    domain: FailureDomain,
) -> Option<Survivability> {
    let mut result = of_service(state, name, now, domain)?;
    let zone = |id: &HostId| state.hosts.get(id).map(|host| &host.zone);
    let is_beside = |a: &HostId, b: &HostId| a == b || domain == FailureDomain::Zone && zone(a) == zone(b);
    let hosts: Vec<HostId> = state.members.of(name).map(|(_, row)| row.host.clone()).collect();
    for (group, standby) in Group::with_standby(state, name, &hosts) {
        let mut targets = state
            .hosts
            .keys()
            .filter(|id| group.target().map_or_else(|| is_usable(state, id), |it| it == *id));
        if targets.all(|target| is_beside(target, group.host)) {
            continue;
        }
        let every = super::standby::schedule(state, group.first().1).unwrap_or(standby.schedule).every;
        result.may_lose =
            format!("the changes to its volumes since the last standby copy (every {})", Span(every));
        if standby.automatic {
            result.may_lose += &format!("; an automatic failover loses at most {}", Span(standby.max_loss));
            result.stops_writes.retain(|host, _| !is_beside(host, group.host));
            result.stops_reads.retain(|host, _| !is_beside(host, group.host));
        } else if let Some(why) = result.stops_writes.get_mut(group.host) {
            *why = format!(
                "its standby waits for `muster service replace {} --confirm-lost`",
                group.first().1.slot
            );
        }
    }
    Some(result)
}

/// The kind's prediction, completed with the placement of the service's clients.
#[must_use]
pub fn of_facts(state: &State, kind: &dyn Kind, facts: &ServiceFacts<'_>) -> Survivability {
    let mut result = kind.survivability(facts);
    for (host, why) in std::mem::take(&mut result.needs_confirmation_with_clients) {
        // In a merged set of hosts, only the names tell where the members are.
        let is_beside = |client: &HostId| {
            let name = state.hosts.get(client).map(|row| &row.name);
            facts.members.iter().any(|member| member.host == host && Some(&member.host_name) == name)
        };
        if fences::clients(state, facts.name).any(|client| is_beside(&client.host)) {
            result.needs_confirmation.insert(host.clone());
            result.stops_writes.entry(host).or_insert(why);
        }
    }
    result
}

/// What the loss of these hosts together does to a service, as if all their members were on the first one.
#[must_use]
pub fn of_set(state: &State, name: &Name, now: Timestamp, hosts: &[HostId]) -> Option<Survivability> {
    let kind = kind_of(state.services.get(name)?)?;
    let mut facts = service_facts(state, name, now)?;
    merge(&mut facts, hosts);
    Some(of_facts(state, kind, &facts))
}

fn merge(facts: &mut ServiceFacts<'_>, hosts: &[HostId]) {
    let Some(first) = hosts.first() else { return };
    for member in facts.members.iter_mut().filter(|member| hosts.contains(&member.host)) {
        member.host = first.clone();
    }
    for child in facts.children.values_mut() {
        merge(child, hosts);
    }
}

/// Treats each zone as one host, by assigning its members to the zone's first host.
fn merge_zones(state: &State, facts: &mut ServiceFacts<'_>) {
    for member in &mut facts.members {
        let zone = state.hosts.get(&member.host).map(|host| &host.zone);
        if let Some((first, _)) = state.hosts.iter().find(|(_, host)| Some(&host.zone) == zone) {
            member.host = first.clone();
        }
    }
    for child in facts.children.values_mut() {
        merge_zones(state, child);
    }
}

/// The survivability report for all top-level services and the coordinators.
#[must_use]
pub fn lines(state: &State, now: Timestamp, coordinators: &[CoordinatorView]) -> Vec<String> {
    let written = state.services.iter().filter(|(_, s)| s.parent.is_none() && s.internal.is_none());
    let mut lines: Vec<String> = written.flat_map(|(name, _)| promises(state, name, now)).collect();
    lines.extend(coordinator_lines(state, coordinators));
    lines
}

/// What a service survives, and what may be lost, in sentences.
#[must_use]
pub fn promises(state: &State, name: &Name, now: Timestamp) -> Vec<String> {
    let Some(result) = with_standbys(state, name, now, FailureDomain::Host) else { return Vec::new() };
    let mut lines: Vec<String> = result
        .stops_writes
        .iter()
        .map(|(host, why)| {
            let what = if result.stops_reads.contains_key(host) { "reads and writes" } else { "writes" };
            format!("losing host {} stops {what} of {name}: {why}", state.host_name(host))
        })
        .collect();
    let only_reads = result.stops_reads.iter().filter(|(host, _)| !result.stops_writes.contains_key(*host));
    lines
        .extend(only_reads.map(|(host, why)| {
            format!("losing host {} stops reads of {name}: {why}", state.host_name(host))
        }));
    let (single_grantors, leases) = super::standby::lease_lines(state, name);
    lines.extend(single_grantors);
    if super::per_host::is_per_host(state, name) {
        lines.push(format!("{name} runs one member per host, {} in total", state.members_of(name).len()));
    } else if lines.is_empty() && !state.members_of(name).is_empty() {
        lines.push(format!("{name} survives the loss of any one host"));
    }
    if !result.may_lose.is_empty() {
        lines.push(format!("{name} may lose {}", result.may_lose));
    }
    lines.extend(leases);
    let service = state.services.get(name);
    let remarks =
        service.and_then(|service| Some(kind_of(service)?.configurable()?.remarks(name, &service.spec)));
    lines.extend(remarks.unwrap_or_default());
    lines
}

/// Names the hosts whose loss would cost the coordinators their quorum.
pub fn coordinator_lines(state: &State, coordinators: &[CoordinatorView]) -> Vec<String> {
    let voters: Vec<&CoordinatorView> = coordinators.iter().filter(|c| c.voter).collect();
    if voters.is_empty() {
        return Vec::new();
    }
    let majority = voters.len() / 2 + 1;
    let alive: Vec<&CoordinatorView> = voters.iter().copied().filter(|one| !is_silent(one)).collect();
    let mut at: BTreeMap<&str, usize> = BTreeMap::new();
    for voter in &alive {
        *at.entry(address_of(&voter.endpoint)).or_default() += 1;
    }
    // A coordinator's host need not be one of the platform's.
    let name = |address: &str| {
        let known = state.hosts.iter().find(|(_, host)| host.address.to_string() == address);
        known.map_or_else(|| address.to_owned(), |(id, _)| state.host_name(id))
    };
    let stops = at.iter().filter(|(_, lost)| alive.len() - **lost < majority);
    let mut lines: Vec<String> = stops
        .map(|(address, lost)| {
            format!(
                "losing host {} stops changes: {} of {} coordinators would remain, which is no quorum; services keep running",
                name(address),
                alive.len() - lost,
                voters.len()
            )
        })
        .collect();
    if lines.is_empty() {
        lines.push(format!("the {} coordinators survive the loss of any one host", voters.len()));
    }
    lines
}

/// Whether the coordinator is known to be unreachable. It still counts towards the quorum size.
pub fn is_silent(coordinator: &CoordinatorView) -> bool {
    coordinator.reachable == Some(false)
}

/// Whether a coordinator's endpoint has this IP address.
pub fn endpoint_is_on(endpoint: &str, address: &str) -> bool {
    address_of(endpoint) == address
}

/// The address in `https://IP:PORT` or `IP:PORT`.
fn address_of(endpoint: &str) -> &str {
    let bare = endpoint.rsplit_once("://").map_or(endpoint, |(_, rest)| rest);
    bare.rsplit_once(':').map_or(bare, |(host, _)| host).trim_matches(['[', ']'])
}
