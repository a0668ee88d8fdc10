//! A service and its members as a kind's decisions see them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, MemberId, Name, Revision};
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;
use muster_state::model::observed::Observed;
use muster_state::state::SecretRow;

/// The view of a member that its kind decides on.
#[derive(Debug, Clone)]
pub struct MemberFacts {
    pub slot: u32,
    pub member: MemberId,
    pub host: HostId,
    pub host_name: Name,
    /// The host's agent sends heartbeats, and its members are not stopped for maintenance.
    pub host_up: bool,
    /// When the host last went up or down.
    pub host_since: Timestamp,
    /// Whether the host is open, cordoned, draining or in maintenance.
    pub scheduling: Scheduling,
    /// Its addresses by network.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    /// It was placed after the cluster was formed.
    pub joins_existing: bool,
    /// When its observed status last changed.
    pub seen_since: Timestamp,
    /// When its container was first seen after its last start: compared with other times of the log, never with
    /// [`ServiceFacts::now`].
    pub first_seen: Timestamp,
    /// Since when it has been running, by the current leader's clock. Compare [`ServiceFacts::now`] with this, never with
    /// [`Observed::started_at`].
    pub runs_since: Timestamp,
    /// Its desired state is running.
    pub started: bool,
    /// The revision of its rendering.
    pub revision: Revision,
    /// Its container has the newest rendering.
    pub current: bool,
    /// The [`super::Lifecycle::variant`] of its rendering, or its container's hash while its agent refuses to stop it.
    pub variant: String,
    /// Its observed status. `None` if it is unknown, belongs to an earlier revision, or its host is down.
    pub seen: Option<Observed>,
    /// Its agent has received the order to stop it, and confirmed that no container of any revision is running.
    pub stopped: bool,
    /// It should run, but its agent has no container for it and cannot create one.
    pub missing: bool,
    /// It has had data, so an empty data directory means data loss.
    pub had_data: bool,
    /// Its data is gone. It does not start automatically, and replacing it loses nothing more.
    pub lost: bool,
    /// Its previous container still serves, because its agent cannot create the new one.
    pub kept: bool,
    /// Why its agent cannot create its container, such as Docker's error; empty if it has reported no reason. Only for
    /// messages.
    pub create_error: String,
    /// Set while it is fenced off from its peers.
    pub shut_out: Option<ShutOut>,
    /// It is an old primary that the other hosts refuse until its agent confirms a restart.
    pub fenced: bool,
    /// Its host enforces a lease, and the hosts that renew that are up.
    pub leased: bool,
    /// Its slot is the last one that was seen as a primary.
    pub was_primary: bool,
    /// It was the primary, and its host has not returned from a full outage. Until this time, no automatic failover may
    /// discard its writes.
    pub awaited_until: Option<Timestamp>,
}

/// Returns the error with which the disk of a member's host rejects writes, if it does.
pub type DiskError<'a> = &'a dyn Fn(&MemberFacts) -> Option<String>;

/// The fencing of a member that is about to be retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutOut {
    /// When its peers' hosts were ordered to block it.
    pub since: Timestamp,
    /// All those hosts have confirmed that they block it.
    pub by_all: bool,
}

/// The view of a service that its kind decides on.
#[derive(Debug, Clone)]
pub struct ServiceFacts<'a> {
    pub name: &'a Name,
    pub spec: &'a ServiceSpec,
    /// Newest revision.
    pub revision: Revision,
    /// The desired number of members.
    pub slots: u32,
    /// See [`super::Policy::per_host`].
    pub per_host: bool,
    /// Placed members by slot.
    pub members: Vec<MemberFacts>,
    /// Members that keep running until their replacements serve.
    pub outgoing: Vec<MemberFacts>,
    /// Child services by role.
    pub children: BTreeMap<Name, Self>,
    /// The owner's placed members. Empty unless this is a child service.
    pub owner_members: Vec<MemberFacts>,
    /// The cluster has been bootstrapped. This is never reset.
    pub formed: bool,
    /// Values that the kind has stored in the state.
    pub records: &'a BTreeMap<String, String>,
    /// The platform's secrets by full name. Their values are sealed, so only their existence and versions are of use.
    pub secrets: &'a BTreeMap<String, SecretRow>,
    /// Number of hosts that are up.
    pub hosts_up: usize,
    /// Now, by the leader's clock.
    pub now: Timestamp,
}

impl ServiceFacts<'_> {
    /// The other members that have had data, and are not known to have lost it.
    pub fn peers_with_data(&self, member: MemberId) -> impl Iterator<Item = &MemberFacts> {
        self.members.iter().filter(move |peer| peer.member != member && peer.had_data && !peer.lost)
    }
}
