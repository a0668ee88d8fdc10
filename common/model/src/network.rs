//! The network configuration of one host: mesh, networks, address blocks and firewall rules.

use std::net::{Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{HostId, Name};
use crate::spec::Egress;

/// The desired network configuration of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostNetwork {
    /// The mesh; absent while the platform has one host.
    #[serde(default)]
    pub mesh: Option<Mesh>,
    /// The networks that members of this host join.
    #[serde(default)]
    pub networks: Vec<NetworkPlan>,
    /// The reachable ports of this host's members. All other ports are blocked.
    #[serde(default)]
    pub rules: Vec<PortRule>,
    /// The addresses of fenced members. All traffic between them and this host's members is blocked, including that of
    /// established connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shut_out: Vec<Ipv4Addr>,
    /// How members reach the public ports of gateways.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<crate::plan::GatewayPort>,
}

/// The mesh device `muster0`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mesh {
    /// This host's address in the mesh.
    pub address: Ipv4Addr,
    /// The mesh's whole subnet.
    pub subnet: Ipv4Net,
    /// UDP port.
    pub port: u16,
    /// MTU in bytes, also of every container interface.
    pub mtu: u16,
    /// The other hosts.
    pub peers: Vec<MeshPeer>,
}

/// Another host in the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshPeer {
    pub host: HostId,
    /// Its WireGuard public key, base64.
    pub public_key: String,
    /// Its public address and port.
    pub endpoint: SocketAddr,
    /// Its address in the mesh.
    pub address: Ipv4Addr,
    /// Its blocks in all networks.
    pub blocks: Vec<Ipv4Net>,
}

/// One network on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkPlan {
    pub name: Name,
    /// The whole network.
    pub subnet: Ipv4Net,
    /// First address of this host's first block: the bridge's own, and the source of probes.
    pub gateway: Ipv4Addr,
    /// This host's blocks.
    pub blocks: Vec<Ipv4Net>,
    /// Blocks of other hosts, reached through the mesh.
    pub remote: Vec<Ipv4Net>,
    /// The MTU in bytes, fixed when the network is created.
    pub mtu: u16,
    /// Whether its members may reach the internet.
    pub egress: Egress,
}

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// The port uses TCP.
    #[default]
    Tcp,
    /// The port uses UDP.
    Udp,
}

/// Who may open connections to a port of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Audience {
    /// Reachable by the members of the service, of its child services and of its parent, and by the agents of their hosts.
    Members,
    /// Reachable by every member of the service's networks, and by the agents of their hosts.
    Network,
    /// Published on a given address of the host.
    Public,
}

/// Permission to reach one port of one member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortRule {
    pub network: Name,
    /// The member's address in it.
    pub address: Ipv4Addr,
    pub port: u16,
    pub protocol: Protocol,
    /// Sources allowed; a whole subnet for audience `network`.
    pub sources: Vec<Ipv4Net>,
    /// Reachable from anywhere through a published port.
    pub public: bool,
    /// Limits who may connect through the published port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<AllowList>,
}

/// The agent feature that enforces [`AllowList`].
pub const ALLOW_LISTS_FEATURE: &str = "source-allow-lists";

/// The only sources that may connect to a published port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AllowList {
    /// The address and port on the host.
    pub published: SocketAddr,
    pub sources: Vec<Ipv4Net>,
}
