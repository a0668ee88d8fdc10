//! Routine PostgreSQL operations: parameters that need a restart, extensions and re-cloning.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, MemberView, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::bootstrap::spec_with;
use super::update::{judge_gaps, plan, writer};
use crate::cases;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::judge_losses;

const WHOLE: Duration = Duration::from_secs(180);
/// The longest write gap while the primary restarts in place.
const IN_PLACE_MAX_MS: u64 = 6_000;

pub const RESTART_ASKED: Scenario = Scenario {
    name: "postgres-restart-asked",
    what: "raising and lowering `max_connections` restarts the members without loss, and a declared extension is created",
    runs: 3,
    act: restart_asked,
    ..Scenario::DEFAULT
};

pub const RECLONE: Scenario = Scenario {
    name: "postgres-reclone",
    what: "a replica and a former primary are re-cloned automatically when they return after the WAL that they need was removed",
    runs: 3,
    act: reclone,
    ..Scenario::DEFAULT
};

pub const REWIND_FAILED: Scenario = Scenario {
    name: "postgres-rewind-failed",
    what: "a diverged former primary rejoins automatically although `pg_rewind` fails, and no acknowledged write is lost",
    runs: 3,
    act: rewind_failed,
    ..Scenario::DEFAULT
};

/// Runs a query over the server's Unix socket.
fn ask(host: &Host, member: &MemberView, database: &str, query: &str) -> Result<String> {
    let id = container(host, member)?;
    let words =
        ["exec", &id, "psql", "-h", "/run/postgresql", "-U", "postgres", "-d", database, "-XtAc", query];
    Ok(host.docker(&words, Duration::from_secs(60))?.trim().to_owned())
}

fn judge(summary: &Value) -> Result<()> {
    judge_losses(summary, 200)?;
    judge_gaps(summary, 1)
}

/// Raises and lowers `max_connections`. Each change must cause the restarts that PostgreSQL reports as pending.
fn restart_asked(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, WHOLE)?;
    let (leader, host) = platform.leader(service)?;
    let before: u32 = ask(&host, &leader, "postgres", "show max_connections")?.parse()?;
    let (more, warned) = restarted(platform, before + 7)?;
    ensure!(!warned, "`plan` says that more connections stop writes");
    judge(&more)?;
    let (leader, host) = platform.leader(service)?;
    let made = ask(&host, &leader, "app", "select count(*) from pg_extension where extname = 'pg_trgm'")?;
    ensure!(made == "1", "the extension is not there: {made}");
    ensure!(ask(&host, &leader, "app", "show work_mem")? == "5MB", "work_mem was not reloaded");
    let (fewer, warned) = restarted(platform, before)?;
    ensure!(warned, "`plan` does not say that fewer connections stop writes");
    judge_losses(&fewer, 200)?;
    let (now, _) = platform.leader(service)?;
    ensure!(now.slot == leader.slot, "the leader was not restarted in place");
    let longest = fewer["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= IN_PLACE_MAX_MS, "a gap of {longest} ms, at most {IN_PLACE_MAX_MS} ms: {fewer}");
    Ok(json!({ "from": before, "more": more, "fewer": fewer }))
}

/// Applies `max_connections` under writes. Returns the writer's summary, and whether `plan` warned about it.
fn restarted(platform: &Platform, wanted: u32) -> Result<(Value, bool)> {
    let service = platform.settings.service.as_str();
    let more = format!(
        "    parameters: {{ max_connections: {wanted}, work_mem: 5MB }}\n    extensions: [{{ name: pg_trgm }}]\n"
    );
    let spec = spec_with(platform, specs::IMAGE, &more)?;
    let warned = plan(platform, &spec)?.warnings.iter().any(|line| line.contains("max_connections"));
    let writer = writer(platform, "restart-asked")?;
    let begin = Instant::now();
    platform.apply(&spec)?;
    wait("the new number on every member", WHOLE, || {
        let now = platform.service(service)?;
        for member in &now.members {
            let host = platform.testbed.host(member.host.as_str())?;
            let number = ask(&host, member, "postgres", "show max_connections")?;
            ensure!(number == wanted.to_string(), "{number} on {}", member.host);
        }
        Ok(())
    })?;
    let took = begin.elapsed().as_secs_f64();
    platform.wait_healthy(service, WHOLE)?;
    sleep(Duration::from_secs(3));
    let mut summary = writer.finish()?;
    summary["everywhere_after_s"] = json!(took);
    Ok((summary, warned))
}

/// Unlike a replica, a former primary waits for the missing WAL before it finishes starting.
fn reclone(platform: &Platform) -> Result<Value> {
    let case = |leads| move || left_behind(platform, leads);
    cases::run(&[("replica", case(false)), ("primary", case(true))])
}

