//! A Redis cluster under faults and planned changes, as a client sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::reason;
use muster_model::view::{HealthWord, MemberView, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::members;
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::drills;
use crate::scenarios::postgres::update::paused;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::witnesses::Witnesses;
use crate::writer::{LAST_WRITES, Writer, connections_of, judge_losses};

/// The deadline for the service to become healthy.
const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(20);

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "redis-create",
        what: "one apply creates a Redis cluster in which no host has two primaries, or two members of a shard",
        images: image_sets::REDIS,
        runs: 3,
        effect: Effect::Creates,
        act: create,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-kill-master",
        what: "a killed Redis cluster primary restarts and ends as the primary, without a lost write; if it cannot restart, a replica is elected, also with `node_timeout: 2s`",
        images: image_sets::REDIS,
        runs: 5,
        medians: &[("rto_ms", 8_500.0), ("held_rto_ms", 8_500.0), ("quick_rto_ms", 5_000.0)],
        act: kill_master,
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::one_writer::REDIS_PARTITION,
    Scenario {
        name: "redis-secret-rotate",
        what: "a Redis cluster's passwords are rotated under writes: open sessions continue, and the old password is rejected",
        images: image_sets::REDIS,
        runs: 3,
        act: crate::scenarios::security::rotate::redis,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-switchover",
        what: "a shard's switchover loses no write, and rebalancing does not undo it",
        images: image_sets::REDIS,
        runs: 5,
        medians: &[("max_gap_ms", 500.0)],
        act: switchover,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-broken-image",
        what: "a Redis image that never becomes healthy pauses a cluster's update after one member, and `service rollback` reverts it",
        images: &["redis-8", "redis-broken", "redis-next"],
        runs: 3,
        act: broken_image,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-emptied-master",
        what: "a Redis primary that restarts without its data does not empty its replica, and no key is lost",
        images: image_sets::REDIS,
        runs: 3,
        act: emptied_master,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "redis-replicas",
        what: "each Redis shard gains and then loses a replica under writes, without a lost write",
        images: image_sets::REDIS,
        runs: 3,
        act: replicas,
        ..Scenario::DEFAULT
    },
    super::interrupted_reshard::TORN,
    crate::scenarios::all_engines::confirmation::TAKEOVER,
    crate::scenarios::all_engines::drills::REDIS,
    // It changes the image, so it follows the scenarios that expect the usual one.
    Scenario {
        name: "redis-rolling-update",
        what: "a Redis cluster is updated to another image under writes, without loss or a write gap above 3 s",
        images: image_sets::REDIS,
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: rolling_update,
        ..Scenario::DEFAULT
    },
    // Those with more hosts come last, because each change of size creates a new platform.
    Scenario {
        name: "redis-reshard",
        what: "a Redis cluster goes from three shards to four and back without loss, although the leading coordinator is killed",
        hosts: 4,
        images: image_sets::REDIS,
        runs: 3,
        act: reshard,
        ..Scenario::DEFAULT
    },
    members::REDIS_REPLACE,
];

fn spec(platform: &Platform, image: &str, replicas: u32) -> String {
    sharded(platform, image, 3, replicas)
}

fn sharded(platform: &Platform, image: &str, shards: u32, replicas: u32) -> String {
    let settings = &platform.settings;
    format!(
        "muster: 1
platform: {}
networks:
  cachenet: {{ subnet: {} }}
services:
  {}:
    kind: redis
    mode: cluster
    image: {image}
    shards: {shards}
    replicas: {replicas}
    update: {{ deadline: 60s, soak: 2s }}
",
        settings.platform, settings.cachenet, settings.cache_service
    )
}

fn name(platform: &Platform) -> &str {
    platform.settings.cache_service.as_str()
}

/// Creates the service, and waits until it is healthy. A platform with other services is destroyed first.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    let others = platform
        .status()
        .is_ok_and(|status| status.services.iter().any(|s| s.name.as_str() != name(platform)));
    if others {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    platform.wait_healthy(name(platform), WHOLE).map(drop)
}

pub fn members(platform: &Platform) -> Result<Vec<MemberView>> {
    Ok(platform.wait_healthy(name(platform), WHOLE)?.members)
}

fn is_master(member: &MemberView) -> bool {
    member.role.as_deref() == Some("master")
}

