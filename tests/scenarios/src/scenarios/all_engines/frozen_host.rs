//! Freezes a host on a platform with every engine. It resumes with members that still consider themselves primaries.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, PlatformView};
use muster_testbed::Host;
use serde_json::{Map, Value, json};

use super::platform::{IMAGES, end, healthy, wait_whole, writers};
use super::unreachable_host::longest_since;
use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::hosts::partial_faults::wait_well;
use crate::scenarios::hosts::whatif::{may_lose, predicted};
use crate::scenarios::network::dead_host::went_down;
use crate::suite::Scenario;
use crate::writer::Writer;

pub const PAUSED: Scenario = Scenario {
    name: "all-engines-paused",
    what: "every engine accepts writes while a host is frozen for 30 s and after it resumes, and only Redis may lose its last writes",
    images: IMAGES,
    runs: 5,
    act: paused,
    ..Scenario::DEFAULT
};

/// How long to write before the fault: several times what an engine may lose.
const BEFORE: Duration = Duration::from_secs(5);
/// Longer than any engine's failure timeout.
const STILL: Duration = Duration::from_secs(30);
/// The deadline for every engine's failover, even on a busy machine.
const LATEST: Duration = Duration::from_secs(90);
const BACK: Duration = Duration::from_secs(180);

/// Kinds, each with the name of its primary role.
const GALERA: (&str, &str) = ("mariadb", "leader");
const REDIS: (&str, &str) = ("redis", "master");

fn paused(platform: &Platform) -> Result<Value> {
    let (still, status) = chosen(platform)?;
    let hit: Vec<&MemberView> = [GALERA, REDIS]
        .into_iter()
        .flat_map(|of| writing(&status, of))
        .filter(|m| is_on(m, &still))
        .collect();
    let client = platform.hosts()?.into_iter().find(|host| host.name() != still.name());
    let bounded = may_lose(&predicted(platform, "host", &[still.name()])?);
    let is_redis = |name: &String| of_kind(&status, REDIS.0).any(|m| m.slot.service.as_str() == name);
    ensure!(bounded.iter().all(is_redis), "not only Redis is said to lose writes: {bounded:?}");
    let writers = writers(platform, &client.context("no other host")?)?;
    sleep(BEFORE);
    let begin = now_ms();
    let shown = still.pause().and_then(|()| without(platform, &still, &writers, begin));
    // Resume even after a partly failed pause.
    still.resume()?;
    shown?;
    let (resumed, still_ms) = (Instant::now(), now_ms() - begin);
    // Do not wait for operations yet: S3's heal cannot catch up with running writers.
    wait("every service healthy", BACK, || healthy(platform))?;
    let healthy_s = resumed.elapsed().as_secs_f64();
    all_write(&writers)?;
    let mut pauses = Map::new();
    for (name, writer) in &writers {
        pauses.insert(name.clone(), json!(longest_since(writer, begin)?.0));
    }
    let writes = end(writers, &bounded)?;
    wait_whole(platform)?;
    wait_well(platform)?;
    let hit: Vec<String> = hit.iter().map(|member| member.slot.to_string()).collect();
    Ok(json!({
        "hit": hit, "still_ms": still_ms, "healthy_after_s": healthy_s, "pause_ms": pauses, "writes": writes,
    }))
}

/// A host with Galera's writer, a Redis primary and an S3 server. Switches Galera over if necessary.
fn chosen(platform: &Platform) -> Result<(Host, PlatformView)> {
    let status = wait_whole(platform)?;
    let has_others = |member: &&MemberView| {
        let beside = |other: &MemberView| other.host == member.host;
        writing(&status, REDIS).any(beside) && of_kind(&status, "s3").any(beside)
    };
    let member = writing(&status, GALERA).chain(of_kind(&status, GALERA.0)).find(has_others);
    let member = member.context("no host has MariaDB, a master of Redis and S3")?;
    let (service, slot) = (member.slot.service.as_str(), member.slot.to_string());
    if member.role.as_deref() != Some(GALERA.1) {
        platform.cli.run(&["--yes", "service", "switchover", service, "--to", &slot])?;
    }
    let status = wait_whole(platform)?;
    let (leader, host) = platform.leader(service)?;
    ensure!(leader.slot == member.slot, "{} is written to, not {slot}", leader.slot);
    Ok((host, status))
}

fn of_kind<'a>(status: &'a PlatformView, kind: &'a str) -> impl Iterator<Item = &'a MemberView> {
    let services = status.services.iter().filter(move |service| service.kind.as_str() == kind);
    services.flat_map(|service| &service.members)
}

fn writing<'a>(
    status: &'a PlatformView,
    (kind, role): (&'a str, &'a str),
) -> impl Iterator<Item = &'a MemberView> {
    of_kind(status, kind).filter(move |member| member.role.as_deref() == Some(role))
}

fn is_on(member: &MemberView, host: &Host) -> bool {
    member.host.as_str() == host.name()
}

/// Waits until all services accept writes without the frozen host, so that its members resume with stale roles.
fn without(platform: &Platform, still: &Host, writers: &[(String, Writer)], since: u64) -> Result<()> {
    sleep(STILL);
    wait("the host down", LATEST, || went_down(platform, still.name(), since))?;
    all_write(writers).context("while the host stood still")
}

/// Waits until every service steadily acknowledges new writes.
fn all_write(writers: &[(String, Writer)]) -> Result<()> {
    // Enough to reach every Redis shard.
    const ENOUGH: usize = 40;
    let since = now_ms();
    writers.iter().try_for_each(|(name, writer)| {
        wait(&format!("writes to {name}"), LATEST, || {
            let count = writer.acknowledged()?.into_iter().filter(|at| *at > since).count();
            ensure!(count >= ENOUGH, "{count} were acknowledged");
            Ok(())
        })?;
        writer.wait_steady().with_context(|| name.clone())
    })
}
