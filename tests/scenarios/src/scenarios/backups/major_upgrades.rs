//! Major upgrades under writes, and the way back.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::members::runs_version;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::install::upgrade as muster_upgrade;
use crate::scenarios::platform::refusal::refused;
use crate::specs;
use crate::suite::{Effect, Scenario, Skipped};
use crate::writer::{self, Writer, connections_of, judge_losses};

pub const POSTGRES: &[Scenario] = &[Scenario {
    name: "backup-upgrade-postgres",
    what: "PostgreSQL 15 from an earlier Muster is upgraded to 17 under writes with equal checksums, and then reverted",
    images: &["backup", "backup-postgres-15", "backup-postgres-17", "haproxy", "postgres", "upgrade"],
    effect: Effect::Spends,
    act: postgres,
    ..Scenario::DEFAULT
}];

pub const REDIS: &[Scenario] = &[Scenario {
    name: "backup-upgrade-redis",
    what: "Redis 7 is upgraded to 8 under writes, and the backup from before is restored as a Redis 7 service",
    images: &["backup", "backup-redis-7", "backup-redis-8", "redis", "redis-8"],
    effect: Effect::Spends,
    act: redis,
    ..Scenario::DEFAULT
}];

pub const MARIADB: &[Scenario] = &[Scenario {
    name: "backup-upgrade-mariadb",
    what: "MariaDB 10.11 is restored to a point in time, upgraded to 11.8 under writes with equal checksums, and then reverted",
    images: &["backup", "backup-mariadb-10", "backup-mariadb-11", "mariadb", "mariadb-11"],
    effect: Effect::Spends,
    act: super::mariadb::upgrade,
    ..Scenario::DEFAULT
}];

pub const PREVIEW: &[Scenario] = &[Scenario {
    name: "backup-upgrade-preview",
    what: "PostgreSQL 17 is upgraded to 18 under writes, and then reverted",
    images: &["backup", "backup-postgres-17", "backup-postgres-18", "postgres-18", "upgrade-postgres-18"],
    effect: Effect::Spends,
    act: preview,
    ..Scenario::DEFAULT
}];

pub(super) const DB: &str = "db";
const WRITER_PORT: u16 = 9_421;
const NO_VERIFICATION: &[&str] = &["verify: never"];
const DATA: &str = r#"
    CREATE EXTENSION pg_trgm; CREATE EXTENSION hstore;
    CREATE TABLE customers (id serial PRIMARY KEY, name text COLLATE "de-x-icu" UNIQUE, tags hstore, profile jsonb);
    INSERT INTO customers (name, tags, profile)
      SELECT 'Müller ' || md5(n::text), hstore('n', n::text), jsonb_build_object('n', n) FROM generate_series(1, 20000) n;
    CREATE INDEX ON customers USING gin (name gin_trgm_ops);
    CREATE TABLE orders (customer int REFERENCES customers, day date, amount numeric, note text) PARTITION BY RANGE (day);
    CREATE TABLE orders_2025 PARTITION OF orders FOR VALUES FROM ('2025-01-01') TO ('2026-01-01');
    CREATE TABLE orders_later PARTITION OF orders DEFAULT;
    INSERT INTO orders SELECT n, date '2025-06-01' + n % 400, n / 7.0, repeat(md5(n::text), n % 200) FROM generate_series(1, 20000) n;"#;
/// Muster's own tables and the writer's keep changing. The writer's is compared with its write log instead.
const TABLES: &str = "SELECT oid::regclass FROM pg_class WHERE relkind = 'r' AND oid >= 16384 \
    AND relnamespace::regnamespace::text <> 'muster' AND relname <> 'muster_drill'";

/// A platform of 0.1.0.
pub fn prepare_postgres(platform: &Platform) -> Result<()> {
    muster_upgrade::boot_earlier(platform, "0.1.0")
}

fn postgres_spec(settings: &str) -> [String; 1] {
    [format!(
        "  {DB}: {{ kind: postgres, resources: {{ memory: 512MiB }}, update: {{ soak: 1s }}{settings} }}\n"
    )]
}

fn sql(platform: &Platform, database: &str, statement: &str) -> Result<String> {
    let slot = platform.leader(DB)?.0.slot.to_string();
    let psql = ["psql", "-h", "/run/postgresql", "-U", "postgres", "-d", database, "-XAtc", statement];
    Ok(platform.cli.run(&[&["exec", &slot, "--"], psql.as_slice()].concat())?.trim().to_owned())
}

fn checksums(platform: &Platform) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for database in sql(platform, "postgres", "SELECT datname FROM pg_database WHERE datallowconn")?.lines() {
        for table in sql(platform, database, TABLES)?.lines() {
            let query = format!(
                "SELECT count(*), md5(string_agg(md5(t::text), '' ORDER BY md5(t::text))) FROM {table} t"
            );
            all.insert(format!("{database}.{table}"), sql(platform, database, &query)?);
        }
    }
    Ok(all)
}

fn upgrade(platform: &Platform, arguments: &[&str]) -> Result<Value> {
    let mut operation: Value =
        platform.cli.json(&[&["--yes", "service", "upgrade", DB], arguments].concat())?;
    Ok(operation["result"].take())
}

/// Upgrades under writes, and checks that none that was acknowledged is lost.
pub(super) fn upgrade_under_writes(platform: &Platform, engine: &str, to: &str) -> Result<Value> {
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let writer = Writer::of(engine, host, "upgrade", &connections_of(platform, DB, "write")?, WRITER_PORT)?;
    writer.wait_steady()?;
    let mut result = upgrade(platform, &["--to", to])?;
    let before = writer.acknowledged()?.len();
    wait("writes to the new version", SOON, || {
        ensure!(
            writer.acknowledged()?.len() as u64 > before as u64 + writer::WRITES_PER_SECOND,
            "none since the upgrade"
        );
        Ok(())
    })?;
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    result["pause_ms"] = summary["max_gap_ms"].clone();
    Ok(result)
}

