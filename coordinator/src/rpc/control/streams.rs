//! Streams to operators: events, the audit log, snapshots and members' logs.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_core::state::command::CommandKind;
use muster_core::state::{AuditEntry, Phase, State};
use muster_core::status::view::events;
use muster_model::ids::{HostId, MemberId, Name, Slot};
use muster_model::plan::{COMMANDS_FEATURE, TELEMETRY_FEATURE};
use muster_model::view::AuditView;
use muster_proto::agents::{LogChunk, LogRequest};
use muster_proto::control as pb;
use muster_runtime::simulated;
use muster_runtime::tasks::OnError;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::{Controls, Lines, Snapshot, Views, stored_logs};
use crate::rpc::errors;
use crate::shared::sessions::json;

/// Bytes of one message of a snapshot.
const CHUNK: usize = 256 * 1024;
/// Messages buffered for a slow reader.
const QUEUE: usize = 64;
/// The most past lines that a client can request.
const TAIL_MAX: u32 = 10_000;
/// Longest wait for the first chunk of a member's output.
const FIRST: Duration = Duration::from_secs(10);

fn newest<T>(mut all: Vec<T>, tail: u32) -> Vec<T> {
    let keep = if tail == 0 { all.len() } else { tail as usize };
    all.split_off(all.len().saturating_sub(keep))
}

/// The active member of a slot and its host. Fails if the host is down.
pub fn member_in(state: &State, slot: &str) -> Result<(MemberId, HostId), Status> {
    first_member_in(state, &parse_slot(slot)?, &[Phase::Active])
}

/// The name of a service that exists.
pub fn service_in<'a>(state: &'a State, service: &str) -> Result<&'a Name, Status> {
    let found = state.services.keys().find(|name| name.as_str() == service);
    found.ok_or_else(|| {
        Status::not_found(format!("there is no service `{service:.63}`; `muster status` lists them"))
    })
}

pub fn parse_slot(slot: &str) -> Result<Slot, Status> {
    slot.parse().map_err(|_| Status::invalid_argument(format!("slot: expected SERVICE/NUMBER, not `{slot}`")))
}

fn first_member_in(state: &State, slot: &Slot, phases: &[Phase]) -> Result<(MemberId, HostId), Status> {
    let in_phase = |phase: &Phase| state.members.iter().find(|(_, m)| m.slot == *slot && m.phase == *phase);
    reachable(state, slot, phases.iter().find_map(in_phase).map(|(id, _)| *id))
}

fn reachable(state: &State, slot: &Slot, id: Option<MemberId>) -> Result<(MemberId, HostId), Status> {
    let found = id.and_then(|id| Some((id, state.members.get(&id).filter(|member| member.slot == *slot)?)));
    let (id, member) = found.ok_or_else(|| Status::not_found(format!("there is no member in {slot}")))?;
    // Not "unavailable": the client would retry that, and blame the coordinators.
    if let Some(host) = state.hosts.get(&member.host).filter(|host| !host.receives_plans()) {
        let what = format!(
            "host {} is down, so {slot} is unreachable; `muster ps` lists the other members",
            host.name
        );
        return Err(Status::failed_precondition(what));
    }
    Ok((id, member.host.clone()))
}

/// Streams the retained audit log. Entries are encoded lazily, so slow readers use little memory.
pub fn audit(state: &State, request: &pb::EventsRequest) -> Views {
    let view = |entry: Arc<AuditEntry>| {
        let line = AuditView {
            index: entry.index,
            at: entry.at,
            actor: entry.actor.clone(),
            action: entry.action.clone(),
        };
        Ok::<_, Status>(pb::View { json: json(&line) })
    };
    let from = |entry: &&Arc<AuditEntry>| entry.index.0 >= request.from;
    let all: Vec<Arc<AuditEntry>> = state.audit.entries.iter().filter(from).cloned().collect();
    Box::pin(tokio_stream::iter(newest(all, request.tail).into_iter().map(view)))
}

