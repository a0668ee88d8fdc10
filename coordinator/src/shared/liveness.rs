//! The hosts' liveness, as the leader derives it from their heartbeats. Not replicated.

use std::sync::{Arc, Mutex, PoisonError};

use muster_core::observe::liveness::Tracker;
use muster_core::state::State;
use muster_core::state::command::Command;
use muster_model::ids::HostId;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Liveness;
use muster_runtime::clock::SharedClock;

use super::sessions::Sessions;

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
    #[must_use]
    pub fn with_suspects(&self, state: &State, clock: &SharedClock) -> Option<State> {
        self.with(|tracker| tracker.as_ref()?.with_suspects(state, monotonic(clock)))
    }

    /// Discards the tracker when leadership changes.
    pub fn clear(&self) {
        self.with(|tracker| *tracker = None);
    }

    /// See [`Tracker::transitions`].
    #[must_use]
    pub fn transitions(&self, state: &State, clock: &SharedClock) -> Vec<Command> {
        self.with(|tracker| Some(tracker.as_mut()?.transitions(state, monotonic(clock)))).unwrap_or_default()
    }

    /// Passes each session's last heartbeat to the tracker, which the first call creates.
    pub fn record_heartbeats(&self, sessions: &Sessions, clock: &SharedClock) {
        let (now, heartbeats) = (monotonic(clock), sessions.heartbeats());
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
