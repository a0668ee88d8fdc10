//! Copies Raft's membership into the state, where drills check the coordinators' quorum.

use muster_core::facts::drill::coordinators::group_update;

use super::Leader;
use crate::cluster::group;

impl Leader {
    /// Runs before the reconcilers, so that no fault is injected on the record of an earlier leader.
    pub(super) async fn record_group(&self) {
        let update = group_update(&self.parts.replica.state(), || group::views(&self.parts.consensus));
        if let Some(update) = update {
            self.propose(update).await;
        }
    }
}
