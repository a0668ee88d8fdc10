//! PostgreSQL's primary is cut off or frozen while clients on every host write to every member.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::EventView;
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::all_engines::platform::wait_whole;
use crate::scenarios::install::upgrade::{AGENT, COORDINATOR, boot_earlier, install};
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::witnesses::{Witnesses, longest_pause};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "postgres-fenced",
        what: "a primary whose host is partitioned or frozen in eight ways is fenced, without a lost write or two concurrent primaries",
        runs: 3,
        act: fenced,
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::readers::POSTGRES,
];

pub const OLD_AGENT: &[Scenario] = &[Scenario {
    name: "fence-old-agent",
    what: "with an agent of an earlier version on one host, a lost primary is replaced when its leader key expires, and nothing is lost",
    images: &["haproxy", "postgres"],
    effect: Effect::Spends,
    act: old_agent,
    ..Scenario::DEFAULT
}];

/// After a change of its standby, a primary can be fenced once it has completed a cycle.
pub const FENCEABLE_AFTER: Duration = Duration::from_secs(8);
const SOON: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy)]
enum Fault {
    Partition,
    /// The host receives, and its packets are lost.
    Outbound,
    /// The host sends, and receives nothing.
    Inbound,
    Pause,
}

/// Each with its length in milliseconds. Only the one that is shorter than the preset must cause no failover.
const FAULTS: [(Fault, u64); 8] = [
    (Fault::Partition, 8_000),
    (Fault::Pause, 4_000),
    (Fault::Outbound, 8_000),
    (Fault::Pause, 1_800),
    (Fault::Inbound, 8_000),
    (Fault::Pause, 10_000),
    (Fault::Partition, 3_500),
    (Fault::Pause, LEADER_TTL_MS + 10_000),
];
/// Patroni's `ttl`.
const LEADER_TTL_MS: u64 = 20_000;
const PRESET_MS: u64 = 2_500;
/// From this length on, the fence must have promoted the standby.
const CERTAIN_MS: u64 = 8_000;

/// The platform's spec with `detection: lan`.
pub fn on_a_lan(platform: &Platform, services: &[String]) -> String {
    specs::platform(&platform.settings, services).replacen("networks:", "detection: lan\nnetworks:", 1)
}

/// A platform with a healthy PostgreSQL and `detection: lan`.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    create(platform, specs::IMAGE)
}

/// The same, created by the earlier version with the image that it shipped.
pub fn prepare_earlier(platform: &Platform) -> Result<()> {
    boot_earlier(platform, "0.1.0")?;
    create(platform, "muster/postgres:15")
}

fn create(platform: &Platform, image: &str) -> Result<()> {
    platform.apply(&on_a_lan(platform, &[specs::postgres(&platform.settings, image, specs::ETCD)]))?;
    wait_whole(platform).map(drop)
}

/// The events of fences since then.
pub fn fence_events(platform: &Platform, since: u64) -> Result<Vec<EventView>> {
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "300"])?;
    Ok(events.into_iter().filter(|event| event.at.0 >= since && event.code.starts_with("fence-")).collect())
}

fn inject(platform: &Platform, victim: &Host, (fault, ms): (Fault, u64)) -> Result<()> {
    let (testbed, hosts) = (&platform.testbed, platform.hosts()?);
    let mut others = hosts.iter().filter(|host| host.name() != victim.name());
    match fault {
        Fault::Partition => testbed.isolate(victim)?,
        Fault::Outbound => others.try_for_each(|other| testbed.partition_oneway(victim, other))?,
        Fault::Inbound => others.try_for_each(|other| testbed.partition_oneway(other, victim))?,
        Fault::Pause => victim.pause()?,
    }
    sleep(Duration::from_millis(ms));
    match fault {
        Fault::Pause => victim.resume(),
        _ => testbed.heal(),
    }
}

fn fenced(platform: &Platform) -> Result<Value> {
    let mut samples = Vec::new();
    for fault in FAULTS {
        samples.push(step(&format!("{:?} for {} ms", fault.0, fault.1), || survive(platform, fault))?);
    }
    Ok(json!({ "faults": samples }))
}

