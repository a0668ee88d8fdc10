//! Measurements of the mesh between hosts, and their views.

use std::net::Ipv4Addr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{HostId, Name};
use crate::time::Timestamp;

/// One host's measurement of its mesh link to another host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The other host.
    pub to: HostId,
    /// Its address in the mesh.
    pub address: Ipv4Addr,
    /// The number of small echo requests in the last round.
    pub asked: u32,
    /// The number of replies to those requests.
    pub answered: u32,
    /// The median round-trip time in microseconds; `None` without a reply.
    pub round_trip_us: Option<u64>,
    /// The largest packet that passed unfragmented, in bytes with the IP header; `None` if none passed or none was sent.
    pub packet: Option<u16>,
    /// Seconds since the last WireGuard handshake, if there was one.
    pub handshake_s: Option<u64>,
}

/// All links of a host, measured in one round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// When the round ended, by the host's clock.
    pub at: Timestamp,
    /// Whether the host forwards packets: without it no member reaches another host.
    pub forwards: bool,
    /// UDP port of the mesh.
    pub port: u16,
    /// The mesh's MTU, bytes.
    pub mtu: u16,
    /// One for each other host of the mesh.
    pub links: Vec<Link>,
}

impl Links {
    /// A copy without timings, so that two rounds compare equal unless connectivity changed.
    #[must_use]
    pub fn without_times(&self) -> Self {
        let mut same = self.clone();
        same.at = Timestamp::default();
        for link in &mut same.links {
            link.round_trip_us = None;
            link.handshake_s = link.handshake_s.map(|_| 0);
        }
        same
    }
}

/// The mesh connectivity from one host to another.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct CellView {
    /// The host that sent the echo requests.
    pub from: Name,
    /// The host that the echo requests were sent to.
    pub to: Name,
    /// The median round-trip time in microseconds; absent without a reply.
    pub round_trip_us: Option<u64>,
    /// The largest packet that passed unfragmented, in bytes; absent if none did.
    pub packet: Option<u16>,
    /// The link's problem and how to fix it; empty if the link works.
    pub wrong: String,
}

/// The mesh connectivity between all hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct NetView {
    /// One measurement for each ordered pair of hosts.
    pub cells: Vec<CellView>,
    /// The network problems that concern a single host.
    pub hosts: Vec<HostWrong>,
}

/// A network problem of one host.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HostWrong {
    /// The name of the host.
    pub host: Name,
    /// The problem and how to fix it.
    pub wrong: String,
}

impl NetView {
    /// Whether no host and no link has a problem.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.hosts.is_empty() && self.cells.iter().all(|cell| cell.wrong.is_empty())
    }
}
