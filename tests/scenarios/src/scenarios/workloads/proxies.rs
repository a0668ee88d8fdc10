//! Proxies keep the sessions of a server that is slow or behind, and end them when its role has moved.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "proxy-sessions-redis-postgres",
        what: "sessions outlast a long script, a stalled Patroni, replica lag and a reload, and end at a failover",
        images: &["drivers", "haproxy", "redis-8"],
        effect: Effect::Spends,
        act: redis_and_postgres,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "proxy-sessions-mariadb-s3",
        what: "sessions outlast a stalled writer, a desynced member and a frozen S3 peer, and end at a switchover",
        images: &["drivers", "mariadb-11", "minio"],
        effect: Effect::Spends,
        act: mariadb_and_s3,
        ..Scenario::DEFAULT
    },
];

const CLIENT: &str = "client";
const WHOLE: Duration = Duration::from_secs(300);
const DOCKER: Duration = Duration::from_secs(30);
/// Longer than two health checks take to time out.
const STALL: Duration = Duration::from_secs(4);

/// The result of a statement.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Ok(String),
    Error(String),
}

/// `proxy_client.py`, running in an app.
struct Client {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Client {
    /// Creates the services, given as name and settings, and the app.
    fn start(platform: &Platform, services: &[(&str, &str)]) -> Result<Self> {
        let mut yaml: Vec<String> =
            services.iter().map(|(name, settings)| format!("  {name}: {{ {settings} }}\n")).collect();
        let uses: Vec<&str> = services.iter().map(|(name, _)| *name).collect();
        yaml.push(format!(
            "  {CLIENT}:
    kind: app
    image: muster/drivers:1
    command: [sleep, infinity]
    networks: [dbnet, cachenet, stornet]
    uses: [{}]
    resources: {{ memory: 512MiB }}
",
            uses.join(", ")
        ));
        platform.apply(&specs::platform(&platform.settings, &yaml))?;
        uses.iter().try_for_each(|name| platform.wait_healthy(name, WHOLE).map(drop))?;
        let app = platform.wait_healthy(CLIENT, WHOLE)?.members;
        let (host, id) = locate(platform, app.first().context("no client")?)?;
        let script = include_str!("proxy_client.py");
        let mut command = host.docker_command(&["exec", "-i", &id, "python3", "-c", script]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?);
        Ok(Self { child, output })
    }

