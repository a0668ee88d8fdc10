//! Settings that a server rejects, restarts that `apply` waits for, and what a failing container shows.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::observed::{Failure, FailureCause};
use muster_model::view::{OperationView, PlatformView};
use serde_json::{Value, json};

use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::{Refusal, failed};
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "rejected-settings",
    what: "a rejected setting touches no member, one that fails later is rolled back, and failing containers show the cause",
    images: &["mariadb-11", "redis-next"],
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);

const DB: &str = "db: { kind: postgres, members: 2, tls: none";
const SQL: &str = "sql: { kind: mariadb, mode: single, tls: none, network: dbnet";
/// Not one of Muster's own tags, so that only the server can validate commands.
const CACHE: &str =
    "cache: { kind: redis, image: 'muster/redis:8.0-next', mode: single, tls: none, network: dbnet";
const APP: &str = "kind: app, image: 'muster/busybox:1.35', stop: { timeout: 1s }, update: { deadline: 15s }";

/// What the spec says beyond the above.
#[derive(Clone, Copy)]
struct Spec {
    db: &'static str,
    sql: &'static str,
    cache: &'static str,
    /// The script of an app that has a secret in `$KEY`.
    web: &'static str,
}

const GOOD: Spec = Spec {
    db: "",
    sql: "parameters: { max_connections: 150 }",
    cache: "parameters: { notify-keyspace-events: Ex }",
    web: "exec sleep 1000000",
};

fn yaml(platform: &Platform, spec: Spec) -> String {
    let Spec { db, sql, cache, web } = spec;
    let services = format!(
        "  {DB}, {db} }}\n  {SQL}, {sql} }}\n  {CACHE}, {cache} }}
  web: {{ {APP}, resources: {{ memory: 32MiB }}, env: {{ KEY: '${{secret:key}}' }}, command: [sh, -c, '{web}'] }}
secrets: {{ key: {{ generate: 16 }} }}\n"
    );
    specs::platform(&platform.settings, &[services])
}

/// Applies a spec that must fail with an error that quotes all of these words of a container.
fn fails(platform: &Platform, spec: Spec, words: &[&str]) -> Result<Refusal> {
    let path = platform.write_spec("bad.yaml", &yaml(platform, spec))?;
    let refusal = failed(&platform.cli, &["apply", "--timeout", "4m", &path.to_string_lossy()])?;
    ensure!(
        refusal.exit == Some(4) && words.iter().all(|word| refusal.message.contains(word)),
        "{refusal:?}"
    );
    Ok(refusal)
}

/// Waits until an update of this service is paused with these words of its server.
fn is_rejected(platform: &Platform, service: &str, words: &str) -> Result<()> {
    wait("the server is quoted", SOON, || {
        let operations = platform.status()?.operations;
        let fits = |op: &OperationView| op.code == "settings-rejected" && op.step.contains(words);
        ensure!(operations.iter().any(|op| op.service.as_str() == service && fits(op)), "{operations:?}");
        Ok(())
    })
}

/// Which containers the databases have, and since when.
fn containers(platform: &Platform) -> Result<Vec<String>> {
    let services = platform.status()?.services.into_iter().filter(|one| one.name.as_str() != "web");
    let members = services.flat_map(|one| one.members);
    Ok(members.map(|it| format!("{} {} {:?} {}", it.slot, it.member, it.running_since, it.ready)).collect())
}

fn exec(platform: &Platform, slot: &str, script: &str) -> Result<String> {
    Ok(platform.cli.run(&["exec", slot, "--", "sh", "-c", script])?.trim().to_owned())
}

/// The parameters that every member of PostgreSQL gets at its next start.
fn published(platform: &Platform) -> Result<String> {
    exec(platform, "db/1", "patronictl -c /muster/patroni.yml show-config")
}

fn new_service(platform: &Platform) -> Result<()> {
    let misspelt = Spec { sql: "parameters: { max_conections: 150 }", ..GOOD };
    fails(platform, misspelt, &["unknown variable 'max_conections=150'"])?;
    let members = platform.service("sql")?.members;
    ensure!(members.iter().all(|member| member.state == "waiting"), "{members:?}");
    platform.apply(&yaml(platform, GOOD)).map(drop)
}

fn running_services(platform: &Platform) -> Result<()> {
    let before = containers(platform)?;
    let bad = Spec {
        db: "parameters: { shared_preload_libraries: timescaledb }",
        sql: "parameters: { max_connections: 150, thread_cache_size: 99999999 }",
        cache: "users: [{ name: app, commands: [flushbd] }]",
        ..GOOD
    };
    let refusal = fails(platform, bad, &[])?;
    ensure!(refusal.code == "settings-rejected", "{refusal:?}");
    is_rejected(platform, "db", "could not access file \"timescaledb\"")?;
    is_rejected(platform, "sql", "thread_cache_size")?;
    is_rejected(platform, "cache", "flushbd")?;
    ensure!(!published(platform)?.contains("timescaledb"), "the value is in etcd");
    platform.cli.run(&["--yes", "service", "rollback", "db"])?;
    platform.apply(&yaml(platform, GOOD))?;
    let after = containers(platform)?;
    ensure!(before == after, "{before:?} became {after:?}");
    Ok(())
}

