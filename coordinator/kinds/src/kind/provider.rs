//! What a service offers to clients, proxies and metrics exporters.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::Election;
use muster_model::spec::ServiceSpec;

use super::Peer;
use super::connection::{Connection, Entrance, ServiceAddress};
use super::front::Front;
use super::metrics::Source;
use super::publish::Publish;

/// The role of an endpoint that is a web console.
pub const CONSOLE: &str = "console";

/// A way for clients to connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `write`, `read`, ...
    pub role: String,
    /// The connection string, with `${secret:NAME}` for the password and [`super::CA`] for the CA certificate's path.
    pub url: String,
}

/// A kind that other services connect to.
pub trait Provider: Sync {
    /// The connection strings for clients. `children` holds the placed members of child services by role, and of the
    /// services in [`super::Kind::uses`] by name.
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint>;

    /// Set if clients of its own name may connect directly to the primary that its proxies have elected. A former primary
    /// must be unable to acknowledge writes.
    fn election(&self, _spec: &ServiceSpec, _peers: &[Peer]) -> Option<Election> {
        None
    }

    /// Its names inside the platform.
    fn addresses(
        &self,
        _name: &Name,
        _spec: &ServiceSpec,
        _peers: &[Peer],
        _children: &BTreeMap<Name, Vec<Peer>>,
    ) -> Vec<ServiceAddress> {
        Vec::new()
    }

    /// Ports of its own name that lead to other members than the ports of [`Self::addresses`].
    fn pool_address(
        &self,
        _name: &Name,
        _spec: &ServiceSpec,
        _children: &BTreeMap<Name, Vec<Peer>>,
    ) -> Option<ServiceAddress> {
        None
    }

    /// The single-host connection of a user, by default the first one; `None` if there is no such user.
    fn connection(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        _peers: &[Peer],
        _children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Option<Connection> {
        self.connection_at(name, spec, user, None)
    }

    /// The same through an entrance from outside the platform; `None` also if that port serves no drivers.
    fn connection_at(
        &self,
        _name: &Name,
        _spec: &ServiceSpec,
        _user: Option<&str>,
        _entrance: Option<Entrance<'_>>,
    ) -> Option<Connection> {
        None
    }

    /// Its published port, if the spec has one.
    fn published<'a>(&self, _spec: &'a ServiceSpec) -> Option<&'a Publish> {
        None
    }

    /// The listeners and health checks of its `haproxy` child service.
    fn front(&self, _name: &Name, _spec: &ServiceSpec, _members: &[Peer]) -> Front {
        Front::default()
    }

    /// How its `exporter` child service queries a member; `None` if it has no exporter.
    fn metrics(&self, _name: &Name, _spec: &ServiceSpec, _member: &Peer) -> Option<Source> {
        None
    }

    /// The members that terminate TLS with the service's certificate: its own, or its proxies.
    fn shown_by<'a>(&self, peers: &'a [Peer], _children: &'a BTreeMap<Name, Vec<Peer>>) -> &'a [Peer] {
        peers
    }
}
