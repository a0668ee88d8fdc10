//! A member's row: its desired and its observed state. Each field has one writer.

use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, Name, OperationId, Revision, Slot};
use muster_model::plan::{Attachment, Guard, Rendered, hash_of};
use muster_model::reason::MemberFlag;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::model::observed::Observed;

/// A stored rendering. A new coordinator version alone never changes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rendering {
    /// The revision that it was rendered from.
    pub revision: Revision,
    /// Hash of everything that it was rendered from.
    pub inputs: String,
    /// [`Rendered::container_hash`].
    pub container_hash: String,
    /// The hash of `rendered` and `guard`, so that plans can be compared without serializing them.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hash: String,
    pub rendered: Arc<Rendered>,
    /// Must pass immediately before the member is stopped for a restart or a new container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<Arc<Guard>>,
    /// The addresses that the member gets when this takes effect; empty if it keeps its own. Only in state format 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<Attachment>,
}

impl Rendering {
    /// The stored hash, or a computed one for a rendering that was stored without it.
    #[must_use]
    pub fn content_hash(&self) -> String {
        if self.hash.is_empty() { Self::hash(&self.rendered, None) } else { self.hash.clone() }
    }

    /// The hash of a container definition and its guard.
    #[must_use]
    pub fn hash(rendered: &Rendered, guard: Option<&Guard>) -> String {
        match guard {
            Some(guard) => hash_of(&(rendered, guard)),
            None => hash_of(rendered),
        }
    }
}

/// A member's lifecycle phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Fills its slot.
    Active,
    /// Starts beside the member in its slot, and takes the slot once it is ready. Only in state format 3.
    Incoming,
    /// A successor has its slot. It keeps running until the successor serves.
    Outgoing,
    /// Being removed. Its row stays until its host's agent confirms that the container is gone.
    Retiring {
        since: Timestamp,
        /// Its data may be deleted instead of quarantined.
        destroy: bool,
        /// Counter of the first plan that leaves it out; written by `PublishPlan`.
        dropped_at: Option<u64>,
        /// An operator confirmed that it is permanently lost, which frees its slot without a confirmed stop.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lost: bool,
    },
}

/// A member of a routed app that gets no new requests, because it is about to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The operation that is to stop it, if one asked for the drain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<OperationId>,
    /// When every reachable gateway was known to leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withdrawn: Option<Timestamp>,
}

/// A change to a member's [`Drain`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainChange {
    /// It stops being a backend.
    Begin {
        /// See [`Drain::operation`].
        operation: Option<OperationId>,
    },
    /// Every reachable gateway leaves it out.
    Withdrawn,
    /// It may be a backend again.
    End,
}

/// One start of a member's container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The start time by the host's clock, which may be wrong. Used only to distinguish starts.
    pub host_time: Timestamp,
    /// When it was first seen.
    pub first_seen: Timestamp,
    /// The earliest time from which a new leader counts the uptime, because earlier leaders' clocks may differ from its own.
    /// Never stored; see `observe::liveness` in `muster-core`.
    #[serde(skip)]
    pub counts_from: Timestamp,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    pub slot: Slot,
    /// Its host, which never changes.
    pub host: HostId,
    /// Its addresses, the first one for probes.
    pub addresses: Vec<Attachment>,
    /// Its addresses in networks that it is about to join, or that its previous container may still be in. Only in state format 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<Attachment>,
    /// It joins a cluster that was formed before it was placed.
    pub joins_existing: bool,
    pub phase: Phase,
    /// The rendering in its host's plan. Written by `Render` and `Adopt`.
    pub rendering: Option<Rendering>,
    /// The newest rendering, which needs a new container and waits for its turn in an operation.
    pub pending: Option<Rendering>,
    /// Whether its host's plan requires it to run.
    pub started: bool,
    /// An operation stopped it; nothing starts it before that operation says so or ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub parked: bool,
    /// When it was fenced off from its peers in order to be abandoned. Once it is abandoned, the fence is permanent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shut_out: Option<Timestamp>,
    /// Whether its most recently ordered stop skips the guard: it has not served for a long time, or the stop is meant to
    /// break a quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unguarded: bool,
    /// It is leaving the gateways, or has left them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Drain>,
    /// The number of requested restarts.
    pub restarts: u64,
    /// It was seen running with data: an empty directory is a loss from now on.
    pub has_data: bool,
    /// See [`muster_model::plan::MemberPlan::inherits`]. Only in state format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherits: Option<MemberId>,
    /// See [`muster_model::plan::MemberPlan::restores`]. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<Timestamp>,
    /// The revision at which it starts, because its volumes are a copy that this revision wrote. Only in state format 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumes: Option<Revision>,
    /// Until it is first ready: the host with the original of the incomplete copy that it starts from. Only in state format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<HostId>,
    /// The copy of its volumes on another host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<Box<super::VolumeCopy>>,
    /// The earlier volumes whose writes it has without exception, oldest first. Only in state format 6.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub superseded: Vec<super::Superseded>,
    /// Its last observed status during the current run of its host's agent; `None` if unknown.
    pub observed: Option<Observed>,
    /// While its host is down, or from state format 4 on while it does not respond: the last observation, if that showed a
    /// running primary. Absent in state format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_primary: Option<Box<Observed>>,
    /// When `observed` last changed.
    pub observed_at: Timestamp,
    /// Its last observed start, which survives restarts of the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_start: Option<Start>,
    /// The counter of the plan that its agent was executing at the last observation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub seen_under: u64,
    /// The counter of the first plan with its current desired state; `None` if that is unpublished or unknown. Written by
    /// `PublishPlan`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub told: Option<u64>,
    /// When it was placed.
    pub placed_at: Timestamp,
    /// It was placed beside another member of its service. Only in state format 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub crowded: bool,
    /// See [`muster_model::plan::MemberPlan::accepts_restore`]. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepts_restore: Option<u64>,
    /// The lease of a database member, which is revoked while it is fenced. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Box<super::CopyLease>>,
    /// It was retired because its host is down, but stays in that host's plan, stopped, until its successor has the data. Only
    /// in state format 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_reserve: bool,
}

