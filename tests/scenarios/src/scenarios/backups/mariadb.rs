//! A Galera cluster is backed up under writes, restored to an instant, upgraded, and brought back from the kept data.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::major_upgrades::{DB as SERVICE, upgrade_under_writes};
use super::repository::Repository;
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::members::runs_version;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::mariadb::cluster::history;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-mariadb",
    what: "Galera is backed up under writes, and restored to a point in time after a password rotation",
    images: &["backup", "backup-mariadb-11", "mariadb-11"],
    effect: Effect::Spends,
    act: |platform| round_trip(platform, &Repository::start(platform)?, "11.8"),
    ..Scenario::DEFAULT
}];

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

/// The service runs this version, and has the tables with these checksums.
fn expect(platform: &Platform, version: &str, expected: &str) -> Result<()> {
    let found = checksums(platform)?;
    let is_kept = |table: &str| found.lines().any(|line| line == table);
    ensure!(expected.lines().all(is_kept), "expected {expected}, found {found}");
    runs_version(platform, SERVICE, "mariadbd", version).map(drop)
}

fn cluster(platform: &Platform) -> Result<String> {
    wait("one cluster", SOON, || history(platform, &platform.service(SERVICE)?))
}

fn round_trip(platform: &Platform, repository: &Repository, version: &str) -> Result<Value> {
    let service =
        format!("  {SERVICE}: {{ kind: mariadb, version: '{version}', backup: {{ binary_log: true }} }}\n");
    step("a new cluster takes its first backup", || {
        repository.apply(platform, &["verify: never"], &[service])?;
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
        expect(platform, version, &expected)?;
        ensure!(cluster(platform)? != old_cluster, "the cluster kept its UUID");
        let summary = writer.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
        judge_losses(&summary, 100).map(|()| summary)
    })?;
    Ok(json!({ "acked": summary["acked"], "bytes": backup["bytes"] }))
}

/// The same with 10.11, followed by an upgrade and the way back.
pub(super) fn upgrade(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    let mut samples = round_trip(platform, &repository, "10.11")?;
    // The next writer creates its table again, so these rows stay unchanged.
    on_writer(platform, "RENAME TABLE app.muster_drill TO app.restored")?;
    let expected = checksums(platform)?;
    let result = step("the upgrade keeps every row, and loses no acknowledged write", || {
        let result = upgrade_under_writes(platform, "mariadb", "11.8")?;
        expect(platform, "11.8", &expected).map(|()| result)
    })?;
    step("the kept data of 10.11 comes back with a cold start", || {
        wait_whole(platform)?;
        platform.cli.run(&["--yes", "data", "restore", &result["kept"].to_string()])?;
        expect(platform, "10.11", &expected)
    })?;
    samples["upgrade"] = result;
    Ok(samples)
}
