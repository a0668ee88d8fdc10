//! `muster exec` and `muster run`: run a program in a container, with this terminal or these pipes as its own.

use anyhow::Result;
use muster_model::ids::Slot;
use muster_model::view::{MemberView, ServiceView};
use muster_proto::control::{ExecBegin, ExecInput, ExecOutput, RunTarget, TerminalSize};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::status;
use crate::app::App;
use crate::args::{ExecArgs, ProgramArgs, RunArgs, Target};
use crate::client::{CALL_RETRY, Client, Control};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::terminal::{self, RawTerminal};

/// The capacity of the input queue, in messages.
const QUEUE: usize = 16;
/// The size of a terminal that has no counterpart on this machine.
const DEFAULT_SIZE: TerminalSize = TerminalSize { rows: 24, columns: 80 };

pub async fn run(app: &App, args: ExecArgs) -> Result<Exit> {
    let client = app.client()?;
    let slot = select(app, &client, &args.target).await?.to_string();
    match attach(app, &client, ExecBegin { slot, ..ExecBegin::default() }, args.program).await? {
        code if code == 0 || args.exit_code => Ok(exit_of(code)),
        code => Err(Failure::new(Exit::Error, format!("the command failed with exit code {code}")).into()),
    }
}

pub async fn one_off(app: &App, args: RunArgs) -> Result<Exit> {
    let service = args.target.slot.map_or_else(|| args.target.service.to_string(), |slot| slot.to_string());
    let run = Some(RunTarget { service, no_entrypoint: args.no_entrypoint });
    let program = ProgramArgs { input: true, ..args.program };
    attach(app, &app.client()?, ExecBegin { run, ..ExecBegin::default() }, program).await.map(exit_of)
}

fn exit_of(code: i64) -> Exit {
    if code == 0 { Exit::Ok } else { u8::try_from(code).map_or(Exit::Error, Exit::Program) }
}

/// The slot that a target stands for.
pub async fn select(app: &App, client: &Client, target: &Target) -> Result<Slot> {
    if let Some(slot) = &target.slot {
        return Ok(slot.clone());
    }
    let (view, name) = (client.status(CALL_RETRY).await?, &target.service);
    let service = status::find(&view, name)?;
    let member = preferred(service).ok_or_else(|| {
        let hint = match service.kind.as_str() {
            "app" => format!("`muster run {name} -- CMD` starts a temporary container"),
            _ => format!("see `muster status {name}`"),
        };
        Failure::new(Exit::Error, format!("no member of {name} is running"))
            .code("no-running-member")
            .hint(hint)
    })?;
    if service.members.len() > 1 && app.console.err_is_terminal {
        app.console.note(format!("Using {} on {}.", member.slot, member.host));
    }
    Ok(member.slot.clone())
}

/// The primary, or else the first ready member, or else the first running one.
fn preferred(service: &ServiceView) -> Option<&MemberView> {
    let running = service.members.iter().filter(|one| one.running_since.is_some());
    running.min_by_key(|one| (!matches!(one.role.as_deref(), Some("leader" | "master")), !one.ready))
}

/// Runs a program with this process's streams, and returns its exit code.
async fn attach(app: &App, client: &Client, target: ExecBegin, program: ProgramArgs) -> Result<i64> {
    let interactive = app.console.is_interactive() && !app.console.is_json() && !program.no_tty;
    let size = interactive.then(terminal::size).flatten();
    let input = program.input || program.no_tty || size.is_some();
    // A terminal would echo piped input and hide its end.
    let terminal = size.or_else(|| (program.tty && !input).then_some(DEFAULT_SIZE));
    let begin = ExecBegin { argv: program.argv, terminal, input, ..target };
    let (mut responses, to) = start(client, &begin).await?;
    if begin.run.is_some() {
        // An empty message announces the start. Until then, Ctrl-C must end this process.
        responses.message().await?;
    }
    let _raw = size.map(|_| RawTerminal::take()).transpose()?;
    if input {
        let (console, to) = (app.console.clone(), to.clone());
        tokio::task::spawn_blocking(move || read_input(&console, &to));
    }
    relay_output(app, responses, &to, size.is_some()).await
}

