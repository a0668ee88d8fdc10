//! Feeds heartbeats to the core's tracker and proposes the resulting transitions. Heartbeats are never written to Raft.

use std::time::Duration;

use muster_core::state::command::CommandKind;
use muster_proto::agents::to_agent;

use super::Leader;
use crate::leader::ack::ack;

/// Adds at most this much to the time needed to detect that a host is down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shortest time between two checks, however many heartbeats arrive.
const SPACING: Duration = Duration::from_millis(5);

impl Leader {
    pub(super) async fn watch_liveness(&self) {
        let (liveness, clock) = (&self.parts.liveness, &self.parts.clock);
        liveness.clear();
        loop {
            liveness.record_heartbeats(&self.parts.sessions, clock);
            let changes = liveness.transitions(&self.parts.replica.state(), clock);
            let (transitions, silences): (Vec<_>, Vec<_>) =
                changes.iter().partition(|change| !matches!(change.what, CommandKind::HostSilence { .. }));
            for change in &transitions {
                self.propose_command(change).await;
            }
            if !transitions.is_empty() {
                self.broadcast_down_hosts();
            }
            for change in silences {
                self.propose_command(change).await;
            }
            tokio::select! {
                biased;
                () = self.parts.sessions.silence_changed() => tokio::time::sleep(SPACING).await,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Sends the list of down hosts without waiting for heartbeats: until agents have it, clients hang on unreachable hosts.
    fn broadcast_down_hosts(&self) {
        let state = self.parts.replica.state();
        for host in self.parts.sessions.views().into_keys() {
            // A disconnected agent gets the list with its next heartbeat.
            let _ = self
                .parts
                .sessions
                .send(&host, to_agent::Message::Ack(ack(&self.parts.consensus, &state, &host, 0)));
        }
    }
}
