//! `muster drill`: injects a fault, through the operator's command if necessary, and reports its effect.

mod export;
pub mod history;
mod outside;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::ids::{Name, OperationId};
use muster_model::reason::Signal;
use muster_model::time::Timestamp;
use muster_model::view::{OperationState, OperationView};
use muster_proto::control::start_operation_request::Parameter;
use tokio::time::Instant;

use self::export::Export;
use self::outside::Probe;
use super::op;
use crate::age::age;
use crate::app::App;
use crate::args::{DrillArgs, DrillCommand, ReportFiles};
use crate::ask::Risk;
use crate::client::Client;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::interrupt::until_interrupted;
use crate::output::{Table, Tone};
use crate::pages::{self, drill::DrillReport};
use crate::{drills, shell, wait};

const NO_DRILLS: &str = "No drills yet. Run one with `muster drill run kill-primary --service SERVICE`.";

pub async fn run(app: &App, command: DrillCommand) -> Result<Exit> {
    match command {
        DrillCommand::Run(args) => run_file(app, args).await,
        DrillCommand::Show { name, files } => show(app, name.as_deref(), &files).await,
        DrillCommand::History { name, service } => history::list(app, name.as_ref(), service.as_ref()).await,
        DrillCommand::Ls => list(app).await,
    }
}

async fn run_file(app: &App, args: DrillArgs) -> Result<Exit> {
    let file = drills::read(&args.file, app.console.err_paint)?;
    let (yaml, service) = with_target(&file.filled, args.service.as_ref())
        .with_context(|| format!("{}: no top-level `service:`; add it, or pass --service", file.name))?;
    // A fault command implies that the fault is injected from outside the platform.
    let yaml = if args.fault_command.is_some() { replace(&yaml, "by", "outside") } else { yaml };
    let question = format!("Run this drill on {service}? It injects a real fault.");
    app.confirm(Risk::Disruptive, &question)?;
    let export = Export::open(&args.files, Some(Path::new(&args.file)))?;
    let name = value_of(&yaml, "name").unwrap_or(&file.name).to_owned();
    let mut report = None;
    let ended = execute(app, args, yaml, &service, &mut report).await;
    if export.is_empty() {
        return ended;
    }
    // CI gets its files whatever happened, and they agree with the exit code.
    let mut report = report.unwrap_or_else(|| DrillReport::of(&name, &service));
    if let Some(error) = ended.as_ref().err().filter(|error| !crate::exit::is_closed_pipe(error)) {
        report.failure = Some(crate::exit::describe(error));
    }
    let earlier = match export.has_page() && report.run.is_some() {
        true => history::stored_or_warn(app).await,
        false => Vec::new(),
    };
    let Err(unwritten) = export.write(&report, &earlier) else { return ended };
    if matches!(ended, Ok(Exit::Ok)) {
        return Err(unwritten);
    }
    app.console.note(format!("warning: {}", crate::exit::describe(&unwritten)));
    ended
}

/// Runs the drill and prints its report, which is also left in `kept` if the drill failed.
async fn execute(
    app: &App,
    args: DrillArgs,
    yaml: String,
    service: &str,
    kept: &mut Option<DrillReport>,
) -> Result<Exit> {
    let client = app.client()?;
    let mut probe = match &args.outside {
        Some(url) => Some(Box::pin(Probe::open(url, args.outside_ca.as_deref())).await?),
        None => None,
    };
    let id = start(&client, &app.console, service, yaml).await?;
    let mut commands = FaultCommands::new(&app.console, args);
    let drill = Box::pin(async {
        let ended = until_interrupted(watch(&client, &app.console, id, &mut commands)).await;
        (ended, commands.undo().await)
    });
    let (ended, undone) = match &mut probe {
        Some(probe) => probe.during(drill).await,
        None => drill.await,
    };
    let ended = match ended {
        Some(Ok(mut view)) => {
            if let (Some(mut probe), Some(result)) = (probe, &mut view.result) {
                // A failed undo command is reported at once.
                if undone.is_ok() {
                    until_interrupted(probe.settle()).await;
                }
                probe.amend(result);
            }
            *kept = history::Run::of(&view).map(|run| run.report);
            report(app, &view)
        }
        Some(Err(error)) => Err(cancelled(&client, id, error).await),
        None => {
            let interrupted = Failure::new(Exit::Error, "interrupted");
            Err(cancelled(&client, id, interrupted.into()).await)
        }
    };
    // A failed undo takes precedence, because the host may still be down.
    undone.and(ended)
}

