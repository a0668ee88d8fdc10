//! The grammar of `muster net`.

use clap::Subcommand;

/// `net ...`
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Show connectivity and round-trip times between all hosts
    ///
    /// Every host probes every other one every 5 s. Reachability is at most 10 s old, and
    /// round-trip times at most 20 s. Exit code 1 if there is a problem.
    #[command(after_help = "\
Examples:
  muster net check             a matrix of round-trip times, and what is wrong below it
  muster net check -o json     every pair with its numbers")]
    Check,
}