impl Member {
    /// A newly placed member, without addresses or a rendering.
    #[must_use]
    pub const fn placed(slot: Slot, host: HostId, joins_existing: bool, at: Timestamp) -> Self {
        Self {
            slot,
            host,
            addresses: Vec::new(),
            reserved: Vec::new(),
            joins_existing,
            phase: Phase::Active,
            rendering: None,
            pending: None,
            started: false,
            parked: false,
            shut_out: None,
            unguarded: false,
            drain: None,
            restarts: 0,
            has_data: false,
            inherits: None,
            restores: None,
            resumes: None,
            origin: None,
            copy: None,
            superseded: Vec::new(),
            observed: None,
            last_primary: None,
            observed_at: at,
            last_start: None,
            seen_under: 0,
            told: None,
            placed_at: at,
            crowded: false,
            accepts_restore: None,
            lease: None,
            in_reserve: false,
        }
    }

    /// The addresses that no other member may get.
    pub fn held_addresses(&self) -> impl Iterator<Item = &Attachment> {
        self.addresses.iter().chain(&self.reserved)
    }

    /// Whether it holds an address in this network.
    #[must_use]
    pub fn holds_address_in(&self, network: &Name) -> bool {
        self.held_addresses().any(|held| held.network == *network)
    }

    /// Puts a rendering into effect. The addresses that it gives up stay reserved.
    pub fn set_rendering(&mut self, mut rendering: Rendering) {
        let addresses = std::mem::take(&mut rendering.addresses);
        if !addresses.is_empty() {
            (self.addresses, self.reserved) =
                self.held_addresses().cloned().partition(|held| addresses.contains(held));
        }
        self.rendering = Some(rendering);
    }

    /// Its host keeps it: it fills its slot, is about to, or runs until its successor serves.
    #[must_use]
    pub fn is_planned(&self) -> bool {
        matches!(self.phase, Phase::Active | Phase::Incoming | Phase::Outgoing)
    }

    /// The observation, if it is of the desired container after the last requested restart, or of the previous container
    /// while a guard blocks its stop.
    #[must_use]
    pub fn seen(&self) -> Option<&Observed> {
        let rendering = self.rendering.as_ref()?;
        self.observed.as_ref().filter(|o| {
            !o.refused.is_empty()
                || o.container_hash == rendering.container_hash && o.restarts_done >= self.restarts
        })
    }

    /// Whether the observation was made under a plan that has the member's current desired state.
    ///
    /// Safety: otherwise a container that exited just before a stop was ordered would confirm that stop, although its agent,
    /// which does not have the order yet, restarts it.
    #[must_use]
    pub fn is_observed_under_current_plan(&self) -> bool {
        self.observed.is_some() && self.told.is_some_and(|told| self.seen_under >= told)
    }

    /// Whether its agent confirms that it is stopped and will not be started. Unlike [`Self::seen`], this also works if
    /// there is no container.
    #[must_use]
    pub fn is_halted(&self) -> bool {
        let rests = self.observed.as_ref().is_some_and(|seen| seen.stopped && !seen.running);
        !self.started && rests && self.is_observed_under_current_plan()
    }

    /// For a host in maintenance: whether its agent has the plan for that, and confirms that the member is stopped.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_observed_under_current_plan()
            && self.observed.as_ref().is_some_and(|seen| seen.stopped && !seen.running)
    }

    /// Whether it should run, but its agent reports that it cannot create the container.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        let refused = |seen: &Observed| seen.container_hash.is_empty() && !seen.running && !seen.stopped;
        self.started
            && self.is_observed_under_current_plan()
            && self.observed.as_ref().is_some_and(|seen| refused(seen) && !seen.detail.is_empty())
    }

    /// Whether it had data and its data directory is now empty or missing. Replacing it loses nothing more.
    #[must_use]
    pub fn has_lost_data(&self) -> bool {
        let lost = |seen: &Observed| !seen.running && !seen.stopped && seen.has(MemberFlag::VolumeLost);
        self.started && self.is_observed_under_current_plan() && self.observed.as_ref().is_some_and(lost)
    }

    /// Whether its previous container still serves, because the agent cannot create the desired one.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        let serves = |seen: &Observed| seen.running && seen.ready && !seen.successor.is_empty();
        self.seen().is_none()
            && self.is_observed_under_current_plan()
            && self.observed.as_ref().is_some_and(serves)
    }

    /// The name of the guard that keeps its agent from stopping it.
    #[must_use]
    pub fn refused(&self) -> Option<&str> {
        self.observed.as_ref().map(|seen| seen.refused.as_str()).filter(|guard| !guard.is_empty())
    }

    /// Its slot and ID, for messages.
    #[must_use]
    pub fn title(&self, id: MemberId) -> String {
        format!("{} (member {id})", self.slot)
    }

    /// Whether it belongs to `service`.
    #[must_use]
    pub fn is_of(&self, service: &Name) -> bool {
        self.slot.service == *service
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
const fn is_zero(counter: &u64) -> bool {
    *counter == 0
}
