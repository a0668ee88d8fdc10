//! Single-host connections: the names, ports and credentials that every driver accepts.

use std::net::Ipv4Addr;

use muster_model::ids::Name;

/// One name of a service, and where its ports lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAddress {
    /// `orders`, or `orders-read`.
    pub name: String,
    /// The network in which the targets serve clients.
    pub network: Name,
    /// The port that clients use, and the port of the targets. The standard port comes first.
    pub ports: Vec<(u16, u16)>,
    /// Proxies or members, any of which can take a connection.
    pub targets: Vec<Ipv4Addr>,
}

/// The parts of one user's connection to a service. They do not depend on where members run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// Values by part: `url`, `host`, `port`, `user`, `password`, `database`, `ca`, `read-url`, `read-host` and so on.
    /// `${secret:NAME}` stands for the password, and [`super::CA`] for the path of the CA certificate.
    pub parts: Vec<(&'static str, String)>,
}

impl Connection {
    /// The value of one part.
    #[must_use]
    pub fn part(&self, name: &str) -> Option<&str> {
        self.parts.iter().find(|(part, _)| *part == name).map(|(_, value)| value.as_str())
    }
}
