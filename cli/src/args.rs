//! The command line's grammar. Decides nothing.

mod audit;
mod ca;
mod drill;
mod host;
mod image;
mod net;
mod platform;
mod service;

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Parser, Subcommand, ValueEnum};
use muster_model::ids::{LogIndex, Name, OperationId, Slot};
use muster_model::spec::Span;

use crate::console::Format;

pub use audit::{AuditArgs, AuditCommand, ExposureArgs};
pub use ca::CaCommand;
pub use drill::{DrillArgs, DrillCommand};
pub use host::{HostCommand, MaintenanceArgs, RebootArgs};
pub use image::{BuildArgs, ImageCommand, PushArgs, RegistryCommand};
pub use net::NetCommand;
pub use platform::{AddArgs, CreateArgs, PlatformCommand, SetupArgs, SshArgs, UpgradeArgs};
pub use service::{DataArgs, ServiceCommand};

/// The version and the commit of this binary.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MUSTER_COMMIT"), ")");

/// Shown by `muster` and `muster --help`.
const HELP: &str = "\
Keeps data services alive across ordinary servers.

Usage: muster [OPTIONS] COMMAND

Describe and change
  platform     Create a platform from empty servers, over SSH
  init         Print a commented spec to start from
  plan         Show what a spec would change; changes nothing
  apply        Make a spec the desired state, and wait until it is reached

Look
  status       The platform, or one service, at a glance
  ps           Members and where they run
  logs         Output of a member
  exec         Run a program inside a member
  events       What happened
  op           Operations: list, watch, continue, cancel
  conn         Connection strings of a service
  metrics      Where Prometheus reads the metrics of members
  ca           The certificate by which clients recognise services; a new CA
  explain      Why a service or a host is as it is
  whatif       What the loss of hosts would do now
  audit        Who did what; which ports are open from outside

Operate
  service      Switchover, restart, replace, scale, update, roll back, remove
  secret       Passwords: list them, give a service new ones
  drill        Break something on purpose and measure what clients noticed
  host         Hosts: add, list, show, cordon, drain, maintenance, reboot, revoke, remove
  net          The mesh: who reaches whom, how fast, what is wrong
  image        Bring images to hosts without a registry; list them
  registry     Log in to private image registries
  coordinator  Coordinators: list, remove
  snapshot     The control plane's state as a file
  upgrade      Upgrade Muster itself: list the steps, or carry them out over SSH
  operator     Who may do what: list, add, revoke
  token        Let a host or coordinator join

This program
  context      Which platform, as whom
  schema       JSON schema of the spec file, for editors
  completion   Completion for your shell
  version      Version of this program

Options
      --context NAME|FILE   Platform to talk to [env: MUSTER_CONTEXT]
  -o, --output FORMAT       table or json
  -y, --yes                 Do not ask
      --no-color            No colours (so does NO_COLOR=1)
  -h, --help                This text; after a command, its own
  -V, --version             Version

Examples
  muster platform create shop root@A root@B root@C   installs Muster on three servers
  muster init --profile ha > platform.yaml     a PostgreSQL cluster and an application
  muster plan platform.yaml                    what would change, and what could then be lost
  muster apply platform.yaml                   shows the plan, asks, waits until all is healthy
  muster status pg-main                        members, roles, lag, endpoints, promises
  muster service switchover pg-main --to 2     another member leads
  muster drill run kill-primary                what a failover costs clients

Exit codes
  0 done   1 error   2 plan has changes   3 refused for safety   4 paused, failed or rolled back
  5 drill missed a threshold   6 no coordinator answers   64 wrong command line
";

