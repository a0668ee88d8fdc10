//! Compares S3's read and write gaps after a host loss, with and without the agents' connection resets.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::Liveness;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::name;
use crate::clock::{now_ms, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::suite::Scenario;
use crate::writer::{Writer, connections_of, judge_losses};

pub const COMPARED: Scenario = Scenario {
    name: "s3-dark-compared",
    what: "S3 reads and writes resume after a host loses power, and the agents' connection resets shorten the write gap",
    images: image_sets::S3,
    runs: 3,
    medians: &[("writes_after_down_ms", 1_000.0), ("reads_after_down_ms", 1_000.0)],
    act: compared,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(240);
/// How long the servers run without agents. They stop writing to a lost peer after about 30 s.
const ALONE: Duration = Duration::from_secs(75);

/// The times of the responses before and after a gap.
struct Pause {
    from: u64,
    to: u64,
}

/// A pause that still lasts counts until now. Without resets, MinIO never marks a lost peer offline for reads whose
/// client gives up before the 10 s dial timeout.
fn longest(answers: &[u64], since: u64) -> Result<Pause> {
    let all = [answers, &[now_ms()]].concat();
    let pairs = all.windows(2).filter(|pair| pair[1] > since);
    let pair = pairs.max_by_key(|pair| pair[1] - pair[0]).context("nothing was answered")?;
    Ok(Pause { from: pair[0], to: pair[1] })
}

fn compared(platform: &Platform) -> Result<Value> {
    let service = platform.wait_healthy(name(platform), WHOLE)?;
    let leader = platform.leading_coordinator()?;
    // Spare the leading coordinator, whose election would add to the gap.
    let host_of = |member: &muster_model::view::MemberView| platform.testbed.host(member.host.as_str());
    let hosts: Vec<Host> = service.members.iter().map(host_of).collect::<Result<_>>()?;
    let victim = hosts.iter().find(|host| host.name() != leader.name()).context("no such host")?;
    let quiet = hosts.iter().find(|host| host.name() != victim.name()).context("no other host")?.clone();
    let endpoints = connections_of(platform, name(platform), "write")?;
    let writer = Writer::of("s3", quiet, "s3-dark", &endpoints, 9_341)?;
    writer.wait_steady()?;
    let reader = writer.reader()?;
    sleep(Duration::from_secs(5));

    let (at, down) = lose(platform, victim)?;
    let down_after = down - at;
    sleep(Duration::from_secs(20));
    let acknowledged = writer.acknowledged()?;
    ensure!(
        acknowledged.last().is_some_and(|last| *last > down),
        "nothing was written while the host was down"
    );
    let with = longest(&acknowledged, at)?;
    let reads_with = longest(&reader.reads()?, at)?;
    ensure!(
        reader.reads()?.last().is_some_and(|last| *last > down),
        "nothing was read while the host was down"
    );
    platform.testbed.start(victim.name())?;
    platform.wait_healthy(name(platform), WHOLE)?;
    sleep(Duration::from_secs(5));

    let others: Vec<Host> =
        platform.hosts()?.into_iter().filter(|host| host.name() != victim.name()).collect();
    for host in &others {
        host.unit_stop("muster-agent")?;
    }
    let at = now_ms();
    victim.kill()?;
    sleep(ALONE);
    let without = writer.acknowledged().and_then(|all| longest(&all, at));
    let reads_without = reader.reads().and_then(|all| longest(&all, at));
    for host in &others {
        host.unit_start("muster-agent")?;
    }
    platform.testbed.start(victim.name())?;
    let (without, reads_without) = (without?, reads_without?);
    platform.wait_healthy(name(platform), WHOLE)?;
    sleep(Duration::from_secs(5));
    drop(reader);
    // Proxies move when their host is marked down.
    let now = connections_of(platform, name(platform), "write")?;
    let summary = writer.with_endpoints(&now)?.finish()?;
    judge_losses(&summary, 100)?;
    let pause = |pause: &Pause| pause.to - pause.from;
    ensure!(pause(&with) < pause(&without), "{} ms with, {} ms without", pause(&with), pause(&without));
    Ok(json!({
        "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "denied_at_first": summary["denied_at_first"],
        "down_after_ms": down_after, "writes_after_down_ms": with.to.saturating_sub(down),
        "max_gap_ms": pause(&with), "gap_without_reset_ms": pause(&without),
        "reads_after_down_ms": reads_with.to.saturating_sub(down),
        "max_read_gap_ms": pause(&reads_with), "read_gap_without_reset_ms": pause(&reads_without),
    }))
}

/// Cuts the host's power. Returns the time of the cut, and when the host was seen marked down.
fn lose(platform: &Platform, host: &Host) -> Result<(u64, u64)> {
    let at = now_ms();
    host.kill()?;
    let down = wait("the host down", Duration::from_secs(60), || {
        let status = platform.status()?;
        let seen = status.hosts.iter().find(|h| h.name.as_str() == host.name()).context("no host")?;
        ensure!(seen.liveness == Liveness::Down, "{:?}", seen.liveness);
        Ok(now_ms())
    })?;
    Ok((at, down))
}
