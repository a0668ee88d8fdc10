//! When a service's members may be placed, started, stopped, updated and replaced.

use muster_model::ids::MemberId;
use muster_model::plan::{Guard, Rendered};

use super::{RenderContext, ServiceFacts};
use muster_model::reason::Reason;

/// The next step of a rolling update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateStep {
    /// Every member is at the newest revision and ready.
    Done,
    /// Not yet, for this reason.
    Wait(Reason),
    /// It cannot be done, for this reason: the update fails before anything else is touched.
    Fail(Reason),
    /// Give this member the newest rendering: it is stopped and created again.
    Recreate(MemberId),
    /// Move the leading role away from `from` first.
    Switch {
        /// The leader.
        from: MemberId,
        /// Where to.
        to: MemberId,
    },
}

/// The safety gates of a kind. Every kind implements them.
pub trait Lifecycle: Sync {
    /// The cluster exists: from now on nothing may ever initialise a second one. Recorded once.
    fn is_formed(&self, _service: &ServiceFacts<'_>) -> bool {
        false
    }

    /// Whether an empty slot may be filled now, beyond there being a host for it.
    fn may_place(&self, _service: &ServiceFacts<'_>) -> Result<(), Reason> {
        Ok(())
    }

    /// Whether the member in `slot` may be started (again), beyond its host being there: the bootstrap order.
    fn may_start(&self, _service: &ServiceFacts<'_>, _slot: u32) -> Result<(), Reason> {
        Ok(())
    }

    /// The next step of a rolling update to the newest revision.
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep;

    /// Whether an operation that re-created or restarted a member is done with it.
    fn settled(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        let seen = service.members.iter().find(|m| m.member == member).and_then(|m| m.seen.as_ref());
        seen.is_some_and(|seen| seen.ready && seen.caught_up)
    }

    /// Whether a member may be stopped or restarted now, in an update or by an operator.
    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason>;

    /// What the agent must see immediately before it stops a running member that is to be stopped for a while.
    fn stop_guard(&self, _context: &RenderContext<'_>) -> Option<Guard> {
        None
    }

    /// Whether a stop that may be now takes away on purpose what [`Self::stop_guard`] protects.
    fn stops_on_purpose(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> bool {
        false
    }

    /// What of a rendered member must be the same in all of them, as a hash; empty = nothing.
    fn variant(&self, _rendered: &Rendered) -> String {
        String::new()
    }

    /// Slots whose engines ask for a restart, in the order in which they may have it now.
    fn asks_for_restart(&self, _service: &ServiceFacts<'_>) -> Vec<u32> {
        Vec::new()
    }

    /// Whether a member that is no longer wanted, because the service has fewer slots now, may leave.
    fn may_retire(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        self.may_stop(service, member)
    }

    /// For a part whose members cannot leave: the setting, and its value, with which it keeps those up to this slot although its
    /// owner, which went back to an earlier spec, asks for fewer.
    fn keeps_members(&self, _highest: u32) -> Option<(&'static str, u32)> {
        None
    }

    /// Whether a lost member may be replaced on another host now. Of a kind that shuts members out this is asked twice: before
    /// that, and before the member is given up.
    fn may_replace(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }

    /// Whether a lost member is replaced although [`Self::may_replace`] waits for others that are lost too, once an operator says
    /// that its data never comes back.
    fn replaced_on_confirmation(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> bool {
        false
    }
}
