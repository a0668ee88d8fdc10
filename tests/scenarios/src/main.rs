//! Runs scenarios on emulated hosts and shows what a client saw.

mod cases;
mod cli;
mod clock;
mod connects;
mod image_sets;
mod matrix;
mod name_server;
mod needles;
mod peers;
mod platform;
mod releases;
mod scenarios;
mod settings;
mod shape;
mod specs;
mod suite;
mod threads;
mod witnesses;
mod writer;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::platform::Platform;

/// Scenarios on a real platform of emulated hosts.
#[derive(Debug, Parser)]
#[command(name = "scenarios")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Boot hosts and bring a platform up, or resume an interrupted call.
    Up,
    /// Remove the hosts and their data.
    Down,
    /// Run scenarios once each, and print the number that passed and failed.
    Run(suite::run::Options),
    /// Add the results of runs to tests/scenarios/RESULTS.md.
    Record {
        /// Files that `run --junit` has written, oldest first.
        files: Vec<PathBuf>,
        /// Discard the results that are there.
        #[arg(long)]
        fresh: bool,
    },
    /// List the scenarios.
    Items,
    /// Addresses from standard input that answer; for a container's network.
    #[command(hide = true)]
    Connects,
    /// Listen on a port; for a container's network.
    #[command(hide = true)]
    Listens { port: u16 },
    /// Be a name server that knows one name; for the network between the hosts.
    #[command(hide = true)]
    Resolves,
    /// Deploys, updates and faults beside Docker Swarm on engines of its own; three hosts each.
    BesideSwarm(peers::Rounds),
    /// The death of a PostgreSQL leader beside plain Patroni, on three hosts each.
    BesidePatroni(peers::Rounds),
    /// Throughput through the gateway beside the same Traefik configured by hand, on one host.
    BesideTraefik(peers::traefik::Load),
    /// pgbench through a service's address beside a direct connection to the same primary, on three hosts.
    BesideDirect(peers::direct::Load),
    /// A backup and a restore of PostgreSQL beside pgBackRest by hand, on one host.
    BesidePgbackrest(peers::pgbackrest::Sizes),
    /// PostgreSQL's longest commit with backups beside that without them, on three hosts.
    BesideNoBackups(peers::commits::Span),
    /// An import beside `pg_dump | pg_restore`, and the cost of query statistics, on three hosts.
    BesidePlain,
    /// The move of 2 GB in 100,000 files beside plain rsync, and the freeze of a standby pass, on three hosts.
    BesideRsync,
    /// The deploy of a 1 MiB change to a 500 MiB image beside a registry and Docker Swarm; three hosts each.
    BesideRegistry {
        /// Rounds for each setting; both sides in each.
        #[arg(long, default_value_t = 5)]
        rounds: usize,
    },
    /// CPU time and memory of agents and coordinators on an idle platform with four engines, on three hosts.
    Idle(peers::idle::Span),
    /// The write gap of each engine in five faults of a host, on three hosts.
    Failover(peers::failover::Runs),
    /// Repeat one scenario, print its samples, and compare their medians with its targets.
    Show {
        /// Its name.
        item: String,
        /// How often.
        #[arg(long)]
        runs: Option<u32>,
        /// Keep the hosts for inspection, or for the next scenario.
        #[arg(long)]
        keep: bool,
    },
}

fn main() -> ExitCode {
    match execute(Arguments::parse().command) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn execute(command: Command) -> Result<bool> {
    match command {
        Command::Up => Platform::from_env()?.up().map(|()| true),
        Command::Down => Platform::from_env()?.testbed.down(false, false).map(|()| true),
        Command::Run(options) => suite::run::run(&options),
        Command::Record { files, fresh } => suite::results::record(&files, fresh).map(|()| true),
        Command::Items => {
            suite::show::items();
            Ok(true)
        }
        Command::Connects => connects::run().map(|()| true),
        Command::Listens { port } => connects::listen(port).map(|()| true),
        Command::Resolves => name_server::serve().map(|()| true),
        Command::BesideSwarm(rounds) => {
            let missed = peers::beside_swarm(&Platform::from_env()?, rounds)?;
            println!("{missed} bars missed");
            Ok(missed == 0)
        }
        Command::BesidePatroni(rounds) => {
            let missed = peers::beside_patroni(&Platform::from_env()?, rounds)?;
            println!("{missed} bars missed");
            Ok(missed == 0)
        }
        Command::BesideTraefik(load) => {
            let missed = peers::traefik::beside_traefik(&Platform::from_env()?, load)?;
            println!("{missed} bars missed");
            Ok(missed == 0)
        }
        Command::BesidePgbackrest(sizes) => {
            let missed = peers::pgbackrest::beside_pgbackrest(&Platform::from_env()?, sizes)?;
            println!("{missed} bars missed");
            Ok(missed == 0)
        }
        Command::BesideDirect(load) => {
            let missed = peers::direct::beside_direct(&Platform::from_env()?, load)?;
            println!("{missed} bars missed");
            Ok(missed == 0)
        }
        Command::BesideNoBackups(span) => {
            Ok(peers::commits::beside_no_backups(&Platform::from_env()?, span)? == 0)
        }
        Command::BesidePlain => Ok(peers::import::beside_plain(&Platform::from_env()?)? == 0),
        Command::BesideRsync => Ok(peers::rsync::beside_rsync(&Platform::from_env()?)? == 0),
        Command::BesideRegistry { rounds } => {
            Ok(peers::deploy::beside_registry(&Platform::from_env()?, rounds)? == 0)
        }
        Command::Failover(runs) => Ok(peers::failover::failover(&Platform::from_env()?, &runs)? == 0),
        Command::Idle(span) => {
            let missed = peers::idle::idle(&Platform::from_env()?, span)?;
            println!("{missed} targets missed");
            Ok(missed == 0)
        }
        Command::Show { item, runs, keep } => suite::show::show(&item, runs, keep),
    }
}
