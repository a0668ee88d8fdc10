//! The results of pinging the other hosts.

use tokio::sync::watch;

use crate::decide::silence::{self, Silences};

/// What the ping task shares with the others.
#[derive(Debug, Default)]
pub struct Peers {
    /// The hosts that do not respond to ping. Receivers are woken only if the leader must learn of it immediately.
    pub silences: watch::Sender<Silences>,
}

impl Peers {
    pub(crate) fn publish(&self, now: Silences) {
        self.silences.send_if_modified(|known| {
            let urgent = silence::is_urgent(known, &now);
            *known = now;
            urgent
        });
    }
}
