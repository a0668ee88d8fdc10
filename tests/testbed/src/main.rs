//! The `testbed` command, a thin wrapper around the library.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand, ValueEnum};
use muster_testbed::{
    BadLinks, Builder, Config, Host, Testbed, UnitState, doctor, init, leftovers, systemctl, systemd_run,
};

/// The exit code of `systemctl status` for an inactive unit.
const NOT_RUNNING: u8 = 3;
const DEFAULT_HOSTS: usize = 3;

/// Emulated VPS hosts on one Linux machine, each with its own Docker Engine.
///
/// Configured by the environment only: MUSTER_TB_DIR, MUSTER_TB_PREFIX, MUSTER_TB_NET, MUSTER_TB_HOSTNAMES,
/// MUSTER_TB_MEM, MUSTER_TB_FORWARD, MUSTER_TB_UNITS, MUSTER_TB_DOCKER, MUSTER_TB_STORE, MUSTER_TB_EMPTY,
/// MUSTER_BIN_DIR, MUSTER_CACHE.
#[derive(Parser)]
#[command(name = "testbed", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create and boot hosts (default: all of MUSTER_TB_HOSTNAMES, or 3)
    Up {
        count: Option<usize>,
    },
    /// Remove everything
    Down {
        /// Keep the hosts' disks
        #[arg(long)]
        keep: bool,
        /// Remove the golden image store, too
        #[arg(long)]
        all: bool,
    },
    /// Show the hosts and the active faults
    Status,
    /// Cut a host's power; its disk survives
    Kill {
        host: String,
    },
    /// Boot a host again, with the same address and disk
    Start {
        host: String,
    },
    /// Freeze a host, as a hypervisor can
    Pause {
        host: String,
    },
    Resume {
        host: String,
    },
    /// Freeze a host's Docker daemon
    EnginePause {
        host: String,
    },
    EngineResume {
        host: String,
    },
    /// Kill a host's Docker daemon; containers keep running
    EngineKill {
        host: String,
    },
    EngineStart {
        host: String,
    },
    /// Partition a host from the network, or from one other host
    Partition {
        host: String,
        other: Option<String>,
        /// Drop only the packets from HOST to OTHER
        #[arg(long, requires = "other")]
        oneway: bool,
    },
    /// End all partitions, filters and bad links
    Heal,
    /// Drop packets that match an nftables expression, e.g. `filter meta l4proto udp`
    Filter {
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        expression: Vec<String>,
    },
    /// Delay, reorder and duplicate packets between the hosts, e.g. `bad-links 75 50 5`
    BadLinks {
        /// Mean delay of a packet, in milliseconds
        delay_ms: u32,
        /// Maximum deviation from the mean delay, in milliseconds
        #[arg(default_value_t = 0)]
        jitter_ms: u32,
        /// Percentage of packets to duplicate
        #[arg(default_value_t = 0)]
        duplicate_percent: u8,
    },
    /// Set the MTU of a host's uplink
    Mtu {
        host: String,
        mtu: u32,
    },
    /// Run a command on a host as root
    Exec {
        host: String,
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Run the docker client against a host's daemon
    Docker {
        host: String,
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Add images to the store that new hosts share
    Seed {
        #[arg(required = true)]
        archives: Vec<PathBuf>,
    },
    /// Load images into every running host
    Load {
        archive: PathBuf,
    },
    /// Start a registry that the hosts accept, and print its address
    Registry {
        #[arg(default_value_t = 5001)]
        port: u16,
        /// Require this user, whose password is read from standard input
        #[arg(long)]
        user: Option<String>,
    },
    /// Start the hosts' Docker Hub mirror, and print its address
    HubMirror {
        /// Stand-in base images to push to it, e.g. debian:13-slim
        bases: Vec<String>,
    },
    /// Control a unit of a host
    Unit {
        host: String,
        action: Action,
        name: Option<String>,
    },
    /// List the testbed's resources on this machine; exit 1 if there are any
    Leftovers,
    /// Check this machine's requirements
    Doctor,
    #[command(hide = true)]
    Init {
        host: String,
    },
}

#[derive(Clone, Copy, ValueEnum)]
enum Action {
    Start,
    Stop,
    Restart,
    /// SIGKILL of its main process; its Restart= decides what follows
    Kill,
    Status,
}

fn main() -> ExitCode {
    // Inside a host this binary is also `systemctl` and `systemd-run`.
    let called = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let result = match called.file_name().and_then(|name| name.to_str()) {
        Some("systemctl") => systemctl(),
        Some("systemd-run") => systemd_run(),
        _ => run(Cli::parse().verb),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("testbed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(verb: Verb) -> Result<ExitCode> {
    match &verb {
        Verb::Doctor => return Ok(print_doctor(&Config::from_env()?)),
        Verb::Leftovers => return print_leftovers(&Config::from_env()?),
        Verb::Init { host } => init(&Config::from_env()?, host)?,
        _ => {}
    }
    let testbed = Testbed::from_env()?;
    let host = |name: &str| testbed.host(name);
    match verb {
        Verb::Up { count } => return up(&testbed, count),
        Verb::Status => return print_status(&testbed),
        Verb::Unit { host: name, action, name: unit } => {
            return control(&host(&name)?, action, unit.as_deref());
        }
        Verb::Exec { host: name, command } => return replace(host(&name)?.command(&command)?),
        Verb::Docker { host: name, arguments } => return replace(host(&name)?.docker_command(&arguments)),
        Verb::Down { keep, all } => testbed.down(keep, all)?,
        Verb::Kill { host: name } => host(&name)?.kill()?,
        Verb::Start { host: name } => testbed.start(&name)?,
        Verb::Pause { host: name } => host(&name)?.pause()?,
        Verb::Resume { host: name } => host(&name)?.resume()?,
        Verb::EnginePause { host: name } => host(&name)?.engine_pause()?,
        Verb::EngineResume { host: name } => host(&name)?.engine_resume()?,
        Verb::EngineKill { host: name } => host(&name)?.engine_kill()?,
        Verb::EngineStart { host: name } => host(&name)?.engine_start()?,
        Verb::Partition { host: one, other: None, .. } => testbed.isolate(&host(&one)?)?,
        Verb::Partition { host: one, other: Some(other), oneway: true } => {
            testbed.partition_oneway(&host(&one)?, &host(&other)?)?;
        }
        Verb::Partition { host: one, other: Some(other), oneway: false } => {
            testbed.partition(&host(&one)?, &host(&other)?)?;
        }
        Verb::Heal => testbed.heal()?,
        Verb::Filter { expression } => testbed.filter(&expression.join(" "))?,
        Verb::BadLinks { delay_ms, jitter_ms, duplicate_percent } => {
            testbed.bad_links(BadLinks { delay_ms, jitter_ms, duplicate_percent })?;
        }
        Verb::Mtu { host: name, mtu } => host(&name)?.mtu(mtu)?,
        Verb::Seed { archives } => {
            let done = testbed.seed(&archives.iter().map(PathBuf::as_path).collect::<Vec<&Path>>())?;
            eprintln!(
                "testbed: {}",
                if done { "golden store replaced" } else { "all images are in the golden store" }
            );
        }
        Verb::Load { archive } => testbed.load(&archive)?,
        Verb::Registry { port, user } => {
            let password = user.as_ref().map(|_| std::io::read_to_string(std::io::stdin())).transpose()?;
            let login = user.as_deref().zip(password.as_deref().map(str::trim_end));
            println!("{}", testbed.registry(port, login)?.address());
        }
        Verb::HubMirror { bases } => hub_mirror(&testbed, &bases)?,
        Verb::Doctor | Verb::Leftovers | Verb::Init { .. } => {}
    }
    Ok(ExitCode::SUCCESS)
}

fn up(testbed: &Testbed, count: Option<usize>) -> Result<ExitCode> {
    let began = Instant::now();
    let named = testbed.config().hostnames.len();
    let hosts = testbed.up(count.unwrap_or(if named > 0 { named } else { DEFAULT_HOSTS }))?;
    for host in &hosts {
        println!("{} {}", host.name(), host.address());
    }
    eprintln!("testbed: {} hosts up in {:.2} s", hosts.len(), began.elapsed().as_secs_f64());
    Ok(ExitCode::SUCCESS)
}

fn hub_mirror(testbed: &Testbed, bases: &[String]) -> Result<()> {
    let mirror = testbed.hub_mirror()?;
    if !bases.is_empty() {
        let builder = Builder::start(testbed.config())?;
        for base in bases {
            mirror.push(|words| builder.docker_command(words), base, &format!("library/{base}"))?;
        }
    }
    println!("{}", mirror.address());
    Ok(())
}

/// Replaces this process with the command, which inherits its streams.
fn replace(mut command: Command) -> Result<ExitCode> {
    let error = command.exec();
    Err(error).context("running it")
}

fn print_status(testbed: &Testbed) -> Result<ExitCode> {
    for host in testbed.hosts()? {
        let (name, address) = (host.name(), host.address());
        let memory = host.memory_bytes() >> 20;
        match (host.pid(), host.is_paused()) {
            (None, _) => println!("{name} {address} off"),
            (Some(pid), true) => println!("{name} {address} paused rss={memory}MiB init={pid}"),
            (Some(pid), false) => {
                let listed = host.docker(&["ps", "-q"], Duration::from_secs(5));
                let containers =
                    listed.map_or_else(|_| "?".to_owned(), |ids| ids.lines().count().to_string());
                let units: Vec<String> =
                    host.units()?.iter().map(|unit| format!("{}={:?}", unit.name, unit.state)).collect();
                println!(
                    "{name} {address} up rss={memory}MiB containers={containers} init={pid} {}",
                    units.join(" ")
                );
            }
        }
    }
    for fault in testbed.faults()? {
        println!("fault {fault}");
    }
    Ok(ExitCode::SUCCESS)
}

fn control(host: &Host, action: Action, unit: Option<&str>) -> Result<ExitCode> {
    let (action, unit) = match (action, unit) {
        (Action::Status, None) => {
            for status in host.units()? {
                println!("{} {:?} starts={} {}", status.name, status.state, status.starts, status.detail);
            }
            return Ok(ExitCode::SUCCESS);
        }
        (action, Some(unit)) => (action, unit),
        (_, None) => bail!("which unit?"),
    };
    match action {
        Action::Start => host.unit_start(unit)?,
        Action::Stop => host.unit_stop(unit)?,
        Action::Restart => host.unit_restart(unit)?,
        Action::Kill => host.unit_kill(unit)?,
        Action::Status => {
            let status = host.unit_status(unit)?;
            let pid = status.pid.map_or_else(String::new, |pid| format!(" pid={pid}"));
            println!("{} {:?}{pid} starts={} {}", status.name, status.state, status.starts, status.detail);
            return Ok(if status.state == UnitState::Up {
                ExitCode::SUCCESS
            } else {
                ExitCode::from(NOT_RUNNING)
            });
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_leftovers(config: &Config) -> Result<ExitCode> {
    let found = leftovers(config)?;
    for one in &found {
        println!("{}: {} ({})", one.kind, one.what, one.shown_by);
    }
    if found.is_empty() {
        println!("nothing of {} is left", config.prefix);
    }
    Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print_doctor(config: &Config) -> ExitCode {
    let findings = doctor(config);
    for finding in &findings {
        match &finding.remedy {
            None => println!("ok       {}", finding.what),
            Some(remedy) => println!("MISSING  {}: {remedy}", finding.what),
        }
    }
    let ready = findings.iter().all(|finding| finding.remedy.is_none());
    if ready { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
