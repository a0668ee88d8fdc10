//! The primary's host loses power during a bulk load, while its standbys lack much unacknowledged WAL.

use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use muster_testbed::Host;

use super::fenced::FENCEABLE_AFTER;
use crate::clock::wait;
use crate::platform::Platform;

const PSQL: [&str; 6] = ["psql", "-U", "postgres", "-h", "/run/postgresql", "-Atc"];
/// About 800 MB. The last row waits, so that the transaction is still open on a fast machine.
const LOAD: &str = "CREATE TABLE bulk AS SELECT n, repeat('x', 500) FROM generate_series(1, 1500000) n \
                    WHERE n < 1500000 OR pg_sleep(600) IS NULL";
const POWER_CUT_AFTER: Duration = Duration::from_secs(12);
const FAILOVER: Duration = Duration::from_secs(90);

/// Runs a statement on the primary.
pub fn sql(platform: &Platform, service: &str, statement: &str) -> Result<String> {
    let member = platform.leader(service)?.0.slot.to_string();
    platform.cli.run(&[&["exec", &member, "--"], &PSQL[..], &[statement]].concat())
}

/// Cuts the power, and waits until another member commits. Returns the host, which is still off.
pub fn lose_primary(platform: &Platform, service: &str) -> Result<Host> {
    sleep(FENCEABLE_AFTER);
    let (primary, host) = platform.leader(service)?;
    let member = primary.slot.to_string();
    let mut load = platform.cli.command(&[&["exec", &member, "--"], &PSQL[..], &[LOAD]].concat());
    let mut load = load.stdout(Stdio::null()).spawn()?;
    sleep(POWER_CUT_AFTER);
    ensure!(load.try_wait()?.is_none(), "the bulk load ended early");
    let killed = host.kill();
    load.kill()?;
    load.wait()?;
    killed?;
    wait("another primary", FAILOVER, || {
        ensure!(platform.leader(service)?.0.slot != primary.slot, "{member} is still the primary");
        sql(platform, service, "CREATE TABLE bulk (); DROP TABLE bulk")
    })?;
    Ok(host)
}
