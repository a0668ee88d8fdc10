//! Proposes what agents' reports change; what they mean is the core's decision.

use std::time::Duration;

use muster_core::observe::reports::from_report;
use muster_core::state::CaFollower;
use muster_core::state::command::CommandKind;
use muster_model::ids::HostId;

use super::{Leader, TICK};
use crate::leader::sessions::SessionView;

/// Reports that arrive within this span share one look.
const GATHER: Duration = Duration::from_millis(50);

impl Leader {
    /// A rotation of the CA waits for the word of every agent.
    async fn note_ca(&self, host: &HostId, session: &SessionView, ca: &str) {
        let follower = CaFollower::Host(host.clone());
        if session.ca == ca && self.parts.replica.state().ca_waits_for().contains(&follower) {
            self.propose(CommandKind::FollowCa { follower, mark: ca.to_owned() }).await;
        }
    }

    pub(super) async fn observe(&self) {
        let mut sessions = self.parts.sessions.watch();
        let mut applied = self.parts.consensus.watch_applied();
        loop {
            sessions.mark_unchanged();
            applied.mark_unchanged();
            let (views, ca) = (self.parts.sessions.views(), self.parts.authority.ca_mark());
            for (host, session) in views {
                self.note_ca(&host, &session, &ca).await;
                let Some(report) = &session.report else { continue };
                let changes = from_report(&self.parts.replica.state(), &host, report);
                for change in &changes {
                    self.propose_command(change).await;
                }
            }
            tokio::select! {
                Ok(()) = sessions.changed() => tokio::time::sleep(GATHER).await,
                Ok(()) = applied.changed() => tokio::time::sleep(GATHER).await,
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }
}
