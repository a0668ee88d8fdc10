//! PostgreSQL is backed up under writes, restored to an instant across two failovers, restored in place, and verified.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{BackupView, ProblemKind};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario, Tier};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-postgres",
    what: "PostgreSQL is restored to a point in time across two failovers and in place, and a damaged backup fails verification",
    tier: Tier::Commit,
    images: &["backup", "backup-postgres-17"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

/// The service of the PostgreSQL backup scenarios.
pub const SERVICE: &str = "orders";
const COPY: &str = "orders-copy";
const MARKS: &str = "SELECT string_agg(mark, ',' ORDER BY mark) FROM marks";
/// A checksum of the drill's write log.
pub const WRITE_LOG: &str = "SELECT count(*), md5(string_agg(hash, '' ORDER BY run, seq)) FROM muster_drill";

/// Runs statements on the primary, in the database `app`.
pub fn sql(platform: &Platform, service: &str, statements: &str) -> Result<String> {
    let (primary, _) = wait("a primary", SOON, || platform.leader(service))?;
    let member = primary.slot.to_string();
    let psql = ["exec", &member, "--", "psql", "-XAtq", "--dbname=app", "--command", statements];
    Ok(platform.cli.run(&psql)?.trim().to_owned())
}

/// Fails unless the query has this result.
pub fn expect(platform: &Platform, service: &str, query: &str, expected: &str) -> Result<()> {
    let found = sql(platform, service, query)?;
    ensure!(found == expected, "{service}: {query}: expected {expected}, found {found}");
    Ok(())
}

/// The backup status of [`SERVICE`].
pub fn backups(platform: &Platform) -> Result<BackupView> {
    Ok(*platform.service(SERVICE)?.backup.context("no backup status")?)
}

/// Waits until the open lineage has a backup and none is running, and returns that lineage.
pub fn settled(platform: &Platform) -> Result<String> {
    platform.wait_healthy(SERVICE, SOON)?;
    wait("a backup in the open lineage", SOON, || {
        let status = backups(platform)?;
        let last = status.last.as_ref().filter(|last| Some(&last.lineage) == status.lineage.as_ref());
        let last = last.filter(|_| status.running.is_none());
        Ok(last.with_context(|| format!("{status:?}"))?.lineage.clone())
    })
}

/// Starts a writer on [`SERVICE`].
pub fn start_writer(platform: &Platform, port: u16) -> Result<Writer> {
    // A host without a member may have no route into the service's network.
    let (_, host) = wait("a primary", SOON, || platform.leader(SERVICE))?;
    let writer = Writer::start(host, "backup", &connections_of(platform, SERVICE, "write")?, port)?;
    writer.wait_steady().map(|()| writer)
}

fn fail_over(platform: &Platform, writer: &Writer) -> Result<()> {
    let (old, host) = wait("a primary", SOON, || platform.leader(SERVICE))?;
    host.docker(&["kill", &container(&host, &old)?], SOON)?;
    wait("another primary", SOON, || {
        ensure!(platform.leader(SERVICE)?.0.slot != old.slot, "{} is still the primary", old.slot);
        Ok(())
    })?;
    platform.wait_healthy(SERVICE, SOON)?;
    writer.wait_steady()
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    step("a new service takes its first backup", || {
        let service = format!("  {SERVICE}: {{ kind: postgres, version: 17 }}\n");
        repository.apply(platform, &["verify: never"], &[service])?;
        settled(platform)
    })?;
    let mut writer = start_writer(platform, 9_342)?;
    let backup = step("a backup under writes", || commands::back_up(platform, SERVICE))?;
    let id = backup["id"].as_str().context("no id")?;
    step("the primary is killed twice", || (0..2).try_for_each(|_| fail_over(platform, &writer)))?;
    step("the new primary archives tails instead of forcing segment switches", || {
        wait("a raised archive_timeout", SOON, || expect(platform, SERVICE, "SHOW archive_timeout", "1h"))
    })?;
    let status = backups(platform)?;
    let is_same = status.running.is_none() && status.last.as_ref().is_some_and(|last| last.id == id);
    ensure!(is_same, "a failover started a backup, which pauses commits: {status:?}");
    writer.end()?;
    sql(platform, SERVICE, "CREATE TABLE marks AS SELECT 'first' AS mark")?;
    let between = commands::instant(now_ms());
    sleep(Duration::from_millis(10));
    sql(platform, SERVICE, "INSERT INTO marks VALUES ('second')")?;
    let summary = step("a copy of the instant between two writes has exactly the first", || {
        commands::restore(platform, &[SERVICE, "--backup", id, "--at", &between, "--as", COPY])?;
        platform.wait_healthy(COPY, SOON)?;
        expect(platform, COPY, MARKS, "first")?;
        let summary = writer.with_endpoints(&connections_of(platform, COPY, "write")?)?.finish()?;
        judge_losses(&summary, 100).map(|()| summary)
    })?;
    step("a restore in place undoes DROP TABLE", || {
        // Not read when the writer ends, because a write that it abandons can still commit.
        let write_log = sql(platform, SERVICE, WRITE_LOG)?;
        let before = commands::instant(now_ms());
        sleep(Duration::from_millis(10));
        sql(platform, SERVICE, "DROP TABLE muster_drill; INSERT INTO marks VALUES ('third')")?;
        commands::restore(platform, &[SERVICE, "--at", &before])?;
        expect(platform, SERVICE, WRITE_LOG, &write_log)?;
        expect(platform, SERVICE, MARKS, "first,second")
    })?;
    step("the kept data comes back", || {
        platform.cli.run(&["--yes", "data", "restore", &commands::newest_kept(platform, SERVICE)?])?;
        expect(platform, SERVICE, MARKS, "first,second,third")
    })?;
    let lineage = step("it is backed up again", || settled(platform))?;
    step("that backup passes verification", || commands::verify(platform, SERVICE))?;
    step("with a damaged object it fails, and the status shows that", || {
        damage_is_found(platform, &repository, &lineage)
    })?;
    Ok(json!({ "acked": summary["acked"], "bytes": backup["bytes"] }))
}

fn damage_is_found(platform: &Platform, repository: &Repository, lineage: &str) -> Result<()> {
    let status = backups(platform)?;
    ensure!(status.last_verified.is_some() && status.problems.is_empty(), "{status:?}");
    let id = status.last.context("no backup")?.id;
    repository.damage(&format!("services/{SERVICE}/{lineage}"), &format!("/{id}/bundle/"))?;
    commands::failure(platform, &["backup", "verify", SERVICE])?;
    let status = backups(platform)?;
    let error = status.verifications.last().and_then(|last| last.error.as_ref());
    ensure!(error.is_some_and(|error| error.code == "backup-damaged"), "{status:?}");
    let alerts = status.problems.iter().any(|problem| problem.kind == ProblemKind::VerificationFailed);
    ensure!(alerts, "{status:?}");
    Ok(())
}
