//! The durability of PostgreSQL's strict and asynchronous replication modes.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::bootstrap::spec_with;
use super::update::{plan, writer};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{LAST_WRITES, connections, judge_losses, judge_losses_within};

pub const STRICT: Scenario = Scenario {
    name: "postgres-strict",
    what: "with `synchronous_strict`, no write is acknowledged without a replica, and writes resume when the replicas return",
    runs: 3,
    act: strict,
    ..Scenario::DEFAULT
};

pub const ASYNCHRONOUS: Scenario = Scenario {
    name: "postgres-asynchronous",
    what: "with `synchronous: false`, a failover loses at most two seconds of writes; an image of another major version is refused",
    runs: 3,
    act: asynchronous,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(30);
const BEFORE: Duration = Duration::from_secs(4);
/// The time after which no earlier acknowledgement is still in transit.
const SETTLED: Duration = Duration::from_secs(3);
const WITHOUT: Duration = Duration::from_secs(5);

/// Kills members after stopping their agents, so that they stay down.
fn kill(members: &[(MemberView, Host)]) -> Result<()> {
    for (member, host) in members {
        let id = container(host, member)?;
        host.unit_stop("muster-agent")?;
        host.docker(&["kill", &id], DOCKER)?;
    }
    Ok(())
}

fn members(platform: &Platform, leads: bool) -> Result<Vec<(MemberView, Host)>> {
    let service = platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    let wanted = service.members.into_iter().filter(|m| (m.role.as_deref() == Some("leader")) == leads);
    wanted.map(|member| Ok((member.clone(), platform.testbed.host(member.host.as_str())?))).collect()
}

/// Applies the usual spec with one more line for the database.
fn with(platform: &Platform, line: &str) -> Result<()> {
    platform.apply(&spec_with(platform, specs::IMAGE, line)?)?;
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE).map(drop)
}

fn strict(platform: &Platform) -> Result<Value> {
    with(platform, "    synchronous_strict: true\n")?;
    let writer = writer(platform, "strict")?;
    sleep(BEFORE);
    let replicas = members(platform, false)?;
    kill(&replicas)?;
    sleep(SETTLED);
    let before = writer.acknowledged()?.len();
    sleep(WITHOUT);
    let after = writer.acknowledged()?.len();
    for (_, host) in &replicas {
        host.unit_start("muster-agent")?;
    }
    ensure!(after == before, "{} rows were acknowledged with one copy", after - before);
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    sleep(BEFORE);
    ensure!(writer.acknowledged()?.len() > after, "nothing is written although all are back");
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    with(platform, "")?;
    Ok(
        json!({ "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "max_gap_ms": summary["max_gap_ms"] }),
    )
}

fn asynchronous(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let other_major = spec_with(platform, "muster/postgres:16", "")?;
    let (refusals, field) = (plan(platform, &other_major)?.refusals, format!("services.{service}.image"));
    ensure!(refusals.iter().any(|it| it.path == field), "another major version: {refusals:?}");
    let path = platform.write_spec("other-major.yaml", &other_major)?;
    let out = platform.cli.output(&["--yes", "apply", &path.to_string_lossy()])?;
    ensure!(out.status.code() == Some(3), "another major version was not refused: {out:?}");
    with(platform, "    synchronous: false\n")?;
    let writer = writer(platform, "asynchronous")?;
    sleep(BEFORE);
    let (old, host) = members(platform, true)?.pop().context("nobody leads")?;
    kill(&[(old.clone(), host.clone())])?;
    let other = wait("another leader", WHOLE, || {
        let (member, _) = platform.leader(service)?;
        ensure!(member.slot != old.slot, "{} still", member.slot);
        Ok(member)
    });
    sleep(BEFORE);
    host.unit_start("muster-agent")?;
    other?;
    platform.wait_healthy(service, WHOLE)?;
    let summary = writer.with_endpoints(&connections(platform, "write")?)?.finish()?;
    // `plan` allows ten times as much for lagging replicas, but these were up to date.
    judge_losses_within(LAST_WRITES, &summary, 100)?;
    with(platform, "")?;
    // Not `acked_lost`, which elsewhere means a failure.
    Ok(json!({
        "acked": summary["acked"], "lost_as_said": summary["acked_lost_count"], "max_gap_ms": summary["max_gap_ms"],
    }))
}
