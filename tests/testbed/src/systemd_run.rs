//! The `systemd-run` of an emulated host: a transient service as a detached process. The supervisor does not list it.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;

#[derive(Parser)]
#[command(name = "systemd-run", version)]
struct Arguments {
    #[arg(long)]
    unit: Option<String>,
    #[arg(long)]
    collect: bool,
    #[arg(long, short)]
    quiet: bool,
    #[arg(long, short)]
    property: Vec<String>,
    #[arg(required = true, last = true)]
    command: Vec<String>,
}

/// Runs with this process's arguments.
pub fn systemd_run() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    ensure!(rustix::process::geteuid().is_root(), "Access denied");
    // The supervisor stops a unit by its process group, so a group of its own outlives the caller. Pid 1 reaps it.
    let mut command = service(&arguments.property, &arguments.command)?;
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().context("starting the service")?;
    Ok(ExitCode::SUCCESS)
}

fn service(properties: &[String], words: &[String]) -> Result<Command> {
    // For `timeout`, 0 is no limit.
    let (mut seconds, mut stop_post) = (0_u64, "");
    for property in properties {
        match property.split_once('=') {
            Some(("RuntimeMaxSec", value)) => seconds = value.parse().context("RuntimeMaxSec")?,
            Some(("ExecStopPost", value)) => stop_post = value.trim_start_matches('-'),
            Some(("OOMScoreAdjust", _)) => {}
            _ => bail!("the testbed does not emulate the property {property}"),
        }
    }
    let script = format!("timeout {seconds} \"$@\"\n{stop_post}");
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &script, "sh"]).args(words).current_dir("/");
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stop_command_runs_after_a_failure_and_other_properties_are_refused() {
        let properties = ["RuntimeMaxSec=60", "ExecStopPost=/bin/echo undone"].map(str::to_owned);
        let words = ["/bin/sh", "-c", "echo fault; exit 1"].map(str::to_owned);
        assert_eq!(service(&properties, &words).unwrap().output().unwrap().stdout, b"fault\nundone\n");
        assert!(service(&["Restart=always".to_owned()], &words).is_err());
    }
}
