//! Chooses the address that a host advertises to the others, and its name.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use muster_model::ids::Name;

use crate::ssh::remote::Remote;

/// What is known about the addresses of one host.
#[derive(Debug, Clone, Default)]
pub struct Candidates {
    /// Given by the operator, or in use by the host already.
    pub fixed: Option<Ipv4Addr>,
    /// The address that this machine connects to. Behind 1:1 NAT no interface of the host has it.
    pub dialed: Option<Ipv4Addr>,
    /// The host's own end of the connection.
    pub server: Option<Ipv4Addr>,
    /// The addresses of its interfaces.
    pub own: BTreeSet<Ipv4Addr>,
}

impl Candidates {
    /// Collects them for a connected host.
    pub async fn of(remote: &Remote, fixed: Option<Ipv4Addr>, own: BTreeSet<Ipv4Addr>) -> Self {
        let Some(host) = remote.host_name() else {
            return Self { fixed, dialed: None, server: default_source().or(Some(Ipv4Addr::LOCALHOST)), own };
        };
        let server = remote.server_address.as_ref().and_then(|address| address.parse().ok());
        let dialed = match host.parse() {
            Ok(address) => Some(address),
            // The jump host resolves the name, perhaps differently.
            Err(_) if remote.is_proxied() => None,
            Err(_) => {
                let resolved = tokio::net::lookup_host((host, 0)).await.into_iter().flatten();
                let resolved: Vec<Ipv4Addr> = resolved.filter_map(|found| ipv4(found.ip())).collect();
                server.filter(|server| resolved.contains(server)).or_else(|| resolved.first().copied())
            }
        };
        let routable = |address: &Ipv4Addr| !address.is_loopback();
        Self { fixed, dialed: dialed.filter(routable), server: server.filter(routable), own }
    }
}

/// The address of each host; absent where the operator must give it.
#[must_use]
pub fn choose(hosts: &[Candidates]) -> Vec<Option<Ipv4Addr>> {
    // An address that leads to several hosts belongs to a router that forwards ports.
    let is_exclusive =
        |address: &Ipv4Addr| hosts.iter().filter(|host| host.dialed == Some(*address)).count() == 1;
    let choose = |host: &Candidates| {
        let only = host.own.first().copied().filter(|_| host.own.len() == 1);
        host.fixed.or_else(|| host.dialed.filter(is_exclusive)).or(host.server).or(only)
    };
    hosts.iter().map(choose).collect()
}

/// A host name as a name in the platform: its first label, in lower case, with dashes for other characters.
#[must_use]
pub fn name_of(hostname: &str) -> Option<Name> {
    let label = hostname.split('.').next()?.to_ascii_lowercase();
    Name::new(label.replace(|c: char| !c.is_ascii_alphanumeric(), "-").trim_matches('-')).ok()
}

/// The IPv4 address in `address`.
#[must_use]
pub const fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

/// The source address of this machine's default route. Connecting a UDP socket sends nothing.
fn default_source() -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("203.0.113.1:9").ok()?;
    ipv4(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(dialed: &str, server: &str, own: &[&str]) -> Candidates {
        let own = own.iter().map(|address| address.parse().unwrap()).collect();
        Candidates { fixed: None, dialed: dialed.parse().ok(), server: server.parse().ok(), own }
    }

    #[test]
    fn the_dialed_address_wins_unless_it_is_shared_or_overridden() {
        let hosts = [
            host("203.0.113.1", "172.31.0.5", &["172.31.0.5"]),
            host("203.0.113.9", "10.0.0.2", &["10.0.0.2"]),
            host("203.0.113.9", "10.0.0.3", &["10.0.0.3"]),
            host("", "", &["10.0.0.4"]),
            host("", "", &["10.0.0.5", "192.168.0.5"]),
            Candidates { fixed: Some([10, 0, 0, 6].into()), ..host("203.0.113.6", "203.0.113.6", &[]) },
        ];
        let expected = ["203.0.113.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "", "10.0.0.6"];
        assert_eq!(choose(&hosts), expected.map(|address| address.parse().ok()));
    }

    #[test]
    fn host_names_become_valid_names() {
        assert_eq!(name_of("DB_1.example.com").unwrap().as_str(), "db-1");
        assert_eq!(name_of("_"), None);
    }
}