/// A member's shard, which is the tens of its slot number.
fn shard(member: &MemberView) -> u32 {
    member.slot.index / 10
}

/// No host has two masters, and no shard two members on one host.
pub fn judge_placement(members: &[MemberView]) -> Result<()> {
    let mut masters = BTreeSet::new();
    let mut shards = BTreeSet::new();
    for member in members {
        ensure!(!is_master(member) || masters.insert(&member.host), "{} has two masters", member.host);
        ensure!(
            shards.insert((shard(member), &member.host)),
            "{} has shard {} twice",
            member.host,
            shard(member)
        );
    }
    ensure!(masters.len() == 3, "{} masters", masters.len());
    Ok(())
}

/// The master of a shard.
pub fn master_of(members: &[MemberView], of: u32) -> Result<&MemberView> {
    let found = members.iter().find(|member| is_master(member) && shard(member) == of);
    found.with_context(|| format!("shard {of} has no master"))
}

/// The master of the first shard and its host.
pub fn master(platform: &Platform) -> Result<(MemberView, Host)> {
    let member = master_of(&members(platform)?, 1)?.clone();
    let host = platform.testbed.host(member.host.as_str())?;
    Ok((member, host))
}

/// A writer on a host that does not have the master of the first shard.
pub fn writer(platform: &Platform, run: &str) -> Result<Writer> {
    let (_, busy) = master(platform)?;
    let host =
        platform.hosts()?.into_iter().find(|host| host.name() != busy.name()).context("no other host")?;
    let writer = Writer::of("redis", host, run, &connections_of(platform, name(platform), "write")?, 9_341)?;
    writer.wait_steady()?;
    Ok(writer)
}

/// A witness for each member of the first shard, which owns the hash slot that a writer without cluster support uses.
pub fn witnesses(platform: &Platform) -> Result<Witnesses> {
    let first: Vec<MemberView> = members(platform)?.into_iter().filter(|member| shard(member) == 1).collect();
    Witnesses::start(platform, ("redis", name(platform)), &first, None)
}

fn samples(summary: &Value) -> Value {
    json!({ "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "gaps": summary["gaps"],
            "max_gap_ms": summary["max_gap_ms"], "rto_ms": summary["max_gap_ms"] })
}

