//! Partial faults: a cut of one link or one direction, a frozen daemon, and an agent with outdated state.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::observed::Condition;
use muster_model::plan::HostPlan;
use muster_model::view::{EventView, Liveness, PlatformView};
use muster_testbed::{Host, Testbed};
use serde_json::{Value, json};

use super::faults::{MISSED, change_at_the_majority, starts};
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform::whole;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::postgres::bootstrap;
use crate::scenarios::postgres::update::writer;
use crate::scenarios::security::exposure::plan;
use crate::shape::connected;
use crate::specs;
use crate::suite::Scenario;
use crate::witnesses::{Witnesses, longest_pause};
use crate::writer::{connections, judge_losses};

pub const ONE_WAY: Scenario = Scenario {
    name: "one-way-cut",
    what: "one-way and two-way partitions between PostgreSQL's primary and its synchronous standby cause neither a second primary nor a lost write",
    runs: 20,
    act: one_way_cut,
    ..Scenario::DEFAULT
};

pub const FROZEN: Scenario = Scenario {
    name: "agent-frozen",
    what: "freezing the primary's agent or the leading coordinator for 0.5 to 30 s causes no database failover, restart or lost write",
    runs: 5,
    act: agent_frozen,
    ..Scenario::DEFAULT
};

pub const RESTORED: Scenario = Scenario {
    name: "agent-restored",
    what: "an agent whose state is restored from before an update gets the current host plan, and restarts no container",
    images: &["postgres-before"],
    runs: 5,
    act: agent_restored,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const SOON: Duration = Duration::from_secs(30);
const AGENT: &str = "muster-agent";
const COORDINATOR: &str = "muster-coordinator";

/// The duration of a cut: twice the TTL of PostgreSQL's leader lock.
const SPELL: Duration = Duration::from_secs(40);

/// The lengths of the freezes.
const PAUSES_MS: [u64; 5] = [500, 1_000, 2_000, 5_000, 30_000];
/// The silence after which a host is marked down, with the default preset.
const DOWN: Duration = Duration::from_secs(5);
/// The deadline for a change while the old leader is frozen. It still accepts connections, on which a client waits for three
/// seconds.
const CHANGES_AGAIN: Duration = Duration::from_secs(8);

/// The backup of the agent's files.
const OLDER: &str = "/var/lib/muster/agent.older";
/// Backs up the agent's state, without members' data and the ballast file.
const KEEP: &str = "rm -rf /var/lib/muster/agent.older; mkdir -m 700 /var/lib/muster/agent.older; \
    find /var/lib/muster/agent -mindepth 1 -maxdepth 1 ! -name members ! -name quarantine ! -name ballast \
    -exec cp -at /var/lib/muster/agent.older {} +";
const PUT_BACK: &str = "cp -a /var/lib/muster/agent.older/. /var/lib/muster/agent";
/// Long enough for an agent to act on the older plan, if it were going to.
const WATCHED: Duration = Duration::from_secs(10);

/// Waits until all hosts are ready, all services are healthy, and no operation is running.
pub(crate) fn wait_well(platform: &Platform) -> Result<()> {
    wait("all hosts ready and everything healthy", WHOLE, || {
        let status = whole(platform)?;
        let away = connected(&status).find(|host| host.liveness != Liveness::Ready);
        ensure!(away.is_none(), "a host is not ready: {away:?}");
        Ok(())
    })
}

fn one_way_cut(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let witnesses = Witnesses::of_postgres(platform, None)?;
    let one_way = apart(platform, Testbed::partition_oneway)?;
    let both_ways = apart(platform, Testbed::partition)?;
    let writes = witnesses.judge_lossless(500)?;
    let longest = longest_pause(&writes);
    Ok(json!({ "one_way": one_way, "both_ways": both_ways, "acked": writes.len(), "max_gap_ms": longest }))
}

/// Cuts the link between the primary and its synchronous standby. The third host reaches both, so any leading coordinator
/// keeps a majority.
fn apart(platform: &Platform, cut: fn(&Testbed, &Host, &Host) -> Result<()>) -> Result<Value> {
    let name = platform.settings.service.as_str();
    let (leader, from) = platform.leader(name)?;
    let members = platform.service(name)?.members;
    let confirms = members.iter().find(|member| member.role.as_deref() == Some("sync_standby"));
    let standby = confirms.context("no synchronous standby")?;
    let to = platform.testbed.host(standby.host.as_str())?;
    let coordinator = platform.leading_coordinator()?;
    let begin = Instant::now();
    cut(&platform.testbed, &from, &to)?;
    sleep(MISSED);
    let changed = change_at_the_majority(platform);
    sleep(SPELL.saturating_sub(begin.elapsed()));
    platform.testbed.heal()?;
    let changed = changed?;
    let healed = Instant::now();
    wait_well(platform)?;
    let well = healed.elapsed();
    let (now, _) = platform.leader(name)?;
    Ok(json!({
        "from": from.name(), "to": to.name(), "coordinator": coordinator.name(),
        "moved": now.slot != leader.slot, "change_s": changed, "well_after_s": well.as_secs_f64(),
    }))
}

fn agent_frozen(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let writer = writer(platform, "frozen")?;
    let mut pauses = Vec::new();
    for unit in [AGENT, COORDINATOR] {
        for ms in PAUSES_MS {
            let span = Duration::from_millis(ms);
            pauses.push(pause(platform, unit, span).with_context(|| format!("{unit} for {ms} ms"))?);
        }
    }
    // A proxy moves when its host is marked down.
    let summary = writer.with_endpoints(&connections(platform, "write")?)?.finish()?;
    judge_losses(&summary, 500)?;
    Ok(json!({
        "pauses": pauses, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
        "max_gap_ms": summary["max_gap_ms"],
    }))
}

/// Freezes the primary's agent or the leading coordinator, and checks that the database is unaffected.
fn pause(platform: &Platform, unit: &str, span: Duration) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let (leader, primary) = platform.leader(service)?;
    let host = if unit == AGENT { primary } else { platform.leading_coordinator()? };
    let running = databases(platform)?;
    let (long, begin) = (span >= DOWN, now_ms());
    let changes = stand_still(&host, unit, span, || {
        (long && unit == COORDINATOR).then(|| changes_without(platform, &host)).transpose()
    })?;
    let resumed = Instant::now();
    wait_well(platform)?;
    let well = resumed.elapsed().as_secs_f64();
    let down = called_down(platform, begin)?;
    // A frozen coordinator must not get a host marked down, because all agents still send heartbeats.
    ensure!((long && unit == AGENT) || down.is_empty(), "called down: {down:?}");
    let (now, _) = platform.leader(service)?;
    ensure!(now.slot == leader.slot, "the leading role moved from {} to {}", leader.slot, now.slot);
    let after = databases(platform)?;
    ensure!(after == running, "databases were started again: {running:?} became {after:?}");
    Ok(json!({
        "unit": unit, "s": span.as_secs_f64(), "called_down": down, "change_s": changes, "well_after_s": well,
    }))
}

