//! The platform with all engines, and the helpers that its scenarios share.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::reason;
use muster_model::view::{HealthWord, PlatformView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::members::runs_version;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::suite::Scenario;
use crate::writer::{LAST_WRITES, Writer, connections_of, judge_losses_within};

/// The images of [`spec`].
pub const IMAGES: &[&str] = &["mariadb-11", "minio", "redis-8"];

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "all-engines",
        what: "the default version of every engine runs from one spec on three hosts, and keeps all of its concurrent writes",
        images: IMAGES,
        runs: 3,
        medians: &[("mib", 6_144.0)],
        act: all_engines,
        ..Scenario::DEFAULT
    },
    crate::scenarios::hosts::whatif::WHAT_IF,
    super::unreachable_host::DARK,
    super::unreachable_host::SILENT,
    super::frozen_host::PAUSED,
    super::noisy_network::NOISY,
    super::rollback::UNDONE,
    super::lost_volume::LOST,
    crate::scenarios::security::secret_leaks::CANARY,
    crate::scenarios::security::exposure::EXPOSURE,
    crate::scenarios::control_plane::rebuild::ALL_ENGINES,
    crate::scenarios::security::ca::ALL_ENGINES,
    crate::scenarios::hosts::maintenance::MAINTENANCE,
    crate::scenarios::hosts::maintenance::REBOOT,
    // These need four hosts, and therefore a new platform.
    super::unreachable_host::LATE,
    super::drain::DRAIN,
];

const WHOLE: Duration = Duration::from_secs(420);
const FIRST_PORT: u16 = 9_421;
/// Each kind's server and default version.
const VERSIONS: [(&str, &str, &str); 3] =
    [("postgres", "postgres", "17"), ("mariadb", "mariadbd", "11.8"), ("redis", "redis-server", "8.0")];

/// The spec in `MUSTER_SHOW_SPEC`, or else the example with all engines.
pub fn example(platform: &Platform) -> Result<String> {
    let example = || PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../deploy/examples/data-ha.yaml");
    let path = std::env::var_os("MUSTER_SHOW_SPEC").map_or_else(example, PathBuf::from);
    let yaml = fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    let named = format!("platform: {}", platform.settings.platform);
    let lines: Vec<&str> =
        yaml.lines().map(|line| if line.starts_with("platform:") { &named } else { line }).collect();
    Ok(lines.join("\n") + "\n")
}

/// [`example`] with one service of each engine. With a second PostgreSQL, the emulated hosts can saturate two cores without clients.
pub fn spec(platform: &Platform) -> Result<String> {
    Ok(example(platform)?.split_inclusive("\n\n").filter(|block| !block.starts_with("  pg-facts:")).collect())
}

/// Creates the platform and the services of [`spec`] if necessary.
pub fn prepare(platform: &Platform) -> Result<()> {
    create(platform, &spec(platform)?)
}

/// The same for another spec.
pub fn create(platform: &Platform, yaml: &str) -> Result<()> {
    platform.up()?;
    platform.apply(yaml)?;
    wait_whole(platform).map(drop)
}

/// Checks that every service is healthy.
pub fn healthy(platform: &Platform) -> Result<PlatformView> {
    let status = platform.status()?;
    for service in &status.services {
        let health = &service.health;
        ensure!(
            health.word == HealthWord::Healthy,
            "{} is {}: {}",
            service.name,
            health.word,
            reason::join(&health.reasons)
        );
    }
    Ok(status)
}

/// Checks that every service is healthy, and that no operation is running.
pub fn whole(platform: &Platform) -> Result<PlatformView> {
    let status = healthy(platform)?;
    ensure!(status.operations.is_empty(), "operation {} runs", status.operations[0].id);
    Ok(status)
}

/// Waits until every service is healthy, and no operation is running.
pub fn wait_whole(platform: &Platform) -> Result<PlatformView> {
    wait("everything healthy", WHOLE, || whole(platform))
}

/// The services in the spec, without their child services.
fn written(status: &PlatformView) -> impl Iterator<Item = &ServiceView> {
    status.services.iter().filter(|service| service.owner.is_none())
}

/// One writer for each service, all on one host. Returns when their writes are steady.
pub fn writers(platform: &Platform, host: &Host) -> Result<Vec<(String, Writer)>> {
    let all = start_writers(platform, host)?;
    for (name, writer) in &all {
        writer.wait_steady().with_context(|| name.clone())?;
    }
    Ok(all)
}

/// The same without waiting.
pub fn start_writers(platform: &Platform, host: &Host) -> Result<Vec<(String, Writer)>> {
    let status = platform.status()?;
    let mut all = Vec::new();
    let engines =
        written(&status).filter(|service| !matches!(service.kind.as_str(), "app" | "gateway" | "backup"));
    for (port, service) in (FIRST_PORT..).zip(engines) {
        let name = service.name.as_str();
        let endpoints = connections_of(platform, name, "write")?;
        let writer =
            Writer::of(service.kind.as_str(), host.clone(), &format!("all-{name}"), &endpoints, port)?;
        all.push((name.to_owned(), writer));
    }
    Ok(all)
}

/// Stops and verifies the writers, and returns their counts. Only services in `may_lose` may lose their last writes.
pub fn end(writers: Vec<(String, Writer)>, may_lose: &[String]) -> Result<Value> {
    let mut acked = serde_json::Map::new();
    for (name, writer) in writers {
        let summary = writer.finish().with_context(|| name.clone())?;
        let most = if may_lose.contains(&name) { LAST_WRITES } else { 0 };
        judge_losses_within(most, &summary, 20).with_context(|| name.clone())?;
        acked.insert(name, json!({
            "acked": summary["acked"], "lost": summary["acked_lost_count"], "max_gap_ms": summary["max_gap_ms"],
        }));
    }
    Ok(Value::Object(acked))
}

/// Memory of every process of a host, each shared page counted once, without the page cache. MiB.
fn memory_mib(host: &Host) -> Result<f64> {
    let sum = "cat /proc/[0-9]*/smaps_rollup 2>/dev/null | awk '/^Pss_(Anon|Shmem):/ { kib += $2 } END { print kib }'";
    let said = exec(host, &["/bin/sh", "-c", sum])?;
    let kib: f64 = said.trim().parse().with_context(|| format!("memory of {}: {said}", host.name()))?;
    ensure!(kib > 0.0, "no process was seen on {}", host.name());
    Ok(kib / 1_024.0)
}

fn all_engines(platform: &Platform) -> Result<Value> {
    let begin = Instant::now();
    let status = wait_whole(platform)?;
    for (kind, program, series) in VERSIONS {
        for service in written(&status).filter(|service| service.kind.as_str() == kind) {
            runs_version(platform, service.name.as_str(), program, series)?;
        }
    }
    let kinds: Vec<&str> = written(&status).map(|service| service.kind.as_str()).collect();
    let hosts = platform.hosts()?;
    let members: usize = status.services.iter().map(|service| service.members.len()).sum();
    let writers = writers(platform, hosts.first().context("no host")?)?;
    sleep(Duration::from_secs(20));
    let by_host: Vec<f64> = hosts.iter().map(memory_mib).collect::<Result<_>>()?;
    let acked = end(writers, &[])?;
    Ok(json!({
        "kinds": kinds, "members": members, "mib": by_host.iter().sum::<f64>(), "mib_by_host": by_host,
        "writes": acked, "took_s": begin.elapsed().as_secs_f64(),
    }))
}