pub fn finish(platform: &Platform, writer: Writer, acked_min: u64, gap_max_ms: u64) -> Result<Value> {
    members(platform)?;
    sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses(&summary, acked_min)?;
    let longest = summary["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= gap_max_ms, "a gap of {longest} ms, at most {gap_max_ms} ms: {summary}");
    Ok(samples(&summary))
}

/// One `apply` on an empty platform must give a healthy, well-placed cluster.
fn create(platform: &Platform) -> Result<Value> {
    if platform.status().is_ok_and(|status| !status.services.is_empty()) {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    let members = members(platform)?;
    let healthy = begin.elapsed().as_secs_f64();
    judge_placement(&members)?;
    let writer = writer(platform, "create")?;
    sleep(Duration::from_secs(5));
    let mut samples = finish(platform, writer, 100, 1_000)?;
    samples["healthy_after_s"] = json!(healthy);
    Ok(samples)
}

fn kill_master(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "kill")?;
    let (before, host) = master(platform)?;
    let witnesses = witnesses(platform)?;
    host.docker(&["kill", &container(&host, &before)?], DOCKER)?;
    sleep(Duration::from_secs(12));
    let mut samples = finish(platform, writer, 200, 20_000)?;
    samples["writers"] = witnesses.judge(0)?;
    let (after, _) = master(platform)?;
    ensure!(before.slot == after.slot, "{} leads instead of {}: {samples}", after.slot, before.slot);
    judge_placement(&members(platform)?)?;
    samples["held_rto_ms"] = json!(election_ms(platform)?);
    let usual = spec(platform, specs::REDIS, 1);
    platform.apply(&usual.replace("    mode: cluster\n", "    mode: cluster\n    node_timeout: 2s\n"))?;
    samples["quick_rto_ms"] = json!(election_ms(platform)?);
    platform.apply(&usual)?;
    members(platform)?;
    Ok(samples)
}

/// The RTO of [`kill_held`], after which the primaries must be rebalanced.
fn election_ms(platform: &Platform) -> Result<u64> {
    let report = kill_held(platform)?;
    judge_placement(&members(platform)?)?;
    report["rto_ms"].as_u64().with_context(|| format!("no rto_ms: {report}"))
}

/// Runs a drill that kills the first shard's primary and blocks its restart, and returns the report.
pub fn kill_held(platform: &Platform) -> Result<Value> {
    members(platform)?;
    let body = format!(
        "target: leader\nfault: kill-container\nhold: 20s\nwrites_per_second: 40\nwarmup: 5s\nobserve: 120s\n\
         thresholds: {{ rto: 60s, lost: {LAST_WRITES} }}\n"
    );
    let file = drills::file_for(platform, name(platform), "redis-held", &body)?;
    platform.cli.json(&["--yes", "drill", "run", &file])
}

fn switchover(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "switchover")?;
    let (before, _) = master(platform)?;
    let all = members(platform)?;
    let candidate = all.iter().find(|m| shard(m) == 1 && !is_master(m)).context("no replica")?.slot.index;
    let refused = platform.cli.output(&["--yes", "service", "switchover", name(platform)])?;
    ensure!(!refused.status.success(), "a switchover without a shard was accepted");
    let go = |slot: u32| {
        platform.cli.run(&["--yes", "service", "switchover", name(platform), "--to", &slot.to_string()])
    };
    go(candidate)?;
    // Rebalancing must not undo an operator's choice, even if one host now has two primaries.
    sleep(Duration::from_secs(20));
    let now = platform.service(name(platform))?;
    let leads = |slot: u32| now.members.iter().any(|m| m.slot.index == slot && is_master(m));
    ensure!(leads(candidate), "the choice was undone: {:?}", now.members);
    let at = |slot: u32| now.members.iter().find(|m| m.slot.index == slot).map(|m| &m.host);
    let shared = now
        .members
        .iter()
        .any(|m| m.slot.index != candidate && is_master(m) && at(candidate) == Some(&m.host));
    let told = now.health.word != HealthWord::Healthy;
    ensure!(told == shared, "two masters on one host: {shared}, and health is {}", now.health.word);
    go(before.slot.index)?;
    let samples = finish(platform, writer, 200, 3_000)?;
    judge_placement(&members(platform)?)?;
    Ok(samples)
}

fn rolling_update(platform: &Platform) -> Result<Value> {
    let from = platform.service(name(platform))?.revision;
    let writer = writer(platform, "update")?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::REDIS_NEXT, 1))?;
    let took = begin.elapsed().as_secs_f64();
    let now = members(platform)?;
    ensure!(now.iter().all(|member| member.revision > from), "old members are left: {now:?}");
    judge_placement(&now)?;
    let mut samples = finish(platform, writer, 300, 3_000)?;
    samples["update_s"] = json!(took);
    Ok(samples)
}

fn broken_image(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "broken")?;
    let reason = paused(platform, name(platform), &spec(platform, specs::REDIS_BROKEN, 1))?;
    platform.cli.run(&["--yes", "service", "rollback", name(platform)])?;
    let samples = finish(platform, writer, 300, 3_000)?;
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    members(platform)?;
    Ok(json!({ "reason": reason, "writes": samples }))
}

/// A member's number of keys.
fn keys(host: &Host, member: &MemberView) -> Result<u64> {
    let id = container(host, member)?;
    let script =
        "REDISCLI_AUTH=$(cat /muster/secrets/admin) redis-cli --user muster-admin --no-auth-warning dbsize";
    let said = host.docker(&["exec", &id, "sh", "-c", script], DOCKER)?;
    said.trim().trim_start_matches("(integer) ").parse().with_context(|| format!("dbsize said {said}"))
}

/// Kills a primary and deletes its data, as if its disk had come back empty.
fn emptied_master(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "emptied")?;
    sleep(Duration::from_secs(5));
    let (before, host) = master(platform)?;
    let all = members(platform)?;
    let replica = all.iter().find(|m| shard(m) == 1 && !is_master(m)).context("no replica")?;
    let replica_host = platform.testbed.host(replica.host.as_str())?;
    let had = keys(&replica_host, replica)?;
    let id = container(&host, &before)?;
    let data = format!("/var/lib/muster/agent/members/{}/data/data", before.member);
    exec(
        &host,
        &[
            "sh",
            "-ec",
            &format!(
                "ls {data}/appendonlydir >/dev/null; docker kill {id}; rm -rf {data}/appendonlydir {data}/dump.rdb"
            ),
        ],
    )?;
    sleep(Duration::from_secs(15));
    let mut samples = finish(platform, writer, 200, 20_000)?;
    let kept = keys(&replica_host, replica)?;
    ensure!(had > 100 && kept >= had, "the replica has {kept} keys, it had {had}");
    judge_placement(&members(platform)?)?;
    samples["keys_before"] = json!(had);
    samples["keys_after"] = json!(kept);
    Ok(samples)
}

