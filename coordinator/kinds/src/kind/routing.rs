//! What a gateway is rendered from, besides its own spec, and what other kinds offer to it.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use muster_model::ids::Name;
use muster_model::spec::{RouteSpec, ServiceSpec};
use serde::Serialize;

use super::Problem;

/// A kind that routes can lead to.
pub trait Routable: Sync {
    /// The port that a route names, or the service's default one.
    ///
    /// # Errors
    /// The port cannot be routed, or there is no default. The problem's path is `port`.
    fn http_port(&self, spec: &ServiceSpec, port: Option<u16>) -> Result<HttpPort, Problem>;

    /// Whether it grants access by a client's address. It and its children are then rendered with their forwarders.
    fn checks_client_addresses(&self) -> bool {
        false
    }
}

/// A port of a service that speaks HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpPort {
    /// The port that the gateway connects to.
    pub port: u16,
    /// Whether it is open to the network even if no route of the service names it.
    pub listed: bool,
    /// The networks in which it can be reached.
    pub networks: Vec<Name>,
    /// The role of the child service that listens on it; absent = the service's own members.
    pub child: Option<Name>,
    /// Whether it requires TLS, with the service's certificate.
    pub tls: bool,
    /// How the gateway checks each backend.
    pub check: Option<HttpCheck>,
}

/// An active health check: a GET request that must return 2xx or 3xx.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HttpCheck {
    pub port: u16,
    /// Path and query.
    pub path: String,
    /// Additional headers, with lowercase names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// Milliseconds between two checks.
    pub every_ms: u64,
    /// Milliseconds until a check fails.
    pub timeout_ms: u64,
}

/// A gateway's routes, with their backends and certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Routing {
    /// The routes.
    pub routes: Vec<Route>,
    /// One certificate for each host name that has one.
    pub certificates: Vec<SecretVersion>,
    /// The certificate for clients that ask for any other name.
    pub default_certificate: Option<SecretVersion>,
    /// The thumbprint of the ACME account's key, with which challenges are answered.
    pub acme_thumbprint: Option<String>,
    /// The service that checks logins. No other may receive their cookies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<Name>,
}

impl Routing {
    /// Whether there is nothing to route.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A stored secret at one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SecretVersion {
    /// Its full name.
    pub name: String,
    /// Its version.
    pub version: u64,
}

/// A route, resolved against the members that exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Route {
    /// The route as written.
    pub spec: RouteSpec,
    /// Where its requests go.
    pub upstream: Upstream,
    /// Where `forward_auth` or `login` asks.
    pub auth: Option<Upstream>,
    /// The validated user list of `basic_auth`.
    pub users: Option<SecretVersion>,
    /// A declared secret that is unset or invalid. While there is one, the route responds with 503.
    pub unusable_secret: Option<Name>,
    /// Whether its service has a route with `login`, on any gateway.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub service_has_login: bool,
}

/// The backends of one port of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Upstream {
    pub service: Name,
    pub port: u16,
    /// The backends that receive requests.
    pub servers: Vec<SocketAddrV4>,
    /// See [`HttpPort::tls`].
    pub tls: bool,
    /// See [`HttpPort::check`].
    pub check: Option<HttpCheck>,
    /// Set while an app is being updated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<Comparison>,
}

/// Makes a gateway compare the responses of the new backends with those of the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Comparison {
    /// Names the update in the gateway's verdict.
    pub key: String,
    /// The backends at the new revision.
    pub new: Vec<SocketAddrV4>,
}