/// Runs a program and shows its standard error; returns its exit code and standard output. Its standard input stays open
/// until this command ends.
pub async fn capture(app: &App, slot: &Slot, argv: Vec<String>) -> Result<(i64, Vec<u8>)> {
    let begin = ExecBegin { slot: slot.to_string(), argv, input: true, ..ExecBegin::default() };
    let client = app.client()?;
    let (responses, _input) = start(&client, &begin).await?;
    let mut output = Vec::new();
    let each = |data: &[u8], errors: &[u8]| {
        output.extend_from_slice(data);
        app.console.raw_note(errors)
    };
    Ok((receive(responses, each).await?, output))
}

/// Passes a program's standard output and standard error to `each`, and returns its exit code.
pub async fn receive(
    mut responses: Streaming<ExecOutput>,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<i64> {
    while let Some(ExecOutput { data, errors, end }) = responses.message().await? {
        each(&data, &errors)?;
        if let Some(end) = end {
            return Ok(end.code);
        }
    }
    Err(Status::unknown("the connection was lost; the command may still be running").into())
}

/// Starts a program. Dropping the sender disconnects it.
pub async fn start(
    client: &Client,
    begin: &ExecBegin,
) -> Result<(Streaming<ExecOutput>, mpsc::Sender<ExecInput>)> {
    let call = async |mut control: Control| {
        let (to, words) = mpsc::channel(QUEUE);
        to.try_send(ExecInput { begin: Some(begin.clone()), ..ExecInput::default() }).ok();
        let words = ReceiverStream::new(words);
        let response = if begin.run.is_some() { control.run(words).await } else { control.exec(words).await };
        match response {
            Ok(responses) => Ok(responses.map(|responses| (responses, to))),
            // Never retry after a lost response: the command could run twice.
            Err(status) if std::error::Error::source(&status).is_some() => {
                Err(Status::unknown("the connection was lost; the command may or may not have run"))
            }
            Err(status) => Err(status),
        }
    };
    Ok(client.call(CALL_RETRY, call).await?)
}

/// Forwards standard input until it ends or the receiver is dropped.
pub fn read_input(console: &Console, to: &mpsc::Sender<ExecInput>) {
    loop {
        let data = console.read().unwrap_or_default();
        let end = data.is_empty();
        if to.blocking_send(ExecInput { data: data.into(), end, ..ExecInput::default() }).is_err() || end {
            return;
        }
    }
}

/// Prints the command's output, forwards terminal resizes, and returns its exit code.
async fn relay_output(
    app: &App,
    mut responses: Streaming<ExecOutput>,
    to: &mpsc::Sender<ExecInput>,
    terminal: bool,
) -> Result<i64> {
    let mut resized = signal(SignalKind::window_change())?;
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    loop {
        let message = tokio::select! {
            message = responses.message() => message?,
            Some(()) = resized.recv(), if terminal => {
                to.send(ExecInput { terminal: terminal::size(), ..ExecInput::default() }).await.ok();
                continue;
            }
        };
        let Some(ExecOutput { data, errors: wrong, end }) = message else {
            return Err(Status::unknown("the connection was lost; the command may still be running").into());
        };
        if app.console.is_json() {
            output.extend_from_slice(&data);
            errors.extend_from_slice(&wrong);
        } else {
            app.console.raw(&data)?;
            app.console.raw_note(&wrong)?;
        }
        if let Some(end) = end {
            if app.console.is_json() {
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                app.console
                    .json(&json!({ "code": end.code, "output": text(&output), "errors": text(&errors) }))?;
            }
            return Ok(end.code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn the_primary_is_preferred_to_a_ready_member_and_that_to_a_running_one() {
        let mut service = sample::service("db", "postgres", 3, muster_model::view::HealthWord::Healthy, 1);
        let index = |service: &ServiceView| preferred(service).map(|one| one.slot.index);
        for (member, (role, ready)) in
            service.members.iter_mut().zip([("replica", false), ("replica", true), ("leader", true)])
        {
            (member.role, member.ready) = (Some(role.to_owned()), ready);
            member.running_since = Some(muster_model::time::Timestamp(1));
        }
        for expected in [3, 2, 1] {
            assert_eq!(index(&service), Some(expected));
            service.members[expected as usize - 1].running_since = None;
        }
        assert_eq!(index(&service), None);
    }
}
