//! The properties of a kind that the reconcilers read as data.

use muster_model::plan::CopySchedule;
use muster_model::time::Millis;

use super::tls::Tls;
use super::versions::ReleaseLine;

/// Where the members of a [sidecar](Policy::sidecar) run, relative to their owner's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Affinity {
    /// Preferably on the host of the owner's member in the same slot, which it follows.
    Near,
    /// Only on that host, because it mounts that member's volumes. It is retired with that member.
    Bound,
    /// Placed like [`Self::Near`], and never moved.
    PlacedNear,
    /// Placed only on the host of the owner's member in this slot, and never moved.
    PlacedAt(u32),
    /// Preferably on a coordinator's host.
    Coordinator,
    /// On any host.
    Anywhere,
}

/// A copy of each member's volumes on another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    /// When it is updated.
    pub schedule: CopySchedule,
    /// It takes over without an operator.
    pub automatic: bool,
    /// An older copy raises an alert, and does not take over automatically.
    pub max_loss: Millis,
}

/// How the platform treats a service. The default suits a replicated database without special needs.
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// Restricts the engine versions that an update may change to.
    pub release_line: Option<ReleaseLine>,
    /// Members with different images do not work together, so a new image interrupts the service.
    pub needs_one_image: bool,
    /// Whether clients connect over TLS.
    pub tls: Tls,
    /// New members are rendered differently until they are seen with the service's data.
    pub marks_newcomers: bool,
    /// Members form no cluster, so a new one waits for no other.
    pub independent_members: bool,
    /// A member that is being replaced keeps running until its replacement is ready, if another host has capacity.
    pub adds_before_removing: bool,
    /// A member that is replaced because its host is down can take its slot again, until its successor has the data.
    pub reserves_lost_members: bool,
    /// This child service is also rendered with those members of its owner that are being replaced.
    pub follows_outgoing: bool,
    /// Members store data on whichever peers they reach, so a replaced member that returns could write to peers that
    /// do not know of its replacement. It is retired only after all others have fenced it off.
    pub fences_lost_members: bool,
    /// Each member serves its owner's member of the same slot, preferably on the same host. Nothing depends on it, so
    /// it is moved and re-created without an operation.
    pub sidecar: bool,
    /// Where a sidecar's members run.
    pub affinity: Affinity,
    /// A sidecar that has no effect on its owner's placement, rendering, health or operations, and runs without it.
    pub auxiliary: bool,
    /// The volumes of a retired member are deleted instead of quarantined.
    pub disposable_volumes: bool,
    /// The engine elects a new leader within moments of any loss, so the role is not moved before a stop.
    pub elects_leader: bool,
    /// One member runs on every host that `place` allows, and serves only that host. The slots are then those of
    /// `facts::per_host`, not those of the kind's layout.
    pub per_host: bool,
    /// Clients know the members' hosts by address, so only an operator moves a member.
    pub keeps_hosts: bool,
    /// An update can change the networks of its members.
    pub changes_networks: bool,
    /// Its health check has headers, which older agents and coordinators must not be given.
    pub probe_headers: bool,
    /// The standby of its volumes.
    pub standby: Option<Standby>,
    /// Incremented to deliver a corrected reloadable file to existing members, which are otherwise rendered again only
    /// when their inputs change. The container must not change. Unlike a [`super::Correction`], this does not wait for
    /// the owner.
    pub file_revision: u32,
}

impl Policy {
    /// No special treatment.
    pub const DEFAULT: Self = Self {
        release_line: None,
        needs_one_image: false,
        tls: Tls::None,
        marks_newcomers: false,
        independent_members: false,
        adds_before_removing: false,
        reserves_lost_members: false,
        follows_outgoing: false,
        fences_lost_members: false,
        sidecar: false,
        affinity: Affinity::Near,
        auxiliary: false,
        disposable_volumes: false,
        elects_leader: false,
        per_host: false,
        keeps_hosts: false,
        changes_networks: false,
        probe_headers: false,
        standby: None,
        file_revision: 0,
    };
}
