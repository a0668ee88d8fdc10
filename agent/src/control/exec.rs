//! `muster exec` on the host: runs a command in a member and relays its streams over a separate connection.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::ids::MemberId;
use muster_proto::agents::{ProgramEnd, ProgramInput, ProgramOutput, ProgramRequest, TerminalSize};
use muster_runtime::rpc;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::container::runtime::{Input, Output, Program, Size};
use crate::container::{options, profile};
use crate::shared::{Shared, side_channel};
use crate::state::identity_dir::Link;

/// Maximum number of concurrent commands.
const PROGRAMS_MAX: usize = 8;
/// Messages that wait for a slow reader.
const QUEUE: usize = 16;
/// Maximum run time, so that a forgotten terminal is closed.
const RUN_TIME_MAX: Duration = Duration::from_secs(12 * 3600);

/// Runs the commands that operators request through the coordinator.
pub struct ExecSessions {
    shared: Arc<Shared>,
    link: Arc<Link>,
    group: TaskGroup,
    places: Arc<Semaphore>,
}

impl ExecSessions {
    /// The commands end when `group` is cancelled.
    #[must_use]
    pub fn new(shared: Arc<Shared>, link: Arc<Link>, group: TaskGroup) -> Self {
        Self { shared, link, group, places: Arc::new(Semaphore::new(PROGRAMS_MAX)) }
    }

    /// Starts a command in the background. Its result goes to the coordinator.
    pub fn begin(&self, request: ProgramRequest) {
        let (shared, link) = (Arc::clone(&self.shared), Arc::clone(&self.link));
        let (places, stop) = (Arc::clone(&self.places), self.group.token());
        self.group.spawn("program", OnError::Log, async move {
            let place = places.try_acquire_owned().ok();
            serve(&shared, &link, request, place.is_some(), &stop).await
        });
    }
}

async fn serve(
    shared: &Shared,
    link: &Link,
    request: ProgramRequest,
    free: bool,
    stop: &CancellationToken,
) -> Result<(), Status> {
    let (out, outbound) = mpsc::channel(QUEUE);
    out.try_send(ProgramOutput { request: request.request, ..ProgramOutput::default() }).ok();
    let call = async {
        let mut client = side_channel::open(link).await?;
        rpc::within(rpc::CALL, client.program(ReceiverStream::new(outbound))).await
    };
    let Some(called) = stop.run_until_cancelled(call).await else { return Ok(()) };
    let mut inbound = called?.into_inner();
    let ended = match (free, &request.kept) {
        (true, None) => run(shared, &request, client_input(&mut inbound).boxed(), &out, stop).await,
        (true, Some(read)) => {
            let sent = super::kept_files::send(shared, MemberId(request.member), read.clone(), &out);
            let sent =
                tokio::time::timeout(RUN_TIME_MAX, stop.run_until_cancelled(sent)).await.ok().flatten();
            sent.unwrap_or_else(|| Err("the transfer was interrupted".to_owned())).map(|()| 0)
        }
        (false, _) => Err(format!("too many exec sessions on this host (the limit is {PROGRAMS_MAX})")),
    };
    let end = match ended {
        Ok(code) => ProgramEnd { code, error: String::new() },
        Err(error) => ProgramEnd { code: -1, error },
    };
    let part = async {
        out.send(ProgramOutput { end: Some(end), ..ProgramOutput::default() }).await.ok();
        drop(out);
        // The coordinator closes the stream once it has received everything.
        while let Ok(Ok(Some(_))) = tokio::time::timeout(rpc::CALL, inbound.message()).await {}
    };
    stop.run_until_cancelled(part).await;
    Ok(())
}

/// The client's input, until it disconnects.
fn client_input(
    inbound: &mut tonic::Streaming<ProgramInput>,
) -> impl futures::Stream<Item = Input> + Send + '_ {
    futures::stream::unfold(inbound, |inbound| async move {
        let frame = inbound.message().await.ok()??;
        Some((frame, inbound))
    })
    .map(|frame| match frame {
        ProgramInput { terminal: Some(size), .. } => Input::Size(size_of(size)),
        ProgramInput { end: true, .. } => Input::End,
        ProgramInput { data, .. } => Input::Data(data),
    })
}

fn size_of(size: TerminalSize) -> Size {
    let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    Size { rows: cells(size.rows), columns: cells(size.columns) }
}

/// Runs the command to completion. When the session ends or the time limit expires, the process receives SIGHUP as on a
/// disconnect, so that an open transaction does not keep its locks.
async fn run(
    shared: &Shared,
    request: &ProgramRequest,
    input: futures::stream::BoxStream<'_, Input>,
    out: &mpsc::Sender<ProgramOutput>,
    stop: &CancellationToken,
) -> Result<i64, String> {
    let target = shared.target(MemberId(request.member));
    let argv = if request.main { after_entrypoint(shared, request).await? } else { request.argv.clone() };
    let argv = target.command(&argv);
    let container = target.container.ok_or("the member has no container on this host")?;
    let program = Program { argv, terminal: request.terminal.map(size_of), input: request.input };
    let (to, mut from) = mpsc::channel(QUEUE);
    let over = async {
        tokio::select! {
            _ = tokio::time::timeout(RUN_TIME_MAX, stop.cancelled()) => {}
            () = out.closed() => {}
        }
    };
    let pass_on = async move {
        let listen = async {
            while let Some(part) = from.recv().await {
                let message = match part {
                    Output::Data(data) => ProgramOutput { data, ..ProgramOutput::default() },
                    Output::Errors(errors) => ProgramOutput { errors, ..ProgramOutput::default() },
                };
                if out.send(message).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = listen => {}
            () = over => {}
        }
    };
    let begun = Instant::now();
    let (ended, ()) = tokio::join!(shared.runtime.exec_interactive(&container, &program, input, to), pass_on);
    if request.main && ended.is_err() {
        // The leader that would remove the container may have failed, and the command may ignore SIGHUP.
        shared.runtime.signal(&container, "SIGTERM").await.ok();
    }
    if begun.elapsed() >= RUN_TIME_MAX {
        return Err(format!("terminated at the time limit of {} hours", RUN_TIME_MAX.as_secs() / 3600));
    }
    ended.map_err(|error| error.to_string())
}

/// The command as `docker run` would start it in the member's image.
async fn after_entrypoint(shared: &Shared, request: &ProgramRequest) -> Result<Vec<String>, String> {
    let (plan, member) = shared.planned(MemberId(request.member)).ok_or("the container was removed")?;
    let image = profile::container(&plan, &member, &shared.places(member.member), false).image;
    let image = shared.runtime.image_config(&image).await.map_err(|error| error.to_string())?;
    Ok(options::command_line(member.rendered.options.entrypoint.as_deref(), &request.argv, &image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    /// If the future were only dropped, the process would keep running with its locks.
    #[tokio::test]
    async fn a_command_is_disconnected_when_the_session_ends() {
        let dir = tempfile::tempdir().unwrap();
        let shared = fixtures::agent(dir.path());
        let request = ProgramRequest { member: 1, argv: vec!["psql".to_owned()], ..Default::default() };
        let (out, _heard) = mpsc::channel(QUEUE);
        let stop = CancellationToken::new();
        stop.cancel();
        let whole = run(&shared, &request, futures::stream::pending().boxed(), &out, &stop);
        // The fake runtime exits with 3 when the input stream ends.
        assert_eq!(tokio::time::timeout(Duration::from_secs(5), whole).await.unwrap(), Ok(3));
    }
}
