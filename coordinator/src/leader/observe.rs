//! Proposes the state changes that the core derives from agents' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use muster_core::observe::reports::from_report;
use muster_core::observe::{awaited, disk_space};
use muster_core::state::CaFollower;
use muster_core::state::command::CommandKind;
use muster_model::ids::{HostId, LogIndex};
use muster_model::observed::Report;
use muster_runtime::clock::next_tick;

use super::{Leader, TICK};
use crate::shared::sessions::SessionView;

/// Reports that arrive within this time are processed together.
const GATHER: Duration = Duration::from_millis(50);
/// The same while a host is down: a failover may be waiting for the report.
const GATHER_IN_OUTAGE: Duration = Duration::from_millis(2);

impl Leader {
    /// Records that an agent has switched to the new CA. A rotation waits for every agent.
    async fn note_ca(&self, host: &HostId, session: &SessionView, ca: &str) {
        let follower = CaFollower::Host(host.clone());
        if session.ca == ca && self.parts.replica.state().ca_waits_for().contains(&follower) {
            self.propose(CommandKind::FollowCa { follower, mark: ca.to_owned() }).await;
        }
    }

    pub(super) async fn observe(&self) {
        let mut sessions = self.parts.sessions.watch();
        let mut applied = self.parts.consensus.watch_applied();
        // By host: a report that changed nothing, and the state that it was compared with.
        let mut settled: BTreeMap<HostId, (LogIndex, Arc<Report>)> = BTreeMap::new();
        // The hosts of which the state contains a report to this leader.
        let mut reported = BTreeSet::new();
        let term = crate::status::term(&self.parts);
        loop {
            sessions.mark_unchanged();
            applied.mark_unchanged();
            let (views, ca) = (self.parts.sessions.views(), self.parts.authority.ca_mark());
            settled.retain(|host, _| views.contains_key(host));
            let mut rejected = false;
            for (host, session) in views {
                self.note_ca(&host, &session, &ca).await;
                let Some(report) = session.report else { continue };
                let sizes = disk_space::refresh(&self.parts.replica.state(), &host, &report, self.now());
                if let Some(command) = sizes {
                    rejected |= !self.propose_command(&command).await;
                }
                let state = self.parts.replica.state();
                if settled.get(&host).is_some_and(|(at, old)| *at == state.index && Arc::ptr_eq(old, &report))
                {
                    continue;
                }
                let changes = from_report(&state, &host, &report);
                let mut is_stored =
                    state.hosts.get(&host).is_some_and(|row| row.boot.as_ref() == Some(&report.boot));
                if changes.is_empty() {
                    settled.insert(host.clone(), (state.index, report));
                }
                drop(state);
                for change in &changes {
                    let is_committed = self.propose_command(change).await;
                    (rejected, is_stored) = (rejected || !is_committed, is_stored && is_committed);
                }
                reported.extend(is_stored.then_some(host));
            }
            let progress = awaited::change(&self.parts.replica.state(), term, &reported);
            if let Some(command) = progress {
                self.propose_command(&command).await;
            }
            // A rejected command is a log entry too, and must not be repeated at the speed of the disk.
            let gather = || {
                let outage = self.parts.replica.state().hosts.values().any(|host| !host.is_up());
                tokio::time::sleep(if outage && !rejected { GATHER_IN_OUTAGE } else { GATHER })
            };
            tokio::select! {
                Ok(()) = sessions.changed() => gather().await,
                Ok(()) = applied.changed() => gather().await,
                () = next_tick(TICK) => {}
            }
        }
    }
}