/// Keeps a replica's host, or the primary's, off until the WAL that it needs has been removed.
fn left_behind(platform: &Platform, leads: bool) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let more = "    parameters: { max_slot_wal_keep_size: 48MB, wal_keep_size: 16MB, max_wal_size: 64MB }\n";
    platform.apply(&spec_with(platform, specs::IMAGE, more)?)?;
    let now = platform.wait_healthy(service, WHOLE)?;
    let (leader, _) = platform.leader(service)?;
    let coordinator = platform.leading_coordinator()?;
    let away = |m: &&MemberView| {
        if leads {
            m.slot == leader.slot
        } else {
            m.slot != leader.slot && m.host.as_str() != coordinator.name()
        }
    };
    let lost = now.members.iter().find(away).context("this needs a replica on a host that leads nothing")?;
    let operations = || platform.cli.json::<Vec<OperationView>>(&["op", "ls", "--all"]);
    let before = operations()?.iter().map(|op| op.id).max();
    let host = platform.testbed.host(lost.host.as_str())?;
    host.kill()?;
    let (leader, leaders) = wait("a leader elsewhere", Duration::from_secs(90), || {
        let found = platform.leader(service)?;
        ensure!(found.0.slot != lost.slot, "{} still leads", lost.slot);
        Ok(found)
    })?;
    let fill = "create table if not exists fill(x text); insert into fill select repeat(md5(i::text), 40) from generate_series(1, 60000) i; truncate fill; select pg_switch_wal(); checkpoint";
    let filled = (0..4).try_for_each(|_| {
        fill.split("; ").try_for_each(|query| ask(&leaders, &leader, "postgres", query).map(drop))
    });
    platform.testbed.start(host.name())?;
    filled?;
    let begin = Instant::now();
    let seen = wait("a re-clone", Duration::from_secs(420), || {
        let found = operations()?.into_iter().filter(|op| Some(op.id) > before);
        let mut found = found.filter(|op| op.kind == "reclone" || op.code.starts_with("postgres-reclon"));
        found.next().context("none has started")
    })?;
    let asked = begin.elapsed().as_secs_f64();
    platform.wait_healthy(service, WHOLE)?;
    platform.apply(&spec_with(platform, specs::IMAGE, "")?)?;
    platform.wait_healthy(service, WHOLE)?;
    Ok(json!({ "asked_after_s": asked, "healthy_after_s": begin.elapsed().as_secs_f64(), "said": seen.step }))
}

/// Writes three WAL segments and a checkpoint, and prints the first segment that crash recovery needs.
const APART: &str = "select pg_logical_emit_message(false, 'apart', 'x') from generate_series(1, 9); select pg_switch_wal(); \
    select pg_logical_emit_message(false, 'apart', 'y'); select pg_switch_wal(); \
    select pg_logical_emit_message(false, 'apart', 'z'); checkpoint; \
    select pg_walfile_name(redo_lsn) from pg_control_checkpoint()";

/// The partitioned primary diverges, and loses the older WAL that `pg_rewind` would need.
fn rewind_failed(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, WHOLE)?;
    let (old, host) = platform.leader(service)?;
    let writer = writer(platform, "rewind-failed")?;
    sleep(Duration::from_secs(3));
    platform.testbed.isolate(&host)?;
    let apart = lose_log(&host, &old);
    host.kill()?;
    platform.testbed.heal()?;
    apart?;
    wait("a leader elsewhere", Duration::from_secs(90), || {
        let (leader, _) = platform.leader(service)?;
        ensure!(leader.slot != old.slot, "{} still leads", old.slot);
        Ok(())
    })?;
    platform.testbed.start(host.name())?;
    let begin = Instant::now();
    let mut said = Vec::new();
    wait("a healthy service", Duration::from_secs(420), || {
        let now = platform.service(service)?;
        let member = now.members.iter().find(|member| member.slot == old.slot).context("no such member")?;
        if said.last() != Some(&member.detail) {
            said.push(member.detail.clone());
        }
        ensure!(now.health.word == HealthWord::Healthy, "{service} is {}", now.health.word);
        Ok(())
    })?;
    let healthy = begin.elapsed().as_secs_f64();
    let log = platform.cli.run(&["logs", &old.slot.to_string(), "--tail", "0"])?;
    ensure!(log.contains("pg_rewind exit code=1"), "pg_rewind did not fail on {}", old.slot);
    let mut summary = writer.finish()?;
    judge_losses(&summary, 200)?;
    summary["healthy_after_s"] = json!(healthy);
    summary["said"] = json!(said);
    Ok(summary)
}

/// The removal is synced, or the power cut would undo it.
fn lose_log(host: &Host, leader: &MemberView) -> Result<()> {
    let said = ask(host, leader, "postgres", APART)?;
    let first = said.lines().last().context("no name of a file")?;
    let data = ask(host, leader, "postgres", "show data_directory")?;
    let older = format!(
        "cd {data}/pg_wal && ls | grep -E '^[0-9A-F]{{24}}$' | awk '$0 < \"{first}\"' | xargs rm -v && sync ."
    );
    let id = container(host, leader)?;
    let gone = host.docker(&["exec", &id, "/bin/sh", "-c", &older], Duration::from_secs(20))?;
    ensure!(gone.lines().count() >= 2, "log that was lost: {gone}");
    Ok(())
}
