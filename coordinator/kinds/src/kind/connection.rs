//! Single-host connections: the names, ports and credentials that every driver accepts.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::Name;

use super::tls::{self, Tls};
use super::{Peer, parts};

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

    /// The same with one more part.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl std::fmt::Display) -> Self {
        self.parts.push((name, value.to_string()));
        self
    }

    /// Whether the service offers TLS, but a driver that is given only `url` does not use it.
    #[must_use]
    pub fn url_omits_tls(&self) -> bool {
        self.part("ca").is_some() && self.part("url-tls") == Some("false")
    }
}

/// The suffix of the name under which a service takes reads.
pub const READ_SUFFIX: &str = "-read";

/// The name under which a service takes reads; `None` if it would be too long for a host name.
#[must_use]
pub fn read_name(service: &Name) -> Option<Name> {
    Name::new(format!("{service}{READ_SUFFIX}")).ok()
}

/// An address outside the platform that leads to a service: a tunnel or a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entrance<'a> {
    /// The host that clients connect to.
    pub host: &'a str,
    /// The port that clients connect to.
    pub port: u16,
    /// The port of the proxy or member that receives the connection.
    pub target_port: u16,
}

impl ServiceAddress {
    /// The service's own name, which leads to `targets`.
    #[must_use]
    pub fn new(service: &Name, network: &Name, ports: Vec<(u16, u16)>, targets: &[Peer]) -> Self {
        let targets = targets.iter().filter_map(|peer| peer.addresses.get(network).copied()).collect();
        Self { name: service.to_string(), network: network.clone(), ports, targets }
    }

    /// This address, followed by the name for reads with the same targets and these ports.
    #[must_use]
    pub fn with_reads(self, service: &Name, ports: Vec<(u16, u16)>) -> Vec<Self> {
        let read = read_name(service).map(|name| Self { name: name.to_string(), ports, ..self.clone() });
        std::iter::once(self).chain(read).collect()
    }
}

/// The placed proxies among a service's children.
#[must_use]
pub fn proxies(children: &BTreeMap<Name, Vec<Peer>>) -> &[Peer] {
    children.get(&parts::known_name("proxy")).map_or(&[], Vec::as_slice)
}

/// The user that was asked for, by default the first one; `None` if there is no such user.
#[must_use]
pub fn select_user<'a>(users: &'a [String], wanted: Option<&str>) -> Option<&'a str> {
    users.iter().map(String::as_str).find(|user| wanted.is_none_or(|wanted| wanted == *user))
}

/// The placeholder for a user's password.
#[must_use]
pub fn password(service: &Name, user: &str) -> String {
    format!("${{secret:{service}/user-{user}}}")
}

/// What every kind's connection is built from.
pub struct Login<'a> {
    /// The host for writes.
    pub host: &'a str,
    /// The host for reads; `None` from outside the platform, where there is only one address.
    pub read_host: Option<String>,
    /// The port of both hosts.
    pub port: u16,
    /// The user.
    pub user: &'a str,
    /// The placeholder for the password.
    pub password: String,
    /// The service's `tls` setting. It is taken from the spec and not from the members, so that placement changes no part.
    pub tls: Tls,
}

impl<'a> Login<'a> {
    /// The login at `entrance`, or else at the service's names and `port`.
    #[must_use]
    pub fn new(
        service: &'a Name,
        port: u16,
        entrance: Option<Entrance<'a>>,
        user: &'a str,
        tls: Tls,
    ) -> Self {
        let read_host = || read_name(service).unwrap_or_else(|| service.clone()).to_string();
        Self {
            host: entrance.map_or(service.as_str(), |entrance| entrance.host),
            read_host: entrance.is_none().then(read_host),
            port: entrance.map_or(port, |entrance| entrance.port),
            user,
            password: password(service, user),
            tls,
        }
    }

    /// The same for a service that has no second name.
    #[must_use]
    pub fn with_one_name(self) -> Self {
        Self { read_host: self.read_host.as_ref().map(|_| self.host.to_owned()), ..self }
    }

    /// `SCHEME://USER:PASSWORD@HOST:PORT`, followed by `rest`.
    #[must_use]
    pub fn url(&self, scheme: &str, host: &str, port: u16, rest: &str) -> String {
        format!("{scheme}://{}:{}@{host}:{port}{rest}", self.user, self.password)
    }

    /// The parts that all kinds have. `encrypts` says whether the URL alone selects TLS.
    #[must_use]
    pub fn connection(&self, scheme: &str, rest: &str, encrypts: bool) -> Connection {
        let setting = match self.tls {
            Tls::None => "none",
            Tls::Optional => "optional",
            Tls::Required => "required",
        };
        let mut connection = Connection::default()
            .with("url", self.url(scheme, self.host, self.port, rest))
            .with("host", self.host)
            .with("port", self.port)
            .with("user", self.user)
            .with("password", &self.password)
            .with("tls", setting)
            .with("url-tls", encrypts);
        if self.tls != Tls::None {
            connection = connection.with("ca", tls::CA);
        }
        match &self.read_host {
            Some(host) => {
                connection.with("read-url", self.url(scheme, host, self.port, rest)).with("read-host", host)
            }
            None => connection,
        }
    }
}
