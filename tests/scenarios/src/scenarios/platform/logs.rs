//! Logs from containers and from Muster to the store, and back through `muster logs`. The store is VictoriaLogs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::refusal::refused;
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[LOGS];

pub const LOGS: Scenario = Scenario {
    name: "logs",
    what: "lines of an app and of Muster reach every replica of the log store, also across outages; `logs` reads a removed member",
    images: &["victoria-logs"],
    medians: &[("found_s", 10.0)],
    act: logs,
    ..Scenario::DEFAULT
};

/// A service that writes what it is told to, and [`LAST_WORDS`] when it is stopped.
pub const TALKER: &str = r#"  talker:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, 'trap "printf talker-stops; exit" TERM; echo talker-starts; sleep 1000000 & wait']
    resources: { memory: 32MiB }
"#;
/// Without a line feed.
const LAST_WORDS: &str = "talker-stops";
const STORE: &str = "logs";
const PROMISED: Duration = Duration::from_secs(10);
const SOON: Duration = Duration::from_secs(60);

fn logs(platform: &Platform) -> Result<Value> {
    refused(&platform.cli, &["logs", "talker/1"], "not-found")?;
    refused(&platform.cli, &["logs", "talker/1", "--stored"], "no-log-store")?;
    let replicas = platform.hosts()?.len().min(2);
    let store = format!("  {STORE}: {{ kind: victoria-logs, replicas: {replicas} }}\n");
    step("a log store and an app", || {
        platform.apply(&specs::platform(&platform.settings, &[store, TALKER.into()]))
    })?;
    let found = step("an app's line is found", || app_line_is_found(platform, STORE))?;
    step("Muster's own lines are found", || own_lines_are_found(platform, STORE))?;
    step("unusual lines are stored unchanged", || unusual_lines(platform))?;
    step("a restart of the agent loses and repeats nothing", || agent_restart(platform))?;
    step("a frozen replica catches up", || frozen_replica(platform))?;
    step("a removed member is read", || removed_member_is_read(platform))?;
    platform.cli.run(&["--yes", "service", "remove", STORE, "--destroy-data"])?;
    Ok(json!({ "found_s": found.as_secs_f64() }))
}

/// The result of a LogsQL query at the store's first replica.
pub fn query(platform: &Platform, store: &str, logsql: &str) -> Result<Vec<Value>> {
    query_at(platform, platform.service(store)?.members.first().context("the store has no member")?, logsql)
}

/// Uses the BusyBox of the test image.
fn query_at(platform: &Platform, replica: &MemberView, logsql: &str) -> Result<Vec<Value>> {
    let encoded: String = logsql.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let url = format!("http://127.0.0.1:9428/select/logsql/query?query={encoded}");
    let lines = platform.cli.run(&["exec", &replica.slot.to_string(), "--", "wget", "-qO-", &url])?;
    lines.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}

/// Waits until a query has exactly `count` results at a replica.
fn wait_for(platform: &Platform, replica: &MemberView, logsql: &str, count: usize) -> Result<Vec<Value>> {
    wait(&format!("{logsql} at {}", replica.slot), SOON, || {
        let lines = query_at(platform, replica, logsql)?;
        ensure!(lines.len() == count, "{} lines instead of {count}", lines.len());
        Ok(lines)
    })
}

fn talker(platform: &Platform) -> Result<(MemberView, Host)> {
    let member = platform.wait_healthy("talker", SOON)?.members.into_iter().next().context("no member")?;
    let host = platform.testbed.host(member.host.as_str())?;
    Ok((member, host))
}

/// Runs a script whose output goes to the talker's log. It needs no agent.
fn say((member, host): &(MemberView, Host), script: &str) -> Result<()> {
    let script = format!("exec >/proc/1/fd/1 2>/proc/1/fd/2; {script}");
    host.docker(&["exec", &container(host, member)?, "sh", "-c", &script], SOON).map(drop)
}

/// A line of [`TALKER`] is in every replica within 10 s, with all labels. Returns how long it took.
pub fn app_line_is_found(platform: &Platform, store: &str) -> Result<Duration> {
    let (talker, status) = (talker(platform)?, platform.status()?);
    let replicas = platform.wait_healthy(store, SOON)?.members;
    let word = format!("line{}", now_ms());
    say(&talker, &format!("echo {word} >&2"))?;
    let began = Instant::now();
    let expected = json!({
        "platform": status.platform, "service": "talker", "slot": talker.0.slot.to_string(), "host": talker.0.host,
        "stream": "stderr", "member": talker.0.member.0.to_string(), "_msg": word,
    });
    for replica in &replicas {
        let lines = wait_for(platform, replica, &format!("{word} | delete _time, _stream, _stream_id"), 1)?;
        ensure!(lines[0] == expected, "{} has {}, not {expected}", replica.slot, lines[0]);
    }
    ensure!(began.elapsed() <= PROMISED, "the line was found after {:?}", began.elapsed());
    Ok(began.elapsed())
}

