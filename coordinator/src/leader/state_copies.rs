//! Sends every agent the recovery copy of the state when it changes.
//! It is separate from the host plan, so that a change on one host creates no new plan for the others.
//! A host that is not settled after a recovery keeps its copy.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use muster_core::recovery::state_copy::StateCopy;
use muster_core::state::State;
use muster_model::ids::{HostId, LogIndex};
use muster_proto::agents as pb;
use muster_proto::agents::to_agent;

use super::Leader;

/// A rebuild can miss the changes of the last interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The largest copy that is sent, in bytes. It must fit in one session message.
const SIZE_MAX: usize = 3 << 20;

/// The newest recovery copy, and the hosts that have it.
#[derive(Default)]
struct LatestCopy {
    checked_at: Option<LogIndex>,
    /// Present once there is a platform.
    message: Option<pb::Keepsake>,
    /// The session number and log index of the copy last sent to each host.
    sent: BTreeMap<HostId, (u64, u64)>,
}

impl LatestCopy {
    fn refresh(&mut self, state: &State) {
        if self.checked_at == Some(state.index) {
            return;
        }
        self.checked_at = Some(state.index);
        let incarnation = state.platform.as_ref().map_or(0, |platform| platform.incarnation);
        let Some(body) = StateCopy::of(state).map(|state_copy| Bytes::from(state_copy.encode())) else {
            return;
        };
        if self.message.as_ref().is_some_and(|known| known.body == body) {
            return;
        }
        if body.len() > SIZE_MAX {
            tracing::warn!(
                bytes = body.len(),
                "the recovery copy of the state is too large to store on agents: a rebuild would use an \
                 older state"
            );
            return;
        }
        self.message = Some(pb::Keepsake { incarnation, index: state.index.0, body });
    }
}

impl Leader {
    pub(super) async fn distribute_state_copies(&self) {
        let mut newest = LatestCopy::default();
        loop {
            newest.refresh(&self.parts.replica.state());
            self.send_state_copy(&mut newest);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn send_state_copy(&self, newest: &mut LatestCopy) {
        let Some(message) = &newest.message else { return };
        let state = self.parts.replica.state();
        for (host, session) in self.parts.sessions.views() {
            // After a recovery, this host's copy may be the only description of the members found on it.
            if state.hosts.get(&host).is_none_or(|row| row.inventory.is_some()) {
                continue;
            }
            let now = (session.number, message.index);
            if newest.sent.get(&host) != Some(&now)
                && self.parts.sessions.send(&host, to_agent::Message::Keepsake(message.clone()))
            {
                newest.sent.insert(host, now);
            }
        }
    }
}