/// The operator's command line.
#[derive(Debug, Parser)]
#[command(about = "Keeps data services alive across ordinary servers")]
#[command(name = "muster", version = VERSION, override_help = HELP, arg_required_else_help = true, disable_help_subcommand = true)]
pub struct Cli {
    /// Options of every command.
    #[command(flatten)]
    pub globals: Globals,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of every command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct Globals {
    /// Platform to talk to: name of a stored context, or a context file
    #[arg(long, global = true, env = "MUSTER_CONTEXT", hide_env_values = true, value_name = "NAME|FILE")]
    pub context: Option<String>,
    /// What the result is printed as
    #[arg(short, long, global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    pub output: Format,
    /// Do not ask
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// No colours
    #[arg(long, global = true)]
    pub no_color: bool,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a platform from empty servers, over SSH
    #[command(subcommand)]
    Platform(PlatformCommand),
    /// Print a commented spec to start from
    Init(InitArgs),
    /// Show what a spec would change; changes nothing
    ///
    /// Exit code 0: nothing would change. 2: something would. 3: it would be refused. 1: the spec is wrong.
    Plan {
        /// Spec file; `-` reads standard input. ${VARIABLES} are filled in from the environment, $${THESE} are left to others.
        file: String,
    },
    /// Make a spec the desired state, and wait until it is reached
    Apply(ApplyArgs),
    /// The platform, or one service, at a glance
    Status {
        /// Only this service, in detail
        service: Option<Name>,
        /// Redraw every second
        #[arg(short, long)]
        watch: bool,
    },
    /// Members and where they run
    Ps {
        /// Only of this service and its child services
        service: Option<Name>,
    },
    /// Output of a member
    Logs {
        /// For example pg-main/1; `muster ps` lists them
        #[arg(value_name = "SERVICE/SLOT")]
        slot: Slot,
        #[command(flatten)]
        tail: TailArgs,
    },
    /// Run a program inside a member
    #[command(after_help = "\
Examples:
  muster exec pg-main/1 -- psql -U postgres -h /run/postgresql
  muster exec pg-main/1 -- pg_dump -U postgres -h /run/postgresql shop >shop.sql
  muster exec -i shop/1 -- mariadb <fix.sql

At a terminal the program gets it, Ctrl-C included; in a script it gets input only with -i. A program that fails makes
this command fail. What was run is in the audit log: keep secrets out of arguments.")]
    Exec {
        /// For example pg-main/1; `muster ps` lists them
        #[arg(value_name = "SERVICE/SLOT")]
        slot: Slot,
        /// Pass standard input on, also where it is no terminal
        #[arg(short, long)]
        input: bool,
        /// The program and its arguments
        #[arg(last = true, required = true, value_name = "CMD")]
        argv: Vec<String>,
    },
    /// What happened
    Events(TailArgs),
    /// Operations: everything that takes longer than one step
    #[command(subcommand)]
    Op(OpCommand),
    /// Connection strings of a service
    Conn {
        /// The service
        service: Name,
        /// Connect as this user of the service
        #[arg(long)]
        user: Option<String>,
        /// Where the client keeps the platform's CA certificate (see `muster ca`) [default: beside the context]
        #[arg(long, value_name = "FILE")]
        ca: Option<String>,
    },
    /// Where Prometheus reads the metrics of members; with `-o json` a file for its `file_sd_configs`
    Metrics {
        /// Only of this service
        service: Option<Name>,
    },
    /// The certificate by which clients recognise services; `ca show`, `ca rotate`: the CA and a new one
    Ca {
        /// What of it; without one the certificate is printed
        #[command(subcommand)]
        command: Option<CaCommand>,
    },
    /// Passwords: list them, never their values; give a service new ones
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Why a service or a host is as it is: placement, gates, last events
    Explain {
        /// A service, one slot of it, or a host
        #[arg(value_name = "SERVICE[/SLOT]|HOST")]
        about: Target,
    },
    /// What a loss would do now: writes, reads, copies left
    #[command(subcommand)]
    Whatif(WhatIfCommand),
    /// Who did what; `audit exposure`: which ports are open
    Audit(AuditArgs),
    /// Switchover, restart, replace, scale, update, roll back, remove
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Break something on purpose and measure what clients noticed
    #[command(subcommand)]
    Drill(DrillCommand),
    /// Hosts: add, list, show, cordon, drain, maintenance, reboot, revoke, remove
    #[command(subcommand)]
    Host(HostCommand),
    /// The mesh: who reaches whom, how fast, what is wrong
    #[command(subcommand)]
    Net(NetCommand),
    /// Bring images to hosts without a registry; list them
    #[command(subcommand)]
    Image(ImageCommand),
    /// Log in to private image registries
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// The control plane's state as a file
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Coordinators: list, remove
    #[command(subcommand)]
    Coordinator(CoordinatorCommand),
    /// List the steps of an upgrade of Muster itself, or carry them out with --ssh
    Upgrade(UpgradeArgs),
    /// Who may do what: list, add, revoke
    #[command(subcommand)]
    Operator(OperatorCommand),
    /// Let a host or coordinator join: prints the command to run there
    Token {
        /// What may join
        role: TokenRole,
        /// How long the token can be used, once
        #[arg(long, default_value = "15m", value_name = "SPAN")]
        life: Span,
    },
    /// Which platform, as whom
    #[command(subcommand)]
    Context(ContextCommand),
    /// JSON schema of the spec file, for editors
    ///
    /// muster schema > spec.schema.json, then begin the spec with: # yaml-language-server: $schema=spec.schema.json
    Schema,
    /// Completion for your shell
    ///
    /// bash: source <(muster completion bash)     fish: muster completion fish | source
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Version of this program
    Version,
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man {
        /// The directory; created if it is missing
        directory: PathBuf,
    },
}

/// Arguments of `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// How much to begin with
    #[arg(long, value_enum)]
    pub profile: Profile,
    /// Name of the platform [default: the context's]
    #[arg(long)]
    pub platform: Option<Name>,
}

