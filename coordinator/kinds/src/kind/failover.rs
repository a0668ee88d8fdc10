//! Kinds with a primary role that Muster can move.

use muster_model::observed::MemberStatus;
use muster_model::plan::Task;
use muster_model::spec::ServiceSpec;

use super::{Kind, MemberFacts, ServiceFacts, parts};
use muster_model::reason::Reason;

/// Identifies the primary, and moves its role to another member.
pub trait Failover: Sync {
    /// Whether a service with this spec supports a switchover.
    ///
    /// # Errors
    /// It has no primary role that can move.
    fn role_moves(&self, spec: &ServiceSpec) -> Result<(), Reason>;

    /// The bytes of log that a replica has yet to apply, if its probes show that. No decision reads it.
    fn lag_bytes(&self, _status: &MemberStatus) -> Option<u64> {
        None
    }

    /// The slot of the current primary, if known.
    fn leader(&self, service: &ServiceFacts<'_>) -> Option<u32>;

    /// Whether this slot is a primary. A sharded service has several.
    fn leads(&self, service: &ServiceFacts<'_>, slot: u32) -> bool {
        self.leader(service) == Some(slot)
    }

    /// The slot that takes over in a switchover from `slot`; `None` for the best candidate.
    fn switchover_candidate(&self, _service: &ServiceFacts<'_>, _slot: u32) -> Option<u32> {
        None
    }

    /// The guarded task that makes `to`, or the best candidate, the primary. The caller fills in its `id`.
    fn switchover(&self, service: &ServiceFacts<'_>, to: Option<u32>) -> Result<Task, Reason>;

    /// In a lasting outage: why the engine promotes no member, and the command that overrides it, with what that loses.
    fn manual_failover(
        &self,
        _service: &ServiceFacts<'_>,
        _last_primary: &MemberFacts,
    ) -> Option<(Reason, Reason)> {
        None
    }

    /// The record (key, value) that keeps the kind from reverting a switchover that an operator requested.
    fn operators_choice(&self, _service: &ServiceFacts<'_>, _to: u32) -> Option<(String, String)> {
        None
    }
}

/// The same questions for a kind that may not implement [`Failover`].
impl dyn Kind + '_ {
    /// The slot of the primary or, for a kind that elects its own leader, of that leader.
    pub fn leader(&self, service: &ServiceFacts<'_>) -> Option<u32> {
        match self.failover() {
            Some(failover) => failover.leader(service),
            None => service.members.iter().find(|member| parts::has_role(member, "leader")).map(|m| m.slot),
        }
    }

    /// See [`Failover::leads`].
    pub fn leads(&self, service: &ServiceFacts<'_>, slot: u32) -> bool {
        self.failover().map_or_else(|| self.leader(service) == Some(slot), |it| it.leads(service, slot))
    }

    /// See [`Failover::switchover_candidate`].
    pub fn switchover_candidate(&self, service: &ServiceFacts<'_>, slot: u32) -> Option<u32> {
        self.failover()?.switchover_candidate(service, slot)
    }

    /// See [`Failover::role_moves`].
    pub fn role_moves(&self, spec: &ServiceSpec) -> Result<(), Reason> {
        self.require_failover()?.role_moves(spec)
    }

    /// See [`Failover::switchover`].
    pub fn switchover(&self, service: &ServiceFacts<'_>, to: Option<u32>) -> Result<Task, Reason> {
        self.require_failover()?.switchover(service, to)
    }

    fn require_failover(&self) -> Result<&dyn Failover, Reason> {
        self.failover().ok_or_else(|| super::reason::no_primary_role(self.name()))
    }
}
