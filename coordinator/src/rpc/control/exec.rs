//! `muster exec`: connects the operator's stream to the agent's.

use std::convert::Infallible;
use std::time::Duration;

use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::{HostId, MemberId};
use muster_proto::agents::{ProgramInput, ProgramOutput, ProgramRequest, TerminalSize, to_agent};
use muster_proto::control as pb;
use muster_runtime::tasks::OnError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Response, Status, Streaming};

use super::{Controls, Outputs, audited};
use crate::cluster::group;
use crate::rpc::errors;
use crate::shared::Parts;
use crate::shared::exec::ExecStreams;

/// The most arguments of a command, and their total size in bytes.
const ARGV_MAX: usize = 64;
const ARGV_LEN_MAX: usize = 4_096;
/// Longest wait for the operator's first message, and for the agent's call.
const FIRST: Duration = Duration::from_secs(5);
/// Messages buffered for a slow reader.
pub(super) const QUEUE: usize = 16;

impl Controls {
    /// Redirects the caller to the leader, which has the sessions with the agents.
    pub(super) fn require_sessions(&self) -> Result<(), Status> {
        if !self.parts.consensus.watch_leadership().borrow().am_leader {
            return Err(errors::not_leader(group::leader_endpoint(&self.parts.consensus).as_deref()));
        }
        Ok(())
    }

    /// Runs a command inside a member, after recording it in the audit log.
    pub(super) async fn run_inside(
        &self,
        actor: String,
        role: muster_runtime::identity::Role,
        mut from: Streaming<pb::ExecInput>,
    ) -> Result<Response<Outputs>, Status> {
        self.require_sessions()?;
        let begin = first(&mut from).await?;
        let state = self.read().await?;
        let (member, host) = super::streams::member_in(&state, &begin.slot)?;
        super::backups::authorize_exec(&state, member, role, &begin.argv)?;
        // Check before auditing: the client retries, and each attempt would add an entry.
        if !self.parts.sessions.views().contains_key(&host) {
            return Err(not_connected(&state, &host));
        }
        let words = audited(&begin.argv.join(" "));
        let action = format!("exec in {}: {words}", begin.slot);
        self.propose(actor, None, CommandKind::Audit { action }).await?;
        let line = start(&self.parts, member, &host, pb::ExecBegin { run: None, ..begin }).await?;
        Ok(self.relay(from, line))
    }

    /// Connects the operator's input to the agent, and returns the agent's output.
    pub(super) fn relay(
        &self,
        from: impl Stream<Item = Result<pb::ExecInput, Status>> + Unpin + Send + 'static,
        line: ExecStreams,
    ) -> Response<Outputs> {
        let (to, out) = mpsc::channel(QUEUE);
        let stop = self.parts.tasks.token();
        self.parts.tasks.spawn("program", OnError::Log, async move {
            stop.run_until_cancelled(join(from, line.from, line.to, to)).await;
            Ok::<(), Infallible>(())
        });
        Response::new(Box::pin(ReceiverStream::new(out)))
    }
}

fn not_connected(state: &State, host: &HostId) -> Status {
    let name = state.host_name(host);
    Status::unavailable(format!("the agent on {name} is not connected; use `docker exec` on the host"))
}

/// Has the member's agent start the command.
pub(super) async fn start(
    parts: &Parts,
    member: MemberId,
    host: &HostId,
    begin: pb::ExecBegin,
) -> Result<ExecStreams, Status> {
    let request = ProgramRequest {
        member: member.0,
        argv: begin.argv,
        terminal: begin.terminal.map(size),
        input: begin.input,
        main: begin.run.is_some(),
        ..ProgramRequest::default()
    };
    send(parts, host, request).await
}

/// Sends a request to a host's agent, and waits for its call.
pub(super) async fn send(
    parts: &Parts,
    host: &HostId,
    request: ProgramRequest,
) -> Result<ExecStreams, Status> {
    let mut expected = parts.exec_sessions.expect(host);
    let request = ProgramRequest { request: expected.number, ..request };
    if !parts.sessions.send(host, to_agent::Message::Program(request)) {
        return Err(not_connected(&parts.replica.state(), host));
    }
    let line = tokio::time::timeout(FIRST, &mut expected.line).await.ok().and_then(Result::ok);
    line.ok_or_else(|| {
        Status::unknown("the agent did not confirm the start; the command may or may not have run")
    })
}

/// Receives and validates the first message, which holds the command.
pub(super) async fn first(from: &mut Streaming<pb::ExecInput>) -> Result<pb::ExecBegin, Status> {
    let first = tokio::time::timeout(FIRST, from.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("timed out waiting for the first message"))??;
    let begin = first.and_then(|message| message.begin);
    let begin =
        begin.ok_or_else(|| Status::invalid_argument("the first message must contain the command"))?;
    let length: usize = begin.argv.iter().map(String::len).sum();
    if begin.argv.is_empty() || begin.argv.len() > ARGV_MAX || length > ARGV_LEN_MAX {
        let limits = format!("argv: 1 to {ARGV_MAX} arguments with at most {ARGV_LEN_MAX} bytes in total");
        return Err(Status::invalid_argument(limits));
    }
    Ok(begin)
}

const fn size(received: pb::TerminalSize) -> TerminalSize {
    TerminalSize { rows: received.rows, columns: received.columns }
}

/// Relays both directions until the command exits or one side disconnects. The other side then sees the end of its stream.
pub(super) async fn join(
    mut operator: impl Stream<Item = Result<pb::ExecInput, Status>> + Unpin,
    mut from: impl Stream<Item = Result<ProgramOutput, Status>> + Unpin,
    to: mpsc::Sender<ProgramInput>,
    out: mpsc::Sender<Result<pb::ExecOutput, Status>>,
) {
    let talk = async {
        while let Some(Ok(received)) = operator.next().await {
            let input = ProgramInput {
                data: received.data,
                end: received.end,
                terminal: received.terminal.map(size),
            };
            if to.send(input).await.is_err() {
                break;
            }
        }
    };
    let listen = async {
        loop {
            let message = match from.next().await {
                Some(Ok(received)) => output(received),
                None | Some(Err(_)) => {
                    Err(Status::unknown("the agent disconnected; the command may still be running"))
                }
            };
            let last = message.as_ref().map_or(true, |message| message.end.is_some());
            if out.send(message).await.is_err() || last {
                break;
            }
        }
    };
    // Watch for a disconnected operator too: a command that neither reads nor writes would otherwise keep its locks.
    tokio::select! { () = talk => {} () = listen => {} () = out.closed() => {} }
}

pub(super) fn output(received: ProgramOutput) -> Result<pb::ExecOutput, Status> {
    let end = match received.end {
        Some(end) if !end.error.is_empty() => return Err(Status::failed_precondition(end.error)),
        end => end.map(|end| pb::ExecEnd { code: end.code }),
    };
    Ok(pb::ExecOutput { data: received.data, errors: received.errors, end })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_disconnected_operator_ends_an_idle_command() {
        let typed = tokio_stream::iter((0..2).map(|_| Ok(pb::ExecInput::default())));
        let (to, _unread) = mpsc::channel(1);
        let (out, left) = mpsc::channel(1);
        drop(left);
        let joined = join(typed, tokio_stream::pending(), to, out);
        tokio::time::timeout(FIRST, joined).await.unwrap();
    }
}
