//! A logical subscriber and a connection pool across failovers, and what status says about slots and replicas.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::MemberView;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};

const SOON: Duration = Duration::from_secs(180);
const SUMMARY: &str = "SELECT count(*), sum(id) FROM orders";

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "logical-replication",
    what: "a subscriber that is behind or ahead misses no row across failovers; the pool follows; slots are bounded",
    images: &["pgbouncer"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

/// The subscriber is an ordinary PostgreSQL server that runs as an app.
fn spec(platform: &Platform, parameters: &str) -> String {
    let services = format!(
        "  db:
    kind: postgres
    tls: required
    users: [{{ name: app, replication: true }}]
    parameters: {{ wal_level: logical{parameters} }}
    slots: [{{ name: reports }}]
    pool: true
    update: {{ soak: 1s }}
  subscriber:
    kind: app
    image: muster/postgres:17
    user: \"5432:5432\"
    command: [sh, -c, \"initdb -N -A trust /data/pg; exec postgres -D /data/pg -k /tmp -c wal_retrieve_retry_interval=1s\"]
    volumes: [{{ name: data, path: /data }}]
    networks: [dbnet]
    uses: [{{ service: db }}]
    stop: {{ timeout: 1s }}
"
    );
    specs::platform(&platform.settings, &[services])
}

fn shell(platform: &Platform, member: &str, script: &str, argument: &str) -> Result<String> {
    Ok(platform.cli.run(&["exec", member, "--", "sh", "-c", script, "sh", argument])?.trim().to_owned())
}

/// A statement of the owner, through the connection of this part.
fn owner(platform: &Platform, part: &str, statement: &str) -> Result<String> {
    shell(platform, "subscriber/1", &format!("psql -XAtq \"$(cat /muster/db/{part})\" -c \"$1\""), statement)
}

fn subscriber(platform: &Platform, statement: &str) -> Result<String> {
    shell(platform, "subscriber/1", "psql -XAtq -h /tmp -c \"$1\"", statement)
}

fn superuser(platform: &Platform, member: &MemberView, statement: &str) -> Result<String> {
    shell(platform, &member.slot.to_string(), "psql -XAtq -h /run/postgresql -c \"$1\"", statement)
}

fn with_role(platform: &Platform, role: &str) -> Result<MemberView> {
    let members = platform.wait_healthy("db", SOON)?.members;
    members.into_iter().find(|member| member.role.as_deref() == Some(role)).context("no such member")
}

/// Inserts through the pool, and waits until the subscriber has exactly the primary's rows.
fn insert_and_compare(platform: &Platform) -> Result<String> {
    wait("a write through the pool", SOON, || {
        owner(platform, "pool-url", "INSERT INTO orders DEFAULT VALUES")
    })?;
    wait("the same rows on the subscriber", Duration::from_secs(60), || {
        let (published, received) = (owner(platform, "url", SUMMARY)?, subscriber(platform, SUMMARY)?);
        ensure!(published == received, "the primary has {published}, the subscriber {received}");
        Ok(published)
    })
}

fn reports(platform: &Platform, code: &str) -> Result<()> {
    wait(code, Duration::from_secs(60), || {
        let health = platform.service("db")?.health;
        ensure!(health.reasons.iter().any(|reason| reason.code() == code), "health is {health:?}");
        Ok(())
    })
}

fn subscribe(platform: &Platform) -> Result<String> {
    owner(platform, "url", "CREATE TABLE orders (id bigserial PRIMARY KEY)")?;
    // A change that is older than the publication would stop pgoutput.
    owner(platform, "url", "INSERT INTO orders DEFAULT VALUES")?;
    owner(platform, "url", "CREATE PUBLICATION reports FOR TABLE orders")?;
    wait("the subscriber", SOON, || subscriber(platform, "CREATE TABLE orders (id bigint PRIMARY KEY)"))?;
    let create = "psql -XAtq -h /tmp -c \"CREATE SUBSCRIPTION reports CONNECTION '$(cat /muster/db/url)' \
                  PUBLICATION reports WITH (create_slot = false)\"";
    shell(platform, "subscriber/1", create, "")?;
    insert_and_compare(platform)
}

fn pool(platform: &Platform) -> Result<String> {
    // More clients than the server has connections, with prepared statements.
    let load = "echo \"$1\" | pgbench -n -M prepared -c 120 -t 5 -f - \"$(cat /muster/db/pool-url)\"";
    shell(platform, "subscriber/1", load, "INSERT INTO orders DEFAULT VALUES;")?;
    let plain = "psql -X \"$(cat /muster/db/pool-url)&sslmode=disable\" -c 'SELECT 1'";
    ensure!(shell(platform, "subscriber/1", plain, "").is_err(), "the pool accepts a client without TLS");
    let password = || shell(platform, "subscriber/1", "cat /muster/db/password", "");
    let started = || subscriber(platform, "SELECT pg_postmaster_start_time()");
    let (old, before) = (password()?, started()?);
    platform.cli.run(&["--yes", "secret", "rotate", "db/app"])?;
    // The subscriber has one replica and a volume, so it is re-created after the change.
    wait("the subscriber's update", SOON, || {
        ensure!(started()? != before, "it has not been re-created");
        Ok(())
    })?;
    ensure!(password()? != old, "the password is unchanged");
    let update = "psql -XAtq -h /tmp -c \"ALTER SUBSCRIPTION reports CONNECTION '$(cat /muster/db/url)'\"";
    shell(platform, "subscriber/1", update, "")?;
    insert_and_compare(platform)
}

/// Runs a script in the primary, kills it, and waits for recovery. False if it was restarted in place.
fn kill_primary(platform: &Platform, script: &str) -> Result<bool> {
    platform.wait_healthy("db", SOON)?;
    let (member, host) = platform.leader("db")?;
    let id = container(&host, &member)?;
    host.docker(&["exec", &id, "sh", "-c", script], SOON)?;
    host.docker(&["kill", &id], SOON)?;
    let has_replica = "SELECT 1 FROM pg_stat_replication HAVING count(*) > 0";
    wait("a primary with a replica", SOON, || {
        ensure!(owner(platform, "url", has_replica)? == "1", "no replica");
        Ok(())
    })?;
    Ok(with_role(platform, "leader")?.slot != member.slot)
}

/// The promoted replica is newer than the slot's position, so it must have been given older WAL.
fn behind(platform: &Platform) -> Result<String> {
    subscriber(platform, "ALTER SUBSCRIPTION reports DISABLE")?;
    owner(platform, "url", "INSERT INTO orders SELECT FROM generate_series(1, 10000)")?;
    for _ in 0..2 {
        let standby = with_role(platform, "sync_standby")?;
        platform.cli.run(&["--yes", "service", "replace", &standby.slot.to_string()])?;
    }
    ensure!(kill_primary(platform, "true")?, "there was no failover");
    subscriber(platform, "ALTER SUBSCRIPTION reports ENABLE")?;
    insert_and_compare(platform)
}

/// The primary dies with a commit that no replica has. A subscriber that got it would skip the next commits.
fn ahead(platform: &Platform) -> Result<String> {
    let script = "export PGHOST=/run/postgresql; \
                  kill -STOP $(psql -XAtc \"SELECT pid FROM pg_stat_replication WHERE usename = 'muster_replication'\") || exit; \
                  timeout 1.5 psql -X app -c 'INSERT INTO orders SELECT FROM generate_series(1, 9999)'; [ $? = 124 ]";
    // On a slow machine the standby disconnects first, and the primary is then restarted in place.
    for _ in 0..3 {
        if kill_primary(platform, script)? {
            return insert_and_compare(platform);
        }
    }
    bail!("there was no failover")
}

fn paused_replay(platform: &Platform) -> Result<()> {
    let replica = with_role(platform, "sync_standby")?;
    superuser(platform, &replica, "SELECT pg_wal_replay_pause()")?;
    reports(platform, "postgres-replay-paused")?;
    superuser(platform, &replica, "SELECT pg_wal_replay_resume()").map(drop)
}

/// A slot without a consumer is reported before and after it reaches the limit, and can be created again.
fn abandoned(platform: &Platform) -> Result<()> {
    platform.apply(&spec(platform, ", max_slot_wal_keep_size: 256MB"))?;
    let primary = with_role(platform, "leader")?;
    subscriber(platform, "ALTER SUBSCRIPTION reports DISABLE")?;
    let until = |code: &str, more: &str| {
        wait(code, SOON, || {
            superuser(platform, &primary, &format!("SELECT txid_current(), pg_switch_wal() {more}"))?;
            superuser(platform, &primary, "CHECKPOINT")?;
            let health = platform.service("db")?.health;
            ensure!(health.reasons.iter().any(|reason| reason.code() == code), "health is {health:?}");
            Ok(())
        })
    };
    let has_room = "FROM pg_replication_slots WHERE slot_name = 'reports' AND safe_wal_size > 48 * 2 ^ 20";
    until("postgres-slot-wal-near-limit", has_room)?;
    until(
        "postgres-slot-invalidated",
        "FROM pg_replication_slots WHERE slot_name = 'reports' AND wal_status <> 'lost'",
    )?;
    owner(platform, "url", "SELECT pg_drop_replication_slot('reports')")?;
    reports(platform, "postgres-slot-missing")?;
    owner(platform, "url", "SELECT pg_create_logical_replication_slot('reports', 'pgoutput')")?;
    platform.wait_healthy("db", SOON).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    step("create", || platform.apply(&spec(platform, "")))?;
    platform.wait_healthy("db", SOON)?;
    step("subscribe", || subscribe(platform))?;
    step("the pool", || pool(platform))?;
    step("a failover to a new replica while the subscriber is behind", || behind(platform))?;
    step("a failover while the subscriber could be ahead", || ahead(platform))?;
    platform.wait_healthy("db", SOON)?;
    step("a switchover", || platform.cli.run(&["--yes", "service", "switchover", "db"]))?;
    let rows = insert_and_compare(platform)?;
    step("paused replay", || paused_replay(platform))?;
    step("an abandoned slot", || abandoned(platform))?;
    Ok(json!({ "rows_and_sum": rows }))
}
