//! The automatic failover of a replicated Redis, however its primary's host goes away.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{EventView, MemberView, OperationState, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::replicated::{is_master, role};
use crate::cases;
use crate::clock::{now_ms, step, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::all_engines::unreachable_host::longest_since;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::Scenario;
use crate::witnesses::only_at;
use crate::writer::{LAST_WRITES, WRITES_PER_SECOND, Writer, connections_of, judge_losses_within};

const SERVICE: &str = "sessions";
const PROXY: &str = "sessions-proxy";
const HEALTHY: Duration = Duration::from_secs(120);
const FAILOVER: Duration = Duration::from_secs(45);
/// The time for which an app holds up the shutdown.
const SLOW_STOP: Duration = Duration::from_secs(20);

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "redis-fenced",
    what: "a replicated Redis fails over after a partition, a power loss and a slow shutdown, and never has two primaries that acknowledge writes",
    images: image_sets::REDIS,
    runs: 3,
    medians: &[("max_gap_ms", 4_000.0)],
    act: run,
    ..Scenario::DEFAULT
}];

/// A platform with the service, healthy.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    platform.apply(&format!(
        "muster: 1
platform: {}
detection: lan
networks:
  cachenet: {{ subnet: {} }}
services:
  {SERVICE}:
    kind: redis
    mode: replicated
    image: {}
    replicas: 2
    survive: host
    resources: {{ memory: 128MiB }}
",
        platform.settings.platform,
        platform.settings.cachenet,
        specs::REDIS
    ))?;
    platform.wait_healthy(SERVICE, HEALTHY).map(drop)
}

fn primary(platform: &Platform) -> Result<MemberView> {
    platform.wait_healthy(SERVICE, HEALTHY)?.members.into_iter().find(is_master).context("no primary")
}

/// The primary and the proxy on its host, after a switchover if there is none.
fn primary_beside_a_proxy(platform: &Platform) -> Result<(MemberView, MemberView)> {
    let mut members = platform.wait_healthy(SERVICE, HEALTHY)?.members;
    members.sort_by_key(|member| !is_master(member));
    let proxies = platform.wait_healthy(PROXY, HEALTHY)?.members;
    let pair = |member: &MemberView| {
        let proxy = proxies.iter().find(|proxy| proxy.ready && proxy.host == member.host)?;
        Some((member.clone(), proxy.clone()))
    };
    let (member, proxy) = members.iter().find_map(pair).context("no proxy shares a host with a member")?;
    if !is_master(&member) {
        let slot = member.slot.index.to_string();
        platform.cli.run(&["--yes", "service", "switchover", SERVICE, "--to", &slot])?;
    }
    ensure!(primary(platform)?.slot == member.slot, "{} is not the primary", member.slot);
    Ok((member, proxy))
}

fn writes_since(writer: &Writer, since: u64) -> Result<()> {
    wait("writes on another host", FAILOVER, || {
        let count = writer.writes()?.iter().filter(|write| write.sent > since).count() as u64;
        ensure!(count >= WRITES_PER_SECOND, "{count} were acknowledged");
        Ok(())
    })
}

fn run(platform: &Platform) -> Result<Value> {
    let all: [(&str, &dyn Fn() -> Result<Value>); 3] = [
        ("power-loss", &|| lost(platform, |host, _| host.kill())),
        ("slow-shutdown", &|| lost(platform, unannounced_shutdown)),
        ("partition", &|| fenced(platform)),
    ];
    let samples = cases::run(&all)?;
    let partition = samples.as_array().and_then(|it| it.last()).map(|it| &it["partition"]["max_gap_ms"]);
    Ok(json!({ "max_gap_ms": partition, "cases": samples }))
}

/// The daemons stop first, then the containers, and the network last.
fn unannounced_shutdown(host: &Host, primary: &MemberView) -> Result<()> {
    host.unit_stop("muster-agent")?;
    host.unit_stop("muster-coordinator")?;
    host.docker(&["stop", &container(host, primary)?], HEALTHY)?;
    sleep(SLOW_STOP);
    host.kill()
}

