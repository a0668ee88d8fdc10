//! A replicated Redis under faults and planned changes, as a client sees it.

use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, MemberView, OperationState, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::update::paused;
use crate::specs;
use crate::suite::Scenario;
use crate::witnesses::Witnesses;
use crate::writer::{LAST_WRITES, Writer, connections_of, judge_losses, judge_losses_within};

/// The deadline for the service to become healthy.
const WHOLE: Duration = Duration::from_secs(120);
const DOCKER: Duration = Duration::from_secs(20);
/// Long enough for an automatic failover, if there were one.
const SPELL: Duration = Duration::from_secs(20);

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "redis-replicated-kill",
        what: "the killed primary of a replicated Redis restarts and keeps its role, without a lost write; if it cannot restart, the replica is promoted, and the two never write concurrently",
        images: image_sets::REDIS,
        runs: 5,
        act: |platform| Ok(json!({ "restarted": kill(platform)?, "held": kill_held(platform)? })),
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-switchover",
        what: "a replicated Redis switches over and back without a lost write, and disconnects a blocked client",
        images: image_sets::REDIS,
        runs: 5,
        medians: &[("max_gap_ms", 2_000.0)],
        act: switchover,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-tls",
        what: "a replicated Redis's certificate is verified and rotated, and `tls: required` is enforced, without interrupting a connected client",
        images: image_sets::REDIS,
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: crate::scenarios::security::tls_direct::redis,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-update",
        what: "a replicated Redis is updated to another image under writes, without loss",
        images: image_sets::REDIS,
        runs: 3,
        medians: &[("max_gap_ms", 2_000.0)],
        act: rolling_update,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-broken",
        what: "an image that never becomes healthy pauses a replicated Redis's update after one member, and `service rollback` reverts it",
        images: &["redis-8", "redis-broken", "redis-next"],
        runs: 3,
        act: broken_image,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-min-replicas",
        what: "with `min_replicas: 1`, Redis acknowledges no write while its replica is down",
        images: image_sets::REDIS,
        runs: 3,
        act: min_replicas,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-rotate",
        what: "a replicated Redis's passwords are rotated under writes: open sessions continue, and the old password is rejected",
        images: image_sets::REDIS,
        runs: 3,
        act: |platform| {
            crate::scenarios::security::rotate::open_sessions(platform, "redis", &name(platform), None)
        },
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-dark",
        what: "a replicated Redis that loses its primary's host fails over only after a confirmation, and the old primary returns as a replica",
        images: image_sets::REDIS,
        runs: 3,
        act: dark,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicated-scale",
        what: "a replicated Redis gains, loses and replaces a replica under writes, without a lost write",
        images: image_sets::REDIS,
        runs: 3,
        act: scale,
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::drills::REDIS_REPLICATED,
    super::full::SCENARIO,
];

/// Differs from the cluster's name, because a cluster cannot change to this mode.
pub fn name(platform: &Platform) -> String {
    format!("{}-one", platform.settings.cache_service)
}

/// The spec with this image and number of replicas.
pub fn spec(platform: &Platform, image: &str, replicas: u32) -> String {
    let settings = &platform.settings;
    format!(
        "muster: 1
platform: {}
networks:
  cachenet: {{ subnet: {} }}
services:
  {}:
    kind: redis
    mode: replicated
    failover: manual
    image: {image}
    replicas: {replicas}
    resources: {{ memory: 128MiB }}
    update: {{ deadline: 60s, soak: 2s }}
",
        settings.platform,
        settings.cachenet,
        name(platform)
    )
}

/// Creates the service, and waits until it is healthy. A platform with other services is destroyed first.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    let name = name(platform);
    if platform
        .status()
        .is_ok_and(|status| status.services.iter().any(|s| !s.name.as_str().starts_with(&name)))
    {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    members(platform).map(drop)
}

fn members(platform: &Platform) -> Result<Vec<MemberView>> {
    Ok(platform.wait_healthy(&name(platform), WHOLE)?.members)
}

pub(super) fn is_master(member: &MemberView) -> bool {
    member.role.as_deref() == Some("master")
}

/// The master and its host.
fn master(platform: &Platform) -> Result<(MemberView, Host)> {
    let masters: Vec<MemberView> = members(platform)?.into_iter().filter(is_master).collect();
    ensure!(masters.len() == 1, "{} masters", masters.len());
    let host = platform.testbed.host(masters[0].host.as_str())?;
    Ok((masters[0].clone(), host))
}

/// A writer on a host without the master.
fn writer(platform: &Platform, run: &str) -> Result<Writer> {
    let (_, busy) = master(platform)?;
    let host =
        platform.hosts()?.into_iter().find(|host| host.name() != busy.name()).context("no other host")?;
    let endpoints = connections_of(platform, &name(platform), "write")?;
    let writer = Writer::of("redis", host, &format!("one-{run}"), &endpoints, 9_342)?;
    writer.wait_steady()?;
    sleep(Duration::from_secs(3));
    Ok(writer)
}