/// Freezes one process with SIGSTOP. Its host responds, and its connections stay open.
fn stand_still<T>(
    host: &Host,
    unit: &str,
    span: Duration,
    meanwhile: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let process = host.unit_status(unit)?.pid.with_context(|| format!("{unit} does not run"))?.to_string();
    let begin = Instant::now();
    exec(host, &["kill", "-STOP", &process])?;
    let seen = meanwhile();
    sleep(span.saturating_sub(begin.elapsed()));
    exec(host, &["kill", "-CONT", &process])?;
    seen
}

/// Checks that another coordinator takes over, and returns the seconds until a change is acknowledged.
fn changes_without(platform: &Platform, still: &Host) -> Result<f64> {
    let begin = Instant::now();
    platform.cli.run(&["token", "host"])?;
    let took = begin.elapsed();
    ensure!(took <= CHANGES_AGAIN, "a change was acknowledged only after {took:?}");
    let leads = wait("who leads", SOON, || platform.leading_coordinator())?;
    ensure!(leads.name() != still.name(), "{} still leads", still.name());
    Ok(took.as_secs_f64())
}

/// The condition with this code, if the host has it.
pub(crate) fn condition<'a>(status: &'a PlatformView, host: &Host, code: &str) -> Option<&'a Condition> {
    let row = status.hosts.iter().find(|row| row.name.as_str() == host.name())?;
    row.conditions.iter().find(|condition| condition.code == code)
}