/// The primary's host stays off until a replica accepts writes.
fn lost(platform: &Platform, fault: fn(&Host, &MemberView) -> Result<()>) -> Result<Value> {
    let old = primary(platform)?;
    let host = platform.testbed.host(old.host.as_str())?;
    let other = platform.hosts()?.into_iter().find(|it| it.name() != host.name()).context("no other host")?;
    let writer =
        Writer::of("redis", other, "fenced-lost", &connections_of(platform, SERVICE, "write")?, 9_343)?;
    writer.wait_steady()?;
    let begin = now_ms();
    let gap = fault(&host, &old)
        .and_then(|()| writes_since(&writer, now_ms()))
        .and_then(|()| longest_since(&writer, begin));
    host.start()?;
    let gap = gap?.0;
    ensure!(primary(platform)?.slot != old.slot, "it is the primary again");
    let summary = writer.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
    judge_losses_within(LAST_WRITES, &summary, 20)?;
    Ok(json!({ "max_gap_ms": gap, "acked_lost": summary["acked_lost_count"] }))
}

/// The primary's host is partitioned together with a proxy and a client.
fn fenced(platform: &Platform) -> Result<Value> {
    let (old, proxy) = step("the primary shares a host with a proxy", || primary_beside_a_proxy(platform))?;
    let host = platform.testbed.host(old.host.as_str())?;
    let other = platform.hosts()?.into_iter().find(|it| it.name() != host.name()).context("no other host")?;
    let urls = connections_of(platform, SERVICE, "write")?;
    let own = only_at(&urls[0], proxy.addresses.values().next().context("no address")?)?;
    let remote = Writer::of("redis", other, "fenced-remote", &urls, 9_343)?;
    let local = Writer::of("redis", host.clone(), "fenced-local", &[own], 9_344)?;
    remote.wait_steady()?;
    local.wait_steady()?;
    sleep(Duration::from_secs(3));

    platform.testbed.isolate(&host)?;
    let cut = now_ms();
    let shown = step("a replica is promoted without an operator", || promoted(platform, &remote, cut));
    sleep(Duration::from_secs(5));
    let last_alone = local.acknowledged().ok().and_then(|times| times.last().copied());
    let shown = local.stop().and(shown).and_then(|gap| {
        step("the fence outlasts a heal without coordinators", || healed(platform, &host, &old, &remote))?;
        Ok(gap)
    });
    platform.testbed.heal()?;
    platform.start_coordinators()?;
    let gap = shown?;
    let alone = step("the old primary stopped before the new one began", || {
        let resumed =
            remote.writes()?.iter().map(|it| it.at).find(|at| *at > cut + 500).context("no write")?;
        let last = last_alone.context("no write")?;
        ensure!(last < resumed, "both acknowledged writes for {} ms", last - resumed);
        Ok(last.saturating_sub(cut))
    })?;
    step("the old primary returns as a replica", || {
        wait("its restart", HEALTHY, || {
            let role = role(&host, &old)?;
            ensure!(role == "slave", "its role is {role}");
            Ok(())
        })?;
        ensure!(primary(platform)?.slot != old.slot, "it is the primary again");
        Ok(())
    })?;
    let summary = step("clients on other hosts lost only the last writes", || {
        let summary = remote.with_endpoints(&connections_of(platform, SERVICE, "write")?)?.finish()?;
        judge_losses_within(LAST_WRITES, &summary, 300)?;
        Ok(summary)
    })?;
    Ok(json!({ "max_gap_ms": gap, "took_alone_ms": alone, "acked": summary["acked"],
               "acked_lost": summary["acked_lost_count"] }))
}

/// Returns the longest pause of the client on another host.
fn promoted(platform: &Platform, remote: &Writer, cut: u64) -> Result<u64> {
    writes_since(remote, cut)?;
    let events: Vec<EventView> =
        wait("the events", FAILOVER, || platform.cli.json(&["events", "--tail", "200"]))?;
    let is_fence = |event: &EventView| event.code == "fence-confirmed" && event.about == SERVICE;
    ensure!(events.iter().any(|event| event.at.0 >= cut && is_fence(event)), "no fence: {events:?}");
    let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
    ensure!(operations.iter().all(|op| op.state != OperationState::NeedsOperator), "{operations:?}");
    Ok(longest_since(remote, cut)?.0)
}

/// Nobody can order the old primary to restart, so only the fence keeps clients from it.
fn healed(platform: &Platform, host: &Host, old: &MemberView, remote: &Writer) -> Result<()> {
    for host in platform.hosts()? {
        host.unit_stop("muster-coordinator")?;
    }
    platform.testbed.heal()?;
    sleep(Duration::from_secs(15));
    let role = role(host, old)?;
    ensure!(role == "master", "the old primary is a {role}, so the fence was not tested");
    writes_since(remote, now_ms())
}
