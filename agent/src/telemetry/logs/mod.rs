//! Sends the logs of this host's members, and of Muster itself, to the platform's log store.

mod batch;
mod follow;
mod lane;
pub mod query;
mod removed;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_model::plan::LogsPlan;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use muster_runtime::telemetry::recent::{OWN, Taken};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::DropGuard;

use self::batch::{Chunk, Labels};
use self::lane::{Lane, Target};
pub use self::removed::keep_last_lines;
use super::{Context, Inbox};
use crate::shared::Shared;
use crate::shared::log_cursor::Line;
use crate::shared::log_progress::{self, Positions, Source};

/// The `service` label of Muster's own lines.
const AGENT: &str = "muster-agent";
const COORDINATOR: &str = "muster-coordinator";
const OWN_EVERY: Duration = Duration::from_secs(1);
/// After a crash of the agent, the lines of this period are sent again.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// Each counts once per replica of the store.
#[derive(Debug, Clone, Default)]
struct Counters {
    sent: Counter,
    dropped: Counter,
    late: Counter,
    failed: Counter,
}

/// Ships logs whenever the plan names a store.
///
/// # Errors
/// Never.
pub async fn run(
    context: Context,
    mut plan: watch::Receiver<Option<LogsPlan>>,
    mut inbox: Inbox,
) -> Result<(), Infallible> {
    let counter = |name, help| context.counters.counter(name, help);
    let counters = Counters {
        sent: counter("muster_agent_logs_sent_lines", "Lines that a log store accepted."),
        dropped: counter(
            "muster_agent_logs_dropped_lines",
            "Lines that were rejected or did not fit in a buffer.",
        ),
        late: counter(
            "muster_agent_logs_late_lines",
            "Lines that were read over 10 s after they were written.",
        ),
        failed: counter("muster_agent_logs_failed_pushes", "Requests to a log store that were repeated."),
    };
    let (platform, host) = (context.platform.clone(), context.host.clone());
    let labels = Arc::new(Labels { platform, service: AGENT.to_owned(), slot: None, host, member: None });
    let mut shipper: Option<Shipper> = None;
    let [mut own, mut save] = [OWN_EVERY, SAVE_EVERY].map(interval);
    own.set_missed_tick_behavior(MissedTickBehavior::Delay);
    save.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let wanted = plan.borrow_and_update().clone();
        let Some(wanted) = wanted else {
            shipper = None;
            OWN.stop();
            if plan.changed().await.is_err() {
                return Ok(());
            }
            continue;
        };
        let shipper = shipper.get_or_insert_with(|| {
            OWN.start();
            tracing::info!(service = %wanted.service, "sending logs to the log store");
            let file = context.state.join(log_progress::FILE);
            Shipper::new(Arc::clone(&context.shared), Arc::clone(&labels), counters.clone(), file)
        });
        shipper.follow_plan(&wanted, &context.group);
        loop {
            tokio::select! {
                changed = plan.changed() => match changed {
                    Ok(()) => break,
                    Err(_) => return Ok(()),
                },
                Some(batch) = inbox.recv() => {
                    let host = batch.host.unwrap_or(batch.coordinator);
                    let labels = Labels { service: COORDINATOR.to_owned(), host, ..Labels::clone(&labels) };
                    shipper.offer(labels.into(), serde_json::from_slice(&batch.data).unwrap_or_default());
                }
                _ = own.tick() => shipper.offer(Arc::clone(&labels), OWN.take()),
                _ = save.tick() => shipper.save().await,
            }
        }
    }
}

/// The containers whose logs are sent. The store's are not: it logs rejected requests, which could never end.
fn sources(shared: &Shared) -> Vec<Source> {
    let state = shared.state();
    let Some(logs) = state.host.plan().and_then(|plan| plan.telemetry.logs.as_ref()) else {
        return Vec::new();
    };
    let others = state.seen.iter().filter(|seen| seen.slot.service != logs.service);
    others
        .map(|seen| Source { container: seen.id.clone(), slot: seen.slot.clone(), member: seen.member })
        .collect()
}

/// Exists while the platform has a log store. Dropping it stops the lanes and saves the positions.
struct Shipper {
    shared: Arc<Shared>,
    labels: Arc<Labels>,
    counters: Counters,
    lanes: Vec<(Arc<Lane>, DropGuard)>,
    file: PathBuf,
    /// The content of the file.
    saved: Positions,
}

impl Shipper {
    fn new(shared: Arc<Shared>, labels: Arc<Labels>, counters: Counters, file: PathBuf) -> Self {
        let saved = log_progress::load(&file);
        shared.logs.lock().positions.clone_from(&saved);
        Self { shared, labels, counters, lanes: Vec::new(), file, saved }
    }

    /// Starts and stops lanes, so that there is one for each replica.
    fn follow_plan(&mut self, plan: &LogsPlan, group: &TaskGroup) {
        let targets: Vec<Target> = plan.stores.iter().map(|store| Target::of(plan, *store)).collect();
        self.lanes.retain(|(lane, _)| targets.contains(&lane.target));
        {
            let positions = &mut self.shared.logs.lock().positions;
            let members = plan.stores.iter().map(|store| store.member.0);
            *positions =
                members.map(|member| (member, positions.remove(&member).unwrap_or_default())).collect();
        }
        for target in targets {
            if self.lanes.iter().any(|(lane, _)| lane.target == target) {
                continue;
            }
            let lane =
                Lane::new(Arc::clone(&self.shared), Arc::clone(&self.labels), target, self.counters.clone());
            let (lane, tasks, token) = (Arc::new(lane), group.clone(), group.token().child_token());
            self.lanes.push((Arc::clone(&lane), token.clone().drop_guard()));
            group.spawn("log lane", OnError::Log, async move {
                token.run_until_cancelled(lane.run(&tasks, &token)).await;
                Ok::<_, Infallible>(())
            });
        }
    }

    /// Queues lines of Muster itself for every replica.
    fn offer(&self, labels: Arc<Labels>, taken: Taken) {
        self.counters.dropped.inc_by(taken.dropped.saturating_mul(self.lanes.len() as u64));
        if taken.lines.is_empty() {
            return;
        }
        let lines = taken.lines.into_iter().map(|line| Line { at: line.at, stderr: true, text: line.text });
        let chunk = Arc::new(Chunk { labels, lines: lines.collect(), position: None });
        self.lanes.iter().for_each(|(lane, _)| lane.offer(Arc::clone(&chunk)));
    }

    async fn save(&mut self) {
        let existing: Option<Vec<String>> = {
            let state = self.shared.state();
            state.listed_at_turn.map(|_| state.seen.iter().map(|seen| seen.id.clone()).collect())
        };
        let positions = {
            let mut progress = self.shared.logs.lock();
            // Until Docker has listed the containers, any of them may still exist.
            progress.prune(|id| existing.as_ref().is_none_or(|all| all.iter().any(|other| other == id)));
            self.counters.dropped.inc_by(std::mem::take(&mut progress.dropped));
            (progress.positions != self.saved).then(|| progress.positions.clone())
        };
        let Some(positions) = positions else { return };
        let file = self.file.clone();
        let written = simulated::blocking(move || log_progress::save(&file, &positions).then_some(positions));
        if let Ok(Some(positions)) = written.await {
            self.saved = positions;
        }
    }
}

impl Drop for Shipper {
    fn drop(&mut self) {
        self.lanes.clear();
        let positions = std::mem::take(&mut *self.shared.logs.lock()).positions;
        if positions != self.saved {
            log_progress::save(&self.file, &positions);
        }
    }
}
