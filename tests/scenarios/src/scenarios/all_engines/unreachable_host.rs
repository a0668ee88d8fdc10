//! Unreachable hosts on a platform with every engine: a partition, a stopped agent, and a host that returns with a stale
//! plan after its members were replaced.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::ids::Name;
use muster_model::view::{MemberView, PlatformView};
use muster_testbed::Host;
use serde_json::{Map, Value, json};

use super::platform::{IMAGES, end, healthy, spec, wait_whole, whole, writers};
use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::hosts::faults::starts;
use crate::scenarios::hosts::whatif::{may_lose, predicted};
use crate::scenarios::network::dead_host::{Idle, RESET_MAX_MS, connect, wait_for_condition, went_down};
use crate::suite::Scenario;
use crate::writer::Writer;

pub const DARK: Scenario = Scenario {
    name: "all-engines-dark",
    what: "connections to a partitioned host are reset within 1 s after it is marked down, and losses stay within what `whatif` predicts",
    images: IMAGES,
    runs: 3,
    medians: &[("s3_after_down_ms", 1_000.0)],
    act: dark,
    ..Scenario::DEFAULT
};

pub const SILENT: Scenario = Scenario {
    name: "all-engines-silent-agent",
    what: "stopping the agent on the primaries' host for a minute moves no role, replaces or restarts no container, resets no connection and loses no write",
    images: IMAGES,
    runs: 3,
    act: silent,
    ..Scenario::DEFAULT
};

pub const LATE: Scenario = Scenario {
    name: "all-engines-late-host",
    what: "replaced members that return with their host while all coordinators are down interrupt no engine's writes for more than 5 s",
    hosts: 4,
    images: IMAGES,
    runs: 3,
    act: late,
    ..Scenario::DEFAULT
};

const DOWN: Duration = Duration::from_secs(60);
/// Longer than any engine's failover.
const DARKNESS: Duration = Duration::from_secs(45);
const BACK: Duration = Duration::from_secs(120);
const AWAY: Duration = Duration::from_secs(60);
/// The part of that time for which a connection is idle. PostgreSQL closes it after a minute without a login.
const IDLE: Duration = Duration::from_secs(20);
/// How long the replaced members run with their stale plan.
const UNTOLD: Duration = Duration::from_secs(45);
const REPLACED: Duration = Duration::from_secs(420);
const BEFORE: Duration = Duration::from_secs(5);
/// The longest write gap while only an agent is stopped. Any failover would take longer.
const STEADY_MS: u64 = 2_000;
/// The longest write gap while the replaced members run.
const UNHARMED_MS: u64 = 5_000;

/// The slots of all primaries.
fn leading(status: &PlatformView) -> Vec<String> {
    let members = status.services.iter().flat_map(|service| &service.members);
    let leads = members.filter(|m| matches!(m.role.as_deref(), Some("leader" | "master")));
    leads.map(|member| member.slot.to_string()).collect()
}

/// The longest gap in the acknowledged writes that ended after `since` or still lasts, and its end.
pub(crate) fn longest_since(writer: &Writer, since: u64) -> Result<(u64, u64)> {
    let now = now_ms();
    let mut all = writer.acknowledged()?;
    all.extend(all.last().map(|last| now.max(*last)));
    let pairs = all.windows(2).filter(|pair| pair[1] > since);
    pairs.map(|pair| (pair[1] - pair[0], pair[1])).max().context("nothing was written")
}

/// The host with the fewest primaries, other than the client's and the leading coordinator's.
fn quietest(platform: &Platform, client: &Host) -> Result<Host> {
    let (status, coordinator) = (platform.status()?, platform.leading_coordinator()?);
    let slots = leading(&status);
    let leads = |host: &Host| {
        let members = status.services.iter().flat_map(|service| &service.members);
        members.filter(|m| m.host.as_str() == host.name() && slots.contains(&m.slot.to_string())).count()
    };
    let hosts = platform.hosts()?.into_iter();
    let free = hosts.filter(|host| host.name() != client.name() && host.name() != coordinator.name());
    free.min_by_key(leads).context("this needs three hosts")
}

