//! Why the scheduler excludes a host.

use std::fmt;

use ipnet::Ipv4Net;
use muster_model::ids::{Name, Slot};
use muster_model::spec::Size;

use crate::kind::HostPort;

/// Why a host cannot take a member. Its text follows the names of one or more hosts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum Exclusion {
    Down,
    Cordoned,
    Draining,
    Maintenance,
    ForeignMembers,
    InventoryPending,
    DiskNearlyFull,
    AgentTooOld,
    NotListed,
    MissingLabel { key: String, value: String },
    NotEncrypted,
    EncryptionUnknown,
    HasMemberOf(Name),
    HasSlot(Slot),
    WithoutVolumesOf(Name),
    RefusedBy(Name),
    ZoneTaken { zone: String, service: Name },
    CapacityUnknown,
    Memory { free: u64, wanted: u64 },
    TooFewCores { millis: u64, wanted: u64 },
    CpuOvercommitted { used: u64, limit: u64 },
    PortTaken { port: HostPort, by: Name },
    NetworkUndefined(Name),
    SubnetChanged(Name),
    NetworkFull(Name, Ipv4Net),
}

impl Exclusion {
    /// The path, below the service, of the setting that causes it; `None` if no setting does.
    #[must_use]
    pub const fn field(&self) -> Option<&'static str> {
        Some(match self {
            Self::NotListed => "place.hosts",
            Self::MissingLabel { .. } => "place.labels",
            Self::NotEncrypted | Self::EncryptionUnknown => "place.encrypted",
            Self::WithoutVolumesOf(_) | Self::RefusedBy(_) => "volumes",
            Self::ZoneTaken { .. } => "place.spread",
            Self::Memory { .. } => "resources.memory",
            Self::TooFewCores { .. } | Self::CpuOvercommitted { .. } => "resources.cpus",
            Self::PortTaken { .. } => "ports",
            Self::NetworkUndefined(_) | Self::SubnetChanged(_) | Self::NetworkFull(..) => "network",
            Self::Down
            | Self::Cordoned
            | Self::Draining
            | Self::Maintenance
            | Self::ForeignMembers
            | Self::InventoryPending
            | Self::DiskNearlyFull
            | Self::AgentTooOld
            | Self::HasMemberOf(_)
            | Self::HasSlot(_)
            | Self::CapacityUnknown => return None,
        })
    }

    /// The network in which the host cannot get an address.
    #[must_use]
    pub const fn network(&self) -> Option<&Name> {
        match self {
            Self::NetworkUndefined(name) | Self::SubnetChanged(name) | Self::NetworkFull(name, _) => {
                Some(name)
            }
            _ => None,
        }
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cores = |millis: &u64| *millis as f64 / 1_000.0;
        match self {
            Self::Down => f.write_str("down"),
            Self::Cordoned => f.write_str("cordoned"),
            Self::Draining => f.write_str("draining"),
            Self::Maintenance => f.write_str("in maintenance"),
            Self::ForeignMembers => f.write_str("running members of another platform"),
            Self::InventoryPending => f.write_str("not settled after a recovery"),
            Self::DiskNearlyFull => f.write_str("low on disk space"),
            Self::AgentTooOld => f.write_str("running an agent older than Muster 0.2.0"),
            Self::NotListed => f.write_str("not listed in `place.hosts`"),
            Self::MissingLabel { key, value } => write!(f, "missing label {key}={value}"),
            Self::NotEncrypted => f.write_str("not encrypted"),
            Self::EncryptionUnknown => f.write_str("not known to be encrypted"),
            Self::HasMemberOf(service) => write!(f, "already hosting a member of {service}"),
            Self::HasSlot(slot) => write!(f, "already hosting {slot}"),
            Self::WithoutVolumesOf(service) => {
                write!(f, "not hosting {service}, with which it shares volumes")
            }
            Self::RefusedBy(service) => {
                write!(f, "excluded by `place` of {service}, with which it shares volumes")
            }
            Self::ZoneTaken { zone, service } => {
                write!(f, "in zone {zone}, which already has a member of {service}")
            }
            Self::CapacityUnknown => f.write_str("capacity not reported yet"),
            Self::Memory { free, wanted } => {
                write!(f, "short of memory ({} free, {} needed)", Size(*free), Size(*wanted))
            }
            Self::TooFewCores { millis, wanted } => {
                write!(f, "short of CPU (has {}, one member needs {})", cores(millis), cores(wanted))
            }
            Self::CpuOvercommitted { used, limit } => {
                write!(f, "short of CPU ({used} of {limit} millicores allocated)")
            }
            Self::PortTaken { port, by } => write!(f, "already publishing port {port} for {by}"),
            Self::NetworkUndefined(network) => {
                write!(f, "cannot join network {network}, which does not exist")
            }
            Self::SubnetChanged(network) => {
                write!(f, "cannot get an address: the subnet of network {network} has changed")
            }
            Self::NetworkFull(network, subnet) => {
                write!(f, "cannot get an address: network {network} ({subnet}) is full")
            }
        }
    }
}
