//! How a member reaches the services that it uses: one name and the standard port for each.

use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FileSpec, MemberPlan};
use crate::ids::Name;

/// The agent feature that applies [`Links`].
pub const LINKS_FEATURE: &str = "service-addresses";

/// The range of virtual addresses. It is link-local, so no network of a platform overlaps it, and the firewall drops
/// packets to it that were not translated.
pub const VIRTUAL_ADDRESSES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 18);

/// A member's links. They are not part of its rendering, so they never re-create its container.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(default)]
pub struct Links {
    /// Files that are added to the rendered ones, or replace those of the same path.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileSpec>,
    /// The addresses that the member's host translates for it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<VirtualAddress>,
}

impl Links {
    /// Whether the member uses nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The address behind one name of a service, and where TCP connections to it lead.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct VirtualAddress {
    /// `orders`, or `orders-read`.
    pub name: String,
    /// An address in [`VIRTUAL_ADDRESSES`].
    pub address: Ipv4Addr,
    /// The network of the targets. The member is attached to it.
    pub network: Name,
    /// The port that the member connects to, and the port of the targets. The first one is health-checked.
    pub ports: Vec<(u16, u16)>,
    /// Proxies or members, any of which can take a connection.
    pub targets: Vec<Ipv4Addr>,
    /// Targets that the coordinators do not know to be ready. They are used only if no other one responds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unready: Vec<Ipv4Addr>,
    /// Lets connections to the first port bypass the targets, which are proxies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election: Option<Election>,
}

/// How an agent learns which server the proxies route to.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Election {
    /// The port at which each proxy responds to `GET /primary` with that server's address and port.
    pub port: u16,
    /// The servers that can be elected.
    pub candidates: Vec<SocketAddrV4>,
}

impl MemberPlan {
    /// The files that the container sees: the rendered ones, and those of its links.
    pub fn files(&self) -> impl Iterator<Item = &FileSpec> {
        let linked = &self.links.files;
        let kept = self.rendered.files.iter().filter(|file| linked.iter().all(|link| link.path != file.path));
        kept.chain(linked)
    }
}
