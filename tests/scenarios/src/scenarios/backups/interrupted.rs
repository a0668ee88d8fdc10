//! A backup and a restore of PostgreSQL survive the death of their container, its agent and the leading coordinator.

use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::postgres::{SERVICE, WRITE_LOG, backups, expect, settled, sql, start_writer};
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-interrupted",
    what: "a backup and a restore survive the death of their container, its agent and the leading coordinator, and writes survive that of the repository",
    images: &["backup", "backup-postgres-17"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

/// About 200 MB, so that pgBackRest runs for some seconds.
const BULK: &str = "CREATE TABLE bulk AS SELECT n, md5(n::text) FROM generate_series(1, 3000000) n";

/// Waits until pgBackRest runs with this `--type` in a backup container, and returns the container.
fn await_pgbackrest(platform: &Platform, role: &str, kind: &str) -> Result<(Host, String)> {
    // The brackets keep grep from finding itself.
    let script = format!("until grep -aqs 'type[=]{kind}' /proc/[0-9]*/cmdline; do sleep 0.05; done");
    wait(&format!("pgBackRest in the {role} container"), SOON, || {
        let member = platform.service(&format!("{SERVICE}-{role}"))?.members.pop().context("no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        let id = container(&host, &member)?;
        host.docker(&["exec", &id, "sh", "-c", &script], SOON)?;
        Ok((host, id))
    })
}

/// Runs a command. Kills the container during its first attempt, and the agent and the leader during the second.
fn interrupted<T: Send>(
    platform: &Platform,
    (role, kind): (&str, &str),
    command: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    platform.wait_for_voters(platform.status()?.coordinators.len())?;
    thread::scope(|scope| {
        let running = scope.spawn(command);
        let (host, id) = await_pgbackrest(platform, role, kind)?;
        host.docker(&["kill", &id], SOON)?;
        let leader = platform.leading_coordinator()?;
        await_pgbackrest(platform, role, kind)?.0.unit_kill("muster-agent")?;
        leader.unit_kill("muster-coordinator")?;
        running.join().map_err(|_| anyhow!("the command panicked"))?
    })
}

fn count_backups(platform: &Platform) -> Result<usize> {
    wait("a listing of the repository", SOON, || {
        let listing: Value = platform.cli.json(&["backup", "ls", SERVICE])?;
        ensure!(listing["complete"] == true, "{listing}");
        Ok(listing["lineages"][0]["backups"].as_array().context("no backups")?.len())
    })
}

fn outage(platform: &Platform, repository: &mut Repository, writer: &Writer) -> Result<()> {
    let archive = || backups(platform)?.archive.context("no archive status");
    repository.stop();
    let before = writer.acknowledged()?.len();
    sql(platform, SERVICE, "SELECT pg_switch_wal()")?;
    wait("the outage in the status", SOON, || {
        let archive = archive()?;
        let is_shown = archive.error.as_ref().is_some_and(|error| error.code == "repository-unreachable");
        ensure!(is_shown && archive.queued_bytes > 0, "{archive:?}");
        Ok(())
    })?;
    platform.wait_healthy(SERVICE, SOON)?;
    writer.wait_steady()?;
    ensure!(writer.acknowledged()?.len() > before, "no write was acknowledged during the outage");
    repository.resume()?;
    wait("the archive catches up", SOON, || {
        let archive = archive()?;
        ensure!(
            archive.error.is_none() && archive.queued_bytes == 0 && archive.gap_since.is_none(),
            "{archive:?}"
        );
        Ok(())
    })
}

fn run(platform: &Platform) -> Result<Value> {
    let mut repository = Repository::start(platform)?;
    step("a service with 200 MB has its first backup", || {
        let service = format!("  {SERVICE}: {{ kind: postgres, version: 17, mode: single }}\n");
        repository.apply(platform, &["verify: never"], &[service])?;
        settled(platform)?;
        sql(platform, SERVICE, BULK)
    })?;
    let mut writer = start_writer(platform, 9_343)?;
    step("an interrupted backup completes, and counts once", || {
        let before = count_backups(platform)?;
        interrupted(platform, ("backup", "full"), || {
            platform.cli.run(&["backup", "run", SERVICE, "--full"])
        })?;
        let after = count_backups(platform)?;
        ensure!(after == before + 1, "{before} backups before, and {after} after");
        Ok(())
    })?;
    step("writes continue while the repository is down", || outage(platform, &mut repository, &writer))?;
    writer.end()?;
    let write_log = sql(platform, SERVICE, WRITE_LOG)?;
    let summary = step("an interrupted restore has every write", || {
        interrupted(platform, ("restore", "immediate"), || commands::restore(platform, &[SERVICE]))?;
        expect(platform, SERVICE, WRITE_LOG, &write_log)?;
        expect(platform, SERVICE, "SELECT count(*) FROM bulk", "3000000")?;
        let summary = writer.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
        judge_losses(&summary, 100).map(|()| summary)
    })?;
    Ok(json!({ "acked": summary["acked"] }))
}
