//! Serves requests for a member's logs, the members' usage or the host's bundle, in bounded chunks that never delay a heartbeat.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use muster_model::ids::MemberId;
use muster_proto::agents::{LogChunk, LogRequest};
use muster_runtime::tasks::{OnError, TaskGroup};
use muster_runtime::telemetry::recent::now_ns;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::container::runtime::{LogEntry, LogRange};
use crate::shared::Shared;
use crate::telemetry::Cgroups;
use crate::telemetry::logs::query::Search;

/// Maximum number of concurrent log streams.
const READERS_MAX: usize = 32;
/// Maximum lines of history.
const TAIL_MAX: u32 = 10_000;
/// Bytes in one message.
const CHUNK_MAX: usize = 16 * 1024;
/// Maximum bytes of history.
const PAST_MAX: usize = 8 << 20;

/// The readers of one session.
pub struct Readers {
    shared: Arc<Shared>,
    group: TaskGroup,
    out: mpsc::Sender<LogChunk>,
    open: BTreeMap<u64, CancellationToken>,
    cgroups: Arc<Cgroups>,
}

impl Readers {
    /// Chunks are sent to `out`.
    #[must_use]
    pub fn new(shared: Arc<Shared>, group: TaskGroup, out: mpsc::Sender<LogChunk>) -> Self {
        Self { shared, group, out, open: BTreeMap::new(), cgroups: Arc::default() }
    }

    /// Starts or cancels a log stream.
    pub fn handle(&mut self, request: &LogRequest) {
        if request.cancel {
            if let Some(token) = self.open.remove(&request.request) {
                token.cancel();
            }
            return;
        }
        self.open.retain(|_, token| !token.is_cancelled());
        // An idle stream must end with the session, because the next session waits for it.
        let token = self.group.token().child_token();
        let refusal =
            (self.open.len() >= READERS_MAX).then(|| "too many log streams on this host".to_owned());
        self.open.insert(request.request, token.clone());
        let (shared, out, request) = (Arc::clone(&self.shared), self.out.clone(), request.clone());
        let cgroups = Arc::clone(&self.cgroups);
        self.group.spawn("logs", OnError::Log, async move {
            let reading = async {
                let done = match refusal {
                    Some(refusal) => Err(refusal),
                    None if request.usage => usage(&shared, &cgroups).await,
                    None => read(&shared, &out, &request).await,
                };
                let last = done.unwrap_or_else(|error| LogChunk { error, ..LogChunk::default() });
                out.send(LogChunk { request: request.request, end: true, ..last }).await.ok();
            };
            token.run_until_cancelled(reading).await;
            token.cancel();
            Ok::<_, Infallible>(())
        });
    }
}

async fn usage(shared: &Shared, cgroups: &Cgroups) -> Result<LogChunk, String> {
    let json = serde_json::to_vec(&cgroups.measure(shared).await).map_err(|error| error.to_string())?;
    Ok(LogChunk { data: json.into(), ..LogChunk::default() })
}

