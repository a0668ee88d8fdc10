//! A host's part in the public entry point of a gateway (ADR 51).

use std::net::{Ipv4Addr, SocketAddrV4};

use serde::{Deserialize, Serialize};

use crate::ids::MemberId;

/// The agent feature that applies the types of this module.
pub const ENTRY_FEATURE: &str = "entry-points";
/// The agent feature that applies [`GatewayPort::ipv6`].
pub const IPV6_FEATURE: &str = "gateway-ipv6";
/// The code of the host condition that its gateways cannot be served over IPv6.
pub const IPV6_FAILED: &str = "gateway-ipv6";
/// The code of the host condition that a floating address cannot be configured.
pub const FLOATING_ADDRESS_FAILED: &str = "floating-address";
/// The code of the host condition that no published port can be reached.
pub const PORTS_UNREACHABLE: &str = "net-ports-unreachable";
/// The code of the health reason that no host can take a gateway's floating address.
pub const ENTRY_UNUSABLE: &str = "entry-unusable";

/// An address that moves between the hosts of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingAddress {
    pub address: Ipv4Addr,
    /// For ARP; by default, the interface whose subnet contains the address.
    pub interface: Option<String>,
    /// What this host does with it.
    pub role: FloatingRole,
}

/// What a host does with a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FloatingRole {
    /// It accepts whatever the provider routes to it.
    Routed,
    /// It has the address, and announces that by ARP.
    Holder,
    /// It only checks that it could be the holder.
    Candidate,
}

/// How the members of a host reach one public port of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayPort {
    /// The port on the hosts.
    pub port: u16,
    /// If this host has a member of the gateway: the host's public address, and that member.
    pub local: Option<(Ipv4Addr, SocketAddrV4)>,
    /// Addresses without egress that may connect to [`Self::public`].
    pub callers: Vec<Ipv4Addr>,
    /// The public addresses of the gateway; empty if there are no callers.
    pub public: Vec<Ipv4Addr>,
    /// The member, and its port, that get this port's connections over IPv6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<(MemberId, u16)>,
}
