//! The definition of the command line.

mod audit;
mod backup;
mod ca;
mod catalog;
mod conn;
mod deploy;
mod drill;
mod entry;
mod exec;
mod host;
mod image;
mod import;
mod init;
mod logs;
mod monitoring;
mod net;
mod operator;
mod platform;
mod recover;
#[cfg(test)]
mod reference;
mod restore;
mod secret;
mod service;
mod top;
mod upkeep;

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Parser, Subcommand, ValueEnum};
use muster_model::ids::{LogIndex, Name, OperationId, Slot};
use muster_model::spec::Span;

use crate::console::Format;

pub use audit::{AuditArgs, AuditCommand, ExposureArgs};
pub use backup::BackupCommand;
pub use ca::CaCommand;
pub use catalog::CatalogCommand;
pub use conn::{ConnArgs, ConnFormat, LoginArgs, TunnelArgs};
pub use deploy::{DeployArgs, RollbackArgs, SpecCommand, WaitFor};
pub use drill::{DrillArgs, DrillCommand, ReportFiles};
pub use entry::EntryCommand;
pub use exec::{CpArgs, ExecArgs, Location, ProgramArgs, RunArgs};
pub use host::{HostCommand, MaintenanceArgs, RebootArgs};
pub use image::{BuildArgs, ImageCommand, PushArgs, RegistryCommand};
pub use import::{ComposeArgs, ImportCommand, PostgresCommand, PostgresTarget, RdbArgs};
pub use init::{InitArgs, Part, Profile};
pub use logs::LogsArgs;
pub use monitoring::{ApiCommand, NotifyCommand, UiArgs};
pub use net::NetCommand;
pub use operator::{OperatorCommand, OperatorRole};
pub use platform::{AddArgs, CreateArgs, PlatformCommand, ReplaceHostArgs, SetupArgs, SshArgs, UpgradeArgs};
pub use recover::RecoverArgs;
pub use restore::{DataCommand, RestoreArgs};
pub use secret::{SecretCommand, SetSecretArgs};
pub use service::{DataArgs, ServiceCommand};
pub use top::TopArgs;
pub use upkeep::{DoctorArgs, PatchArgs, UpdateArgs};

/// The version and the commit of this binary.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MUSTER_COMMIT"), ")");

/// Shown by `muster` and `muster --help`.
const HELP: &str = "\
High availability for databases and apps on ordinary servers.

Usage: muster [OPTIONS] COMMAND

Define
  platform     Create a platform from empty servers, over SSH
  init         Print a commented spec to start from
  import       Bring in a Compose project, a PostgreSQL database or a Redis dump
  catalog      List or describe the programs that a spec can name as a kind
  check        Validate a spec without a platform, and show its placement
  plan         Show what a spec would change, without changing anything
  apply        Apply a spec and wait until all services are healthy
  deploy       Build apps and roll them out
  spec         Print the spec in force, or its drift from the last applied file

Inspect
  status       Show the health of the platform or of one service
  doctor       Check that the platform is ready for production
  ui           Open the web console
  ps           List members and their hosts
  top          Show the CPU and memory use of members, or a database's queries and locks
  logs         Show the log of a service or of one member
  exec         Run a command in a member's container
  run          Run a command in a temporary container of an app
  cp           Copy files between a member and this machine
  events       Show recent events
  op           List, watch, continue or cancel operations
  conn         Print a service's connection strings
  tunnel       Forward a port on this machine to a service
  metrics      List Prometheus scrape targets
  ca           Print or rotate the platform's CA certificate
  explain      Explain the state of a service or host
  whatif       Show what the loss of hosts would stop
  audit        Show the audit log, or scan for open ports

Operate
  service      Switch over, restart, replace, scale, update, roll back or remove a service
  secret       List, set or rotate secrets and passwords
  drill        Inject a fault and measure downtime and lost writes
  notify       Test the receivers of notifications
  host         Add, list, cordon, drain, reboot or remove hosts
  net          Check the mesh between hosts
  entry        Move the floating address of a gateway
  image        Push, build or list images
  registry     Log in to private image registries
  coordinator  List or remove coordinators
  snapshot     Save a snapshot of the control plane
  upgrade      Upgrade Muster itself: list the steps, or carry them out over SSH
  update       Take the fixes that existing services do not have yet
  patch        Install security updates in Muster's images and on the hosts
  operator     List, add or revoke operators
  token        Create a join token for a host or coordinator

Back up
  backup       Take, list, show or verify backups
  restore      Restore a service from a backup, in place or as a new service
  data         List, bring back or delete data that was kept on hosts
  recover      Bring a platform back from its backup repository

