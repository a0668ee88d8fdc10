//! The agent's command line.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use futures::FutureExt;
use muster_agent::control::enroll::{self, JoinOptions};
use muster_agent::doctor::{self, DoctorArgs};
use muster_agent::lifecycle::run::{Settings, run};
use muster_agent::lifecycle::uninstall::{self, UninstallArgs};
use muster_agent::network::dns::sockets;
use muster_agent::state::bundle;
use muster_agent::telemetry::traces::relay;
use muster_model::spec::Span;
use muster_runtime::config::EXIT_USAGE;
use muster_runtime::metrics::ListenAddress;
use muster_runtime::telemetry;

/// Idle time after which a blocking thread exits and frees its stack. It is longer than the interval of the disk check.
const THREAD_IDLE: Duration = Duration::from_millis(1_500);

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MUSTER_COMMIT"), ")");

/// The Muster agent: manages the containers and network of one host.
#[derive(Parser)]
#[command(name = "muster-agent", version = VERSION)]
struct Cli {
    /// Directory of the agent's state.
    #[arg(long, env = "MUSTER_AGENT_DIR", default_value = "/var/lib/muster/agent", global = true)]
    state_dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Join this host to a platform, with a token from `muster token host`.
    Join(JoinArgs),
    /// Run the agent.
    Run(RunArgs),
    /// Export this host's copy of the platform state for `muster-coordinator rebuild`, after all coordinators and their
    /// disks were lost. The file contains passwords. The agent can keep running.
    Bundle {
        /// File to create, readable only by its owner.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Check whether this host can run members, and show how to fix each problem.
    Doctor(DoctorArgs),
    /// Remove Muster's containers, networks and state from a host that has left its platform; a dry run without `--yes`.
    Uninstall(UninstallArgs),
    /// Provide the mesh device, in userspace if the kernel has no WireGuard; run by `muster-mesh.service`.
    MeshDevice {
        /// Path of the userspace WireGuard binary; default: `gotatun` next to this binary or in PATH.
        #[arg(long, env = "MUSTER_GOTATUN")]
        program: Option<PathBuf>,
    },
    /// Stop this host's members when the system shuts down; run by `muster-shutdown.service`.
    ShutdownHook {
        /// Docker socket.
        #[arg(long, env = "DOCKER_HOST", default_value = "unix:///var/run/docker.sock")]
        docker: String,
    },
    /// Open a DNS server's sockets; the agent runs this in a container's network namespace.
    #[command(name = sockets::SUBCOMMAND, hide = true)]
    DnsSockets,
    /// Open the sockets of an OTLP endpoint; the agent runs this in a container's network namespace.
    #[command(name = relay::SUBCOMMAND, hide = true)]
    OtlpSockets,
}

#[derive(Args)]
struct JoinArgs {
    /// Addresses of coordinators (`host:port`), separated by commas.
    #[arg(long, required = true, value_delimiter = ',')]
    coordinator: Vec<String>,
    /// Join token.
    #[arg(long, env = "MUSTER_TOKEN", hide_env_values = true)]
    token: String,
    /// Name of this host; default: its hostname, or its current name with `--adopt`.
    #[arg(long)]
    name: Option<String>,
    /// Public address of this host; default: the local address used to reach the coordinator.
    #[arg(long)]
    advertise: Option<String>,
    /// Zone of this host: a group of hosts that can fail together.
    #[arg(long)]
    zone: Option<String>,
    /// Host label as `key=value`; can be repeated.
    #[arg(long = "label", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Move this host to a rebuilt platform: replace its identity, and keep its containers, plans and secrets.
    #[arg(long)]
    adopt: bool,
}

#[derive(Args)]
struct RunArgs {
    /// Directory for rendered files; a tmpfs is mounted there unless it is already in memory.
    #[arg(long, env = "MUSTER_AGENT_FILES", default_value = "/run/muster")]
    files_dir: PathBuf,
    /// Docker socket.
    #[arg(long, env = "DOCKER_HOST", default_value = "unix:///var/run/docker.sock")]
    docker: String,
    /// Remove platform images that no member on this host has used for this long; `0s` disables removal.
    #[arg(long, env = "MUSTER_IMAGE_GRACE", default_value = "24h", value_name = "DURATION")]
    image_grace: Span,
    /// Address of /metrics, /healthz and /readyz, which need no authentication; `off` disables them.
    #[arg(
        long,
        env = "MUSTER_AGENT_METRICS_LISTEN",
        default_value = "127.0.0.1:9471",
        value_name = "IP:PORT"
    )]
    metrics_listen: ListenAddress,
    /// Log format.
    #[arg(long, env = "MUSTER_LOG_FORMAT", default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected key=value")?;
    Ok((key.to_owned(), value.to_owned()))
}

fn main() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|error| {
        let code = if error.use_stderr() { i32::from(EXIT_USAGE) } else { 0 };
        error.print().ok();
        std::process::exit(code)
    });
    // Two threads, so that a write to a slow disk does not delay heartbeats.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).thread_keep_alive(THREAD_IDLE).enable_all().build();
    let ended = runtime.map_err(anyhow::Error::from).and_then(|runtime| {
        // Boxed to reduce the binary's size: otherwise the future's code is duplicated for each way of polling it.
        let ended = runtime.block_on(carry_out(cli).boxed_local());
        // Do not wait for a running deletion: the host would send no heartbeats meanwhile.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(code) => code,
        Err(error) => {
            eprintln!("muster-agent: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn carry_out(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.command {
        Command::Join(join) => {
            let wish = JoinOptions {
                coordinators: join.coordinator,
                token: join.token,
                name: join.name,
                advertise: join.advertise,
                zone: join.zone,
                labels: BTreeMap::from_iter(join.labels),
                adopt: join.adopt,
            };
            let record = enroll::join(&cli.state_dir, wish).await?;
            println!("joined platform {} as host {} ({})", record.platform_name, record.name, record.host);
            println!("next: systemctl enable --now muster-mesh muster-agent");
        }
        Command::Run(args) => {
            let format =
                if args.log_format == "json" { telemetry::Format::Json } else { telemetry::Format::Human };
            telemetry::init(format)?;
            let settings = Settings {
                state: cli.state_dir,
                files: args.files_dir,
                docker: args.docker,
                image_grace: args.image_grace.0,
                metrics_listen: args.metrics_listen,
            };
            run(settings).await?;
        }
        Command::Bundle { out } => println!("{}", bundle::write(&cli.state_dir, &out)?),
        Command::Doctor(args) => {
            let good = doctor::run(&args, &cli.state_dir).await?;
            return Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        Command::Uninstall(args) => uninstall::run(&args, &cli.state_dir).await?,
        Command::ShutdownHook { docker } => {
            telemetry::init(telemetry::Format::Human)?;
            muster_agent::lifecycle::shutdown::serve(&cli.state_dir, &docker).await?;
        }
        Command::DnsSockets => sockets::hand_over()?,
        Command::OtlpSockets => relay::hand_over()?,
        Command::MeshDevice { program } => {
            telemetry::init(telemetry::Format::Human)?;
            muster_agent::network::device::serve(program).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
