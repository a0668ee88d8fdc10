//! The inputs from which a kind renders a member.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::backup::Assignment;
use muster_model::ids::{MemberId, Name};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use serde::Serialize;

use super::discovery::TargetGroup;
use super::forwarders::Forwarders;
use super::routing::Routing;

/// A member as its peers see it when they are rendered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Peer {
    pub slot: u32,
    pub member: MemberId,
    /// Name of its host.
    pub host: Name,
    /// Addresses by network.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    /// Whether the member is rendered with a server certificate. Only connection strings may depend on this. It is not a
    /// rendering input, or one rendering would trigger another.
    #[serde(skip)]
    pub tls: bool,
}

/// What a member is rendered from. Nothing else may influence the result.
#[derive(Debug, Clone)]
pub struct RenderContext<'a> {
    /// The platform's random id.
    pub platform_id: &'a str,
    /// The whole spec, for networks.
    pub platform: &'a PlatformSpec,
    pub service: &'a Name,
    pub spec: &'a ServiceSpec,
    /// The member to render.
    pub me: &'a Peer,
    /// All placed members of the service by slot, `me` among them.
    pub peers: &'a [Peer],
    /// Placed members of child services by role.
    pub children: &'a BTreeMap<Name, Vec<Peer>>,
    /// Owner: its name, spec and placed members.
    pub owner: Option<(&'a Name, &'a ServiceSpec, &'a [Peer])>,
    /// The services that [`super::Kind::uses`] and [`super::Kind::volume_owners`] name, with their placed members.
    pub uses: &'a BTreeMap<Name, Used<'a>>,
    /// The member joins a cluster that exists already (a replacement), instead of forming it.
    pub joins_existing: bool,
    /// The cluster exists, and this member was not seen with its data yet; only if [`super::Policy::marks_newcomers`].
    pub newcomer: bool,
    /// Versions of the secrets whose change re-creates this member.
    pub secret_versions: &'a BTreeMap<String, u64>,
    /// The platform's routes and their backends; empty unless the service is a gateway.
    pub routing: &'a Routing,
    /// Absent unless the service or its owner [checks addresses](super::routing::Routable::checks_client_addresses).
    pub forwarders: Option<&'a Forwarders>,
    /// Everything that can be scraped; empty unless the service has the role `metrics`.
    pub targets: &'a [TargetGroup],
    /// The member's lineage and order; empty unless it is a backup container.
    pub assignment: &'a Assignment,
    /// The services that have a backup key; empty unless the service is `muster-backup`.
    pub backup_keys: &'a [Name],
}

/// A service that the rendered one connects to.
#[derive(Debug, Clone)]
pub struct Used<'a> {
    pub spec: &'a ServiceSpec,
    /// Its placed members by slot.
    pub peers: Vec<Peer>,
    /// Placed members of its child services by role.
    pub children: BTreeMap<Name, Vec<Peer>>,
}
