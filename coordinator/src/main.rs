//! Entry point: parses the command line and runs the command.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, Subcommand};
use muster_coordinator::data_dir::DataDir;
use muster_coordinator::lifecycle::{init, rebuild, recovery, run};
use muster_coordinator::rpc::admin;
use muster_coordinator::snapshots;
use muster_model::ids::Name;
use muster_model::spec::Span;
use muster_runtime::identity::Role;
use muster_runtime::metrics::ListenAddress;
use muster_runtime::telemetry;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MUSTER_COMMIT"), ")");

/// The Muster coordinator: stores the platform's state and decides which host runs which member.
#[derive(Debug, Parser)]
#[command(name = "muster-coordinator", version = VERSION, propagate_version = true)]
struct Arguments {
    /// Directory for this coordinator's state.
    #[arg(
        long,
        global = true,
        env = "MUSTER_COORDINATOR_DIR",
        default_value = "/var/lib/muster/coordinator"
    )]
    state_dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a platform, with this host as its first coordinator.
    Init {
        /// The platform's name.
        #[arg(long)]
        platform: Name,
        /// IP address and port at which other hosts reach this coordinator.
        #[arg(long, value_name = "IP:PORT")]
        advertise: SocketAddr,
        /// This coordinator's name.
        #[arg(long, default_value = "first")]
        name: Name,
        /// File to write the first administrator's context to.
        #[arg(long, value_name = "FILE")]
        context: Option<PathBuf>,
        /// Raft timeout preset for the network between the coordinators.
        #[arg(long, default_value = "vps", value_parser = ["lan", "vps", "wan"])]
        timings: String,
    },
    /// Join a platform as an additional coordinator.
    Join {
        /// Address of an existing coordinator; can be repeated.
        #[arg(long, value_name = "IP:PORT", required = true)]
        coordinator: Vec<String>,
        /// Join token from `muster token coordinator`.
        #[arg(long, env = "MUSTER_TOKEN", hide_env_values = true)]
        token: String,
        /// IP address and port at which other hosts reach this coordinator.
        #[arg(long, value_name = "IP:PORT")]
        advertise: SocketAddr,
        /// This coordinator's name.
        #[arg(long, default_value = "coordinator")]
        name: Name,
        /// Raft timeout preset for the network between the coordinators.
        #[arg(long, default_value = "vps", value_parser = ["lan", "vps", "wan"])]
        timings: String,
    },
    /// Run the coordinator in the foreground, as the systemd unit does.
    Run {
        /// Address to listen on; by default all addresses at the advertised port.
        #[arg(long, value_name = "IP:PORT")]
        listen: Option<SocketAddr>,
        /// Advertised address; must match the one that this coordinator joined with.
        #[arg(long, value_name = "IP:PORT")]
        advertise: Option<SocketAddr>,
        /// Interval between scheduled snapshots of the state; 0s disables them.
        #[arg(long, value_name = "SPAN", default_value = "6h", env = "MUSTER_SNAPSHOT_EVERY")]
        snapshot_every: Span,
        /// Number of scheduled snapshots to keep in the state directory; 0 keeps none.
        #[arg(long, value_name = "COUNT", default_value_t = 12, env = "MUSTER_SNAPSHOT_KEEP")]
        snapshot_keep: usize,
        /// Address of /metrics, /healthz and /readyz, which need no authentication; `off` disables them.
        #[arg(
            long,
            value_name = "IP:PORT",
            default_value = "127.0.0.1:9470",
            env = "MUSTER_COORDINATOR_METRICS_LISTEN"
        )]
        metrics_listen: ListenAddress,
        /// Log format.
        #[arg(long, default_value = "text", value_parser = ["text", "json"])]
        log_format: String,
    },
    /// Recover from permanent quorum loss, with this as the only coordinator. Stop it first.
    Recover {
        /// State directory of another survivor, or a copy; can be repeated. Recovery is refused if its log is newer.
        #[arg(long, value_name = "DIRECTORY")]
        others: Vec<PathBuf>,
        /// Confirm that no other survivor has a higher term, or the same term and a higher index.
        #[arg(long)]
        i_have_compared: bool,
        /// IP address and port at which other hosts reach this coordinator, if it has changed.
        #[arg(long, value_name = "IP:PORT")]
        advertise: Option<SocketAddr>,
    },
    /// Restore a scheduled snapshot, or one from `muster snapshot save`. Stop the coordinator first.
    Restore {
        /// The snapshot file.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// Restore even if this coordinator's log is newer or unreadable; changes since the snapshot are lost.
        #[arg(long)]
        older: bool,
        /// IP address and port at which other hosts reach this coordinator, if it has changed.
        #[arg(long, value_name = "IP:PORT")]
        advertise: Option<SocketAddr>,
    },
    /// List the scheduled snapshots, newest first. Works while the coordinator is running.
    Snapshots,
    /// Rebuild the control plane from the agents' recovery copies after losing all coordinators and their
    /// disks. Needs an empty state directory.
    Rebuild {
        /// A file from `muster-agent bundle`; repeat for each host.
        #[arg(long, value_name = "FILE", required = true)]
        from: Vec<PathBuf>,
        /// A host that is also permanently lost; can be repeated.
        #[arg(long, value_name = "HOST")]
        without: Vec<Name>,
        /// IP address and port at which other hosts reach this coordinator.
        #[arg(long, value_name = "IP:PORT")]
        advertise: SocketAddr,
        /// This coordinator's name.
        #[arg(long, default_value = "first")]
        name: Name,
        /// File to write the first administrator's context to.
        #[arg(long, value_name = "FILE")]
        context: Option<PathBuf>,
        /// Raft timeout preset for the network between the coordinators.
        #[arg(long, default_value = "vps", value_parser = ["lan", "vps", "wan"])]
        timings: String,
    },
    /// Manage access as root on a coordinator, without a context.
    #[command(subcommand)]
    Admin(Admin),
}

