//! The `systemctl` of an emulated host: the commands that installers use, on top of the supervisor. Others are refused.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, ValueEnum};

use crate::command::poll;
use crate::control::{INSIDE_SOCKET, UnitState, UnitStatus, Verb, send_request};
use crate::unit::plain_name;
use crate::unit_files;

const CONTROL: Duration = Duration::from_secs(30);
const JOB: Duration = Duration::from_secs(700);
const INACTIVE: u8 = 3;
/// Exists while the host shuts down.
pub const STOPPING: &str = "/run/testbed-stopping";

#[derive(Parser)]
#[command(name = "systemctl", version)]
#[allow(clippy::struct_excessive_bools, reason = "command-line flags")]
struct Arguments {
    action: Action,
    units: Vec<String>,
    #[arg(long)]
    now: bool,
    #[arg(long, short)]
    quiet: bool,
    #[arg(long, short, value_delimiter = ',')]
    property: Vec<String>,
    #[arg(long)]
    value: bool,
    #[arg(long)]
    no_block: bool,
    #[arg(long)]
    no_pager: bool,
    /// For `kill`, whose default of SIGTERM is not emulated.
    #[arg(long, value_parser = ["SIGKILL"], required_if_eq("action", "kill"))]
    signal: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Action {
    DaemonReload,
    Enable,
    Disable,
    Start,
    Stop,
    Kill,
    Restart,
    TryRestart,
    ResetFailed,
    IsActive,
    IsEnabled,
    IsSystemRunning,
    Show,
    Status,
}

/// Runs with this process's arguments.
pub fn systemctl() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let units: Vec<String> = arguments.units.iter().map(|unit| plain_name(unit)).collect();
    let say = |text: &str| {
        if !arguments.quiet {
            println!("{text}");
        }
    };
    let mut any = false;
    match arguments.action {
        Action::IsSystemRunning => say("running"),
        Action::Show => show(&arguments, &units)?,
        Action::IsActive | Action::Status => {
            for name in &units {
                let status = status_of(name)?;
                let state = active_state(status.as_ref());
                any |= state == "active";
                match status.filter(|_| arguments.action == Action::Status) {
                    Some(status) => say(&format!("{name}.service: {state} {}", status.detail)),
                    None => say(state),
                }
            }
            return Ok(if any { ExitCode::SUCCESS } else { ExitCode::from(INACTIVE) });
        }
        Action::IsEnabled => {
            for name in &units {
                any |= unit_files::is_enabled(name);
                say(file_state(name));
            }
            return Ok(if any { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        _ => change(&arguments, &units)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn change(arguments: &Arguments, units: &[String]) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "Access denied");
    let action = arguments.action;
    ensure!(
        !units.is_empty() || matches!(action, Action::DaemonReload | Action::ResetFailed),
        "Too few arguments."
    );
    let verb = match action {
        Action::DaemonReload => return request(Verb::Reload, "").map(drop),
        // No unit stays in a failed state here.
        Action::ResetFailed => return Ok(()),
        Action::Enable | Action::Disable => {
            let enable = action == Action::Enable;
            for name in units {
                unit_files::set_enabled(name, enable)?;
                for other in
                    unit_files::read(name)?.also.iter().filter(|other| unit_files::file_of(other).exists())
                {
                    unit_files::set_enabled(other, enable)?;
                }
            }
            request(Verb::Reload, "")?;
            match (arguments.now, enable) {
                (false, _) => return Ok(()),
                (true, true) => Verb::Start,
                (true, false) => Verb::Stop,
            }
        }
        Action::Kill => return units.iter().try_for_each(|name| request(Verb::Kill, name).map(drop)),
        Action::Start => Verb::Start,
        Action::Stop => Verb::Stop,
        _ => Verb::Restart,
    };
    for name in units {
        let before = status_of(name)?.with_context(|| format!("Unit {name}.service not found."))?;
        if action == Action::TryRestart && before.state == UnitState::Off {
            continue;
        }
        if verb != Verb::Stop {
            request(Verb::StartWanted, name)?;
        }
        request(verb, name)?;
        if !arguments.no_block {
            wait_for_job(name, verb)?;
        }
    }
    Ok(())
}

/// As with systemd, an unmet condition is no failure.
fn wait_for_job(name: &str, verb: Verb) -> Result<()> {
    let pending = |state| matches!(state, UnitState::Queued | UnitState::Starting | UnitState::Stopping);
    let done = poll(JOB, || status_of(name).ok().flatten().filter(|status| !pending(status.state)));
    match done {
        None => bail!("Job for {name}.service timed out."),
        Some(status) if verb != Verb::Stop && status.state == UnitState::Resting => {
            bail!("Job for {name}.service failed: {}", status.detail)
        }
        Some(_) => Ok(()),
    }
}

fn show(arguments: &Arguments, units: &[String]) -> Result<()> {
    let print = |known: &[(&str, String)]| {
        if let Some(name) = arguments.property.iter().find(|name| !known.iter().any(|(key, _)| key == name)) {
            bail!("the testbed does not emulate the property {name}");
        }
        let wanted =
            |key: &str| arguments.property.is_empty() || arguments.property.iter().any(|name| name == key);
        for (key, value) in known.iter().filter(|(key, _)| wanted(key)) {
            if arguments.value { println!("{value}") } else { println!("{key}={value}") }
        }
        Ok(())
    };
    if units.is_empty() {
        let state = if Path::new(STOPPING).exists() { "stopping" } else { "running" };
        return print(&[("SystemState", state.to_owned())]);
    }
    for name in units {
        let status = status_of(name)?;
        let status = status.as_ref();
        let sub_state = match status.map_or(UnitState::Off, |status| status.state) {
            UnitState::Off | UnitState::Queued => "dead",
            UnitState::Starting => "start",
            UnitState::Up => "running",
            UnitState::Stopping => "stop-sigterm",
            UnitState::Resting => "auto-restart",
        };
        print(&[
            ("Id", format!("{name}.service")),
            ("LoadState", status.map_or("not-found", |_| "loaded").to_owned()),
            ("ActiveState", active_state(status).to_owned()),
            ("SubState", sub_state.to_owned()),
            ("UnitFileState", file_state(name).to_owned()),
            ("MainPID", status.and_then(|status| status.pid).unwrap_or(0).to_string()),
        ])?;
    }
    Ok(())
}

fn active_state(status: Option<&UnitStatus>) -> &'static str {
    match status.map_or(UnitState::Off, |status| status.state) {
        UnitState::Off | UnitState::Queued => "inactive",
        UnitState::Starting | UnitState::Resting => "activating",
        UnitState::Up => "active",
        UnitState::Stopping => "deactivating",
    }
}

fn file_state(name: &str) -> &'static str {
    match (unit_files::file_of(name).exists(), unit_files::is_enabled(name)) {
        (false, _) => "not-found",
        (true, true) => "enabled",
        (true, false) => "disabled",
    }
}

fn status_of(name: &str) -> Result<Option<UnitStatus>> {
    Ok(request(Verb::Status, "")?.into_iter().find(|status| status.name == name))
}

fn request(verb: Verb, unit: &str) -> Result<Vec<UnitStatus>> {
    send_request(Path::new(INSIDE_SOCKET), verb, unit, CONTROL)
}