/// PostgreSQL 15 with data, and with backups. Returns the checksums from before Muster itself was upgraded.
fn old_postgres(platform: &Platform, repository: &Repository) -> Result<BTreeMap<String, String>> {
    platform.apply(&specs::platform(&platform.settings, &postgres_spec("")))?;
    wait_whole(platform)?;
    sql(platform, "postgres", "CREATE DATABASE shop")?;
    sql(platform, "shop", DATA)?;
    let written = checksums(platform)?;
    muster_upgrade::exchange_all(platform)?;
    wait("the secrets are accepted", SOON, || repository.set_secrets(platform))?;
    refused(&platform.cli, &["service", "upgrade", DB, "--to", "17"], "upgrade-without-backups")?;
    repository.apply(platform, NO_VERIFICATION, &postgres_spec(""))?;
    commands::wait_for(platform, DB, "last")?;
    wait_whole(platform)?;
    Ok(written)
}

fn postgres(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    let before = step("PostgreSQL 15 with data", || old_postgres(platform, &repository))?;
    ensure!(before.len() == 3, "{before:?}");
    let plan = |settings: &str| {
        let path = platform.write_spec(
            "plan.yaml",
            &repository.spec(platform, NO_VERIFICATION, &postgres_spec(settings))?,
        )?;
        commands::failure(platform, &["plan", &path.to_string_lossy()])
    };
    step("a rehearsal changes nothing, and the plan shows its pause", || {
        let starts = || {
            Ok::<Vec<_>, anyhow::Error>(
                platform.service(DB)?.members.iter().map(|it| it.running_since).collect(),
            )
        };
        let started = starts()?;
        ensure!(
            upgrade(platform, &["--to", "17", "--rehearse"])?["rehearsal_ms"].as_u64() > Some(0),
            "it was not timed"
        );
        ensure!(starts()? == started, "a member was restarted");
        let text = plan(", version: 17")?;
        ensure!(
            text.contains("muster service upgrade db --to 17") && text.contains("from the last rehearsal"),
            "{text}"
        );
        wait_whole(platform).map(drop)
    })?;
    let result =
        step("the upgrade loses no acknowledged write", || upgrade_under_writes(platform, "postgres", "17"))?;
    step("every table has the same checksum", || {
        runs_version(platform, DB, "postgres", "17")?;
        let after = checksums(platform)?;
        ensure!(after == before, "{before:?} became {after:?}");
        let text = plan(", version: 15")?;
        ensure!(text.contains("`version: 17`"), "{text}");
        Ok(())
    })?;
    step("the new version is backed up", || {
        let backup = commands::back_up(platform, DB)?;
        ensure!(backup["version"] == "17", "{backup}");
        Ok(())
    })?;
    step("the way back returns to the data of the stop", || {
        sql(platform, "shop", "DELETE FROM orders")?;
        wait_whole(platform)?;
        platform.cli.run(&["--yes", "data", "restore", &result["kept"].to_string()])?;
        runs_version(platform, DB, "postgres", "15")?;
        let after = checksums(platform)?;
        ensure!(after == before, "{before:?} became {after:?}");
        Ok(())
    })?;
    Ok(json!({ "tables": before.len(), "upgrade": result }))
}

fn create(platform: &Platform, repository: &Repository, settings: &str) -> Result<()> {
    let service = format!("  {DB}: {{ {settings}, update: {{ soak: 1s }} }}\n");
    step("the old version, with a backup", || {
        repository.apply(platform, NO_VERIFICATION, std::slice::from_ref(&service))?;
        commands::wait_for(platform, DB, "last")?;
        wait_whole(platform).map(drop)
    })
}

fn preview(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    create(platform, &repository, "kind: postgres, version: 17, resources: { memory: 512MiB }")?;
    let result =
        step("the upgrade loses no acknowledged write", || upgrade_under_writes(platform, "postgres", "18"));
    let is_known = result.as_ref().is_err_and(|error| format!("{error:#}").contains("pg_attver"));
    ensure!(!is_known, Skipped("`pg_upgrade` of PostgreSQL 18.6 rejects a column option that 17.12 writes"));
    let result = result?;
    step("all members run the new version", || runs_version(platform, DB, "postgres", "18"))?;
    step("the way back", || {
        wait_whole(platform)?;
        platform.cli.run(&["--yes", "data", "restore", &result["kept"].to_string()])?;
        runs_version(platform, DB, "postgres", "17")
    })?;
    Ok(result)
}

fn redis(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    create(platform, &repository, "kind: redis, version: 7, mode: replicated, network: dbnet")?;
    let result =
        step("the upgrade loses no acknowledged write", || upgrade_under_writes(platform, "redis", "8"))?;
    step("all members run Redis 8, and a rollback is refused", || {
        runs_version(platform, DB, "redis-server", "8.0")?;
        wait_whole(platform)?;
        refused(&platform.cli, &["service", "rollback", DB], "rollback-refused").map(drop)
    })?;
    step("the backup from before becomes a Redis 7 service", || {
        let backup = result["backup"].as_str().context("no backup")?;
        commands::restore(platform, &[DB, "--backup", backup, "--as", "before"])?;
        runs_version(platform, "before", "redis-server", "7.0")
    })?;
    Ok(result)
}
