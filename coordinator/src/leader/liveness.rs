//! Feeds heartbeats to the core's tracker and proposes the resulting transitions. Heartbeats are never written to Raft.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_core::observe::liveness::Tracker;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::HostId;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Liveness;
use muster_runtime::clock::SharedClock;

use super::Leader;
use crate::leader::ack::ack;
use crate::leader::sessions::Sessions;

/// Adds at most this much to the time needed to detect that a host is down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Shortest time between two checks, however many heartbeats arrive.
const SPACING: Duration = Duration::from_millis(5);

/// The leader's liveness tracker, shared with views. Empty on a follower.
#[derive(Debug, Clone, Default)]
pub struct LivenessTracker(Arc<Mutex<Option<Tracker>>>);

/// The monotonic clock as a timestamp, so that a step of the wall clock marks no host as down.
fn monotonic(clock: &SharedClock) -> Timestamp {
    Timestamp(Millis::from(clock.monotonic()).0)
}

impl LivenessTracker {
    fn with<T>(&self, act: impl FnOnce(&mut Option<Tracker>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// A host's liveness for display; `None` on a follower.
    #[must_use]
    pub fn shown(&self, state: &State, host: &HostId, clock: &SharedClock) -> Option<Liveness> {
        self.with(|tracker| tracker.as_ref().map(|tracker| tracker.shown(state, host, monotonic(clock))))
    }

    /// See [`Tracker::with_suspects`].
    pub(super) fn with_suspects(&self, state: &State, clock: &SharedClock) -> Option<State> {
        self.with(|tracker| tracker.as_ref()?.with_suspects(state, monotonic(clock)))
    }

    /// Discards the tracker when leadership changes.
    pub fn clear(&self) {
        self.with(|tracker| *tracker = None);
    }

    fn record_heartbeats(&self, sessions: &Sessions, now: Timestamp) {
        let heartbeats = sessions.heartbeats();
        self.with(|tracker| {
            let tracker = tracker.get_or_insert_with(|| Tracker::new(now));
            tracker.close_all_but(|host| heartbeats.contains_key(host));
            for (host, heartbeat) in heartbeats {
                let at = Timestamp(Millis::from(heartbeat.at).0);
                tracker.beat(&host, &heartbeat.boot, at);
                if let Some(silent) = heartbeat.silent {
                    tracker.echoes(&host, silent, at);
                    tracker.vitals(&host, heartbeat.vitals, at);
                }
            }
        });
    }
}

impl Leader {
    pub(super) async fn watch_liveness(&self) {
        let (liveness, clock) = (&self.parts.liveness, &self.parts.clock);
        liveness.clear();
        loop {
            liveness.record_heartbeats(&self.parts.sessions, monotonic(clock));
            let state = self.parts.replica.state();
            let changes = liveness.with(|tracker| {
                tracker
                    .as_mut()
                    .map(|tracker| tracker.transitions(&state, monotonic(clock)))
                    .unwrap_or_default()
            });
            drop(state);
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
            let _ = self.parts.sessions.send(&host, ack(&self.parts.consensus, &state, &host, 0));
        }
    }
}