/// Checks that every member knows exactly as many nodes as there are members.
pub fn judge_known(platform: &Platform, members: &[MemberView]) -> Result<()> {
    let known: BTreeMap<String, usize> = members
        .iter()
        .map(|member| {
            let host = platform.testbed.host(member.host.as_str())?;
            let id = container(&host, member)?;
            let script = "REDISCLI_AUTH=$(cat /muster/secrets/admin) redis-cli --user muster-admin --no-auth-warning cluster nodes | wc -l";
            let said = host.docker(&["exec", &id, "sh", "-c", script], DOCKER)?;
            Ok((member.slot.to_string(), said.trim().parse()?))
        })
        .collect::<Result<_>>()?;
    ensure!(known.values().all(|count| *count == members.len()), "nodes known by each: {known:?}");
    Ok(())
}

fn replicas(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "replicas")?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::REDIS, 2))?;
    let more = members(platform)?;
    let out = begin.elapsed().as_secs_f64();
    ensure!(more.len() == 9, "{} members", more.len());
    judge_placement(&more)?;
    platform.apply(&spec(platform, specs::REDIS, 1))?;
    let fewer = wait("six members", WHOLE, || {
        let now = members(platform)?;
        ensure!(now.len() == 6, "{} members", now.len());
        Ok(now)
    })?;
    judge_placement(&fewer)?;
    judge_known(platform, &fewer)?;
    let mut samples = finish(platform, writer, 300, 3_000)?;
    samples["out_s"] = json!(out);
    Ok(samples)
}

/// Waits until the service is healthy with this many shards, and no hash slots are moving.
fn spread_over(platform: &Platform, masters: usize) -> Result<()> {
    wait(&format!("{masters} shards"), WHOLE, || {
        let service = platform.service(name(platform))?;
        ensure!(service.health.word == HealthWord::Healthy, "{}", reason::join(&service.health.reasons));
        let leads = |m: &&MemberView| is_master(m) && m.ready;
        let count = service.members.iter().filter(leads).count();
        ensure!(count == masters && service.members.len() == masters * 2, "{count} masters");
        ensure!(service.operation.is_none(), "{:?} is running", service.operation);
        Ok(())
    })
}

/// Adds a shard under writes, kills the leading coordinator during the migration, and removes the shard again.
fn reshard(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "reshard")?;
    sleep(Duration::from_secs(10));
    let begin = Instant::now();
    let path = platform.write_spec("four.yaml", &sharded(platform, specs::REDIS, 4, 1))?;
    platform.cli.run(&["--yes", "apply", "--detach", &path.to_string_lossy()])?;
    // Match the step's code, because the migration may be part of the operation that added the members.
    wait("hash slots that move", WHOLE, || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        let filling = ["redis-filling-shard", "redis-filling-shard-further"];
        ensure!(operations.iter().any(|op| filling.contains(&op.code.as_str())), "{operations:?}");
        Ok(())
    })?;
    let killed = platform.leading_coordinator()?;
    killed.unit_kill("muster-coordinator")?;
    sleep(Duration::from_secs(3));
    killed.unit_start("muster-coordinator")?;
    spread_over(platform, 4)?;
    let out = begin.elapsed().as_secs_f64();
    let begin = Instant::now();
    let path = platform.write_spec("three.yaml", &sharded(platform, specs::REDIS, 3, 1))?;
    platform.cli.run(&["--yes", "apply", "--detach", &path.to_string_lossy()])?;
    spread_over(platform, 3)?;
    let back = begin.elapsed().as_secs_f64();
    let mut samples = finish(platform, writer, 300, 10_000)?;
    samples["out_s"] = json!(out);
    samples["in_s"] = json!(back);
    Ok(samples)
}
