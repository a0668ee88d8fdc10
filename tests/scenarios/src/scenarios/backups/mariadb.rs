//! A Galera cluster is backed up under writes, restored to an instant, upgraded, and brought back from the kept data.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::mariadb::cluster::history;
use crate::suite::{Scenario, Tier};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-mariadb",
    what: "Galera 10.11 is backed up under writes, restored to an instant after a password rotation, upgraded to 11.8, and rolled back",
    tier: Tier::Full,
    hosts: 3,
    images: &["backup", "backup-mariadb-10", "backup-mariadb-11", "mariadb", "mariadb-11"],
    runs: 1,
    medians: &[],
    act: run,
}];

const SERVICE: &str = "shop";
const SPEC: &str = "  shop: { kind: mariadb, version: \"10.11\", backup: { binary_log: true } }\n";
/// Prints a checksum of the rows of each table in `app`.
const CHECKSUMS: &str = r#"set -e; for table in $(mariadb -NBe 'SHOW TABLES' app); do
    echo "$table $(mariadb -NBe "SET wsrep_sync_wait=1; SELECT * FROM $table" app | sort | sha256sum)"; done"#;

fn exec(platform: &Platform, member: &str, words: &[&str]) -> Result<String> {
    platform.cli.run(&[&["exec", member, "--"], words].concat())
}

fn on_writer(platform: &Platform, statement: &str) -> Result<String> {
    let (writer, _) = platform.leader(SERVICE)?;
    exec(platform, &writer.slot.to_string(), &["mariadb", "-NBe", statement])
}

/// The checksums that all members agree on, once the service is healthy.
fn checksums(platform: &Platform) -> Result<String> {
    let service = platform.wait_healthy(SERVICE, SOON)?;
    let of = |slot: String| exec(platform, &slot, &["sh", "-c", CHECKSUMS]);
    let mut all =
        service.members.iter().map(|member| of(member.slot.to_string())).collect::<Result<BTreeSet<_>>>()?;
    ensure!(all.len() == 1, "the members differ: {all:?}");
    all.pop_first().filter(|sums| !sums.trim().is_empty()).context("`app` has no tables")
}

fn expect(platform: &Platform, version: &str, expected: &str) -> Result<()> {
    let found = checksums(platform)?;
    ensure!(found == expected, "expected {expected}, found {found}");
    let running = on_writer(platform, "SELECT VERSION()")?;
    ensure!(running.starts_with(version), "expected {version}, found {running}");
    Ok(())
}

fn cluster(platform: &Platform) -> Result<String> {
    wait("one cluster", SOON, || history(platform, &platform.service(SERVICE)?))
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    step("a new cluster takes its first backup", || {
        repository.apply(platform, &["verify: never"], &[SPEC.to_owned()])?;
        platform.wait_healthy(SERVICE, SOON)?;
        commands::wait_for(platform, SERVICE, "last")
    })?;
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let mut writer =
        Writer::of("mariadb", host, "backup", &connections_of(platform, SERVICE, "write")?, 9_341)?;
    writer.wait_steady()?;
    let backup = step("a backup under writes", || commands::back_up(platform, SERVICE))?;
    step("it passes verification", || commands::verify(platform, SERVICE))?;
    step("the writer moves", || {
        platform.cli.run(&["--yes", "service", "switchover", SERVICE])?;
        writer.wait_steady()
    })?;
    writer.end()?;
    let (expected, old_cluster) = (checksums(platform)?, cluster(platform)?);
    // A restore has a resolution of one second.
    sleep(Duration::from_millis(1_100));
    let instant = commands::instant(now_ms());
    step("the passwords are rotated, and the database is dropped", || {
        platform.cli.run(&["--yes", "secret", "rotate", SERVICE])?;
        on_writer(platform, "DROP DATABASE app")
    })?;
    let summary = step("a restore to the instant before has every write, and the new password", || {
        commands::restore(platform, &[SERVICE, "--at", &instant])?;
        expect(platform, "10.11", &expected)?;
        ensure!(cluster(platform)? != old_cluster, "the cluster kept its UUID");
        let summary = writer.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
        judge_losses(&summary, 100).map(|()| summary)
    })?;
    step("the upgrade to 11.8 keeps every row", || {
        platform.cli.run(&["--yes", "service", "upgrade", SERVICE, "--to", "11.8"])?;
        expect(platform, "11.8", &expected)
    })?;
    step("the kept data of 10.11 comes back with a cold start", || {
        platform.cli.run(&["--yes", "data", "restore", &commands::newest_kept(platform, SERVICE)?])?;
        expect(platform, "10.11", &expected)
    })?;
    Ok(json!({ "acked": summary["acked"], "bytes": backup["bytes"] }))
}