/// How much a first spec holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// One application
    Minimal,
    /// One PostgreSQL server and an application
    Standard,
    /// A PostgreSQL cluster that survives the loss of a host, and an application
    Ha,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  muster apply platform.yaml                    shows the plan, asks, waits until all is healthy
  muster apply platform.yaml --at 1234          only if nothing changed since the plan that said 1234
  muster apply - --yes --detach < platform.yaml

Without a terminal, --at INDEX or --yes is needed.")]
pub struct ApplyArgs {
    /// Spec file; `-` reads standard input. ${VARIABLES} are filled in from the environment, $${THESE} are left to others.
    pub file: String,
    /// Refuse if the spec was changed after this index, which `muster plan` printed
    #[arg(long, value_name = "INDEX", value_parser = index)]
    pub at: Option<LogIndex>,
    /// Do not build Muster's own images where no host has them
    #[arg(long)]
    pub no_build: bool,
    /// Do not wait until it is reached
    #[arg(long)]
    pub detach: bool,
    /// Longest wait
    #[arg(long, default_value = "10m", value_name = "SPAN")]
    pub timeout: Span,
}

/// How much of a history is shown.
#[derive(Debug, Clone, Args)]
pub struct TailArgs {
    /// Newest lines only; 0 = all that are kept, of a member's output at most 10,000
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub tail: u32,
    /// Go on with what comes
    #[arg(short, long)]
    pub follow: bool,
}

