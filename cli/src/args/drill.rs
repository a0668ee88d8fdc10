//! The grammar of `muster drill`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use muster_model::ids::Name;
use muster_model::spec::Span;

/// `drill ...`
#[derive(Debug, Subcommand)]
pub enum DrillCommand {
    /// Run a built-in drill or a drill file, and print its report
    #[command(after_help = "\
Examples:
  muster drill run kill-primary --service pg-main
  muster drill run my-drill.yaml
  muster drill run kill-gateway-host --service web --outside https://shop.example.com/
  muster drill run kill-host --service pg-main \\
    --fault-command 'hcloud server poweroff {host}' --undo-command 'hcloud server poweron {host}'

Without --fault-command the host's own agent isolates it and stops its members. With it the drill waits while your
command cuts the power; {host} becomes the host's name. --undo-command gives the power back after --undo-after, and in any case at the end, also on ctrl-c.")]
    Run(DrillArgs),
    /// Print the report of a run, or a built-in drill as a file to edit; without an argument, list the built-in drills
    #[command(after_help = "\
Examples:
  muster drill show 42 --html drill.html
  muster drill show report.json --junit drill.xml
  muster drill show kill-primary > my-drill.yaml")]
    Show {
        /// The number of a run, a JSON file from `-o json`, or the name of a built-in drill
        #[arg(value_name = "RUN|FILE|NAME")]
        name: Option<String>,
        #[command(flatten)]
        files: ReportFiles,
    },
    /// List the results of past runs, and their trend for each drill and service
    History {
        /// Only the runs of this drill
        name: Option<Name>,
        /// Only the runs on this service
        #[arg(long)]
        service: Option<Name>,
    },
    /// List past drills
    Ls,
}

/// Arguments of `drill run`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// A built-in drill (`muster drill show` lists them) or a drill file; `-` reads standard input
    #[arg(value_name = "NAME|FILE")]
    pub file: String,
    /// The service to test [default: the one that the drill names]
    #[arg(long)]
    pub service: Option<Name>,
    /// Shell command that injects the fault, when the drill waits for one
    #[arg(long, value_name = "CMD")]
    pub fault_command: Option<String>,
    /// Shell command that undoes it
    #[arg(long, value_name = "CMD", requires = "fault_command")]
    pub undo_command: Option<String>,
    /// How long after the fault it is undone; at the end of the drill, if that comes first
    #[arg(long, default_value = "30s", value_name = "SPAN")]
    pub undo_after: Span,
    /// Also request this public URL from this machine, at every address of its name; the RTO threshold applies
    #[arg(long, value_name = "URL")]
    pub outside: Option<String>,
    /// Trust the CAs in this PEM file for that URL, instead of those of this machine
    #[arg(long, value_name = "FILE", requires = "outside")]
    pub outside_ca: Option<PathBuf>,
    #[command(flatten)]
    pub files: ReportFiles,
}

/// The files that a report is also written to.
#[derive(Debug, Clone, Args)]
pub struct ReportFiles {
    /// Also write the report as JUnit XML, for CI
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Also write the report as a self-contained HTML page
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}
