//! Benchmarks of the control plane. In a comparison, both systems take turns on the same machine.

mod control;
mod etcd;
mod gap;
mod load;
mod muster;
mod scale;
mod side;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Parser, Subcommand};

/// Benchmarks of Muster's control plane
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Compare committed writes and leader failover with etcd
    Control {
        /// The `etcd` binary
        #[arg(long, value_name = "FILE", default_value = "etcd")]
        etcd: PathBuf,
        /// Number of rounds, each of which measures both sides
        #[arg(long, value_name = "COUNT", default_value_t = 7)]
        rounds: usize,
        /// Duration of each load
        #[arg(long, value_name = "SECONDS", default_value_t = 5)]
        seconds: u64,
    },
    /// Measure the coordinators' memory with many simulated agents on real sessions
    Scale(Size),
    /// Measure the web console's render time, and the cost of ten tabs against one
    Console(Size),
    /// Measure how the time of a reconciliation pass grows with the number of hosts
    Decisions(Size),
}

#[derive(Args)]
struct Size {
    /// Number of hosts
    #[arg(long, value_name = "COUNT", default_value_t = 36)]
    hosts: usize,
    /// Number of members per host
    #[arg(long, value_name = "COUNT", default_value_t = 30)]
    members: usize,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let missed = match Arguments::parse().what {
        Benchmark::Control { etcd, rounds, seconds } => {
            control::control(control::Options { etcd, rounds, span: Duration::from_secs(seconds) }).await?
        }
        Benchmark::Scale(size) => scale::scale(size.hosts, size.members).await?,
        Benchmark::Console(size) => scale::console(size.hosts, size.members).await?,
        Benchmark::Decisions(size) => scale::decisions(size.hosts, size.members)?,
    };
    println!("{missed} bars missed");
    Ok(if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