/// `op ...`
#[derive(Debug, Subcommand)]
pub enum OpCommand {
    /// Operations that have not ended
    Ls {
        /// Ended ones too
        #[arg(long)]
        all: bool,
    },
    /// Follow one to its end
    Watch {
        /// Its number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
    /// Go on after what it waited for was mended
    ///
    /// Some wait for your word instead, for example that a host is off for good: then that is asked first.
    Continue {
        /// Its number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
    /// End it where it stands
    Cancel {
        /// Its number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
}

/// Verbs of `secret`.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Names, versions and ages; what changing each would do
    Ls {
        /// Only of this service
        service: Option<Name>,
    },
    /// Give a service new passwords while it serves
    #[command(after_help = "\
Examples:
  muster secret rotate pg-main            every password of the service that can be changed without an interruption
  muster secret rotate pg-main/app        that of the user `app`; `muster conn pg-main --user app` prints the new one
  muster secret rotate files/root         interrupts: says for how long, and asks")]
    Rotate {
        /// The service, or one of its users, or one of the passwords that `secret ls` lists
        #[arg(value_name = "SERVICE[/USER]", value_parser = secret)]
        what: (Name, String),
        #[command(flatten)]
        wait: WaitArgs,
    },
}

fn secret(text: &str) -> Result<(Name, String), String> {
    let (service, what) = text.split_once('/').unwrap_or((text, ""));
    Ok((Name::new(service).map_err(|error| error.to_string())?, what.to_owned()))
}

/// Whether a command waits.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Start it and do not wait for its end
    #[arg(long)]
    pub detach: bool,
}

/// Who may do what.
#[derive(Debug, Subcommand)]
pub enum OperatorCommand {
    /// Everybody with a certificate, by name
    Ls,
    /// Issue a certificate with its key, as a context file for that person
    #[command(after_help = "\
Examples:
  muster operator add ada --role viewer --out ada.context.json

The file holds the private key: hand it over safely. There: muster context import ada.context.json")]
    Add {
        /// The person
        name: Name,
        /// viewer looks; operator operates services, and runs drills that take no whole host; admin may do everything
        #[arg(long, value_enum)]
        role: OperatorRole,
        /// Where the context file goes; it must not exist yet
        #[arg(long, value_name = "FILE")]
        out: std::path::PathBuf,
    },
    /// Take all keys of a person back: open connections end within 2 s
    Revoke {
        /// The person
        name: Name,
        /// Said in the audit log
        #[arg(long, default_value = "", value_name = "TEXT")]
        why: String,
    },
}

/// What a person may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OperatorRole {
    /// Looks
    Viewer,
    /// Operates services
    Operator,
    /// Everything
    Admin,
}

/// `snapshot ...`
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Write everything that the coordinators agreed on into a file, for `muster-coordinator restore`
    ///
    /// The passwords in it are sealed with a key that is not in it: `seal.key` in a coordinator's directory.
    Save {
        /// The file; must not exist
        file: PathBuf,
    },
}

/// `coordinator ...`
#[derive(Debug, Subcommand)]
pub enum CoordinatorCommand {
    /// Who decides, how far each log is, who answers; also while no majority does
    Ls,
    /// Take one out for good, whether it runs or not
    ///
    /// Leadership moves away from it first, and its keys are revoked. If it runs, it stops by itself. Refused when too few
    /// of the others answer.
    Remove {
        /// Its name, number or endpoint
        coordinator: String,
    },
}

/// `whatif ...`
#[derive(Debug, Subcommand)]
pub enum WhatIfCommand {
    /// Hosts are lost together: `muster whatif host down h1 h2`
    Host {
        /// What happens to them
        event: LossEvent,
        /// Their names
        #[arg(required = true)]
        hosts: Vec<Name>,
    },
    /// A whole zone is lost: `muster whatif zone down fsn1`
    Zone {
        /// What happens to it
        event: LossEvent,
        /// Its name
        zone: String,
    },
    /// Coordinators alone are lost: `muster whatif coordinator down h3`
    Coordinator {
        /// What happens to them
        event: LossEvent,
        /// Their names, numbers or endpoints
        #[arg(required = true)]
        coordinators: Vec<String>,
    },
}

/// What happens to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LossEvent {
    /// It is lost
    Down,
}

/// What a token lets join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TokenRole {
    /// A host with an agent, for members
    Host,
    /// A coordinator
    Coordinator,
}