/// Starts a drill, after building its writer if the hosts lack it.
pub async fn start(client: &Client, console: &Console, service: &str, yaml: String) -> Result<OperationId> {
    crate::images::build::drill_writer(client, console).await?;
    op::start(client, op::request("drill", service, String::new(), Some(Parameter::DrillYaml(yaml)))).await
}

/// Cancels a drill after a local error. It would otherwise keep waiting for this command.
async fn cancelled(client: &Client, id: OperationId, error: anyhow::Error) -> anyhow::Error {
    match op::steer(client, id, "cancel").await {
        Ok(()) => error.context(format!("drill {id} was cancelled")),
        Err(_) => {
            error.context(format!("drill {id} may still be running; cancel it with `muster op cancel {id}`"))
        }
    }
}

/// The drill's YAML with `service` applied, and the name of the target service.
fn with_target(yaml: &str, service: Option<&Name>) -> Option<(String, String)> {
    if let Some(service) = service {
        return Some((replace(yaml, "service", service.as_str()), service.to_string()));
    }
    value_of(yaml, "service").map(|service| (yaml.to_owned(), service.to_owned()))
}

/// The value of a key at the top level of the YAML.
fn value_of<'a>(yaml: &'a str, key: &str) -> Option<&'a str> {
    let rest = yaml.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?;
    let value = rest.split(" #").next().unwrap_or_default().trim().trim_matches(['"', '\'']);
    (!value.is_empty()).then_some(value)
}

/// Sets or adds a top-level key in the YAML.
pub fn replace(yaml: &str, key: &str, value: &str) -> String {
    let head = format!("{key}:");
    let mut lines: Vec<String> = yaml.lines().map(str::to_owned).collect();
    let line = format!("{head} {value}");
    match lines.iter().position(|line| line.starts_with(&head)) {
        Some(at) => lines[at] = line,
        None => lines.push(line),
    }
    lines.join("\n") + "\n"
}

async fn watch(
    client: &Client,
    console: &Console,
    id: OperationId,
    commands: &mut FaultCommands,
) -> Result<OperationView> {
    wait::operation(client, console, id, async |view| {
        if commands.fault_is_due(view) {
            commands.fault(view).await?;
            op::steer(client, id, "fault-done").await?;
        }
        commands.undo_if_due().await
    })
    .await
}

/// The operator's commands that cut a host's power and restore it.
struct FaultCommands {
    console: Console,
    fault_command: Option<String>,
    undo_command: Option<String>,
    dark_for: Duration,
    /// The host and when its fault began.
    done: Option<(String, Instant)>,
    undone: bool,
}

impl FaultCommands {
    fn new(console: &Console, args: DrillArgs) -> Self {
        Self {
            console: console.clone(),
            fault_command: args.fault_command,
            undo_command: args.undo_command,
            dark_for: Duration::from_millis(args.undo_after.0.0),
            done: None,
            undone: false,
        }
    }

    fn fault_is_due(&self, view: &OperationView) -> bool {
        self.fault_command.is_some() && self.done.is_none() && waiting_host(view).is_some()
    }

    async fn fault(&mut self, view: &OperationView) -> Result<()> {
        let (Some(command), Some(host)) = (&self.fault_command, waiting_host(view)) else { return Ok(()) };
        // Recorded first, so that a command that fails halfway is undone too.
        self.done = Some((host.clone(), Instant::now()));
        shell::run(&self.console, &command.replace("{host}", &host)).await
    }

