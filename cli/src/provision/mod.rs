//! Sets up hosts over SSH, or this machine directly: the parts of `platform create`, `host add`, `upgrade --ssh` and `patch`.
//!
//! Every step finds out from the host whether it is still needed, so an interrupted command can be repeated.

pub mod address;
pub mod board;
pub mod checks;
pub mod facts;
pub mod firewall;
pub mod first;
pub mod install;
pub mod join;
pub mod machines;
pub mod payload;
pub mod ports;
pub mod problem;
pub mod server;
pub mod summary;
pub mod tuning;

use anyhow::Result;

use crate::exit::{self, Exit, Failure};

/// The coordinators' TCP port.
pub const COORDINATOR_PORT: u16 = 7400;
/// The agent's binary and unit.
pub const AGENT: &str = "muster-agent";
/// The coordinator's binary and unit.
pub const COORDINATOR: &str = "muster-coordinator";
/// Where a host keeps the binaries.
const BIN_DIR: &str = "/usr/local/lib/muster";

/// Runs `work` until it ends or the operator interrupts it. Dropping it closes the SSH connections.
///
/// # Errors
/// Those of `work`, or the interruption.
pub async fn resumable<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        result = work => result,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new(Exit::Error, "interrupted").hint("run the same command again to continue").into())
        }
    }
}

/// The values of all hosts, or one error that lists every host that failed.
///
/// # Errors
/// At least one result is an error.
pub fn all<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error),
        }
    }
    if errors.len() < 2 {
        return errors.pop().map_or(Ok(values), Err);
    }
    let mut hints: Vec<String> = errors.iter().filter_map(exit::hint).collect();
    hints.dedup();
    let messages: Vec<String> = errors.iter().map(exit::describe).collect();
    let failure =
        Failure::new(Exit::Error, format!("{} hosts failed:\n{}", errors.len(), messages.join("\n")));
    Err(if hints.is_empty() { failure } else { failure.hint(hints.join("\n      ")) }.into())
}
