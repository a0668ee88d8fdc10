//! Redis and MariaDB grow from `mode: single` while an app writes to them by name.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::refusal::{field_refused, refused};
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "redis-grow",
        what: "a single Redis and a single Valkey become replicated under writes; no acknowledged write is lost",
        images: &["redis-8", "valkey"],
        runs: 3,
        act: redis_grow,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-grow",
        what: "a single MariaDB reports its unsafe tables, then becomes a Galera cluster under writes without loss",
        images: &["mariadb-11"],
        runs: 3,
        act: mariadb_grow,
        ..Scenario::DEFAULT
    },
    super::grow_s3::SCENARIO,
];

const SOON: Duration = Duration::from_secs(300);

/// A database, and the app that writes numbers to it.
struct Database {
    name: &'static str,
    /// Its settings, without `mode`.
    settings: &'static str,
    grown: &'static str,
    /// The app's image and network.
    client: (&'static str, &'static str),
    /// Shell commands: one succeeds if it has stored `$i`, the other lists what is stored.
    write: &'static str,
    list: &'static str,
}

const REDIS: Database = Database {
    name: "keys",
    settings: "kind: redis",
    grown: "replicated",
    client: (specs::REDIS, "cachenet"),
    write: "[ \"$(timeout 2 redis-cli -h keys --user app sadd numbers $i)\" = 1 ]",
    list: "redis-cli -h keys --user app smembers numbers",
};
const VALKEY: Database = Database {
    name: "valkeys",
    settings: "kind: redis, flavour: valkey",
    write: "[ \"$(timeout 2 redis-cli -h valkeys --user app sadd numbers $i)\" = 1 ]",
    list: "redis-cli -h valkeys --user app smembers numbers",
    ..REDIS
};
const MARIADB: Database = Database {
    name: "rows",
    settings: "kind: mariadb",
    grown: "ha",
    client: (specs::MARIADB, "dbnet"),
    write: "timeout 2 mariadb -h rows -u app app -e \"insert into numbers values ($i)\"",
    list: "mariadb -h rows -u app app -N -e 'select n from numbers'",
};