fn samples(summary: &Value) -> Value {
    json!({ "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "gaps": summary["gaps"],
            "max_gap_ms": summary["max_gap_ms"] })
}

fn finish(platform: &Platform, writer: Writer, acked_min: u64) -> Result<Value> {
    members(platform)?;
    sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses(&summary, acked_min)?;
    Ok(samples(&summary))
}

fn kill(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "kill")?;
    let (before, host) = master(platform)?;
    host.docker(&["kill", &container(&host, &before)?], DOCKER)?;
    sleep(Duration::from_secs(6));
    let samples = finish(platform, writer, 200)?;
    let (after, _) = master(platform)?;
    ensure!(before.slot == after.slot, "{} leads instead of {}: {samples}", after.slot, before.slot);
    Ok(samples)
}

fn kill_held(platform: &Platform) -> Result<Value> {
    let (before, _) = master(platform)?;
    let yaml = format!(
        "drill: 1\nname: one-held\nservice: {}\ntarget: leader\nfault: kill-container\nhold: 20s\nwrites_per_second: 40\n\
         warmup: 5s\nobserve: 60s\nthresholds: {{ rto: 60s, lost: {LAST_WRITES} }}\n",
        name(platform)
    );
    let path = platform.write_spec("one-held.yaml", &yaml)?.to_string_lossy().into_owned();
    let witnesses = Witnesses::start(platform, ("redis", &name(platform)), &members(platform)?, None)?;
    let report: Value = platform.cli.json(&["--yes", "drill", "run", &path])?;
    let (after, _) = master(platform)?;
    ensure!(before.slot != after.slot, "{} still leads", before.slot);
    let lost = report["lost"].as_u64().context("no losses in the report")?;
    Ok(json!({ "rto_ms": report["rto_ms"], "acked": report["writer"]["acked"], "acked_lost": lost,
               "gaps": report["writer"]["gaps"], "writers": witnesses.judge(0)? }))
}

/// The output of a client that waits in `BRPOP` on this member during `act`.
fn blocked_during(
    platform: &Platform,
    member: &MemberView,
    act: impl FnOnce() -> Result<String>,
) -> Result<String> {
    let (password, slot) =
        (platform.cli.run(&["conn", &name(platform), "--part", "password"])?, member.slot.to_string());
    let cli = ["exec", &slot, "--", "sh", "/muster/cli.sh"];
    let pop = [&cli[..], &["--user", "app", "--pass", password.trim(), "BRPOP", "jobs", "60"]].concat();
    let client = platform
        .cli
        .command(&pop)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let acted = wait("a blocked client", DOCKER, || {
        ensure!(
            platform.cli.run(&[&cli[..], &["CLIENT", "LIST"]].concat())?.contains("cmd=brpop"),
            "there is none"
        );
        Ok(())
    })
    .and_then(|()| act());
    let output = client.wait_with_output()?;
    acted.map(|_| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn switchover(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "switchover")?;
    let (before, _) = master(platform)?;
    let service = name(platform);
    let reply = blocked_during(platform, &before, || {
        platform.cli.run(&["--yes", "service", "switchover", &service])
    })?;
    ensure!(reply.contains("closed the connection"), "a blocked client was not disconnected: {reply}");
    wait("another master", WHOLE, || {
        let (now, _) = master(platform)?;
        ensure!(now.slot != before.slot, "{} leads", now.slot);
        Ok(())
    })?;
    let to = before.slot.index.to_string();
    wait("the way back", WHOLE, || {
        platform.cli.run(&["--yes", "service", "switchover", &service, "--to", &to])
    })?;
    let samples = finish(platform, writer, 200)?;
    ensure!(master(platform)?.0.slot == before.slot, "it did not go back");
    Ok(samples)
}

fn rolling_update(platform: &Platform) -> Result<Value> {
    let from = platform.service(&name(platform))?.revision;
    let writer = writer(platform, "update")?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::REDIS_NEXT, 1))?;
    let took = begin.elapsed().as_secs_f64();
    let now = members(platform)?;
    ensure!(now.iter().all(|member| member.revision > from), "old members are left: {now:?}");
    let mut samples = finish(platform, writer, 300)?;
    samples["update_s"] = json!(took);
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    members(platform)?;
    Ok(samples)
}

fn broken_image(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "broken")?;
    let reason = paused(platform, &name(platform), &spec(platform, specs::REDIS_BROKEN, 1))?;
    platform.cli.run(&["--yes", "service", "rollback", &name(platform)])?;
    let mut samples = finish(platform, writer, 200)?;
    samples["reason"] = json!(reason);
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    members(platform)?;
    Ok(samples)
}

/// The time after which a lost replica no longer counts for `min_replicas`.
const COUNTS: Duration = Duration::from_secs(8);

