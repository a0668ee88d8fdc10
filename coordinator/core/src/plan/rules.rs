//! Which sources may reach which port of which member: the audiences of ports, as addresses.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::{MemberId, Name};
use muster_model::network::{AllowList, Audience, PortRule};

use crate::facts::restore;
use crate::state::{Member, State};

/// The firewall rules for one host's members. Traffic that no rule allows is denied.
#[must_use]
pub fn rules(state: &State, members: &[(MemberId, &Member)]) -> Vec<PortRule> {
    let mut rules = Vec::new();
    for (_, member) in members {
        let Some(rendering) = &member.rendering else { continue };
        let is_closed = restore::refuses_clients(state, &member.slot.service);
        let election = super::links::election(state, state.root(&member.slot.service));
        for port in &rendering.rendered.ports {
            let audience = if is_closed { Audience::Members } else { port.audience };
            let restricted = port.publish.filter(|_| !port.allow.is_empty());
            let allow = restricted.map(|published| AllowList { published, sources: port.allow.clone() });
            let here = |network| port.only.as_ref().is_none_or(|only| only == network);
            for place in member.addresses.iter().filter(|place| here(&place.network)) {
                let Some(mut sources) = sources(state, member, &place.network, audience) else { continue };
                if election.as_ref().is_some_and(|election| election.port == port.port) {
                    // The agents of all hosts that can have clients ask the proxies for the primary.
                    let agents = state.hosts.keys().filter_map(|host| state.gateway(&place.network, host));
                    sources.extend(agents.map(Ipv4Net::from));
                    sources.sort_unstable();
                    sources.dedup();
                }
                rules.push(PortRule {
                    network: place.network.clone(),
                    address: place.address,
                    port: port.port,
                    protocol: port.protocol,
                    sources,
                    public: audience == Audience::Public,
                    allow: allow.clone(),
                });
            }
        }
    }
    rules.sort();
    rules.dedup();
    rules
}

fn sources(state: &State, member: &Member, network: &Name, audience: Audience) -> Option<Vec<Ipv4Net>> {
    match audience {
        Audience::Members => Some(family_addresses(state, &member.slot.service, network)),
        Audience::Network | Audience::Public => {
            let subnet = state.spec()?.network(network)?.subnet;
            Some(vec![subnet])
        }
    }
}

/// Addresses of the service's members, its owner's and siblings', and of the agents of their hosts.
///
/// Retiring members are included, because they may need to reach their peers during shutdown.
fn family_addresses(state: &State, service: &Name, network: &Name) -> Vec<Ipv4Net> {
    let mut found: BTreeSet<Ipv4Addr> = BTreeSet::new();
    for (_, member) in state.family(service).flat_map(|(name, _)| state.members.of(name)) {
        found.extend(member.addresses.iter().filter(|a| a.network == *network).map(|a| a.address));
        found.extend(state.gateway(network, &member.host));
    }
    found.into_iter().map(Ipv4Net::from).collect()
}