Client
  context      Import, list or select credentials for platforms
  schema       Print the JSON schema of the spec file
  api          Use the gRPC API from other programs
  completion   Print a shell completion script
  version      Print the version

Options
      --context NAME|FILE   Platform to use [env: MUSTER_CONTEXT]
  -o, --output FORMAT       table or json
  -y, --yes                 Do not ask for confirmation
  -v, --verbose             While waiting, print every event
      --no-color            Disable colours (or set NO_COLOR=1)
  -h, --help                Print help; after a command, its help
  -V, --version             Print the version

Examples
  muster platform create shop root@A root@B root@C   installs Muster on three servers
  muster init --profile ha > platform.yaml     a PostgreSQL cluster and an application
  muster plan platform.yaml                    the changes, and the failures that it survives
  muster apply platform.yaml                   shows the plan, asks, waits until all is healthy
  muster status pg-main                        members, roles, lag and endpoints
  muster service switchover pg-main --to 2     makes slot 2 the primary
  muster drill run kill-primary                what a failover costs clients

Exit codes
  0 success   1 error   2 changes pending   3 refused for safety   4 paused, failed or rolled back
  5 drill missed a threshold   6 no coordinator responds   64 invalid command line
";

/// The operator's command line.
#[derive(Debug, Parser)]
#[command(about = "High availability for databases and apps on ordinary servers")]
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
    /// Platform to use: the name of a stored context, or a context file
    #[arg(long, global = true, env = "MUSTER_CONTEXT", hide_env_values = true, value_name = "NAME|FILE")]
    pub context: Option<String>,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    pub output: Format,
    /// Do not ask for confirmation
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// While waiting, print every event instead of only changes of phase
    #[arg(short, long, global = true)]
    pub verbose: bool,
    /// Disable colours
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
    /// Bring in a Compose project, a PostgreSQL database or a Redis dump
    #[command(subcommand)]
    Import(ImportCommand),
    /// List and describe the programs of the catalog
    #[command(subcommand)]
    Catalog(CatalogCommand),
    /// Validate a spec without a platform, and show its placement
    ///
    /// Plans the spec on empty hosts, shows what the loss of each would stop, and lists what needs a platform to be checked.
    /// Exit code 0: it fits. 3: it would be refused. 1: the spec is invalid.
    Check {
        /// Spec file; `-` reads standard input. ${NAME} is replaced from the environment; $${NAME} gives a literal ${NAME}
        file: String,
        /// The hosts to assume, such as 5 or 3x8GiB. By default those of the spec's `sized_for`, or three with 4GiB
        #[arg(long, value_name = "COUNT[xMEMORY]")]
        hosts: Option<String>,
    },
    /// Show what a spec would change, without changing anything
    ///
    /// Exit code 0: nothing would change. 2: something would. 3: it would be refused. 1: the spec is invalid.
    Plan {
        /// Spec file; `-` reads standard input. ${NAME} is replaced from the environment; $${NAME} gives a literal ${NAME}
        file: String,
        #[command(flatten)]
        scope: ScopeArgs,
    },
    /// Apply a spec and wait until all services are healthy
    Apply(ApplyArgs),
    /// Build apps and roll them out
    ///
    /// Sends the layers that hosts lack, runs the migrations, and replaces the members one at a time. If an app fails, all
    /// return to their previous images, and the command exits with code 4.
    Deploy(DeployArgs),
    /// Print the spec in force, or its drift from the last applied file
    #[command(subcommand)]
    Spec(SpecCommand),
    /// Show the health of the platform, of one service or of one host
    Status {
        /// Only this service or host, in detail
        #[arg(value_name = "SERVICE|HOST")]
        service: Option<Name>,
        /// Redraw every second
        #[arg(short, long)]
        watch: bool,
    },
    /// Open the web console, served from this machine
    Ui(UiArgs),
    /// Test the receivers of notifications
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// Use the gRPC API from other programs
    #[command(subcommand)]
    Api(ApiCommand),
    /// List members and their hosts
    Ps {
        /// Only this service and its child services
        service: Option<Name>,
    },
    /// Show the CPU and memory use of members, or a database's queries and locks
    Top(TopArgs),
    /// Show the log of a service or of one member
    Logs(LogsArgs),
    /// Run a command in a member's container
    Exec(ExecArgs),
    /// Run a command in a temporary container of an app
    Run(RunArgs),
    /// Copy files between a member and this machine
    Cp(CpArgs),
    /// Show recent events
    Events(TailArgs),
    /// List, watch, continue or cancel operations, such as updates and switchovers
    #[command(subcommand)]
    Op(OpCommand),
    /// Print a service's connection strings
    Conn(ConnArgs),
    /// Forward a port on this machine to a service
    Tunnel(TunnelArgs),
    /// List Prometheus scrape targets; `-o json` prints a file for `file_sd_configs`
    Metrics {
        /// Only this service
        service: Option<Name>,
    },
    /// Print the CA certificate with which clients verify services
    Ca {
        /// Without a subcommand, the certificate is printed
        #[command(subcommand)]
        command: Option<CaCommand>,
    },
    /// List, set or rotate secrets and passwords
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Explain the state of a service or host: placement, what it waits for, recent events
    Explain {
        /// A service, one slot of it, or a host
        #[arg(value_name = "SERVICE[/SLOT]|HOST")]
        about: Target,
    },
    /// Show what a loss would mean for writes, reads and redundancy
    #[command(subcommand)]
    Whatif(WhatIfCommand),
    /// Show the audit log
    Audit(AuditArgs),
    /// Switch over, restart, replace, scale, update, roll back or remove a service
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Restore a service from a backup, in place or as a new service
    Restore(RestoreArgs),
    /// Recover a platform from its backups, on new servers
    Recover(Box<RecoverArgs>),
    /// List, read, bring back or delete data that was kept on hosts
    #[command(subcommand)]
    Data(DataCommand),
    /// Inject a fault and measure downtime and lost writes
    #[command(subcommand)]
    Drill(DrillCommand),
    /// Add, list, cordon, drain, reboot or remove hosts
    #[command(subcommand)]
    Host(HostCommand),
    /// Check the mesh between hosts
    #[command(subcommand)]
    Net(NetCommand),
    /// Move the floating address of a gateway
    #[command(subcommand)]
    Entry(EntryCommand),
    /// Push, build or list images
    #[command(subcommand)]
    Image(ImageCommand),
    /// Log in to private image registries
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Take, list and verify backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Save a snapshot of the control plane
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// List or remove coordinators
    #[command(subcommand)]
    Coordinator(CoordinatorCommand),
    /// List the steps of an upgrade of Muster itself, or carry them out with --ssh
    Upgrade(UpgradeArgs),
    /// Take the fixes that existing services do not have yet
    Update(UpdateArgs),
    /// Install security updates in Muster's images and on the hosts
    Patch(PatchArgs),
    /// Check that the platform is ready for production, or collect the files for a bug report
    Doctor(DoctorArgs),
    /// List, add or revoke operators
    #[command(subcommand)]
    Operator(OperatorCommand),
    /// Create a join token, and print the commands that use it
    Token {
        /// What the token is for
        role: TokenRole,
        /// How long the single-use token is valid
        #[arg(long = "ttl", alias = "life", default_value = "15m", value_name = "SPAN")]
        life: Span,
    },
    /// Import, list or select credentials for platforms
    #[command(subcommand)]
    Context(ContextCommand),
    /// Print the JSON schema of the spec file
    ///
    /// muster schema > spec.schema.json, then begin the spec with: # yaml-language-server: $schema=spec.schema.json
    Schema,
    /// Print a shell completion script
    ///
    /// bash: source <(muster completion bash)     fish: muster completion fish | source
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version,
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man {
        /// The directory; created if it is missing
        directory: PathBuf,
    },
}

