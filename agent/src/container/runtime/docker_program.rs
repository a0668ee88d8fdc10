//! Runs a command in a container and streams its input and output.

use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use futures::StreamExt;
use futures::stream::BoxStream;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::docker_errors::{refused, within};
use super::{EngineError, Input, Output, Program, Size};

/// Timeout of each Docker call.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the command until it exits or the client disconnects. Returns its exit code.
pub async fn exec_interactive(
    client: &Docker,
    container: &str,
    program: &Program,
    mut input: BoxStream<'_, Input>,
    output: mpsc::Sender<Output>,
) -> Result<i64, EngineError> {
    let tty = program.terminal.is_some();
    let options = CreateExecOptions {
        attach_stdin: Some(program.input),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(tty),
        cmd: Some(program.argv.clone()),
        ..CreateExecOptions::default()
    };
    let exec = within(CALL_TIMEOUT, client.create_exec(container, options)).await?.id;
    let start = StartExecOptions { tty, ..StartExecOptions::default() };
    let started = within(CALL_TIMEOUT, client.start_exec(&exec, Some(start))).await?;
    let StartExecResults::Attached { output: mut said, input: mut to } = started else {
        return Err(EngineError::Refused("exec was detached".to_owned()));
    };
    if let Some(size) = program.terminal {
        resize(client, &exec, size).await;
    }
    let listen = async {
        while let Some(part) = said.next().await {
            let part = match part.map_err(refused)? {
                LogOutput::StdErr { message } => Output::Errors(message),
                other => Output::Data(other.into_bytes()),
            };
            if output.send(part).await.is_err() {
                return Ok(true);
            }
        }
        Ok::<_, EngineError>(false)
    };
    // Write errors are ignored: a process may stop reading, and its exit code gives the result.
    let talk = async {
        while let Some(event) = input.next().await {
            match event {
                Input::Data(data) => drop(to.write_all(&data).await),
                Input::End => drop(to.shutdown().await),
                Input::Size(size) => resize(client, &exec, size).await,
            }
        }
    };
    let gone = tokio::select! {
        gone = listen => gone?,
        () = talk => true,
        // `talk` may be blocked by a process that does not read.
        () = output.closed() => true,
    };
    if gone {
        end(client, &exec, |pid| kill_process(pid, Signal::HUP)).await?;
        return Err(EngineError::Refused("the client disconnected".to_owned()));
    }
    code(client, &exec).await
}

/// Polls for the exit code, which Docker records shortly after the last output.
async fn code(client: &Docker, exec: &str) -> Result<i64, EngineError> {
    let begin = Instant::now();
    loop {
        let seen = within(CALL_TIMEOUT, client.inspect_exec(exec)).await?;
        match seen.exit_code {
            Some(code) if seen.running != Some(true) => return Ok(code),
            _ if begin.elapsed() > CALL_TIMEOUT => {
                return Err(EngineError::Refused(
                    "the process closed its output but is still running".to_owned(),
                ));
            }
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Resizes the terminal. A failure affects only the display, so it is only logged.
async fn resize(client: &Docker, exec: &str, size: Size) {
    let options = ResizeExecOptions { height: size.rows, width: size.columns };
    if let Err(error) = within(CALL_TIMEOUT, client.resize_exec(exec, options)).await {
        tracing::debug!(%error, "cannot resize the terminal");
    }
}

/// Kills the process and its children. Docker makes it the leader of a process group.
pub async fn kill(client: &Docker, exec: &str) -> Result<(), EngineError> {
    end(client, exec, |pid| kill_process_group(pid, Signal::KILL)).await
}

/// Signals the process, which Docker would leave running. Waits for its pid, because Docker responds before it has started.
async fn end(
    client: &Docker,
    exec: &str,
    signal: impl Fn(Pid) -> rustix::io::Result<()>,
) -> Result<(), EngineError> {
    let begin = Instant::now();
    while begin.elapsed() < CALL_TIMEOUT {
        let seen = within(CALL_TIMEOUT, client.inspect_exec(exec)).await?;
        let pid = seen.pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        let pid = pid.filter(|pid| !pid.is_init());
        match pid {
            Some(pid) if seen.running == Some(true) => {
                // The process may have just exited.
                let _ = signal(pid);
                return Ok(());
            }
            _ if seen.exit_code.is_some() => return Ok(()),
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
    Err(EngineError::Refused("timed out before the process started; it may still be running".to_owned()))
}
