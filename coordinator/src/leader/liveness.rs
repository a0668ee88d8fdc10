//! Feeds beats to the core's tracker and proposes what it concludes. Beats themselves never enter Raft.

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

/// Between two looks; adds at most this much to the time until a host counts as down.
const LOOK: Duration = Duration::from_millis(100);

/// Shortest time between two checks, however many heartbeats arrive.
const SPACING: Duration = Duration::from_millis(5);

/// The tracker of this node's present leadership, for views; empty while it does not lead.
#[derive(Debug, Clone, Default)]
pub struct Heard(Arc<Mutex<Option<Tracker>>>);

/// The monotonic clock as the tracker wants it: a jump of the wall clock takes no host down.
fn monotonic(clock: &SharedClock) -> Timestamp {
    Timestamp(Millis::from(clock.monotonic()).0)
}

impl Heard {
    fn with<T>(&self, act: impl FnOnce(&mut Option<Tracker>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// How a host is shown; absent = this node does not lead.
    #[must_use]
    pub fn shown(&self, state: &State, host: &HostId, clock: &SharedClock) -> Option<Liveness> {
        self.with(|tracker| tracker.as_ref().map(|tracker| tracker.shown(state, host, monotonic(clock))))
    }

    /// See [`Tracker::with_suspects`].
    pub(super) fn with_suspects(&self, state: &State, clock: &SharedClock) -> Option<State> {
        self.with(|tracker| tracker.as_ref()?.with_suspects(state, monotonic(clock)))
    }

    /// Forgets everything: the leadership is over.
    pub fn clear(&self) {
        self.with(|tracker| *tracker = None);
    }

    fn hear(&self, sessions: &Sessions, now: Timestamp) {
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
        let (heard, clock) = (&self.parts.heard, &self.parts.clock);
        heard.clear();
        loop {
            heard.hear(&self.parts.sessions, monotonic(clock));
            let state = self.parts.replica.state();
            let changes = heard.with(|tracker| {
                tracker
                    .as_mut()
                    .map(|tracker| tracker.transitions(&state, monotonic(clock)))
                    .unwrap_or_default()
            });
            drop(state);
            let (liveness, silences): (Vec<_>, Vec<_>) =
                changes.iter().partition(|change| !matches!(change.what, CommandKind::HostSilence { .. }));
            for change in &liveness {
                self.propose_command(change).await;
            }
            if !liveness.is_empty() {
                self.tell_who_is_down();
            }
            for change in silences {
                self.propose_command(change).await;
            }
            tokio::select! {
                biased;
                () = self.parts.sessions.silence_changed() => tokio::time::sleep(SPACING).await,
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    /// Before the next beat: until they know, clients wait for a host that is dark.
    fn tell_who_is_down(&self) {
        let state = self.parts.replica.state();
        for host in self.parts.sessions.views().into_keys() {
            // Who has no session any more asks when it has a new one.
            let _ = self.parts.sessions.send(&host, ack(&self.parts.consensus, &state, &host, 0));
        }
    }
}
