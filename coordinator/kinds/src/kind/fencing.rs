//! Kinds whose primary role Muster can move away from a lost host, after the other hosts have fenced it.

use std::collections::BTreeMap;

use muster_model::ids::{HostId, MemberId};
use muster_model::observed::TaskOutcome;
use muster_model::plan::{ProbeSpec, Rendered};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_state::model::observed::Observed;
use muster_state::state::command::TaskDraft;

use super::{MemberFacts, ServiceFacts};

/// A service, and a host of its members that went down.
#[derive(Debug)]
pub struct HostLoss<'a> {
    pub service: &'a ServiceFacts<'a>,
    pub platform_id: &'a str,
    /// The lost host.
    pub host: &'a HostId,
    /// The service's members on that host whose last report had a primary role, with that report.
    pub last_seen: BTreeMap<MemberId, &'a Observed>,
    /// The host has a member of another service in one of the service's networks.
    pub has_clients: bool,
    /// When the host counted as lost, or the present time if it does not yet.
    pub lost_at: Timestamp,
}

/// The next step of a promotion.
#[derive(Debug, Clone, PartialEq)]
pub enum Promotion {
    /// Run a task, and store its outcome under the label.
    Task {
        /// Identifies the outcome.
        label: String,
        task: Box<TaskDraft>,
    },
    /// Wait for an observation.
    Wait,
    /// The role has moved, or may move from now on.
    Done,
    /// It is unknown whether a task took effect. The fence stays.
    Uncertain(Reason),
    /// No task took effect. The fence is lifted.
    Refused(Reason),
}

/// Decides whether a lost host is fenced, and promotes a replica afterwards.
pub trait Fencing: Sync {
    /// Whether the role of this primary on the lost host is moved automatically, and has not moved yet.
    fn needs_successor(&self, loss: &HostLoss<'_>, old: &MemberFacts) -> bool;

    /// The members that need a successor, and have a lease or were last reported as running primaries. Without any, nothing
    /// is fenced.
    fn primaries(&self, loss: &HostLoss<'_>) -> Vec<MemberId> {
        let is_lost =
            |it: &&MemberFacts| loss.last_seen.contains_key(&it.member) || it.leased && it.host == *loss.host;
        let lost = loss.service.members.iter().filter(is_lost);
        lost.filter(|member| self.needs_successor(loss, member)).map(|member| member.member).collect()
    }

    /// Whether the kind's preconditions hold. Asked until the promotion begins.
    ///
    /// # Errors
    /// The failover is left to the engine, for this reason.
    fn may_fence(&self, loss: &HostLoss<'_>, primaries: &[MemberId]) -> Result<(), Reason>;

    /// Whether the fenced failover of this service waits for [`MemberFacts::awaited_until`], because it can lose writes.
    fn waits_after_outage(&self, _service: &ServiceFacts<'_>) -> bool {
        false
    }

    /// Whether a member with this rendering gets a lease. A promotion then waits until the old primary's has expired.
    fn wants_lease(&self, _rendered: &Rendered) -> bool {
        false
    }

    /// Whether an old primary with a lease stays fenced although it has restarted.
    fn stays_fenced(&self, _service: &ServiceFacts<'_>, _old: &MemberFacts) -> bool {
        false
    }

    /// Whether hosts that have only clients must confirm the fence too.
    fn awaits_clients(&self) -> bool {
        false
    }

    /// The next step. `answers` holds the outcomes of the earlier tasks by label, oldest first.
    fn promote(
        &self,
        loss: &HostLoss<'_>,
        primaries: &[MemberId],
        answers: &[(String, TaskOutcome)],
    ) -> Promotion;

    /// A health check that only fencing needs. It is added to host plans, so that stored renderings need not change.
    fn probe(&self, _rendered: &Rendered) -> Option<ProbeSpec> {
        None
    }
}
