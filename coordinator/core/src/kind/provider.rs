//! What a service offers to clients, proxies and metrics exporters.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::Peer;
use super::front::Front;
use super::metrics::Source;

/// The role of an endpoint that is for people, not for programs.
pub const CONSOLE: &str = "console";

/// A way for clients to connect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `write`, `read`, ...
    pub role: String,
    /// The connection string; `${secret:NAME}` where the password stands, [`super::CA`] where the path of the CA's certificate does.
    pub url: String,
}

/// A kind that other services connect to.
pub trait Provider: Sync {
    /// How clients connect, given the placed members of the service, of its children by role, and of what it uses by name.
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint>;

    /// What a `haproxy` child serves in front of these members.
    fn front(&self, _name: &Name, _spec: &ServiceSpec, _members: &[Peer]) -> Front {
        Front::default()
    }

    /// How an `exporter` child asks a member for its metrics; absent = no such child.
    fn metrics(&self, _name: &Name, _spec: &ServiceSpec, _member: &Peer) -> Option<Source> {
        None
    }

    /// Who shows the service's certificate: its members, unless the proxies in front of them do.
    fn shown_by<'a>(&self, peers: &'a [Peer], _children: &'a BTreeMap<Name, Vec<Peer>>) -> &'a [Peer] {
        peers
    }
}