/// `context ...`
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Store a context file, as `muster-coordinator` or `muster operator add` wrote it
    Import {
        /// The file
        file: std::path::PathBuf,
        /// Name to store it under [default: the platform's]
        #[arg(long)]
        name: Option<Name>,
    },
    /// Stored contexts
    Ls,
    /// Use this one unless told otherwise
    Use {
        /// Its name
        name: Name,
    },
}

/// A service, or one slot of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The service.
    pub service: Name,
    /// Only this slot.
    pub slot: Option<Slot>,
}

impl FromStr for Target {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('/') {
            let service = Name::new(text).map_err(|error| error.to_string())?;
            return Ok(Self { service, slot: None });
        }
        let slot: Slot = text.parse().map_err(|_| "write SERVICE or SERVICE/SLOT, for example pg-main/2")?;
        Ok(Self { service: slot.service.clone(), slot: Some(slot) })
    }
}

/// A slot as `pg-main/2` or `2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotOrIndex {
    service: Option<Name>,
    index: u32,
}

impl SlotOrIndex {
    /// As a slot of `service`.
    ///
    /// # Errors
    /// It names another service.
    pub fn of(&self, service: &Name) -> Result<Slot, String> {
        match &self.service {
            Some(other) if other != service => {
                Err(format!("{other}/{} is not a slot of {service}", self.index))
            }
            _ => Ok(Slot { service: service.clone(), index: self.index }),
        }
    }
}

impl FromStr for SlotOrIndex {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let refused = || "write a slot such as pg-main/2 or 2".to_owned();
        if let Ok(index) = text.parse() {
            return Ok(Self { service: None, index });
        }
        let slot: Slot = text.parse().map_err(|_| refused())?;
        Ok(Self { service: Some(slot.service), index: slot.index })
    }
}

fn index(text: &str) -> Result<LogIndex, String> {
    let index = text.parse().map_err(|_| "write the index that `muster plan` printed".to_owned())?;
    if index == 0 { Err("0 is not an index".to_owned()) } else { Ok(LogIndex(index)) }
}

fn operation(text: &str) -> Result<OperationId, String> {
    text.parse()
        .map(OperationId)
        .map_err(|_| "write an operation's number; `muster op ls` lists them".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_grammar_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_names_every_command_and_every_global_option() {
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            assert!(HELP.contains(&format!("\n  {:<12} ", command.get_name())), "{}", command.get_name());
        }
        for argument in Cli::command().get_arguments() {
            let long = argument.get_long().unwrap();
            assert!(HELP.contains(&format!("--{long}")), "{long}");
        }
        assert!(HELP.lines().all(|line| line.len() <= 110));
    }

    #[test]
    fn global_options_stand_anywhere() {
        for line in ["muster --yes -o json apply f --context x", "muster apply f -y -o json --context x"] {
            let cli = Cli::try_parse_from(line.split(' ')).unwrap();
            assert!(cli.globals.yes && cli.globals.output == Format::Json && cli.globals.context.is_some());
        }
    }

    #[test]
    fn removing_needs_a_word_about_the_data() {
        let parse = |line: &str| Cli::try_parse_from(line.split(' ')).is_ok();
        assert!(!parse("muster service remove web"));
        assert!(!parse("muster service remove web --keep-data --destroy-data"));
        assert!(parse("muster service remove web --keep-data"));
    }

    #[test]
    fn targets_and_slots_are_read() {
        let pg = Name::new("pg").unwrap();
        assert_eq!("pg".parse::<Target>().unwrap().slot, None);
        assert_eq!("pg/2".parse::<Target>().unwrap().slot.unwrap().index, 2);
        assert!("pg/x".parse::<Target>().is_err());
        assert_eq!("2".parse::<SlotOrIndex>().unwrap().of(&pg).unwrap().to_string(), "pg/2");
        assert!("web/2".parse::<SlotOrIndex>().unwrap().of(&pg).is_err());
    }
}
