//! Follows one container's log for one store, across the container's restarts and until it is removed.
//!
//! It reads only as fast as the store accepts lines, so Docker's log files are the buffer.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use muster_runtime::backoff::Backoff;
use muster_runtime::telemetry::recent::now_ns;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::batch::{Chunk, Labels};
use crate::container::runtime::{EngineError, LogEntry, LogRange};
use crate::shared::Shared;
use crate::shared::log_cursor::{Cursor, Line, Position};
use crate::shared::log_progress::{Source, size_of_entry};

/// Members take turns in chunks of this size.
const CHUNK: usize = 16 << 10;
/// Bytes per second of one container: a third of Loki's default limit for a stream.
const RATE: f64 = 1_048_576.0;
/// To find a time, Docker decodes the whole log. So the position is first looked for in this many last lines.
const NEARBY: u32 = 1000;
/// How far the times in a log can be out of order.
const DISORDER_NS: u64 = 5_000_000_000;
/// Docker can stop following at a rotation, without an error. So a silent stream is compared with the end of the log:
/// soon after it was opened or busy, and otherwise rarely.
const CHECK_SOON: Duration = Duration::from_secs(4);
const CHECK_RARELY: Duration = Duration::from_secs(60);
const BUSY_BYTES: usize = 256 << 10;
const TICK: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(2);

type Entries = BoxStream<'static, Result<LogEntry, EngineError>>;

pub struct Follower {
    shared: Arc<Shared>,
    source: Source,
    labels: Arc<Labels>,
    out: mpsc::Sender<Chunk>,
    max_age_ns: u64,
    /// After the last line that was passed to `out`.
    position: Position,
    /// The time of the last entry that was seen.
    last_seen: Option<u64>,
    /// When the lines so far are within the rate.
    paid_until: Instant,
}

impl Follower {
    pub fn new(lane: &super::lane::Lane, source: Source, out: mpsc::Sender<Chunk>) -> Self {
        Self {
            shared: Arc::clone(&lane.shared),
            labels: Arc::new(lane.labels.of_member(&source.slot, source.member)),
            position: lane.shared.logs.lock().position(lane.target.store.member, &source.container),
            source,
            out,
            max_age_ns: lane.target.max_age_ns,
            last_seen: None,
            paid_until: Instant::now(),
        }
    }

    pub async fn run(mut self) {
        loop {
            let done = match self.follow().await {
                Ok(()) => self.until_more().await,
                failed => failed,
            };
            match done {
                Ok(()) => {}
                Err(EngineError::Gone(_)) => break,
                Err(_) => sleep(RETRY).await,
            }
        }
        let removed = self.shared.logs.lock().removed.iter().find(|one| one.source == self.source).cloned();
        let Some(removed) = removed else { return };
        let (mut cursor, mut lines) = (Cursor::new(self.position), Vec::new());
        for entry in &removed.entries {
            cursor.take(entry, &mut lines);
            if lines.iter().map(Line::size).sum::<usize>() >= CHUNK {
                self.send(&cursor, std::mem::take(&mut lines)).await;
            }
        }
        cursor.finish(&mut lines);
        self.send(&cursor, lines).await;
    }

    fn read(&self, range: LogRange) -> Entries {
        self.shared.runtime.log_entries(&self.source.container, range)
    }

    /// The log from the position or a little earlier.
    async fn open(&self) -> Result<Entries, EngineError> {
        let newest = self.position.newest();
        if newest > 0 {
            let mut nearby = self.read(LogRange { follow: true, ..LogRange::last(NEARBY) });
            if let Ok(first) = timeout(CHECK_SOON, nearby.try_next()).await
                && let Some(first) = first?.filter(|first| first.at < newest)
            {
                return Ok(stream::iter([Ok(first)]).chain(nearby).boxed());
            }
        }
        let since = newest.saturating_sub(DISORDER_NS).max(now_ns().saturating_sub(self.max_age_ns));
        Ok(self.read(LogRange { since, tail: None, follow: true }))
    }

    /// Sends lines until the container stops or the stream falls behind the log.
    async fn follow(&mut self) -> Result<(), EngineError> {
        let mut log = self.open().await?.fuse();
        let mut cursor = Cursor::new(self.position);
        let mut unchecked = BUSY_BYTES;
        let mut begun = false;
        loop {
            let patience = if unchecked >= BUSY_BYTES { CHECK_SOON } else { CHECK_RARELY };
            let Ok(mut next) = timeout(patience, log.next()).await else {
                // Before its first entry, Docker may still be searching for the position.
                if begun && self.last_entry().await? != self.last_seen {
                    return Ok(());
                }
                unchecked = 0;
                continue;
            };
            let (mut lines, mut bytes) = (Vec::new(), 0);
            let end = loop {
                let entry = match next {
                    Some(Ok(entry)) => entry,
                    Some(Err(error)) => break Some(Err(error)),
                    None => {
                        cursor.finish(&mut lines);
                        break Some(Ok(()));
                    }
                };
                self.last_seen = Some(entry.at);
                bytes += size_of_entry(&entry);
                cursor.take(&entry, &mut lines);
                match (bytes < CHUNK).then(|| log.next().now_or_never()).flatten() {
                    Some(ready) => next = ready,
                    None => break None,
                }
            };
            (unchecked, begun) = (unchecked + bytes, true);
            self.send(&cursor, lines).await;
            if let Some(end) = end {
                return end;
            }
        }
    }

    async fn send(&mut self, cursor: &Cursor, lines: Vec<Line>) {
        if lines.is_empty() {
            // Skipping lines must not occupy a thread that also sends heartbeats.
            return tokio::task::yield_now().await;
        }
        self.position = cursor.position;
        let position = Some((self.source.container.clone(), self.position));
        let chunk = Chunk { labels: Arc::clone(&self.labels), lines, position };
        let now = Instant::now();
        self.paid_until = self.paid_until.max(now) + Duration::from_secs_f64(chunk.size() as f64 / RATE);
        self.out.send(chunk).await.ok();
        // One second's worth may be sent at once.
        if let Some(excess) = (self.paid_until - now).checked_sub(Duration::from_secs(1)) {
            sleep(excess).await;
        }
    }

    /// The time of the log's last entry.
    async fn last_entry(&self) -> Result<Option<u64>, EngineError> {
        let last = timeout(CHECK_SOON, self.read(LogRange::last(1)).try_next()).await;
        let last = last.map_err(|_| EngineError::NotAnswering("timed out reading a log".to_owned()))?;
        Ok(last?.map(|entry| entry.at))
    }

    /// Waits until the container runs or has unread lines. Docker is asked less often while nothing happens to it.
    async fn until_more(&mut self) -> Result<(), EngineError> {
        let (mut known, mut due) = (None, Instant::now());
        let mut backoff = Backoff::new(TICK * 2, CHECK_RARELY);
        loop {
            sleep(TICK).await;
            let (running, activity) = {
                let state = self.shared.state();
                let seen = state.seen.iter().find(|seen| seen.id == self.source.container);
                let activity =
                    (seen.map(|seen| seen.state.clone()), state.acted.get(&self.source.member).copied());
                (seen.is_some_and(|seen| seen.running()), Some(activity))
            };
            if running {
                return Ok(());
            }
            if activity != known {
                known = activity;
                backoff.reset();
            } else if Instant::now() < due {
                continue;
            }
            let last = self.last_entry().await?;
            if std::mem::replace(&mut self.last_seen, last) != last {
                return Ok(());
            }
            due = Instant::now() + backoff.next_delay();
        }
    }
}