/// The hosts that were marked down since this time.
pub(crate) fn called_down(platform: &Platform, since: u64) -> Result<Vec<String>> {
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "400"])?;
    let down = events.into_iter().filter(|event| event.at.0 >= since && event.code == "host-went-down");
    Ok(down.map(|event| event.about).collect())
}

/// The start times of the PostgreSQL and etcd containers. Proxies are excluded, because they move when their host is down.
pub(crate) fn databases(platform: &Platform) -> Result<BTreeMap<String, String>> {
    let service = &platform.settings.service;
    let (ours, proxies) = (format!("muster-{service}-"), format!("muster-{service}-proxy-"));
    let all = all_starts(&platform.hosts()?)?.into_values().flatten();
    Ok(all.filter(|(name, _)| name.contains(&ours) && !name.contains(&proxies)).collect())
}

fn agent_restored(platform: &Platform) -> Result<Value> {
    platform.apply(&bootstrap::spec(platform, specs::IMAGE)?)?;
    wait_well(platform)?;
    let hosts = platform.hosts()?;
    // Back up every agent, because the update moves the primary.
    hosts.iter().try_for_each(|host| while_stopped(host, KEEP))?;
    wait_well(platform)?;
    platform.apply(&bootstrap::spec(platform, specs::BEFORE)?)?;
    wait_well(platform)?;
    let shown = restored(platform);
    hosts.iter().try_for_each(|host| exec(host, &["rm", "-rf", OLDER]).map(drop))?;
    platform.apply(&bootstrap::spec(platform, specs::IMAGE)?)?;
    wait_well(platform)?;
    shown
}

/// Restores an agent's backup, whose plan has the image from before the update.
fn restored(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let (leader, _) = platform.leader(service)?;
    let members = platform.service(service)?.members;
    // Use a replica: the primary's guard would prevent a stop under any plan.
    let replica = members.iter().find(|member| member.slot != leader.slot).context("no replica")?;
    let host = platform.testbed.host(replica.host.as_str())?;
    let newest = plan(&host)?.generation;
    let older: HostPlan = serde_json::from_str(&exec(&host, &["cat", &format!("{OLDER}/plan.json")])?)?;
    let older = older.generation;
    ensure!(older < newest, "the copy has plan {older}, the agent {newest}: nothing would be shown");
    let writer = writer(platform, "restored")?;
    let running = starts(&host)?;
    let begin = Instant::now();
    while_stopped(&host, PUT_BACK)?;
    wait("the newest plan", SOON, || {
        let now = plan(&host)?.generation;
        ensure!(now >= newest, "it has plan {now}, the newest is {newest}");
        Ok(())
    })?;
    let told = begin.elapsed().as_secs_f64();
    sleep(WATCHED);
    let after = starts(&host)?;
    wait_well(platform)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 200)?;
    ensure!(after == running, "members went by plan {older}: {running:?} became {after:?}");
    Ok(json!({
        "older": older.to_string(), "newest": newest.to_string(), "newest_after_s": told,
        "containers": running.len(), "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
        "max_gap_ms": summary["max_gap_ms"],
    }))
}

/// Runs a script on a host while its agent is stopped.
fn while_stopped(host: &Host, script: &str) -> Result<()> {
    host.unit_stop(AGENT)?;
    let done = exec(host, &["sh", "-ec", script]);
    host.unit_start(AGENT)?;
    done.map(drop)
}