impl Controls {
    /// Streams a snapshot file of the state. A stalled reader is dropped.
    pub(super) async fn snapshot(&self, actor: String) -> Result<Response<Snapshot>, Status> {
        self.propose(actor, None, CommandKind::Audit { action: "save a snapshot of the state".to_owned() })
            .await?;
        let state = self.read().await?;
        let term = self.parts.consensus.status().term;
        let made = simulated::blocking(move || crate::snapshots::file(&state, term)).await;
        let file = made.map_err(|error| Status::internal(error.to_string()))?;
        let file = file.ok_or_else(|| Status::unavailable("the platform is not ready"))?;
        if file.len() as u64 > muster_runtime::snapshot_file::STATE_MAX {
            return Err(Status::resource_exhausted("the state exceeds the maximum size of a snapshot"));
        }
        let (to, from) = mpsc::channel(4);
        let stop = self.parts.tasks.token();
        self.parts.tasks.spawn("snapshot", OnError::Log, async move {
            let send = async {
                let mut left = bytes::Bytes::from(file);
                while !left.is_empty() {
                    let data = left.split_to(CHUNK.min(left.len()));
                    let sent = tokio::time::timeout(FIRST, to.send(Ok(pb::SnapshotData { data }))).await;
                    if !matches!(sent, Ok(Ok(()))) {
                        return;
                    }
                }
            };
            if stop.run_until_cancelled(send).await.is_none() {
                // Without an error, the truncated file would appear complete.
                to.send(Err(Status::unavailable("this coordinator is stopping"))).await.ok();
            }
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(from))))
    }

    pub(super) fn follow_events(&self, request: pb::EventsRequest) -> Views {
        let (to, from) = mpsc::channel(QUEUE);
        let (replica, mut applied) = (self.parts.replica.clone(), self.parts.consensus.watch_applied());
        let stop = self.parts.tasks.token();
        self.parts.tasks.spawn("events", OnError::Log, async move {
            let follow = async {
                let mut next = request.from;
                let mut tail = request.tail;
                loop {
                    applied.mark_unchanged();
                    let state = replica.state();
                    let found = newest(events(&state, next).cloned().collect(), tail);
                    next = state.index.0 + 1;
                    tail = 0;
                    drop(state);
                    for event in found {
                        if to.send(Ok(pb::View { json: json(&*event) })).await.is_err() {
                            return;
                        }
                    }
                    if !request.follow || applied.changed().await.is_err() {
                        return;
                    }
                    if to.is_closed() {
                        return;
                    }
                }
            };
            stop.run_until_cancelled(follow).await;
            Ok::<(), Infallible>(())
        });
        Box::pin(ReceiverStream::new(from))
    }

    pub(super) async fn member_logs(&self, request: pb::LogsRequest) -> Result<Response<Lines>, Status> {
        self.require_sessions()?;
        let tail = if request.tail == 0 { TAIL_MAX } else { request.tail.min(TAIL_MAX) };
        let selection = request.selection.unwrap_or_default();
        let ask = LogRequest { tail, since_ms: selection.since_ms, ..LogRequest::default() };
        let (state, slot) = (self.read().await?, parse_slot(&request.slot)?);
        let found = match selection.live_member {
            // During a start-first update, the new member's log is the one that explains a failure.
            0 => first_member_in(&state, &slot, &[Phase::Incoming, Phase::Active]),
            number => reachable(&state, &slot, Some(MemberId(number))),
        };
        let (member, host) = match found {
            _ if selection.stored => {
                let ask = LogRequest { member: selection.member, ..ask };
                return self.stored_logs(&state, &slot, ask, None).await.map(Response::new);
            }
            Err(cause) if selection.fall_back => {
                let ask = LogRequest { member: selection.live_member, ..ask };
                return self.stored_logs(&state, &slot, ask, Some(cause)).await.map(Response::new);
            }
            found => found?,
        };
        // Not "unavailable": the client would retry that, and delay the other members' lines.
        let away = || {
            Status::failed_precondition(format!("the agent on {} is not connected", state.host_name(&host)))
        };
        let timestamps =
            selection.live_member > 0 && self.agent_has(&host, COMMANDS_FEATURE).ok_or_else(away)?;
        let after_ns = selection.after_ns;
        let ask = LogRequest { member: member.0, follow: request.follow, timestamps, after_ns, ..ask };
        let (number, from) = self.ask_agent(&state, &host, ask)?;
        // A followed log can be silent for hours.
        let first = (!request.follow).then_some(FIRST);
        let header =
            request.selection.map(|_| Ok(pb::LogData { timestamps, ..stored_logs::header(String::new()) }));
        Ok(Response::new(Box::pin(tokio_stream::iter(header).chain(self.pass_on(number, from, first)))))
    }

    /// Whether a host's agent has a feature; absent if it is not connected.
    pub(super) fn agent_has(&self, host: &HostId, feature: &str) -> Option<bool> {
        self.parts.sessions.views().get(host).map(|session| session.features.iter().any(|has| has == feature))
    }

    fn ask_agent(
        &self,
        state: &State,
        host: &HostId,
        ask: LogRequest,
    ) -> Result<(u64, mpsc::Receiver<LogChunk>), Status> {
        let name = state.host_name(host);
        if ask.since_ms > 0 && self.agent_has(host, TELEMETRY_FEATURE) == Some(false) {
            let text = format!("the agent on {name} is too old for --since; see `muster upgrade`");
            return Err(errors::refused_as("logs-agent-too-old", text));
        }
        self.parts.sessions.logs(host, ask).ok_or_else(|| {
            Status::unavailable(format!(
                "the agent on {name} is not connected; use `docker logs` on the host"
            ))
        })
    }

    fn pass_on(&self, number: u64, from: mpsc::Receiver<LogChunk>, first: Option<Duration>) -> Lines {
        let (to, out) = mpsc::channel(QUEUE);
        let sessions = self.parts.sessions.clone();
        self.parts.tasks.spawn("logs", OnError::Log, async move {
            // Detect a disconnected reader without waiting for the next line, because an agent serves only a few streams.
            tokio::select! { () = pass(from, first, &to) => {} () = to.closed() => {} }
            sessions.end_logs(number);
            Ok::<(), Infallible>(())
        });
        Box::pin(ReceiverStream::new(out))
    }
}

