//! A host's row.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use muster_model::ids::{BootId, LogIndex, Name};
use muster_model::observed::{Condition, HostFacts, Impairment};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;
use serde::{Deserialize, Serialize};

/// The replicated liveness of a host. The intermediate state *suspect* exists only on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Liveness {
    /// Its agent sends heartbeats.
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
    /// The services that are neither fenced nor failed over, because that has happened too often or they have filled the
    /// disk. Only in state format 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<Name>,
}

/// A shutdown that a host's agent has announced. The host is in maintenance while it lasts (ADR 62).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    /// The run of the agent that announced it.
    pub boot: BootId,
    pub since: Timestamp,
    /// The host's scheduling before and afterwards.
    pub scheduling: Scheduling,
    /// It has overlapped with the shutdown of another host.
    pub joint: bool,
    /// The host was released to stop its members itself.
    pub released: bool,
}

/// A change of a host's [`Shutdown`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ShutdownChange {
    /// Puts the host into maintenance.
    Announce,
    /// Sets [`Shutdown::released`].
    Release,
    /// Restores the host's scheduling.
    End,
}

/// One host.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Host {
    pub name: Name,
    /// Its public address.
    pub address: IpAddr,
    /// Its failure domain.
    pub zone: String,
    pub labels: BTreeMap<String, String>,
    /// SHA-256 of its public key, hex.
    pub key_digest: String,
    /// Its address in the mesh, fixed.
    pub mesh_address: Ipv4Addr,
    pub liveness: Liveness,
    /// When `liveness` last changed.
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
    /// The agent's current run; `None` if it never connected.
    pub boot: Option<BootId>,
    /// Written by operators.
    pub scheduling: Scheduling,
    /// In maintenance: the operator accepted an outage of the services that cannot tolerate its absence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage_accepted: bool,
    /// In maintenance: its plan stops every member. Written by `RestHost`, ended with the maintenance.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resting: bool,
    /// An operator's change of `scheduling` ends it. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<Shutdown>,
    /// Its name before an operator gave it up for a successor. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_name: Option<Name>,
    /// Written by reports.
    pub facts: Arc<HostFacts>,
    /// Whether Docker responds, and when that last changed.
    pub engine: (bool, Timestamp),
    /// The problems that its agent reports.
    pub conditions: Vec<Condition>,
    /// Its disk space. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Arc<super::HostDisk>>,
    /// The counter of the last published plan; 0 before the first.
    pub plan_counter: u64,
    /// Hash of the published plan's content.
    pub plan_hash: String,
    /// After a recovery: the members found on the host that are not in the spec. While this is set, the host's plans stop
    /// and remove nothing.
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

    #[must_use]
    pub fn is_up(&self) -> bool {
        self.liveness == Liveness::Up
    }

    /// Its agent gets plans and requests. An impaired host may need a new plan to recover.
    #[must_use]
    pub fn receives_plans(&self) -> bool {
        self.is_up() || self.impaired.is_some()
    }

    /// Whether its members can serve: it is up, and they are not stopped for maintenance.
    #[must_use]
    pub fn works(&self) -> bool {
        self.is_up() && !self.resting
    }

    /// Whether its maintenance stops the members even if a service cannot spare them.
    #[must_use]
    pub const fn accepts_outage(&self) -> bool {
        self.outage_accepted || self.shutdown.is_some()
    }

    /// Whether it is in maintenance, during which its unresponsive members are not replaced.
    #[must_use]
    pub fn is_in_maintenance(&self) -> bool {
        self.scheduling == Scheduling::Maintenance
    }
}