async fn read(
    shared: &Shared,
    out: &mpsc::Sender<LogChunk>,
    request: &LogRequest,
) -> Result<LogChunk, String> {
    if request.bundle {
        let file = shared.bundle().await.map_err(|error| format!("{error:#}"))?;
        // Copied in chunks: the file has megabytes and contains secrets.
        for part in file.expose().chunks(CHUNK_MAX) {
            send(out, request.request, Bytes::copy_from_slice(part)).await?;
        }
        return Ok(LogChunk::default());
    }
    let tail = request.tail.min(TAIL_MAX);
    if !request.stored_slot.is_empty() {
        let plan = shared.state().host.plan().and_then(|plan| plan.telemetry.logs.clone());
        let mut search = Search::new(&plan.ok_or("the agent has not been told where it is")?, request, tail)?;
        while let Some(lines) = search.next().await? {
            send(out, request.request, lines.into()).await?;
        }
        return Ok(LogChunk::default());
    }
    let member = MemberId(request.member);
    let container = shared.target(member).container;
    let container = container.ok_or("the member has no container on this host")?;
    let earlier = shared.state().host.memory.get(&member).and_then(|memory| memory.earlier_log.clone());
    let mut lines = if request.since_ms == 0 && !request.timestamps && earlier.is_none() {
        shared.runtime.logs(&container, tail, request.follow)
    } else {
        let since = match (request.after_ns, request.since_ms) {
            (0, 0) => 0,
            (0, age) => now_ns().saturating_sub(age.saturating_mul(1_000_000)),
            (after, _) => after.saturating_add(1),
        };
        let range = LogRange { since, tail: Some(tail), follow: request.follow };
        // Docker divides a long line into several entries.
        let mut at_start = true;
        let text = move |entry: LogEntry| match std::mem::replace(&mut at_start, entry.data.ends_with(b"\n"))
            && request.timestamps
        {
            true => Bytes::from([format!("{} ", entry.at).as_bytes(), &entry.data[..]].concat()),
            false => entry.data,
        };
        let before = earlier_entries(shared, &container, &earlier.unwrap_or_default(), since, tail).await;
        let own = shared.runtime.log_entries(&container, range);
        futures::stream::iter(before).map(Ok).chain(own).map_ok(text).boxed()
    };
    let mut sent = 0;
    while let Some(part) = lines.next().await {
        let part = part.map_err(|error| error.to_string())?;
        sent += part.len();
        send(out, request.request, part).await?;
        if !request.follow && sent > PAST_MAX {
            return Err(format!(
                "truncated after {PAST_MAX} bytes, so the newest lines are missing; request fewer lines \
                 with --tail"
            ));
        }
    }
    Ok(LogChunk::default())
}

/// The entries of a member's renewed containers that are among its last `tail`.
async fn earlier_entries(
    shared: &Shared,
    container: &str,
    all: &[LogEntry],
    since: u64,
    tail: u32,
) -> Vec<LogEntry> {
    if all.is_empty() {
        return Vec::new();
    }
    let own = shared.runtime.log_entries(container, LogRange::last(tail)).count().await;
    let skipped = (all.len() + own).saturating_sub(tail as usize);
    all.iter().skip(skipped).filter(|entry| entry.at >= since).cloned().collect()
}

/// Sends the data in chunks, so that it does not delay heartbeats.
async fn send(out: &mpsc::Sender<LogChunk>, request: u64, mut all: Bytes) -> Result<(), String> {
    while !all.is_empty() {
        let data = all.split_to(all.len().min(CHUNK_MAX));
        let chunk = LogChunk { request, data, ..LogChunk::default() };
        out.send(chunk).await.map_err(|_| "the session ended")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use muster_runtime::host_bundle::{HostBundle, Kept};

    use super::*;
    use crate::fixtures;

    /// Otherwise the next session would be delayed, and the host would count as down.
    #[tokio::test]
    async fn an_idle_log_stream_ends_with_the_session() {
        let dir = tempfile::tempdir().unwrap();
        let (group, (out, mut heard)) = (TaskGroup::new(), mpsc::channel(4));
        let mut readers = Readers::new(fixtures::agent(dir.path()), group.clone(), out);
        readers.handle(&LogRequest { request: 7, member: 1, follow: true, ..LogRequest::default() });
        assert!(!heard.recv().await.unwrap().end);
        assert_eq!(group.drain(Duration::from_secs(5)).await, Ok(()));
    }

    #[tokio::test]
    async fn the_bundle_is_sent_in_chunks() {
        let dir = tempfile::tempdir().unwrap();
        let (out, mut heard) = mpsc::channel(4);
        let _joined = fixtures::link(dir.path());
        let agent = fixtures::agent(dir.path());
        let kept = Kept { incarnation: 1, index: 9, body: "k".repeat(3 * CHUNK_MAX) };
        agent.keep(kept.clone()).await.unwrap();
        let mut readers = Readers::new(agent, TaskGroup::new(), out);
        readers.handle(&LogRequest { request: 7, bundle: true, ..LogRequest::default() });
        let mut file = Vec::new();
        while let Some(chunk) = heard.recv().await {
            assert_eq!((chunk.request, chunk.error.as_str()), (7, ""));
            assert!(chunk.data.len() <= CHUNK_MAX);
            file.extend_from_slice(&chunk.data);
            if chunk.end {
                break;
            }
        }
        let bundle = HostBundle::decode(&file).unwrap();
        assert_eq!((bundle.host, bundle.kept), (fixtures::host(), Some(kept)));
    }
}
