//! Raises the state of an upgraded platform to the newest format.

use std::time::Duration;

use muster_core::state::command::CommandKind;
use muster_core::state::format::STATE_FORMAT;
use muster_model::image::pin::PINS_FEATURE;

use super::Leader;
use crate::cluster::hello::{format_feature, supports};

/// Longest wait for another coordinator, and the interval of that check.
const GREETING: Duration = Duration::from_secs(2);

impl Leader {
    /// Waits until an agent honours image pins and every coordinator reads the newest format, then raises the state to it.
    pub(super) async fn raise_format(&self) {
        loop {
            let state = self.parts.replica.state();
            if state.format >= STATE_FORMAT {
                return;
            }
            let wanted = state.hosts.values().any(|host| host.facts.supports(PINS_FEATURE));
            drop(state);
            if !wanted {
                tokio::time::sleep(super::TICK).await;
            } else if !(self.all_read_newest_format().await
                && self.propose(CommandKind::RaiseFormat { to: STATE_FORMAT }).await)
            {
                tokio::time::sleep(GREETING).await;
            }
        }
    }

    async fn all_read_newest_format(&self) -> bool {
        let (group, feature) = (self.parts.consensus.status(), format_feature(STATE_FORMAT));
        for node in group.members.iter().map(|member| &member.node).filter(|node| node.id != group.node) {
            if !supports(&node.endpoint, &node.key, &self.parts.tls, &feature, GREETING).await {
                return false;
            }
        }
        true
    }
}