fn dark(platform: &Platform) -> Result<Value> {
    wait_whole(platform)?;
    let client = platform.hosts()?.into_iter().next().context("no host")?;
    let lost = quietest(platform, &client)?;
    let bounded = may_lose(&predicted(platform, "host", &[lost.name()])?);
    let writers = writers(platform, &client)?;
    sleep(BEFORE);
    let idle = idle_to(&platform.status()?, &client, &lost)?;
    let (from, address) = postgres_on(&platform.status()?, &client, &lost)?;
    let cut = now_ms();
    platform.testbed.isolate(&lost)?;
    let down = wait("the host down", DOWN, || went_down(platform, lost.name(), cut));
    sleep(DARKNESS);
    let seen = down.and_then(|down| {
        let (open, took) = connect(&client, &from, &address)?;
        ensure!(!open && took < 1_000, "a new connection: open {open} after {took} ms");
        wait_for_condition(platform, &client, "host-dark")?;
        let pauses = writers.iter().map(|(name, writer)| Ok((name, longest_since(writer, cut)?)));
        Ok((down, pauses.collect::<Result<Vec<_>>>()?))
    });
    platform.testbed.heal()?;
    let (down, pauses) = seen?;
    let mut samples = json!({ "down_after_ms": down - cut, "reset_after_down_ms": resets(&idle, down)? });
    for (name, (pause, until)) in pauses {
        ensure!(
            u128::from(pause) < DARKNESS.as_millis(),
            "writes to {name} did not resume during the partition"
        );
        samples[name] = json!({ "pause_ms": pause, "after_down_ms": until.saturating_sub(down) });
    }
    samples["s3_after_down_ms"] = samples[platform_s3(platform)?]["after_down_ms"].clone();
    // Do not wait for operations yet: S3's heal cannot catch up with running writers.
    wait("every service healthy", BACK, || healthy(platform))?;
    samples["writes"] = end(writers, &bounded)?;
    wait_whole(platform)?;
    Ok(samples)
}

/// PostgreSQL's member on `near`, and the address of its member on `far`.
fn postgres_on(status: &PlatformView, near: &Host, far: &Host) -> Result<(MemberView, String)> {
    let service =
        status.services.iter().find(|it| it.kind.as_str() == "postgres").context("no PostgreSQL")?;
    let on =
        |host: &Host| service.members.iter().find(|it| it.host.as_str() == host.name()).context("no member");
    Ok((on(near)?.clone(), on(far)?.addresses.values().next().context("no address")?.to_string()))
}

/// Opens an idle connection from `near` to `lost` within each database and proxy service that is on both.
fn idle_to(status: &PlatformView, near: &Host, lost: &Host) -> Result<Vec<(String, Idle)>> {
    let kind = |name: &Name| status.services.iter().find(|s| s.name == *name).map(|s| s.kind.as_str());
    let mut all = Vec::new();
    for service in &status.services {
        let proxy = service.kind.as_str() == "haproxy";
        let port = match service.owner.as_ref().map_or_else(|| kind(&service.name), kind) {
            Some("postgres") if proxy => 5000,
            Some("postgres") => 5432,
            Some("mariadb") => 3306,
            Some("redis") => 6379,
            Some("s3") => 9000,
            _ => continue,
        };
        let on = |host: &Host| service.members.iter().find(|m| m.ready && m.host.as_str() == host.name());
        let serves = service.owner.is_none() || proxy;
        let (Some(from), Some(to)) = (on(near), on(lost).filter(|_| serves)) else { continue };
        // Use the owner's network, because a proxy may be in a second one.
        let owner =
            status.services.iter().find(|s| s.name == *service.owner.as_ref().unwrap_or(&service.name));
        let network = owner.and_then(|owner| owner.members.first()?.addresses.keys().next());
        let address = network.and_then(|network| to.addresses.get(network)).context("no address")?;
        let name = service.name.to_string();
        all.push((
            name.clone(),
            Idle::open(near, from, &format!("{address}/{port}"), &format!("idle-{name}"))?,
        ));
    }
    ensure!(
        all.len() >= 4,
        "only {} services have members on {} and {}",
        all.len(),
        near.name(),
        lost.name()
    );
    Ok(all)
}

/// Checks how soon each connection was reset after the host was marked down. TCP alone would take minutes.
fn resets(idle: &[(String, Idle)], down: u64) -> Result<Value> {
    let mut found = Map::new();
    for (name, idle) in idle {
        let ended = idle.ended()?.with_context(|| format!("a connection to {name} is still open"))?;
        ensure!(ended >= down, "a connection to {name} ended {} ms before down", down - ended);
        let after = ended - down;
        ensure!(after <= RESET_MAX_MS, "a connection to {name} was over only {after} ms after down");
        found.insert(name.clone(), json!(after));
    }
    Ok(Value::Object(found))
}

/// The name of the S3 service.
fn platform_s3(platform: &Platform) -> Result<String> {
    let status = platform.status()?;
    let found = status.services.iter().find(|service| service.kind.as_str() == "s3");
    Ok(found.context("the file has no S3 service")?.name.to_string())
}