/// Forwards a member's log to its end. `first` is the timeout for the first chunk.
async fn pass(
    mut from: mpsc::Receiver<LogChunk>,
    mut first: Option<Duration>,
    to: &mpsc::Sender<Result<pb::LogData, Status>>,
) {
    loop {
        let next = match first.take() {
            Some(limit) => tokio::time::timeout(limit, from.recv()).await,
            None => Ok(from.recv().await),
        };
        let (message, end) = match next {
            Err(_) => (Err(Status::deadline_exceeded("timed out waiting for the agent's output")), true),
            // The log is complete only if the agent marked its end.
            Ok(None) => {
                (Err(Status::unavailable("the agent's session ended, or the client read too slowly")), true)
            }
            Ok(Some(chunk)) if !chunk.error.is_empty() => {
                (Err(Status::failed_precondition(chunk.error)), true)
            }
            Ok(Some(chunk)) => (Ok(pb::LogData { data: chunk.data, ..pb::LogData::default() }), chunk.end),
        };
        let says_something = message.as_ref().map_or(true, |message| !message.data.is_empty());
        if (says_something && to.send(message).await.is_err()) || end {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn passed(chunks: Vec<LogChunk>) -> Vec<Result<pb::LogData, Status>> {
        let (agent, from) = mpsc::channel(8);
        let (to, mut out) = mpsc::channel(8);
        for chunk in chunks {
            agent.send(chunk).await.unwrap();
        }
        drop(agent);
        pass(from, None, &to).await;
        drop(to);
        let mut all = Vec::new();
        while let Some(message) = out.recv().await {
            all.push(message);
        }
        all
    }

    #[tokio::test]
    async fn truncated_output_ends_with_an_error() {
        let line = LogChunk { data: "hello\n".into(), ..LogChunk::default() };
        let end = LogChunk { end: true, ..LogChunk::default() };
        let whole = passed(vec![line.clone(), end]).await;
        assert!(matches!(whole.as_slice(), [Ok(_)]), "{whole:?}");
        let cut = passed(vec![line]).await;
        assert!(
            matches!(cut.as_slice(), [Ok(_), Err(why)] if why.code() == tonic::Code::Unavailable),
            "{cut:?}"
        );
    }
}
