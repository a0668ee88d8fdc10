//! Where a gateway's clients are sent, and what the providers have confirmed (ADR 51). Only in state format 4.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use muster_model::ids::HostId;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// The entry point of one gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The hosts that clients are to be sent to. With a floating address, that is one.
    pub hosts: BTreeSet<HostId>,
    /// Hosts that failed, with the time since which they have been healthy again.
    pub probation: BTreeMap<HostId, Option<Timestamp>>,
    /// The names at which Muster may have created records.
    pub names: BTreeSet<String>,
    /// The addresses that the DNS provider has confirmed.
    pub published: BTreeSet<IpAddr>,
    /// Whether the leader could connect to each IPv6 address of the gateway. Only in state format 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub reached: BTreeMap<Ipv6Addr, bool>,
    /// Why the last DNS update failed.
    pub dns_problem: Option<String>,
    /// The host that the provider of the floating address has confirmed.
    pub assigned: Option<HostId>,
    /// Why the last assignment failed.
    pub floating_problem: Option<String>,
    /// Why the provider would not assign the address to these hosts. Only in state format 5.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unfit: BTreeMap<HostId, String>,
    /// Route names that do not resolve to the gateway, with their wrong addresses; none if they have no record.
    pub wrong_records: BTreeMap<String, BTreeSet<IpAddr>>,
    /// How often such records were corrected. Failed ACME orders are retried then.
    pub corrections: u64,
    /// The TXT records of DNS-01 challenges that may exist.
    pub challenges: BTreeSet<DnsChallenge>,
}

impl Entry {
    /// Whether nothing is recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// One TXT value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DnsChallenge {
    /// The record's name.
    pub name: String,
    /// Its value, which is public.
    pub value: String,
    /// No order needs it after this time.
    pub expires: Timestamp,
}