    async fn undo_if_due(&mut self) -> Result<()> {
        match &self.done {
            Some((_, at)) if at.elapsed() >= self.dark_for => self.undo().await,
            _ => Ok(()),
        }
    }

    /// Undoes the fault, unless it was never injected or is already undone.
    async fn undo(&mut self) -> Result<()> {
        match (&self.undo_command, &self.done) {
            (Some(command), Some((host, _))) if !self.undone => {
                shell::run_uninterruptible(&self.console, &command.replace("{host}", host))
                    .await
                    .context("the undo command failed, so the fault MAY STILL BE ACTIVE")?;
                self.undone = true;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// The host whose power is to be cut, if the drill waits for it.
fn waiting_host(view: &OperationView) -> Option<String> {
    if view.state != OperationState::Running || !view.has(Signal::AwaitsFault) {
        return None;
    }
    // Only a name may reach the shell.
    Name::new(view.data.get("host")?.as_str()).ok().map(String::from)
}

fn report(app: &App, view: &OperationView) -> Result<Exit> {
    let result = history::json_of(view);
    let mut parsed = history::Run::of(view).map(|run| run.report);
    if let Some(report) = parsed.as_mut().filter(|_| app.console.verbose || !app.console.err_is_terminal) {
        report.omit(&view.log);
    }
    let shown = match (&result, &parsed) {
        (Some(result), _) if app.console.is_json() => app.console.json(result),
        (None, _) if app.console.is_json() => app.console.json(view),
        (_, Some(report)) => app.console.say(pages::drill::text(report, app.console.paint)),
        _ => Ok(()),
    };
    // A closed pipe must not turn a failed drill into exit code 0.
    match verdict(view, parsed.as_ref())? {
        Exit::Ok => shown.map(|()| Exit::Ok),
        missed => Ok(missed),
    }
}

/// The exit code of a drill that ended.
fn verdict(view: &OperationView, report: Option<&DrillReport>) -> Result<Exit> {
    let why = report.and_then(|report| report.failure.as_deref()).unwrap_or(&view.step);
    if view.has(Signal::DrillRefused) {
        return Err(Failure::new(Exit::Refused, why).code("drill-refused")
            .hint(
                "a drill needs a healthy platform (`muster status`); for all preconditions see docs/guides/drills.md",
            )
            .into());
    }
    match (view.state, report) {
        (OperationState::Cancelled | OperationState::NeedsOperator, _) => {
            wait::require_success(view).map(|()| Exit::Ok)
        }
        (_, Some(report)) if report.failure.is_none() && !report.passed => Ok(Exit::Missed),
        (OperationState::Done, _) => Ok(Exit::Ok),
        _ => Err(Failure::new(Exit::Error, format!("the drill failed: {why}"))
            .code(wait::operation_code(view))
            .into()),
    }
}

async fn show(app: &App, name: Option<&str>, files: &ReportFiles) -> Result<Exit> {
    if let Some(source) = name.and_then(history::Source::parse) {
        return history::show(app, source, files).await;
    }
    if files.junit.is_some() || files.html.is_some() {
        let message = "--junit and --html need the number of a run, or a JSON file with a report";
        return Err(Failure::new(Exit::Usage, message).hint("`muster drill history` lists the runs").into());
    }
    let console = &app.console;
    match name.map(drills::named).transpose()? {
        Some(drill) if console.is_json() => console.json(drill)?,
        Some(drill) => console.say(drill.yaml)?,
        None if console.is_json() => console.json(&drills::ALL)?,
        None => {
            let mut table = Table::new(&["NAME", "DESCRIPTION"]);
            for drill in drills::ALL {
                table.row(Tone::Plain, [drill.name, drill.summary]);
            }
            console.say(table.render(console.paint))?;
        }
    }
    Ok(Exit::Ok)
}

async fn list(app: &App) -> Result<Exit> {
    let client = app.client()?;
    let mut drills = op::fetch(&client, true).await?;
    drills.retain(|one| one.kind == "drill");
    if app.console.is_json() {
        app.console.json(&drills)?;
        return Ok(Exit::Ok);
    }
    if drills.is_empty() {
        app.console.say(NO_DRILLS)?;
        return Ok(Exit::Ok);
    }
    let now = Timestamp(client.now_ms());
    let mut table = Table::new(&["ID", "SERVICE", "STATE", "STARTED", "RESULT"]);
    for one in &drills {
        let result = history::Run::of(one).map_or_else(|| one.step.clone(), |run| run.report.summary());
        let state = pages::operation_word(one.state).to_owned();
        let started = format!("{} ago", age(now, one.started));
        table.row(Tone::Plain, [one.id.to_string(), one.service.to_string(), state, started, result]);
    }
    app.console.say(table.render(app.console.paint))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit;
    use crate::pages::sample;
    use serde_json::json;

    #[test]
    fn the_service_option_replaces_the_files_line() {
        let yaml = "drill: 1\nname: x\nservice: pg-main # the database\nfault: kill-host\n";
        assert_eq!(with_target(yaml, None).unwrap(), (yaml.to_owned(), "pg-main".to_owned()));
        let (aimed, service) = with_target(yaml, Some(&sample::name("other"))).unwrap();
        assert_eq!(aimed, "drill: 1\nname: x\nservice: other\nfault: kill-host\n");
        assert_eq!(service, "other");
        assert!(with_target("drill: 1\n", None).is_none());
        assert_eq!(with_target("drill: 1\n", Some(&sample::name("a"))).unwrap().0, "drill: 1\nservice: a\n");
    }

    #[test]
    fn only_a_signal_starts_the_fault_and_only_a_name_reaches_the_shell() {
        let at = |signals: &[Signal], host: &str| OperationView {
            step: "cut the power of host h9 now".to_owned(),
            state: OperationState::Running,
            signals: signals.to_vec(),
            data: [("host".to_owned(), host.to_owned())].into(),
            ..sample::operation()
        };
        assert_eq!(waiting_host(&at(&[Signal::AwaitsFault], "h-1")), Some("h-1".to_owned()));
        assert_eq!(waiting_host(&at(&[Signal::AwaitsFault], "$(reboot)")), None);
        assert_eq!(waiting_host(&at(&[], "h2")), None);
    }

    #[test]
    fn each_end_of_a_drill_has_its_code() {
        let ended = |state, step: &str| OperationView { state, step: step.to_owned(), ..sample::operation() };
        let report = |json| serde_json::from_value::<DrillReport>(json).unwrap();
        let code = |view: &OperationView, report: Option<&DrillReport>| {
            verdict(view, report).unwrap_or_else(|error| exit::of(&error))
        };
        let (done, failed) = (ended(OperationState::Done, "passed"), ended(OperationState::Failed, "x"));
        assert_eq!(code(&done, Some(&report(json!({"passed": true})))), Exit::Ok);
        assert_eq!(code(&failed, Some(&report(json!({"passed": false, "missed": ["rto"]})))), Exit::Missed);
        let refused = OperationView { signals: vec![Signal::DrillRefused], ..failed.clone() };
        assert_eq!(code(&refused, Some(&report(json!({"failure": "h3 is down"})))), Exit::Refused);
        assert_eq!(code(&refused, None), Exit::Refused);
        assert_eq!(code(&ended(OperationState::Failed, "refused: only a wording"), None), Exit::Error);
        assert_eq!(code(&failed, Some(&report(json!({"failure": "gave up"})))), Exit::Error);
        assert_eq!(code(&ended(OperationState::Cancelled, "x"), None), Exit::Paused);
    }
}
