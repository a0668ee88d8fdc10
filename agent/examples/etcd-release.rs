//! Runs the agent's guarded release of an etcd lock, for `tests/programs/fencing`.
//!
//! Reads an `EtcdRelease` as JSON from standard input. Exits with 0 if the lock was released, 3 if that was refused, and 1 otherwise.

use std::process::ExitCode;
use std::time::Duration;

use muster_agent::probes::action::ActionError;
use muster_agent::probes::request::etcd_release::release;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, serde_json::Error> {
    let (text, code) =
        match release(&serde_json::from_reader(std::io::stdin())?, Duration::from_secs(6)).await {
            Ok(lease) => (lease, 0),
            Err(ActionError::Refused(why)) => (why, 3),
            Err(ActionError::Failed(why)) => (why, 1),
        };
    println!("{text}");
    Ok(ExitCode::from(code))
}