/// A stopped agent must not affect the databases and proxies on its host.
fn silent(platform: &Platform) -> Result<Value> {
    let status = wait_whole(platform)?;
    let roles = leading(&status);
    let postgres = status.services.iter().find(|service| service.kind.as_str() == "postgres");
    let (_, quiet) = platform.leader(postgres.context("the file has no PostgreSQL")?.name.as_str())?;
    let master = |member: &&MemberView| {
        member.role.as_deref() == Some("master") && member.host.as_str() == quiet.name()
    };
    let members = status.services.iter().flat_map(|service| &service.members);
    ensure!(members.filter(master).count() > 0, "{} has no master of Redis", quiet.name());
    let hosts = platform.hosts()?;
    let before = all_starts(&hosts)?;
    let client = hosts.iter().find(|host| host.name() != quiet.name()).context("no other host")?;
    let writers = writers(platform, client)?;
    sleep(BEFORE);
    let (from, address) = postgres_on(&status, client, &quiet)?;
    let idle = Idle::open(client, &from, &format!("{address}/5432"), "idle-quiet")?;
    let stopped = now_ms();
    quiet.unit_stop("muster-agent")?;
    let down = wait("the host down", DOWN, || went_down(platform, quiet.name(), stopped)).and_then(|down| {
        sleep(IDLE);
        ensure!(idle.ended()?.is_none(), "a connection was reset although the host responds");
        ensure!(connect(client, &from, &address)?.0, "a new connection was refused");
        wait_for_condition(platform, client, "agent-silent")?;
        sleep(AWAY.saturating_sub(IDLE));
        Ok(down)
    });
    quiet.unit_start("muster-agent")?;
    let down = down?;
    let now = wait_whole(platform)?;
    let mut pauses = Map::new();
    for (name, writer) in &writers {
        let (pause, until) = longest_since(writer, stopped)?;
        let at = i128::from(until) - i128::from(down);
        ensure!(
            pause <= STEADY_MS,
            "{name} was not written to for {pause} ms, until {at} ms after the host was down"
        );
        pauses.insert(name.clone(), json!(pause));
    }
    ensure!(leading(&now) == roles, "{roles:?} led, now {:?}", leading(&now));
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were started again: {before:?} became {after:?}");
    let writes = end(writers, &[])?;
    Ok(json!({ "down_after_ms": down - stopped, "pause_ms": pauses, "roles": roles, "writes": writes }))
}

/// The spec with `replace_after: 15s` in every service.
fn impatient(platform: &Platform) -> Result<String> {
    let lines = spec(platform)?;
    let more = |line: &str| {
        let service = line.starts_with("    kind: ");
        if service { format!("{line}\n    replace_after: 15s\n") } else { format!("{line}\n") }
    };
    Ok(lines.lines().map(more).collect())
}

fn late(platform: &Platform) -> Result<Value> {
    platform.apply(&impatient(platform)?)?;
    wait_whole(platform)?;
    let client = platform.hosts()?.into_iter().next().context("no host")?;
    let lost = quietest(platform, &client)?;
    let bounded = may_lose(&predicted(platform, "host", &[lost.name()])?);
    let old = on(&platform.status()?, &lost);
    let writers = writers(platform, &client)?;
    sleep(BEFORE);
    lost.kill()?;
    let replaced = wait("every member of the host on another one", REPLACED, || elsewhere(platform, &lost));
    let shown = replaced.and_then(|()| untold(platform, &lost, &writers));
    platform.testbed.start(lost.name())?;
    platform.start_coordinators()?;
    let pauses = shown?;
    wait_whole(platform)?;
    let writes = end(writers, &bounded)?;
    platform.apply(&spec(platform)?)?;
    wait_whole(platform)?;
    Ok(json!({ "returned": old, "pause_ms": pauses, "writes": writes }))
}

/// Slots of a host, by service.
fn on(status: &PlatformView, host: &Host) -> BTreeMap<String, Vec<String>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for member in status.services.iter().flat_map(|service| &service.members) {
        if member.host.as_str() == host.name() {
            found.entry(member.slot.service.to_string()).or_default().push(member.slot.to_string());
        }
    }
    found
}

/// Checks that all services are healthy, and that only retiring members remain on this host.
fn elsewhere(platform: &Platform, lost: &Host) -> Result<()> {
    let status = whole(platform)?;
    let members = status.services.iter().flat_map(|service| &service.members);
    let stays = members.filter(|m| m.state != "retiring").find(|m| m.host.as_str() == lost.name());
    ensure!(stays.is_none(), "still on {}: {stays:?}", lost.name());
    Ok(())
}

/// Boots the host with its stale plan while all coordinators are stopped. Returns each writer's longest gap.
fn untold(platform: &Platform, lost: &Host, writers: &[(String, Writer)]) -> Result<Value> {
    for other in platform.hosts()?.iter().filter(|other| other.name() != lost.name()) {
        other.unit_stop("muster-coordinator")?;
    }
    let begin = now_ms();
    platform.testbed.start(lost.name())?;
    lost.unit_stop("muster-coordinator")?;
    sleep(UNTOLD);
    ensure!(!starts(lost)?.is_empty(), "no old member was started: nothing was shown");
    let mut pauses = Map::new();
    for (name, writer) in writers {
        let (pause, _) = longest_since(writer, begin)?;
        ensure!(pause <= UNHARMED_MS, "{name} was not written to for {pause} ms beside its old members");
        pauses.insert(name.clone(), json!(pause));
    }
    Ok(Value::Object(pauses))
}