    fn tell(&mut self, words: &[&str]) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_mut().context("no input")?, "{}", json!(words))?)
    }

    /// Opens a session, and waits until it is open.
    fn open(&mut self, name: &str, kind: &str, host: &str) -> Result<()> {
        self.tell(&["open", name, kind, host])?;
        self.result(name).map(drop)
    }

    fn send(&mut self, name: &str, statement: &str) -> Result<()> {
        self.tell(&["send", name, statement])
    }

    fn outcome(&mut self, name: &str) -> Result<Outcome> {
        self.tell(&["wait", name])?;
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        serde_json::from_str(&line).with_context(|| format!("session {name} got no answer"))
    }

    fn result(&mut self, name: &str) -> Result<String> {
        match self.outcome(name)? {
            Outcome::Ok(text) => Ok(text),
            Outcome::Error(error) => bail!("session {name}: {error}"),
        }
    }

    fn run(&mut self, name: &str, statement: &str) -> Result<String> {
        self.send(name, statement)?;
        self.result(name)
    }

    fn expect_closed(&mut self, name: &str, statement: &str) -> Result<()> {
        self.send(name, statement)?;
        let outcome = self.outcome(name)?;
        ensure!(matches!(outcome, Outcome::Error(_)), "session {name} is still open: {outcome:?}");
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// A member's host and container.
fn locate(platform: &Platform, member: &MemberView) -> Result<(Host, String)> {
    let host = platform.testbed.host(member.host.as_str())?;
    let id = container(&host, member)?;
    Ok((host, id))
}

/// Does something to every member of a service but the primary.
fn on_replicas(platform: &Platform, service: &str, act: impl Fn(&MemberView) -> Result<()>) -> Result<()> {
    let primary = platform.leader(service)?.0;
    platform.service(service)?.members.iter().filter(|member| member.slot != primary.slot).try_for_each(act)
}

/// Signals the first process of a member whose command line contains `program`.
fn signal(platform: &Platform, member: &MemberView, program: &str, signal: &str) -> Result<()> {
    let (host, id) = locate(platform, member)?;
    let processes = host.docker(&["top", &id, "-o", "pid,args"], DOCKER)?;
    let line = processes.lines().find(|line| line.contains(program));
    let pid = line.and_then(|line| line.split_whitespace().next());
    let pid = pid.with_context(|| format!("no {program} among {processes}"))?;
    exec(&host, &["sh", "-c", &format!("kill -{signal} {pid}")]).map(drop)
}

/// Stops that process for [`STALL`], and calls `late` before it continues.
fn stall(
    platform: &Platform,
    member: &MemberView,
    program: &str,
    late: impl FnOnce() -> Result<()>,
) -> Result<()> {
    signal(platform, member, program, "STOP")?;
    sleep(STALL);
    let result = late();
    signal(platform, member, program, "CONT")?;
    result
}

/// Reloads the proxies, as the replacement of a member does. Open sessions stay with the old processes.
fn reload(platform: &Platform, service: &str) -> Result<()> {
    for proxy in platform.service(&format!("{service}-proxy"))?.members {
        let (host, id) = locate(platform, &proxy)?;
        host.docker(&["kill", "--signal", "USR2", &id], DOCKER)?;
    }
    sleep(Duration::from_secs(2));
    Ok(())
}

/// A Lua script that runs for this long.
fn script(seconds: u32) -> String {
    let lua = "local a = redis.call('TIME') repeat local b = redis.call('TIME') until b[1] - a[1] + (b[2] - a[2]) / 1e6";
    format!("EVAL \"{lua} > {seconds} return 1\" 0")
}

fn redis_and_postgres(platform: &Platform) -> Result<Value> {
    let services = [
        ("old", "kind: redis, mode: replicated, defaults: 1"),
        ("cache", "kind: redis, mode: replicated"),
        // The watchdog would restart the frozen primary before it is replaced.
        ("db", "kind: postgres, auto_repair: false"),
    ];
    let client = &mut step("create the services", || Client::start(platform, &services))?;
    step("`defaults: 1` closes an idle session during a script of 3 s", || {
        client.open("idle", "redis", "old")?;
        client.open("script", "redis", "old")?;
        client.expect_closed("script", &script(3))?;
        client.expect_closed("idle", "PING")
    })?;
    for seconds in [3, 8] {
        step(&format!("clients wait for a script of {seconds} s"), || long_script(client, seconds))?;
    }
    step("one proxy takes 2,100 connections", || {
        let proxies = platform.service("cache-proxy")?.members;
        let address =
            proxies.first().and_then(|proxy| proxy.addresses.get("cachenet")).context("no proxy")?;
        ensure!(client.run("idle", &format!("crowd 2100 {address}"))? == "2100");
        Ok(())
    })?;
    step("a query outlasts a stalled Patroni, and a new client waits", || {
        client.open("write", "postgres", "db")?;
        client.send("write", "SELECT pg_sleep(12)")?;
        stall(platform, &platform.leader("db")?.0, "patroni", || {
            client.tell(&["open", "late", "postgres", "db"])
        })?;
        client.result("late")?;
        client.result("write")
    })?;
    step("a lagging replica keeps its reader, and gets no new one", || lag(platform, client))?;
    let ended = step("a session outlasts a reload, and ends when a frozen primary is replaced", || {
        reload(platform, "db")?;
        client.run("write", "SELECT 1")?;
        let (host, id) = locate(platform, &platform.leader("db")?.0)?;
        host.docker(&["pause", &id], DOCKER)?;
        let frozen = Instant::now();
        client.expect_closed("write", "SELECT 1")?;
        let ended = frozen.elapsed();
        client.open("write", "postgres", "db")?;
        client.run("write", "CREATE TABLE after_failover ()")?;
        // A frozen container would keep its host from being removed.
        host.docker(&["rm", "--force", &id], DOCKER)?;
        Ok(ended)
    })?;
    Ok(json!({ "frozen_primary_session_ended_s": ended.as_secs_f64() }))
}

fn long_script(client: &mut Client, seconds: u32) -> Result<()> {
    for name in ["idle", "subscriber", "script"] {
        client.open(name, "redis", "cache")?;
    }
    client.run("subscriber", "SUBSCRIBE news")?;
    client.send("script", &script(seconds))?;
    sleep(Duration::from_millis(2_600));
    client.open("late", "redis", "cache")?;
    ensure!(client.result("script")? == ":1");
    ensure!(client.run("idle", "PUBLISH news x")? != ":0", "the subscriber is gone");
    client.run("subscriber", "PING").map(drop)
}

fn lag(platform: &Platform, client: &mut Client) -> Result<()> {
    let on_replica = |client: &mut Client, name| {
        Ok::<_, anyhow::Error>(client.run(name, "SELECT pg_is_in_recovery()")? == "True")
    };
    let replay = |name| on_replicas(platform, "db", |member| signal(platform, member, ": startup", name));
    client.open("reader", "postgres", "db-read")?;
    ensure!(on_replica(client, "reader")?, "the reader is on the primary");
    replay("STOP")?;
    client.run("write", "CREATE TABLE bulk AS SELECT repeat('x', 1000) FROM generate_series(1, 30000)")?;
    wait("new readers on the primary", DOCKER, || {
        client.open("late", "postgres", "db-read")?;
        ensure!(!on_replica(client, "late")?, "a lagging replica gets new readers");
        Ok(())
    })?;
    sleep(Duration::from_secs(1));
    ensure!(on_replica(client, "reader")?);
    replay("CONT")?;
    platform.wait_healthy("db", WHOLE).map(drop)
}

fn mariadb_and_s3(platform: &Platform) -> Result<Value> {
    let services = [("sql", "kind: mariadb"), ("files", "kind: s3")];
    let client = &mut step("create the services", || Client::start(platform, &services))?;
    step("downloads outlast a frozen S3 server", || {
        client.open("objects", "s3", "files")?;
        client.run("objects", "put")?;
        client.send("objects", "get 6 8")?;
        sleep(Duration::from_secs(1));
        let members = platform.service("files")?.members;
        stall(platform, members.last().context("no server")?, "/minio server", || Ok(()))?;
        ensure!(client.result("objects")? == "6", "a download is incomplete");
        Ok(())
    })?;
    step("a query outlasts a writer that answers no check, and a new client waits", || {
        client.open("write", "mariadb", "sql")?;
        client.send("write", "SELECT SLEEP(7)")?;
        stall(platform, &platform.leader("sql")?.0, "python3", || {
            client.tell(&["open", "late", "mariadb", "sql"])
        })?;
        client.result("late")?;
        client.result("write")
    })?;
    step("a desynced member keeps its reader, and gets no new one", || {
        let desync = |value| on_replicas(platform, "sql", |member| desync(platform, member, value));
        platform.wait_healthy("sql", WHOLE)?;
        let writer = client.run("write", "SELECT @@wsrep_node_name")?;
        client.open("reader", "mariadb", "sql-read")?;
        ensure!(client.run("reader", "SELECT @@wsrep_node_name")? != writer, "the reader is on the writer");
        desync("ON")?;
        sleep(STALL);
        client.open("late", "mariadb", "sql-read")?;
        ensure!(client.run("late", "SELECT @@wsrep_node_name")? == writer, "a donor gets new readers");
        client.run("reader", "SELECT 1")?;
        desync("OFF")
    })?;
    step("a session outlasts a reload, and ends at a switchover", || {
        platform.wait_healthy("sql", WHOLE)?;
        reload(platform, "sql")?;
        client.run("write", "SELECT 1")?;
        platform.cli.run(&["--yes", "service", "switchover", "sql"])?;
        client.expect_closed("write", "SELECT 1")?;
        client.open("write", "mariadb", "sql")?;
        client.run("write", "CREATE TABLE after_switchover (id INT PRIMARY KEY)")
    })?;
    Ok(json!({}))
}

/// A desynced member reports the same state as a donor.
fn desync(platform: &Platform, member: &MemberView, value: &str) -> Result<()> {
    let (host, id) = locate(platform, member)?;
    let statement = format!("SET GLOBAL wsrep_desync = {value}");
    let command = ["exec", &id, "mariadb", "-S", "/run/mysqld/mysqld.sock", "-u", "mysql", "-e", &statement];
    host.docker(&command, DOCKER).map(drop)
}