/// Cuts the power of the primary's host. The fence must promote the standby before Patroni's leader key would have expired.
pub fn power_loss(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    wait_whole(platform)?;
    let (_, victim) = platform.leader(service)?;
    let witnesses = Witnesses::of_postgres(platform, Some(&victim))?;
    sleep(FENCEABLE_AFTER);
    let begin = now_ms();
    victim.kill()?;
    let killed = now_ms();
    wait("writes", SOON, || {
        ensure!(
            witnesses.writes()?.iter().filter(|write| write.at > killed + 1_000).count() >= 20,
            "too few"
        );
        Ok(())
    })?;
    let events = fence_events(platform, begin)?;
    victim.start()?;
    wait_whole(platform)?;
    let gap = longest_pause(&witnesses.judge_lossless(100)?);
    ensure!(events.iter().any(|event| event.code == "fence-confirmed"), "no fenced failover: {events:?}");
    ensure!(gap < LEADER_TTL_MS, "writes paused for {gap} ms");
    Ok(json!({ "gap_ms": gap }))
}

fn survive(platform: &Platform, fault: (Fault, u64)) -> Result<Value> {
    let service = platform.settings.service.as_str();
    wait_whole(platform)?;
    let witnesses = Witnesses::of_postgres(platform, None)?;
    sleep(FENCEABLE_AFTER);
    let (old, victim) = platform.leader(service)?;
    let had_leader = platform.leading_coordinator()?.name() == victim.name();
    let begin = now_ms();
    inject(platform, &victim, fault)?;
    let events = wait("a healthy service without a fence", SOON, || {
        platform.wait_healthy(service, SOON)?;
        let events = fence_events(platform, begin)?;
        let is_over =
            events.last().is_none_or(|last| ["fence-lifted", "fence-fallback"].contains(&&*last.code));
        ensure!(is_over, "{events:?}");
        Ok(events)
    })?;
    wait_whole(platform)?;
    let writes = witnesses.judge_lossless(200)?;
    let codes: Vec<&str> = events.iter().map(|event| event.code.as_str()).collect();
    let moved = platform.leader(service)?.0.slot != old.slot;
    ensure!(fault.1 >= PRESET_MS || !moved, "a pause of {} ms caused a failover: {events:?}", fault.1);
    let promoted = codes.contains(&"fence-confirmed") && !codes.contains(&"fence-fallback");
    ensure!(fault.1 < CERTAIN_MS || moved && promoted, "no fenced failover after {fault:?}: {events:?}");
    Ok(json!({
        "fault": format!("{fault:?}"), "moved": moved, "events": codes, "had_leading_coordinator": had_leader,
        "acked": writes.len(), "max_gap_ms": longest_pause(&writes),
    }))
}

fn old_agent(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let (_, victim) = platform.leader(service)?;
    let hosts = platform.hosts()?;
    let old = hosts.iter().find(|host| host.name() != victim.name()).context("no other host")?;
    step("everything but one agent is upgraded", || {
        let agents = hosts.iter().filter(|host| host.name() != old.name()).map(|host| (host, AGENT));
        for (host, program) in agents.chain(hosts.iter().map(|host| (host, COORDINATOR))) {
            install(host, &platform.testbed.config().bin_dir, program)?;
            host.unit_restart(program)?;
            platform.wait_for_voters(hosts.len())?;
            wait_whole(platform)?;
        }
        Ok(())
    })?;
    let witnesses = Witnesses::of_postgres(platform, None)?;
    sleep(FENCEABLE_AFTER);
    let begin = now_ms();
    step("the standby is promoted without a fence", || {
        platform.testbed.isolate(&victim)?;
        let promoted = wait("another primary", SOON, || {
            ensure!(platform.leader(service)?.1.name() != victim.name(), "it is still the primary");
            Ok(())
        });
        platform.testbed.heal().and(promoted)
    })?;
    let events = fence_events(platform, begin)?;
    let is_explained =
        matches!(&events[..], [only] if only.code == "fence-fallback" && only.text.contains(old.name()));
    ensure!(is_explained, "the fallback does not name {}: {events:?}", old.name());
    wait_whole(platform)?;
    let writes = witnesses.judge_lossless(200)?;
    Ok(json!({ "acked": writes.len(), "max_gap_ms": longest_pause(&writes), "event": events[0].text }))
}