fn min_replicas(platform: &Platform) -> Result<Value> {
    let usual = spec(platform, specs::REDIS, 1);
    platform.apply(&usual.replace("    replicas: 1\n", "    replicas: 1\n    min_replicas: 1\n"))?;
    let writer = writer(platform, "min-replicas")?;
    let replica = members(platform)?.into_iter().find(|member| !is_master(member)).context("no replica")?;
    let host = platform.testbed.host(replica.host.as_str())?;
    let id = container(&host, &replica)?;
    host.unit_stop("muster-agent")?;
    host.docker(&["kill", &id], DOCKER)?;
    sleep(COUNTS);
    let before = writer.acknowledged()?.len();
    sleep(Duration::from_secs(4));
    let after = writer.acknowledged()?.len();
    host.unit_start("muster-agent")?;
    ensure!(after == before, "{} keys were acknowledged without a replica", after - before);
    wait("writes with the replica", Duration::from_secs(60), || {
        ensure!(writer.acknowledged()?.len() > after, "none is acknowledged");
        Ok(())
    })?;
    let samples = finish(platform, writer, 100)?;
    platform.apply(&usual)?;
    members(platform)?;
    Ok(samples)
}

/// The role that the member's server reports.
pub(super) fn role(host: &Host, member: &MemberView) -> Result<String> {
    let script =
        "REDISCLI_AUTH=$(cat /muster/secrets/admin) redis-cli --user muster-admin --no-auth-warning role";
    let said = host.docker(&["exec", &container(host, member)?, "sh", "-c", script], DOCKER)?;
    Ok(said.lines().next().unwrap_or_default().trim().to_owned())
}

fn dark(platform: &Platform) -> Result<Value> {
    let service = name(platform);
    let writer = writer(platform, "dark")?;
    let (old, host) = master(platform)?;
    host.kill()?;
    let shown = silent_spell(platform, &service, &old);
    let back = returned(platform, &host, &old);
    let (operation, led_after) = shown?;
    let said = back?;
    members(platform)?;
    let (now, _) = master(platform)?;
    ensure!(now.slot != old.slot, "the old master leads again");
    sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses_within(LAST_WRITES, &summary, 300)?;
    let mut samples = samples(&summary);
    samples["reason"] = json!(operation);
    samples["writes_after_word_ms"] = json!(led_after);
    samples["old_master_says"] = json!(said);
    Ok(samples)
}

/// Checks that no replica is promoted, and then confirms the failover. Returns the prompt, and the milliseconds until the
/// new primary is ready.
fn silent_spell(platform: &Platform, service: &str, old: &MemberView) -> Result<(String, u64)> {
    let paused = wait("an operation that asks", Duration::from_secs(60), || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        let asks =
            |op: &OperationView| op.state == OperationState::NeedsOperator && op.service.as_str() == service;
        operations.into_iter().find(asks).context("none waits for an operator")
    })?;
    sleep(SPELL);
    let now = platform.service(service)?;
    ensure!(
        !now.members.iter().any(|m| m.slot != old.slot && is_master(m)),
        "somebody leads: {:?}",
        now.members
    );
    ensure!(now.health.word == HealthWord::Down, "health {:?}", now.health);
    let begin = now_ms();
    platform.cli.run(&["--yes", "op", "continue", &paused.id.to_string()])?;
    wait("another master", WHOLE, || {
        let now = platform.service(service)?;
        ensure!(
            now.members.iter().any(|m| is_master(m) && m.ready && m.slot != old.slot),
            "{:?}",
            now.members
        );
        Ok(())
    })?;
    Ok((paused.step, now_ms() - begin))
}

/// Boots the old primary's host while all coordinators are stopped, and checks that it starts as a replica.
fn returned(platform: &Platform, host: &Host, old: &MemberView) -> Result<String> {
    for other in platform.hosts()?.iter().filter(|other| other.name() != host.name()) {
        other.unit_stop("muster-coordinator")?;
    }
    platform.testbed.start(host.name())?;
    host.unit_stop("muster-coordinator")?;
    let said = wait("the old master's server", Duration::from_secs(60), || role(host, old));
    sleep(Duration::from_secs(10));
    let later = role(host, old);
    platform.start_coordinators()?;
    let (said, later) = (said?, later?);
    ensure!(said == "slave" && later == "slave", "it says that it is {said}, then {later}");
    Ok(later)
}

fn scale(platform: &Platform) -> Result<Value> {
    let service = name(platform);
    let writer = writer(platform, "scale")?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::REDIS, 2))?;
    ensure!(members(platform)?.len() == 3, "no third member");
    let out = begin.elapsed().as_secs_f64();
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    wait("two members", WHOLE, || {
        let count = members(platform)?.len();
        ensure!(count == 2, "{count} members");
        Ok(())
    })?;
    let (_, host) = master(platform)?;
    let replica = members(platform)?.into_iter().find(|m| !is_master(m)).context("no replica")?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "service", "replace", &format!("{service}/{}", replica.slot.index)])?;
    let now = members(platform)?;
    let new = now.iter().find(|m| m.slot == replica.slot).context("the slot is empty")?;
    ensure!(new.host != replica.host && new.host.as_str() != host.name(), "it is on {}", new.host);
    let replaced = begin.elapsed().as_secs_f64();
    let mut samples = finish(platform, writer, 300)?;
    samples["out_s"] = json!(out);
    samples["replaced_s"] = json!(replaced);
    Ok(samples)
}
