//! Clients of a connection pool across planned switchovers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::{Effect, Scenario};

const SOON: Duration = Duration::from_secs(180);

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "pooled-switchover",
    what: "pgbench through the pool, without retries, sees no error in switchovers and a rolling restart",
    images: &["pgbouncer"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

/// Starts a pgbench with lasting connections and one that connects for each transaction. SIGALRM ends them with a report.
const LOAD: &str = r#"cd /tmp; echo 'INSERT INTO ledger DEFAULT VALUES;' >insert.sql
for options in --protocol=prepared --connect; do
  pgbench -n -c 2 -R 20 -T 3600 $options -f insert.sql "$(cat /muster/db/pool-url)" >"report$options" 2>&1 </dev/null &
  echo $! >>pids
done"#;

const LONGEST_GAPS: &str = "SELECT json_agg(ms) FROM (SELECT (extract(epoch FROM at - lag(at) OVER (ORDER BY at)) * 1000)::int ms \
                            FROM ledger ORDER BY 1 DESC NULLS LAST LIMIT 2) gaps";

fn spec(platform: &Platform) -> String {
    let services = r#"  db:
    kind: postgres
    tls: required
    pool: true
    update: { soak: 1s }
  client:
    kind: app
    image: muster/postgres:17
    user: "5432:5432"
    command: [sleep, infinity]
    networks: [dbnet]
    uses: [{ service: db }]
    stop: { timeout: 1s }
"#;
    specs::platform(&platform.settings, &[services.to_owned()])
}

fn shell(platform: &Platform, script: &str) -> Result<String> {
    Ok(platform.cli.run(&["exec", "client/1", "--", "sh", "-c", script])?.trim().to_owned())
}

fn sql(platform: &Platform, statement: &str) -> Result<String> {
    shell(platform, &format!("psql -XAtq \"$(cat /muster/db/pool-url)\" -c \"{statement}\""))
}

fn rows(platform: &Platform) -> Result<u64> {
    Ok(sql(platform, "SELECT count(*) FROM ledger")?.parse()?)
}

/// Runs a command that moves the primary role, and checks that the load continues without an error.
fn moves_primary(platform: &Platform, command: &str) -> Result<()> {
    platform.wait_healthy("db", SOON)?;
    let old = platform.leader("db")?.0.slot;
    platform.cli.run(&["--yes", "service", command, "db"])?;
    let before = rows(platform)?;
    let reports = shell(platform, "cat /tmp/report*")?;
    ensure!(!reports.contains("error"), "a client failed: {reports}");
    platform.wait_healthy("db", SOON)?;
    // A rolling restart may return the role to where it was.
    ensure!(command == "restart" || platform.leader("db")?.0.slot != old, "{old} is still the primary");
    wait("more rows", SOON, || {
        ensure!(rows(platform)? > before, "no new row");
        Ok(())
    })
}

fn with_open_transaction(platform: &Platform) -> Result<()> {
    let open = "psql -X \"$(cat /muster/db/pool-url)\" -c 'BEGIN; SELECT pg_sleep(3600)' >/tmp/open 2>&1 </dev/null &";
    shell(platform, open)?;
    wait("the open transaction", SOON, || {
        let sleeping = sql(platform, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'")?;
        ensure!(sleeping == "1", "{sleeping} sessions sleep");
        Ok(())
    })?;
    moves_primary(platform, "switchover")?;
    ensure!(!shell(platform, "cat /tmp/open")?.is_empty(), "the open transaction did not fail");
    Ok(())
}

/// Ends the load, and returns the number of its transactions.
fn finish(platform: &Platform) -> Result<u64> {
    shell(platform, "kill -ALRM $(cat /tmp/pids)")?;
    let reports = wait("both reports", SOON, || {
        let reports = shell(platform, "cat /tmp/report*")?;
        ensure!(reports.matches("tps = ").count() == 2, "incomplete: {reports}");
        Ok(reports)
    })?;
    ensure!(!reports.contains("error"), "a client failed: {reports}");
    let counts =
        reports.lines().filter_map(|line| line.strip_prefix("number of transactions actually processed: "));
    let acknowledged = counts.map(str::parse::<u64>).sum::<Result<u64, _>>().context("pgbench's report")?;
    let stored = rows(platform)?;
    ensure!(acknowledged > 0 && stored == acknowledged, "{acknowledged} transactions, but {stored} rows");
    Ok(acknowledged)
}

fn run(platform: &Platform) -> Result<Value> {
    step("create", || platform.apply(&spec(platform)))?;
    platform.wait_healthy("db", SOON)?;
    wait("the table", SOON, || {
        sql(
            platform,
            "CREATE TABLE IF NOT EXISTS ledger (id bigserial PRIMARY KEY, at timestamptz DEFAULT clock_timestamp())",
        )
    })?;
    step("the pool accepts timeouts as login parameters", || {
        let options = "PGOPTIONS='-c statement_timeout=5000 -c lock_timeout=5000'";
        shell(platform, &format!("{options} psql -X \"$(cat /muster/db/pool-url)\" -c 'SELECT 1'"))
    })?;
    shell(platform, LOAD)?;
    step("a switchover causes no error", || moves_primary(platform, "switchover"))?;
    step("a second switchover causes no error", || moves_primary(platform, "switchover"))?;
    let pauses = sql(platform, LONGEST_GAPS)?;
    step("an open transaction fails alone, and does not block it", || with_open_transaction(platform))?;
    step("a rolling restart causes no error", || moves_primary(platform, "restart"))?;
    let transactions = step("every acknowledged row is stored", || finish(platform))?;
    Ok(json!({ "transactions": transactions, "pauses_ms": serde_json::from_str::<Value>(&pauses)? }))
}