// Options that `plan` and `apply` share. A doc comment here would become their description.
#[derive(Debug, Default, Args)]
pub struct ScopeArgs {
    /// Create only the services up to this phase, and those that they use: gateway, identity, apps, data, observability
    #[arg(long)]
    pub phase: Option<muster_spec::Phase>,
    /// Also take the pending updates of manifests; see `muster update`
    #[arg(long)]
    pub upgrade_catalog: bool,
    /// Also take the pending update of the backup images
    #[arg(long)]
    pub upgrade_backups: bool,
    /// Also take the pending updates of members' configuration, except `defaults-2`
    #[arg(long)]
    pub upgrade_members: bool,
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
    /// Spec file; `-` reads standard input. ${NAME} is replaced from the environment; $${NAME} gives a literal ${NAME}
    pub file: String,
    /// Refuse if the spec was changed after this index, which `muster plan` printed
    #[arg(long, value_name = "INDEX", value_parser = index)]
    pub at: Option<LogIndex>,
    /// How much of the file is applied
    #[command(flatten)]
    pub scope: ScopeArgs,
    /// Do not build Muster's own images, or the first image of an app
    #[arg(long)]
    pub no_build: bool,
    /// The services to wait for
    #[arg(long, value_enum, default_value = "all", conflicts_with = "detach")]
    pub wait: WaitFor,
    /// Apply even if an app's tag cannot be looked up; the app keeps its current image content
    #[arg(long)]
    pub allow_stale_images: bool,
    /// Return without waiting for the services
    #[arg(long)]
    pub detach: bool,
    /// Timeout
    #[arg(long, default_value = "10m", value_name = "SPAN")]
    pub timeout: Span,
}

