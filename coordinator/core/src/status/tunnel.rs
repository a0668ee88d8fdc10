//! Where a tunnel to a service may lead: its declared client ports, on proxies or members that are ready.

use muster_model::ids::{HostId, MemberId, Name, Slot};
use muster_model::network::{Audience, Protocol};
use muster_model::reason::Reason;

use crate::facts::{child_peers, kind_of, peers_of};
use crate::state::{Member, State};

mod reason {
    muster_model::reasons! {
        "tunnel-no-client-port" fn no_client_port(service: &str) => "`{service}` declares no TCP port for clients";
        "tunnel-no-read-name" fn no_read_name(service: &str) => "`{service}` has no separate address for reads; omit --read";
        "tunnel-port-undeclared" fn undeclared(service: &str, port: u16, ports: &str)
            => "`{service}` has no client port {port}; use one of {ports} (--local-port sets the port on this machine)";
    }
}

/// One port of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The port as clients know it.
    pub port: u16,
    /// The port of the targets.
    pub target_port: u16,
    /// The ready proxies or members on hosts that are up, in the order of their slots.
    pub targets: Vec<(MemberId, Slot, HostId)>,
}

/// The route to `port`, by default the service's first one.
///
/// # Errors
/// The service has no such client port.
pub fn route(state: &State, name: &Name, port: Option<u16>, read: bool) -> Result<Route, Reason> {
    let (peers, children) = (peers_of(state, name), child_peers(state, name));
    let addresses = state.services.get(name).and_then(|service| {
        let provider = kind_of(service)?.provider()?;
        let pool = provider.pool_address(name, &service.spec, &children);
        Some(match pool.filter(|pool| !read && pool.ports.iter().any(|(own, _)| Some(*own) == port)) {
            Some(pool) => vec![pool],
            None => provider.addresses(name, &service.spec, &peers, &children),
        })
    });
    let (ports, members): (Vec<(u16, u16)>, Vec<_>) =
        match addresses.unwrap_or_default().get(usize::from(read)) {
            Some(address) => {
                let family = state.family(name).flat_map(|(part, _)| state.members_of(part).into_values());
                let is_target =
                    |member: &Member| member.addresses.iter().any(|a| address.targets.contains(&a.address));
                (address.ports.clone(), family.filter(|(_, member)| is_target(member)).collect())
            }
            None if read => return Err(reason::no_read_name(name.as_str())),
            None => {
                let members: Vec<_> = state.members_of(name).into_values().collect();
                let ports =
                    members.iter().map(|(_, member)| client_ports(member)).find(|ports| !ports.is_empty());
                (ports.unwrap_or_default().into_iter().map(|port| (port, port)).collect(), members)
            }
        };
    let found = ports.iter().find(|(known, _)| port.is_none_or(|port| port == *known));
    let &(port, target_port) = found.ok_or_else(|| match port.filter(|_| !ports.is_empty()) {
        Some(port) => {
            let known: Vec<String> = ports.iter().map(|(port, _)| port.to_string()).collect();
            reason::undeclared(name.as_str(), port, &known.join(", "))
        }
        None => reason::no_client_port(name.as_str()),
    })?;
    let serves = |member: &Member| {
        member.seen().is_some_and(|seen| seen.ready)
            && state.hosts.get(&member.host).is_some_and(|host| host.is_up())
            && client_ports(member).contains(&target_port)
    };
    let targets = members.into_iter().filter(|(_, member)| serves(member));
    let targets = targets.map(|(id, member)| (id, member.slot.clone(), member.host.clone())).collect();
    Ok(Route { port, target_port, targets })
}

fn client_ports(member: &Member) -> Vec<u16> {
    let ports = member.rendering.iter().flat_map(|rendering| &rendering.rendered.ports);
    ports
        .filter(|port| port.protocol == Protocol::Tcp && port.audience != Audience::Members)
        .map(|port| port.port)
        .collect()
}