#[derive(Debug, Subcommand)]
enum Admin {
    /// Issue a context for an operator, for example when the last context was lost.
    Issue {
        /// The operator's name.
        #[arg(long)]
        name: Name,
        /// The operator's role.
        #[arg(long, default_value = "admin", value_parser = ["admin", "operator", "viewer"])]
        role: String,
        /// File to write the context to.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Revoke a certificate; its connections are closed within two seconds.
    Revoke {
        /// Its serial number in hex, as `openssl x509 -noout -serial` prints it.
        #[arg(long)]
        serial: String,
        /// Reason, recorded in the audit log.
        #[arg(long = "reason", alias = "why", value_name = "TEXT", default_value = "requested by root")]
        why: String,
    },
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let format = match &arguments.command {
        Command::Run { log_format, .. } if log_format == "json" => telemetry::Format::Json,
        _ => telemetry::Format::Human,
    };
    if let Err(error) = telemetry::init(format) {
        eprintln!("muster-coordinator: {error}");
        return ExitCode::from(muster_runtime::config::EXIT_USAGE);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let result =
        runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(execute(arguments)));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("muster-coordinator: {error:#}");
            // The systemd unit does not restart after exit code 78.
            if error.is::<run::PermanentError>() { ExitCode::from(78) } else { ExitCode::FAILURE }
        }
    }
}

fn say(lines: &[String]) {
    for line in lines {
        println!("{line}");
    }
}

async fn execute(arguments: Arguments) -> Result<()> {
    let data_dir = DataDir::new(&arguments.state_dir);
    match arguments.command {
        Command::Init { platform, advertise, name, context, timings } => {
            let context = context.unwrap_or_else(|| data_dir.path("admin.context.json"));
            let options = init::Init { platform, name, advertise, timings, context };
            init::init(&data_dir, &options)?;
            println!(
                "created platform {}; the first administrator's context is in {}",
                options.platform,
                options.context.display()
            );
            println!("next, on this host:\n  systemctl enable --now muster-coordinator");
            println!("then {}", init::import_instructions(&options.context));
            println!("  muster token host          # prints the command that joins a host");
            Ok(())
        }
        Command::Join { coordinator, token, advertise, name, timings } => {
            let options = init::Join { coordinators: coordinator, token, name, advertise, timings };
            init::join(&data_dir, &options).await?;
            println!("joined; next:\n  systemctl enable --now muster-coordinator");
            Ok(())
        }
        Command::Run { listen, advertise, snapshot_every, snapshot_keep, metrics_listen, .. } => {
            let every = Duration::from_millis(snapshot_every.0.0);
            let snapshots = snapshots::Schedule { every, keep: snapshot_keep };
            run::run(&data_dir, &run::RunOptions { listen, advertise, snapshots }, metrics_listen).await
        }
        Command::Recover { others, i_have_compared, advertise } => {
            let options = recovery::Recover { others, compared: i_have_compared, advertise };
            say(&recovery::recover(&data_dir, &options).await?);
            Ok(())
        }
        Command::Restore { from, older, advertise } => {
            let options = recovery::Restore { from, older, advertise };
            say(&recovery::restore(&data_dir, &options).await?);
            Ok(())
        }
        Command::Snapshots => {
            say(&snapshots::list(&data_dir)?);
            Ok(())
        }
        Command::Rebuild { from, without, advertise, name, context, timings } => {
            let context = context.unwrap_or_else(|| data_dir.path("admin.context.json"));
            let options = rebuild::Rebuild { from, without, name, advertise, timings, context };
            say(&rebuild::rebuild(&data_dir, &options)?);
            Ok(())
        }
        Command::Admin(Admin::Issue { name, role, out }) => {
            let role: Role = role.parse()?;
            admin::request_issue(&data_dir, &name, role, &out).await?;
            println!("created a context for {name}: {}", init::import_instructions(&out));
            Ok(())
        }
        Command::Admin(Admin::Revoke { serial, why }) => {
            let serial = admin::serial_of(&serial);
            admin::request_revoke(&data_dir, &serial, &why).await?;
            println!("revoked certificate {serial}");
            Ok(())
        }
    }
}