impl Database {
    fn services(&self, mode: &str) -> String {
        let (Self { name, settings, write, .. }, (image, network)) = (self, self.client);
        let script = format!(
            "i=0; while sleep 0.1; do i=$((i + 1)); {write} && echo $i $(date +%s%3N) >>/tmp/acked; done"
        );
        format!(
            "  {name}: {{ {settings}, mode: {mode}, update: {{ soak: 1s }} }}
  {name}-writer:
    kind: app
    image: {image}
    command: [sh, -c, {}]
    networks: [{network}]
    uses: [{name}]
    env: {{ REDISCLI_AUTH: \"${{uses:{name}.password}}\", MYSQL_PWD: \"${{uses:{name}.password}}\" }}
    stop: {{ timeout: 1s }}
",
            json!(script)
        )
    }

    fn in_writer(&self, platform: &Platform, script: &str) -> Result<String> {
        platform.cli.run(&["exec", &format!("{}-writer/1", self.name), "--", "sh", "-c", script])
    }

    /// The acknowledged numbers, each with its time in milliseconds.
    fn acknowledged(&self, platform: &Platform) -> Result<Vec<(u64, u64)>> {
        let pair = |line: &str| {
            line.split_once(' ').and_then(|(number, at)| Some((number.parse().ok()?, at.parse().ok()?)))
        };
        Ok(self.in_writer(platform, "cat /tmp/acked 2>/dev/null; true")?.lines().filter_map(pair).collect())
    }

    /// Waits for twenty more acknowledged writes.
    fn writes_on(&self, platform: &Platform) -> Result<Vec<(u64, u64)>> {
        let before = self.acknowledged(platform)?.len();
        wait("the app writes", SOON, || {
            let acked = self.acknowledged(platform)?;
            ensure!(acked.len() >= before + 20, "{} writes to {}", acked.len(), self.name);
            Ok(acked)
        })
    }

    /// Checks a grown service: its first member still leads, it cannot go back, and a new member has every write.
    fn verify(&self, platform: &Platform, first_write: (u64, u64)) -> Result<Value> {
        let view = platform.wait_healthy(self.name, SOON)?;
        let leads = view
            .members
            .first()
            .is_some_and(|first| matches!(first.role.as_deref(), Some("leader" | "master")));
        ensure!(leads && view.members.len() > 1, "{:?}", view.members);
        let grown = self.writes_on(platform)?;
        ensure!(grown[0] == first_write, "the app was re-created");
        let pause = grown.windows(2).map(|two| two[1].1 - two[0].1).max();
        refused(&platform.cli, &["service", "rollback", self.name], "rollback-refused")?;
        platform.cli.run(&["--yes", "service", "switchover", self.name, "--to", "2"])?;
        let acked = self.writes_on(platform)?;
        let stored: BTreeSet<u64> =
            self.in_writer(platform, self.list)?.lines().filter_map(|line| line.parse().ok()).collect();
        let lost: Vec<u64> =
            acked.iter().map(|(number, _)| *number).filter(|number| !stored.contains(number)).collect();
        ensure!(lost.is_empty(), "{} lost acknowledged writes: {lost:?}", self.name);
        Ok(json!({ "acked": acked.len(), "acked_lost": lost.len(), "pause_ms": pause }))
    }

    fn remove(&self, platform: &Platform) -> Result<()> {
        remove(platform, &format!("{}-writer", self.name))?;
        remove(platform, self.name)
    }
}

pub(super) fn remove(platform: &Platform, service: &str) -> Result<()> {
    platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"]).map(drop)
}

/// Applies a spec whose growth must pause with this code because of this table.
fn pauses(platform: &Platform, services: &[String], code: &str, table: &str) -> Result<()> {
    let refusal = refused(&platform.cli, &["apply", &spec_file(platform, services)?], code)?;
    ensure!(refusal.message.contains(table), "{refusal:?}");
    Ok(())
}

/// Writes a spec with these services, and returns its path.
pub(super) fn spec_file(platform: &Platform, services: &[String]) -> Result<String> {
    Ok(platform
        .write_spec("grow.yaml", &specs::platform(&platform.settings, services))?
        .display()
        .to_string())
}

pub(super) fn apply(platform: &Platform, services: &[String]) -> Result<String> {
    let file = spec_file(platform, services)?;
    platform.cli.run(&["--yes", "apply", &file])
}

fn redis_grow(platform: &Platform) -> Result<Value> {
    let services = |mode: &str| [REDIS.services(mode), VALKEY.services(mode)];
    step("single servers take writes", || apply(platform, &services("single")))?;
    let first = [REDIS.writes_on(platform)?[0], VALKEY.writes_on(platform)?[0]];
    let plan = step("they grow", || apply(platform, &services(REDIS.grown)))?;
    ensure!(plan.contains("restarts keys/1 once"), "the plan does not state the pause: {plan}");
    let samples =
        json!({ "redis": REDIS.verify(platform, first[0])?, "valkey": VALKEY.verify(platform, first[1])? });
    field_refused(&platform.cli, &spec_file(platform, &services("single"))?, "services.keys.mode")?;
    REDIS.remove(platform)?;
    VALKEY.remove(platform)?;
    Ok(samples)
}

fn mariadb_grow(platform: &Platform) -> Result<Value> {
    let sql = |statement: &str| {
        platform.cli.run(&["exec", "rows/1", "--", "mariadb", "app", "-N", "-e", statement])
    };
    let (single, grown) = ([MARIADB.services("single")], [MARIADB.services(MARIADB.grown)]);
    step("a single server takes writes", || apply(platform, &single))?;
    let tables = "create table if not exists numbers (n int primary key); create table if not exists notes (n int); \
                  create table legacy (n int primary key) engine=MyISAM";
    wait("the tables are created", SOON, || sql(tables))?;
    let first = MARIADB.writes_on(platform)?[0];
    let started =
        || anyhow::Ok(platform.service("rows")?.members.first().and_then(|member| member.running_since));
    let before = started()?;
    step("a MyISAM table stops the growth, which can be abandoned", || {
        pauses(platform, &grown, "mariadb-tables-not-replicated", "app.legacy")?;
        MARIADB.writes_on(platform)?;
        apply(platform, &single)
    })?;
    sql("alter table legacy engine=InnoDB")?;
    step("a table without a primary key needs a confirmation", || {
        pauses(platform, &grown, "mariadb-tables-without-key", "app.notes")?;
        ensure!(started()? == before, "the server was restarted");
        let operation = platform.service("rows")?.operation.context("no operation")?.to_string();
        platform.cli.run(&["--yes", "op", "continue", &operation])
    })?;
    let samples = step("it grows", || MARIADB.verify(platform, first))?;
    let conditions: Vec<_> = platform.status()?.hosts.into_iter().flat_map(|host| host.conditions).collect();
    ensure!(conditions.iter().all(|condition| condition.code != "system-id"), "{conditions:?}");
    step("ProxySQL's rules choose the right side", || split_rules(platform))?;
    MARIADB.remove(platform)?;
    Ok(samples)
}

/// Evaluates the patterns of `read_write_split` with MariaDB's PCRE, because ProxySQL itself is not available.
fn split_rules(platform: &Platform) -> Result<()> {
    let config = include_str!("../../../../golden/mariadb/proxysql-split/muster_proxysql.cnf");
    let patterns: Vec<&str> =
        config.split("match_pattern=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    let [writer, reader] = patterns[..] else { anyhow::bail!("two patterns are expected: {patterns:?}") };
    let reads = [
        "SELECT n FROM numbers",
        " (select 1) union (select 2)",
        "select*from t;",
        "SELECT updated_at FROM shares",
    ];
    let writes = [
        "SELECT n FROM numbers FOR UPDATE",
        "select n from t for\\nupdate skip locked",
        "SELECT n FROM t LOCK IN SHARE MODE",
        "SELECT NEXT VALUE FOR s",
        "SELECT last_insert_id()",
        "SELECT GET_LOCK(1, 1)",
        "SELECT @total",
        "SELECT 1; DELETE FROM t",
        "/* writer */ SELECT 1",
        "INSERT t SELECT 1",
        "BEGIN",
    ];
    for (statement, expected) in reads.map(|it| (it, "1")).into_iter().chain(writes.map(|it| (it, "0"))) {
        let query = format!("select '{statement}' not regexp '{writer}' and '{statement}' regexp '{reader}'");
        let found = platform.cli.run(&["exec", "rows/1", "--", "mariadb", "-N", "-e", &query])?;
        ensure!(found.trim() == expected, "`{statement}` goes to the wrong side");
    }
    Ok(())
}
