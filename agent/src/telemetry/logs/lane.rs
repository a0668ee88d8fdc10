//! Sends the host's logs to one replica of the store. Each replica has its own lane, so none delays another.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use muster_model::plan::{LogStore, LogsPlan};
use muster_runtime::backoff::Backoff;
use muster_runtime::tasks::{OnError, TaskGroup};
use muster_runtime::telemetry::recent::now_ns;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::Counters;
use super::batch::{Batch, Chunk, Labels};
use super::follow::Follower;
use crate::probes::request::http::send;
use crate::shared::Shared;

/// How long lines wait for others to share their request.
const LINGER: Duration = Duration::from_secs(1);
const CONNECT: Duration = Duration::from_secs(2);
const REQUEST: Duration = Duration::from_secs(15);
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// Between two warnings, which are themselves sent to the store. Shorter outages, such as a restart, get none.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Bytes of Muster's own lines that wait for the store.
const BACKLOG_MAX: usize = 256 << 10;
/// A lane that is further behind risks losing lines to a rotation, which Docker does not report.
const LATE_NS: u64 = 10_000_000_000;
/// Loki rejects lines that are older than a week, whatever its retention.
const AGE_MAX_SECONDS: u64 = 7 * 86_400;

/// What a lane takes from the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub store: LogStore,
    push_path: String,
    /// Older lines are not sent.
    pub max_age_ns: u64,
}

impl Target {
    pub fn of(plan: &LogsPlan, store: LogStore) -> Self {
        // The margin is for the time in transit, and for the store's clock.
        let max_age_ns = plan.retention_seconds.min(AGE_MAX_SECONDS) * 990_000_000;
        Self { store, push_path: plan.push_path.clone(), max_age_ns }
    }
}

pub struct Lane {
    pub shared: Arc<Shared>,
    /// Those of the agent's own lines.
    pub labels: Arc<Labels>,
    pub target: Target,
    counters: Counters,
    /// Muster's own lines, for which there is no file to go back to, with their size.
    backlog: Mutex<(VecDeque<Arc<Chunk>>, usize)>,
}

impl Lane {
    pub fn new(shared: Arc<Shared>, labels: Arc<Labels>, target: Target, counters: Counters) -> Self {
        Self { shared, labels, target, counters, backlog: Mutex::default() }
    }

    fn backlog(&self) -> MutexGuard<'_, (VecDeque<Arc<Chunk>>, usize)> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues lines of Muster itself, and drops the oldest if there are too many.
    pub fn offer(&self, chunk: Arc<Chunk>) {
        let (chunks, bytes) = &mut *self.backlog();
        *bytes += chunk.size();
        chunks.push_back(chunk);
        while *bytes > BACKLOG_MAX
            && let Some(oldest) = chunks.pop_front()
        {
            *bytes -= oldest.size();
            self.counters.dropped.inc_by(oldest.lines.len() as u64);
        }
    }

    fn next_own(&self) -> Option<Arc<Chunk>> {
        let (chunks, bytes) = &mut *self.backlog();
        chunks.pop_front().inspect(|chunk| *bytes -= chunk.size())
    }

    /// Runs until it is dropped. The followers end with `token`.
    pub async fn run(&self, group: &TaskGroup, token: &CancellationToken) {
        // Waiting senders are served in order, so a member that floods gets no more turns than any other.
        let (out, mut chunks) = mpsc::channel(4);
        let (mut followers, mut warned) = (BTreeMap::new(), None);
        loop {
            self.start_followers(&mut followers, &out, group, token);
            let (mut batch, until) = (Batch::default(), Instant::now() + LINGER);
            let oldest = now_ns().saturating_sub(self.target.max_age_ns);
            while !batch.is_full()
                && let Some(chunk) = self.next_own()
            {
                batch.add(&chunk, oldest);
            }
            while !batch.is_full()
                && let Ok(Some(chunk)) = timeout_at(until, chunks.recv()).await
            {
                let timely = now_ns().saturating_sub(LATE_NS);
                self.counters.late.inc_by(chunk.lines.iter().filter(|line| line.at < timely).count() as u64);
                batch.add(&chunk, oldest);
            }
            if let Some(body) = batch.take_body() {
                self.deliver(body, batch.lines, &mut warned).await;
            }
            if let Some(positions) = self.shared.logs.lock().positions.get_mut(&self.target.store.member.0) {
                positions.append(&mut batch.positions);
            }
        }
    }

    /// Each container has one follower. Its token is cancelled when it has ended.
    fn start_followers(
        &self,
        followers: &mut BTreeMap<String, CancellationToken>,
        out: &mpsc::Sender<Chunk>,
        group: &TaskGroup,
        token: &CancellationToken,
    ) {
        let mut sources = super::sources(&self.shared);
        sources.extend(self.shared.logs.lock().removed.iter().map(|removed| removed.source.clone()));
        followers.retain(|id, token| !token.is_cancelled() || sources.iter().any(|one| one.container == *id));
        for source in sources {
            followers.entry(source.container.clone()).or_insert_with(|| {
                let (follower, token) = (Follower::new(self, source, out.clone()), token.child_token());
                let ended = token.clone();
                group.spawn("log follower", OnError::Log, async move {
                    token.run_until_cancelled(follower.run()).await;
                    token.cancel();
                    Ok::<_, Infallible>(())
                });
                ended
            });
        }
    }

    /// Returns once the store has accepted the lines, or rejected them permanently.
    async fn deliver(&self, body: Bytes, lines: u64, warned: &mut Option<Instant>) {
        let (store, began, mut backoff) = (self.target.store.address, Instant::now(), RETRY);
        let mut may_warn = || {
            let due = warned.is_none_or(|at| at.elapsed() >= WARN_EVERY);
            due.then(|| *warned = Some(Instant::now())).is_some()
        };
        loop {
            let error = match self.push(body.clone()).await {
                Ok((200..300, _)) => {
                    self.counters.sent.inc_by(lines);
                    return;
                }
                // The request itself is invalid. Loki has stored its valid lines, and does not say how many.
                Ok((status @ (400 | 413 | 422), response)) => {
                    self.counters.dropped.inc_by(lines);
                    if may_warn() {
                        tracing::warn!(%store, status, lines, response, "the log store rejected lines");
                    }
                    return;
                }
                Ok((status, response)) => format!("HTTP {status}: {response}"),
                Err(error) => error,
            };
            self.counters.failed.inc();
            if began.elapsed() >= WARN_EVERY && may_warn() {
                tracing::warn!(%store, error, "cannot send logs; retrying");
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// The status, and the beginning of the response.
    async fn push(&self, body: Bytes) -> Result<(u16, String), String> {
        let address = self.target.store.address;
        let request = Request::post(&self.target.push_path)
            .header("host", address.to_string())
            .header("content-type", "application/json")
            .body(Full::new(body))
            .map_err(|error| format!("invalid push path: {error}"))?;
        let response = timeout(REQUEST, send(address, request, CONNECT, 300)).await;
        let (status, text) = response.map_err(|_| format!("no response within {REQUEST:?}"))??;
        Ok((status, String::from_utf8_lossy(&text).trim().to_owned()))
    }
}