/// The store has lines of every agent and every coordinator.
pub fn own_lines_are_found(platform: &Platform, store: &str) -> Result<()> {
    let status = platform.status()?;
    let hosts_of = |service: &str| -> Result<BTreeSet<String>> {
        let lines = query(platform, store, &format!("{{service=\"{service}\"}} | uniq by (host)"))?;
        Ok(lines.iter().filter_map(|line| line["host"].as_str().map(str::to_owned)).collect())
    };
    wait("lines of Muster itself", SOON, || {
        let (agents, coordinators) = (hosts_of("muster-agent")?, hosts_of("muster-coordinator")?);
        ensure!(status.hosts.iter().all(|host| agents.contains(host.name.as_str())), "agents: {agents:?}");
        ensure!(coordinators.len() >= status.coordinators.len(), "coordinators: {coordinators:?}");
        Ok(())
    })
}

/// Removes [`TALKER`], and reads its first and last lines with `muster logs`.
pub fn removed_member_is_read(platform: &Platform) -> Result<()> {
    let member = talker(platform)?.0.member.0;
    platform.cli.run(&["--yes", "service", "remove", "talker", "--destroy-data"])?;
    wait("the last line of the removed member", SOON, || {
        ensure!(platform.service("talker").is_err(), "the service still exists");
        let last = platform.cli.run(&["logs", "talker/1", "--tail", "1"])?;
        ensure!(last == format!("{LAST_WORDS}\n"), "the last line is {last:?}");
        Ok(())
    })?;
    let all = platform.cli.run(&["logs", "talker/1", "--member", &member.to_string(), "--since", "1d"])?;
    ensure!(all.starts_with("talker-starts\n"), "the first line is {:?}", all.lines().next());
    let other = (member + 1000).to_string();
    refused(&platform.cli, &["logs", "talker/1", "--member", &other], "no-stored-lines").map(drop)
}

/// The stored log equals the container's, over several pages, except that a line above 64 KiB is split.
fn unusual_lines(platform: &Platform) -> Result<()> {
    let script = r#"seq 2500; echo; echo '{"slot": "other/1"}'; printf 'a\377\033b\n'; printf '%070000d\n' 7; echo end"#;
    say(&talker(platform)?, script)?;
    let read = |more: &[&str]| platform.cli.run(&[&["logs", "talker/1", "--since", "1h"][..], more].concat());
    wait("the stored log", SOON, || {
        let zeros = "0".repeat(64 << 10);
        let (live, stored) = (read(&[])?.replace(&zeros, &format!("{zeros}\n")), read(&["--stored"])?);
        let counts = (live.lines().count(), stored.lines().count());
        ensure!(
            live.ends_with("7\nend\n") && stored == live,
            "the container and the store have {counts:?} lines"
        );
        Ok(())
    })
}

fn agent_restart(platform: &Platform) -> Result<()> {
    let (talker, replicas) = (talker(platform)?, platform.service(STORE)?.members);
    talker.1.unit_stop("muster-agent")?;
    let said = say(&talker, "seq 1500 | sed 's/^/unattended /'");
    talker.1.unit_start("muster-agent")?;
    said?;
    for replica in &replicas {
        wait_for(platform, replica, "unattended", 1500)?;
        wait_for(platform, replica, "_msg:=end", 1)?;
    }
    Ok(())
}

fn frozen_replica(platform: &Platform) -> Result<()> {
    let talker = talker(platform)?;
    let replicas = platform.wait_healthy(STORE, SOON)?.members;
    let (frozen, others) = replicas.split_first().context("the store has no member")?;
    let host = platform.testbed.host(frozen.host.as_str())?;
    let id = container(&host, frozen)?;
    host.docker(&["pause", &id], SOON)?;
    let meanwhile = say(&talker, "echo meanwhile").and_then(|()| {
        others.iter().try_for_each(|other| {
            wait_for(platform, other, "meanwhile", 1)?;
            let last = platform.cli.run(&["logs", "talker/1", "--stored", "--tail", "1"])?;
            ensure!(last == "meanwhile\n", "with one replica, the last line is {last:?}");
            Ok(())
        })
    });
    host.docker(&["unpause", &id], SOON)?;
    meanwhile?;
    wait_for(platform, frozen, "meanwhile", 1).map(drop)
}
