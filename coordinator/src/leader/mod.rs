//! The leader's duties. They all run inside [`Leader`] and stop when leadership is lost.
//!
//! A partitioned or frozen leader briefly continues after it was replaced. Its proposals are then neither committed nor
//! forwarded to the new leader, so the duties need not detect this.

pub mod ack;
mod agents;
mod backup_member;
mod coordinators;
mod copies;
mod drill_group;
mod entry;
mod format;
mod image_backups;
pub(crate) mod image_queries;
mod images;
mod liveness;
mod notify;
mod observe;
mod pins;
mod platform_snapshots;
mod reconcile;
mod route_secrets;
mod state_copies;
mod throttle;
mod time;

use std::time::Duration;

use muster_consensus::Leadership;
use muster_core::state::command::{Command, CommandKind};
use muster_model::time::Timestamp;
use tokio::sync::{Mutex, watch};

use crate::cluster::proposer::ChangeError;
use crate::cluster::{group, wall_clock};
use crate::shared::Parts;

/// The polling interval while nothing changes.
const TICK: Duration = Duration::from_millis(250);

/// A coordinator during one term as the leader.
pub struct Leader {
    parts: Parts,
    /// Held while an exported image is in the spool. Two exports of one image would share its file.
    exporting: Mutex<()>,
}

impl Leader {
    #[must_use]
    pub const fn new(parts: Parts) -> Self {
        Self { parts, exporting: Mutex::const_new(()) }
    }

    /// Runs the duties until `lost` resolves or the time was set back, which their timers do not expect. Then closes the agents' sessions.
    pub async fn lead_until(self, lost: impl Future<Output = ()>) {
        let duties = Box::pin(self.duties());
        tokio::select! {
            () = duties => {}
            () = lost => {}
            () = self.correct_time() => {}
        }
        self.parts.liveness.clear();
        self.parts.sessions.close(group::leader_endpoint(&self.parts.consensus));
    }

    async fn duties(&self) {
        if !self.parts.filtered_clock.was_compared() {
            wall_clock::compare(&self.parts.filtered_clock, &self.parts.consensus, &self.parts.tls).await;
        }
        // Entries of earlier terms must be applied before deciding anything or accepting agents.
        self.parts.consensus.wait_to_lead().await;
        self.parts.sessions.open();
        tokio::join!(
            self.reconcile(),
            self.watch_liveness(),
            self.observe(),
            self.distribute_plans(),
            self.maintain_group(),
            self.offer_images(),
            self.raise_format(),
            self.pin_images(),
            self.copy_images(),
            self.restore_images(),
            self.obtain_route_secrets(),
            self.keep_entry_points(),
            self.announce_problems(),
            self.deliver_notifications(),
            self.keep_platform_snapshots(),
            self.distribute_state_copies()
        );
    }

    /// The time for decisions, which is never before the last log entry.
    fn now(&self) -> Timestamp {
        self.parts.time.now()
    }

    /// Proposes an internal command and returns whether it took effect. If not, the caller's next poll decides again.
    async fn propose(&self, what: CommandKind) -> bool {
        self.propose_command(&Command::internal(what)).await
    }

    async fn propose_command(&self, command: &Command) -> bool {
        match self.parts.proposer.propose_as_leader(command).await {
            Some(Ok(_)) => true,
            Some(Err(ChangeError::Rejected(rejected))) => {
                tracing::debug!(%rejected, "command rejected: it was based on an outdated state");
                false
            }
            Some(Err(error)) => {
                tracing::warn!(%error, "a command was not committed");
                false
            }
            None => {
                tracing::debug!("command not proposed: this coordinator may no longer be the leader");
                false
            }
        }
    }
}

/// Waits until this term of leadership ends. Re-election counts too: agents may have followed another leader in between.
pub async fn ended(leadership: &mut watch::Receiver<Leadership>, this: Leadership) {
    drop(leadership.wait_for(|now| *now != this).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reelection_ends_the_previous_leadership() {
        let this = Leadership { leader: Some(1), term: 3, am_leader: true };
        let (changes, mut leadership) = watch::channel(this);
        changes.send_replace(Leadership { term: 5, ..this });
        let seen = tokio::time::timeout(Duration::from_secs(5), ended(&mut leadership, this)).await;
        assert!(seen.is_ok(), "its duties would go on as if nobody else had led");
    }
}
