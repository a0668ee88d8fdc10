//! A host's row.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use muster_model::ids::{BootId, LogIndex, Name};
use muster_model::observed::{Condition, HostFacts, Impairment};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;
use serde::{Deserialize, Serialize};

/// Whether a host's agent beats, as agreed by the coordinators. *Suspect* is known to the leader only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    /// It beats.
    Up,
    /// Silent for longer than the preset, never heard of, or [`Impaired`].
    Down,
}

/// For how long a host that is down has answered none of the other hosts' pings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Silence {
    /// For at least a second: it may be fenced.
    Unreachable,
    /// For the detection timeout: its primaries may be replaced.
    Lost,
}

/// Why a host counts as down although it runs (ADR 48).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Impaired {
    /// The fault.
    pub cause: Impairment,
    /// The services whose members on it are fenced, including those of their children.
    pub services: Vec<Name>,
    /// The services that are neither fenced nor failed over, because that has happened too often. Only in state format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<Name>,
}

/// One host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Host {
    /// Its name.
    pub name: Name,
    /// Its public address.
    pub address: IpAddr,
    /// Its failure domain.
    pub zone: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// SHA-256 of its public key, hex.
    pub key_digest: String,
    /// Its address in the mesh, fixed.
    pub mesh_address: Ipv4Addr,
    /// Written by liveness transitions.
    pub liveness: Liveness,
    /// Since when it is so.
    pub since: Timestamp,
    /// It is up after an unplanned outage, as opposed to after joining or maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub returned: bool,
    /// Absent while it is up, or another host still reaches it. Only in state format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silence: Option<Silence>,
    /// Since when it is [`Silence::Lost`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_at: Option<Timestamp>,
    /// Set while it is down after an outage that the other hosts have recovered from. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaited_since: Option<Timestamp>,
    /// Set while it is down because of a disk or network fault. Only in state format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impaired: Option<Impaired>,
    /// The agent's run; absent = never connected.
    pub boot: Option<BootId>,
    /// Written by operators.
    pub scheduling: Scheduling,
    /// In maintenance: services that cannot bear its absence are stopped all the same, on the operator's word.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage_accepted: bool,
    /// In maintenance: its plan stops every member. Written by `RestHost`, ended with the maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resting: bool,
    /// Written by reports.
    pub facts: Arc<HostFacts>,
    /// Whether its Docker Engine answers, and since when that is so.
    pub engine: (bool, Timestamp),
    /// What its agent complains about.
    pub conditions: Vec<Condition>,
    /// Counter of the published plan; 0 = none yet.
    pub plan_counter: u64,
    /// Hash of the published plan's content.
    pub plan_hash: String,
    /// After a recovery, until it is known what its agent has: what was found there and is not in the spec. While it is
    /// set, the host's plans stop and remove nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inventory: Option<Vec<String>>,
    /// Last entry that changed this row.
    pub version: LogIndex,
}

impl Host {
    /// How long a host must stay up after an outage before it counts as stable.
    pub const STABLE_AFTER: Millis = Millis::seconds(30);

    /// It came back from an outage so recently that it may be flapping.
    #[must_use]
    pub fn just_returned(&self, now: Timestamp) -> bool {
        self.returned && now.since(self.since) < Self::STABLE_AFTER
    }

    /// Its agent beats.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.liveness == Liveness::Up
    }

    /// Its agent gets plans and requests. An impaired host may need a new plan to recover.
    #[must_use]
    pub fn is_attended(&self) -> bool {
        self.is_up() || self.impaired.is_some()
    }

    /// Its members can be counted on: its agent beats, and they are not stopped for maintenance.
    #[must_use]
    pub fn works(&self) -> bool {
        self.is_up() && !self.resting
    }

    /// An operator has it in hand: what is silent on it is not replaced.
    #[must_use]
    pub fn is_in_maintenance(&self) -> bool {
        self.scheduling == Scheduling::Maintenance
    }
}
