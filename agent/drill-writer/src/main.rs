//! The command line of the drill writer, which writes rows, keys or objects, logs each write, and verifies them.

mod config;
mod engine;
mod latency;
mod ledger;
mod load;
mod reads;
mod run;
mod secured;
mod status;
mod time;
mod verify;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Parser, Subcommand};

use crate::config::Config;

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("MUSTER_COMMIT"), ")");

/// The drill client: writes rows, keys or objects to a service or requests an app, logs acknowledged writes, and verifies them.
#[derive(Parser)]
#[command(version = VERSION)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(clap::Args)]
struct Which {
    /// Configuration file (JSON).
    #[arg(long)]
    config: PathBuf,
    /// Connect only to the server at this index of the configured list (from 0), in any role, with a separate write log.
    #[arg(long, value_name = "INDEX")]
    member_direct: Option<usize>,
}

#[derive(Subcommand)]
enum Verb {
    /// Write until SIGTERM.
    Run {
        #[command(flatten)]
        which: Which,
    },
    /// Read the first acknowledged item repeatedly until SIGTERM; results go to the write log's path plus `.reads`.
    Read {
        #[command(flatten)]
        which: Which,
    },
    /// Read everything back and report on the acknowledged writes, as JSON.
    Verify {
        #[command(flatten)]
        which: Which,
    },
    /// Print part of the write log as JSON, at most 4,000 bytes of rows.
    Samples {
        #[command(flatten)]
        which: Which,
        /// Sequence number of the first row.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// Maximum number of rows.
        #[arg(long, default_value_t = 100)]
        count: usize,
    },
}

fn load(which: &Which) -> anyhow::Result<Config> {
    let config = Config::load(&which.config).with_context(|| which.config.display().to_string())?;
    match which.member_direct {
        Some(place) => config.member_direct(place),
        None => Ok(config),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    match Cli::parse().verb {
        Verb::Run { which } => run::run(&load(&which)?).await,
        Verb::Read { which } => reads::read(&load(&which)?.of_any_server()).await,
        Verb::Verify { which } => {
            let config = load(&which)?;
            let mut summary = verify::verify(&config).await?;
            if config.load.is_some() {
                summary["load_bytes"] = load::written(&config).into();
            }
            println!("{summary}");
            Ok(())
        }
        Verb::Samples { which, from, count } => {
            println!("{}", verify::samples(&load(&which)?, from, count)?);
            Ok(())
        }
    }
}