/// How much of a history is shown.
#[derive(Debug, Clone, Args)]
pub struct TailArgs {
    /// Number of recent lines; 0 shows all that are kept (at most 10,000 of a log)
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub tail: u32,
    /// Keep printing new lines
    #[arg(short, long)]
    pub follow: bool,
}

/// `op ...`
#[derive(Debug, Subcommand)]
pub enum OpCommand {
    /// List running and paused operations
    Ls {
        /// Include finished operations
        #[arg(long)]
        all: bool,
    },
    /// Follow an operation until it ends
    Watch {
        /// The operation's number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
    /// Resume a paused operation
    ///
    /// If the next step can lose data, for example because it assumes that a host is permanently off, you are asked to confirm.
    Continue {
        /// The operation's number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
    /// Cancel an operation; completed steps are not undone
    Cancel {
        /// The operation's number
        #[arg(value_parser = operation)]
        id: OperationId,
    },
}

/// Whether a command waits.
#[derive(Debug, Clone, Copy, Args)]
pub struct WaitArgs {
    /// Return without waiting for the result
    #[arg(long)]
    pub detach: bool,
}

/// `snapshot ...`
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the control plane's state to a file, for `muster-coordinator restore`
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
    /// List coordinators with their roles and log positions; works without a quorum
    Ls,
    /// Remove a coordinator permanently, whether or not it is running
    ///
    /// Leadership moves away from it first, and its keys are revoked. If it is running, it stops. Refused if too few
    /// of the others respond.
    Remove {
        /// The coordinator's name, number or endpoint
        coordinator: String,
    },
}

/// `whatif ...`
#[derive(Debug, Subcommand)]
pub enum WhatIfCommand {
    /// Assume that these hosts fail together: `muster whatif host down h1 h2`
    Host {
        /// The failure
        event: LossEvent,
        /// The hosts' names
        #[arg(required = true)]
        hosts: Vec<Name>,
    },
    /// Assume that a zone fails: `muster whatif zone down fsn1`
    Zone {
        /// The failure
        event: LossEvent,
        /// Its name
        zone: String,
    },
    /// Assume that these coordinators fail: `muster whatif coordinator down h3`
    Coordinator {
        /// The failure
        event: LossEvent,
        /// The coordinators' names, numbers or endpoints
        #[arg(required = true)]
        coordinators: Vec<String>,
    },
}

/// What happens to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LossEvent {
    /// A complete outage
    Down,
}

/// The role with which a token's holder joins.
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
    /// List stored contexts
    Ls,
    /// Set the default context
    Use {
        /// Its name
        name: Name,
    },
}

/// A service, or one slot of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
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
        let slot: Slot =
            text.parse().map_err(|_| "expected SERVICE or SERVICE/SLOT, for example pg-main/2")?;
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
        let refused = || "expected a slot such as pg-main/2 or 2".to_owned();
        if let Ok(index) = text.parse() {
            return Ok(Self { service: None, index });
        }
        let slot: Slot = text.parse().map_err(|_| refused())?;
        Ok(Self { service: Some(slot.service), index: slot.index })
    }
}

fn index(text: &str) -> Result<LogIndex, String> {
    let index = text.parse().map_err(|_| "expected the index that `muster plan` printed".to_owned())?;
    if index == 0 { Err("0 is not a valid index".to_owned()) } else { Ok(LogIndex(index)) }
}

fn operation(text: &str) -> Result<OperationId, String> {
    text.parse()
        .map(OperationId)
        .map_err(|_| "expected an operation's number; `muster op ls` lists them".to_owned())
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
    fn released_names_are_hidden_aliases() {
        for (released, present) in [
            ("host release-brake", "host release-hold"),
            ("host settle h1", "host retire-orphans h1"),
            ("host revoke h1 --why x", "host revoke h1 --reason x"),
            ("operator revoke ada --why x", "operator revoke ada --reason x"),
            ("upgrade --back", "upgrade --downgrade"),
            ("token host --life 5m", "token host --ttl 5m"),
            ("ca rotate --within 5m", "ca rotate --timeout 5m"),
        ] {
            let parse =
                |line| format!("{:?}", Cli::try_parse_from(format!("muster {line}").split(' ')).unwrap());
            assert_eq!(parse(released), parse(present));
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
