//! When a service's members may be placed, started, stopped, updated and replaced.

use muster_model::ids::MemberId;
use muster_model::plan::{Guard, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;

use super::check::SettingsCheck;
use super::prerequisites::{JobPolicy, Prerequisites};
use super::{RenderContext, ServiceFacts};

/// The next step of a rolling update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateStep {
    /// Every member is at the newest revision and ready.
    Done,
    /// Wait, for this reason.
    Wait(Reason),
    /// Fail the update before any further member is changed.
    Fail(Reason),
    /// Stop this member and re-create it from the newest rendering.
    Recreate(MemberId),
    /// Switch the primary role over first.
    Switch {
        /// The current primary.
        from: MemberId,
        /// The new primary.
        to: MemberId,
    },
}

/// The safety gates of a kind. Every kind implements them.
pub trait Lifecycle: Sync {
    /// Whether the cluster has been bootstrapped. This is recorded once, and prevents a second bootstrap.
    fn is_formed(&self, _service: &ServiceFacts<'_>) -> bool {
        false
    }

    /// Whether a service with one member can [grow](super::growth) to several.
    fn can_grow(&self) -> bool {
        false
    }

    /// Whether an empty slot may be filled now, provided that a host fits.
    fn may_place(&self, _service: &ServiceFacts<'_>) -> Result<(), Reason> {
        Ok(())
    }

    /// Whether the member in `slot` may be started now. This enforces the bootstrap order.
    fn may_start(&self, _service: &ServiceFacts<'_>, _slot: u32) -> Result<(), Reason> {
        Ok(())
    }

    /// What must hold before any member of a new revision starts, if anything.
    fn prerequisites<'a>(&self, _spec: &'a ServiceSpec) -> Option<&'a Prerequisites> {
        None
    }

    /// How its settings are checked before a member gets them, if they can be.
    fn settings_check(&self) -> Option<&'static dyn SettingsCheck> {
        None
    }

    /// When the service runs, if it is a job.
    fn job<'a>(&self, _spec: &'a ServiceSpec) -> Option<&'a JobPolicy> {
        None
    }

    /// The action of its members that creates the users and databases of their rendering. It runs on the primaries, or
    /// else on all members, before a dependent service starts.
    fn account_action(&self) -> Option<&'static str> {
        None
    }

    /// Whether the users of its spec exist, for a kind that creates them in a procedure.
    fn has_accounts(&self, _service: &ServiceFacts<'_>) -> bool {
        true
    }

    /// The next step of a rolling update to the newest revision.
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep;

    /// Whether a re-created or restarted member has recovered, so that the operation can continue.
    fn settled(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        let seen = service.members.iter().find(|m| m.member == member).and_then(|m| m.seen.as_ref());
        seen.is_some_and(|seen| seen.ready && seen.caught_up)
    }

    /// Whether a member may be stopped or restarted now, in an update or by an operator.
    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason>;

    /// The check that the agent runs immediately before it stops a member temporarily.
    fn stop_guard(&self, _context: &RenderContext<'_>) -> Option<Guard> {
        None
    }

    /// Whether stopping this member deliberately gives up what [`Self::stop_guard`] protects, so that the guard is
    /// skipped.
    fn stops_on_purpose(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> bool {
        false
    }

    /// A hash of the parts of a rendering that must be equal on all members; empty if there are none. A kind that
    /// [can grow](Self::can_grow) marks a rendering for `mode: single` here.
    fn variant(&self, _rendered: &Rendered) -> String {
        String::new()
    }

    /// The slots whose engines report a pending restart, in the order in which they may restart now.
    fn asks_for_restart(&self, _service: &ServiceFacts<'_>) -> Vec<u32> {
        Vec::new()
    }

    /// Whether a surplus member may be removed after the service was scaled down.
    fn may_retire(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        self.may_stop(service, member)
    }

    /// For a child service that cannot shrink: the setting and value that keep its slots up to `highest` when its owner
    /// is rolled back to a spec with fewer.
    fn keeps_members(&self, _highest: u32) -> Option<(&'static str, u32)> {
        None
    }

    /// Whether a lost member may be replaced on another host now. With [`super::Policy::fences_lost_members`] this is
    /// called twice: before the member is fenced off, and before it is retired.
    fn may_replace(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }

    /// Whether the other members have the data with which a successor of this one is filled, once their hosts are up.
    fn can_rebuild(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        service.peers_with_data(member).next().is_some()
    }

    /// Whether an operator's confirmation that the member's data is permanently lost overrides a [`Self::may_replace`]
    /// that waits for other lost members.
    fn replaced_on_confirmation(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> bool {
        false
    }
}