const PRELOADED: Spec = Spec { db: "parameters: { shared_preload_libraries: pg_stat_statements }", ..GOOD };

fn restarts(platform: &Platform) -> Result<()> {
    platform.apply(&yaml(platform, PRELOADED))?;
    for slot in ["db/1", "db/2"] {
        let loaded = exec(platform, slot, "psql -h /run/postgresql -Atc 'SHOW shared_preload_libraries'")?;
        ensure!(loaded == "pg_stat_statements", "{slot} has `{loaded}` when `apply` returns");
    }
    Ok(())
}

/// An empty server accepts the value. The members do not, because of a directory that only this value needs.
fn taken_back(platform: &Platform) -> Result<()> {
    for slot in ["db/1", "db/2"] {
        exec(platform, slot, "chmod 500 /data/pgdata/pg_dynshmem")?;
    }
    let (primary, _) = platform.leader("db")?;
    let members =
        || Ok::<Vec<_>, anyhow::Error>(platform.service("db")?.members.iter().map(|it| it.member).collect());
    let before = members()?;
    let db = "parameters: { shared_preload_libraries: pg_stat_statements, dynamic_shared_memory_type: mmap }";
    let refusal = fails(platform, Spec { db, ..GOOD }, &["FATAL", "pg_dynshmem"])?;
    ensure!(refusal.code == "settings-taken-back", "{refusal:?}");
    platform.wait_healthy("db", SOON)?;
    ensure!(!published(platform)?.contains("mmap"), "the value is still in etcd");
    ensure!(platform.leader("db")?.0.running_since == primary.running_since, "the primary was restarted");
    let operations: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
    let recloned = operations.iter().any(|operation| operation.kind == "reclone");
    ensure!(members()? == before && !recloned, "a member was copied or replaced");
    Ok(())
}

fn failure(cli: &Cli) -> Result<Failure> {
    let view: PlatformView = cli.json(&["status", "web"])?;
    view.services
        .into_iter()
        .flat_map(|one| one.members)
        .find_map(|it| it.failure)
        .context("no failure is shown")
}

fn failing_app(platform: &Platform) -> Result<()> {
    let limits = exec(platform, "web/1", "ulimit -Sn; ulimit -Hn")?;
    let limits: Vec<u64> = limits.lines().filter_map(|line| line.parse().ok()).collect();
    ensure!(matches!(limits[..], [soft, hard] if soft == hard && soft > 1_024), "open files: {limits:?}");
    let key = platform.cli.run(&["secret", "get", "key"])?;
    let web = "echo cannot log in with $KEY; exit 3";
    let said = fails(platform, Spec { web, ..PRELOADED }, &["cannot log in with ***"])?.stderr;
    let page = platform.cli.run(&["status"])?;
    ensure!(
        page.contains("cannot log in with ***") && !(page + &said).contains(key.trim()),
        "the secret is shown"
    );

    let context = platform.write_spec("viewer.json", "")?;
    std::fs::remove_file(&context)?;
    platform.cli.run(&[
        "operator",
        "add",
        "failure-viewer",
        "--role",
        "viewer",
        "--out",
        &context.to_string_lossy(),
    ])?;
    let viewer = Cli::new(platform.cli.command(&[]).get_program().as_ref(), &context);
    let cause = FailureCause::Exited { exit_code: 3, out_of_memory: false };
    ensure!(
        failure(&viewer)? == Failure { cause, log: Vec::new() },
        "a viewer gets log lines, or no exit code"
    );
    for command in [&["status"][..], &["op", "ls"], &["events"], &["explain", "web"]] {
        let said: String = viewer.run(&[&["-o", "json"], command].concat())?;
        ensure!(!said.contains("log in with ***"), "a viewer gets log lines from {command:?}");
    }

    let path =
        platform.write_spec("hog.yaml", &yaml(platform, Spec { web: "exec tail /dev/zero", ..PRELOADED }))?;
    platform.cli.run(&["--yes", "apply", "--detach", &path.to_string_lossy()])?;
    wait("the lack of memory is shown", SOON, || {
        let cause = failure(&platform.cli)?.cause;
        ensure!(cause == FailureCause::Exited { exit_code: 137, out_of_memory: true }, "{cause}");
        Ok(())
    })?;
    platform.apply(&yaml(platform, PRELOADED)).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    step("a new service with a misspelt variable", || new_service(platform))?;
    step("rejected settings of running services", || running_services(platform))?;
    step("`apply` waits for the restarts", || restarts(platform))?;
    step("a setting that fails only on the members", || taken_back(platform))?;
    step("an app that exits", || failing_app(platform))?;
    for service in ["web", "cache", "sql", "db"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}
