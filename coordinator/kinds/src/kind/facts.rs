//! A service and its members as a kind's decisions see them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, MemberId, Name, Revision};
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use muster_state::model::observed::Observed;
use muster_state::state::SecretRow;

/// One member as decisions see it.
#[derive(Debug, Clone)]
pub struct MemberFacts {
    /// Slot index.
    pub slot: u32,
    /// Its number.
    pub member: MemberId,
    /// Its host.
    pub host: HostId,
    /// Name of the host.
    pub host_name: Name,
    /// The host's agent beats, and its members are not stopped for maintenance.
    pub host_up: bool,
    /// Since when that is so.
    pub host_since: Timestamp,
    /// Whether the host takes members, or is about to be emptied or stopped.
    pub scheduling: Scheduling,
    /// Its addresses by network.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    /// It was placed when the cluster existed already.
    pub joins_existing: bool,
    /// Since when it was last seen like this.
    pub seen_since: Timestamp,
    /// When its container was first seen after its last start: compared with other times of the log, never with
    /// [`ServiceFacts::now`].
    pub first_seen: Timestamp,
    /// Since when it has run, as far as whoever leads can say: this is what [`ServiceFacts::now`] is compared with, never
    /// [`Observed::started_at`].
    pub runs_since: Timestamp,
    /// Its plan says run.
    pub started: bool,
    /// Revision of its rendered plan.
    pub revision: Revision,
    /// Its container is made of the newest rendering.
    pub current: bool,
    /// [`super::Lifecycle::variant`] of its rendered plan; while its agent refuses to stop what ran before, a text that no other member has.
    pub variant: String,
    /// What was seen, only if it belongs to the present revision and the host is up; otherwise absent = unknown.
    pub seen: Option<Observed>,
    /// It is not to run, and its agent, knowing that, confirmed that no container of it does, of whatever revision or none.
    pub stopped: bool,
    /// It is to run, and its agent has no container of it and cannot make one.
    pub missing: bool,
    /// It had data: an empty directory is a loss, not a new member's.
    pub had_data: bool,
    /// It had data, and that is gone: nothing is lost with it any more, and it does not start by itself.
    pub lost: bool,
    /// An earlier container of it runs on and serves, because its agent cannot make the present one.
    pub kept: bool,
    /// Its peers are to have nothing to do with it.
    pub shut_out: Option<ShutOut>,
    /// It is an old primary that the other hosts refuse until its agent confirms a restart.
    pub fenced: bool,
    /// It was the primary, and its host has not returned from a full outage. Until this time, no automatic failover may
    /// discard its writes.
    pub awaited_until: Option<Timestamp>,
}

/// A member that is about to be given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutOut {
    /// Since when its peers are to refuse it.
    pub since: Timestamp,
    /// The host of every other member says that it does.
    pub by_all: bool,
}

/// One service as decisions see it.
#[derive(Debug, Clone)]
pub struct ServiceFacts<'a> {
    /// Its name.
    pub name: &'a Name,
    /// Its spec.
    pub spec: &'a ServiceSpec,
    /// Newest revision.
    pub revision: Revision,
    /// Slots wanted.
    pub slots: u32,
    /// See [`super::Policy::per_host`].
    pub per_host: bool,
    /// Placed members by slot.
    pub members: Vec<MemberFacts>,
    /// Members that run on beside those until whoever was given their slot serves.
    pub outgoing: Vec<MemberFacts>,
    /// Child services by role.
    pub children: BTreeMap<Name, Self>,
    /// Placed members of the service that brought this one along; empty without one.
    pub owner_members: Vec<MemberFacts>,
    /// The cluster was formed once: a recorded one-shot, never undone.
    pub formed: bool,
    /// Facts that its kind recorded for good.
    pub records: &'a BTreeMap<String, String>,
    /// Sealed secrets of the platform by full name: that they exist, and their versions.
    pub secrets: &'a BTreeMap<String, SecretRow>,
    /// Number of hosts that are up.
    pub hosts_up: usize,
    /// Now, by the leader's clock.
    pub now: Timestamp,
}
