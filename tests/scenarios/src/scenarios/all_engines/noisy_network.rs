//! Every engine runs on a network with packet loss and jitter, which must not be mistaken for a failure.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::PlatformView;
use muster_testbed::BadLinks;
use serde_json::{Value, json};

use super::platform::{IMAGES, end, start_writers, wait_whole};
use crate::clock::now_ms;
use crate::platform::Platform;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::hosts::partial_faults::called_down;
use crate::scenarios::postgres::fenced::fence_events;
use crate::suite::Scenario;

pub const NOISY: Scenario = Scenario {
    name: "all-engines-noisy",
    what: "ten minutes of 1 % packet loss and round trips of 50 ± 50 ms mark no host down, change no primary and restart no container",
    images: IMAGES,
    act: noisy,
    ..Scenario::DEFAULT
};

const LINKS: BadLinks = BadLinks { delay_ms: 25, jitter_ms: 25, duplicate_percent: 0 };
/// The length of the fault, in seconds.
const LENGTH: (&str, u64) = ("MUSTER_SHOW_NOISY_S", 600);
/// The percentage of lost packets.
const LOSS: (&str, u64) = ("MUSTER_SHOW_LOSS", 1);
/// Clients write during this last part of the fault, which bounds the data to compare afterwards.
const WRITING: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(5);

fn setting((variable, default): (&'static str, u64)) -> Result<u64> {
    std::env::var(variable).map_or(Ok(default), |text| text.parse()).context(variable)
}

fn noisy(platform: &Platform) -> Result<Value> {
    let (length, loss) = (Duration::from_secs(setting(LENGTH)?), setting(LOSS)?);
    let expected = primaries(&wait_whole(platform)?);
    ensure!(!expected.is_empty(), "no service has a primary");
    let hosts = platform.hosts()?;
    let (starts, begin) = (all_starts(&hosts)?, now_ms());
    platform.testbed.bad_links(LINKS)?;
    platform.testbed.filter(&format!("numgen random mod 100 < {loss}"))?;
    let watched = watch(platform, &expected, begin, length.saturating_sub(WRITING)).and_then(|idle| {
        // On this network an S3 write takes up to a second, which never counts as steady.
        let writers = start_writers(platform, hosts.first().context("no host")?)?;
        Ok((idle + watch(platform, &expected, begin, WRITING)?, writers))
    });
    platform.testbed.heal()?;
    let (checks, writers) = watched?;
    let writes = end(writers, &[])?;
    let found = primaries(&wait_whole(platform)?);
    ensure!(found == expected, "the primaries changed from {expected:?} to {found:?}");
    let after = all_starts(&hosts)?;
    ensure!(after == starts, "containers were restarted: {starts:?} became {after:?}");
    Ok(json!({ "seconds": length.as_secs(), "checks": checks, "primaries": expected, "writes": writes }))
}

/// Fails at the first sign of a failover. Returns the number of checks.
fn watch(platform: &Platform, expected: &BTreeSet<String>, since: u64, span: Duration) -> Result<u32> {
    let (start, mut checks) = (Instant::now(), 0);
    while start.elapsed() < span {
        sleep(POLL);
        let found = primaries(&platform.status()?);
        ensure!(found.is_subset(expected), "the primaries changed from {expected:?} to {found:?}");
        let down = called_down(platform, since)?;
        ensure!(down.is_empty(), "hosts were declared down: {down:?}");
        let fences = fence_events(platform, since)?;
        ensure!(fences.is_empty(), "a host was fenced: {fences:?}");
        checks += 1;
    }
    Ok(checks)
}

/// The members that accept their service's writes. A new etcd leader is not a failover.
fn primaries(status: &PlatformView) -> BTreeSet<String> {
    let databases = status.services.iter().filter(|service| service.owner.is_none());
    let members = databases.filter(|service| service.kind.as_str() != "nats").flat_map(|it| &it.members);
    let primaries = members.filter(|member| matches!(member.role.as_deref(), Some("leader" | "master")));
    primaries.map(|member| member.slot.to_string()).collect()
}
