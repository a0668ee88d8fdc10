//! A Galera cluster with two members and an arbitrator, under faults and updates.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, MemberView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::judged;
use crate::clock::wait;
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of};

const WHOLE: Duration = Duration::from_secs(240);
/// Longer than Galera's failure timeout.
const DARK: Duration = Duration::from_secs(25);

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "mariadb-two-update",
        what: "two Galera members with an arbitrator are updated to the next minor release under writes, without loss",
        images: image_sets::MARIADB,
        runs: 3,
        effect: Effect::Creates,
        act: update,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-two-kill-host",
        what: "two Galera members with an arbitrator survive a power cut of the writer's host, then of the arbitrator's, without loss",
        images: image_sets::MARIADB,
        runs: 3,
        medians: &[("writer_gap_ms", 8_000.0)],
        act: kill_hosts,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-two-kill-all",
        what: "two Galera members and their arbitrator recover with every acknowledged row after all are killed at once",
        images: image_sets::MARIADB,
        runs: 3,
        act: kill_all,
        ..Scenario::DEFAULT
    },
];

/// Differs from the three-member service's name, which would otherwise have to shrink.
fn name(platform: &Platform) -> String {
    format!("{}-two", platform.settings.mariadb)
}

fn arbitrator(platform: &Platform) -> String {
    format!("{}-arbitrator", name(platform))
}

fn spec(platform: &Platform, image: &str) -> String {
    let settings = &platform.settings;
    format!(
        "muster: 1
platform: {}
networks:
  dbnet: {{ subnet: {} }}
services:
  {}:
    kind: mariadb
    mode: ha
    members: 2
    image: {image}
    resources: {{ memory: 512MiB }}
    update: {{ deadline: 90s, soak: 2s }}
",
        settings.platform,
        settings.dbnet,
        name(platform)
    )
}

/// Creates the service, and waits until it is healthy. A platform with other services is destroyed first.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    let ours = name(platform);
    let ours =
        |s: &ServiceView| s.name.as_str() == ours || s.owner.as_ref().is_some_and(|o| o.as_str() == ours);
    if platform.status().is_ok_and(|status| !status.services.iter().all(ours)) {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&spec(platform, specs::MARIADB))?;
    whole(platform).map(drop)
}

/// Waits until both members and the arbitrator are healthy on separate hosts. Returns them, the arbitrator last.
fn whole(platform: &Platform) -> Result<Vec<MemberView>> {
    let members = platform.wait_healthy(&name(platform), WHOLE)?.members;
    let third = platform.wait_healthy(&arbitrator(platform), WHOLE)?.members;
    let mut hosts: Vec<&str> = members.iter().chain(&third).map(|member| member.host.as_str()).collect();
    hosts.sort_unstable();
    hosts.dedup();
    ensure!(members.len() == 2 && third.len() == 1 && hosts.len() == 3, "{members:?}, {third:?}");
    Ok(members.into_iter().chain(third).collect())
}

/// Starts a client on the other member's host. Also returns the hosts of Galera's writer and of the arbitrator.
fn writing(platform: &Platform, run: &str) -> Result<(Writer, Host, Host)> {
    let all = whole(platform)?;
    let (leader, at) = platform.leader(&name(platform))?;
    let third = all.last().context("no arbitrator")?;
    let quiet = all.iter().find(|m| m.member != leader.member && m.member != third.member);
    let quiet = platform.testbed.host(quiet.context("no other member")?.host.as_str())?;
    let endpoints = connections_of(platform, &name(platform), "write")?;
    let writer = Writer::of("mariadb", quiet, run, &endpoints, 9_341)?;
    writer.wait_steady()?;
    sleep(Duration::from_secs(3));
    Ok((writer, at, platform.testbed.host(third.host.as_str())?))
}

/// Cuts a host's power until Galera notices. Returns the longest write gap until the service has recovered.
fn dark(platform: &Platform, host: &Host, writer: &Writer) -> Result<u64> {
    let before = writer.acknowledged()?.len();
    host.kill()?;
    let told = wait("health tells it", WHOLE, || {
        let health = platform.service(&name(platform))?.health;
        ensure!(health.word == HealthWord::Critical, "{}: {:?}", health.word, health.reasons);
        Ok(())
    });
    sleep(DARK);
    platform.testbed.start(host.name())?;
    told?;
    whole(platform)?;
    let all = writer.acknowledged()?;
    let since = all.get(before.saturating_sub(1)..).unwrap_or_default();
    since.windows(2).map(|pair| pair[1] - pair[0]).max().context("nothing was written")
}

fn kill_hosts(platform: &Platform) -> Result<Value> {
    ensure!(platform.settings.hosts == 3, "with a spare host the arbitrator only moves: MUSTER_SHOW_HOSTS=3");
    let (writer, at, third) = writing(platform, "two-hosts")?;
    let writer_gap = dark(platform, &at, &writer)?;
    let arbitrator_gap = dark(platform, &third, &writer)?;
    let mut samples = judged(writer, 300, 15_000)?;
    samples["writer_gap_ms"] = json!(writer_gap);
    samples["arbitrator_gap_ms"] = json!(arbitrator_gap);
    Ok(samples)
}

fn update(platform: &Platform) -> Result<Value> {
    platform.up()?;
    platform.apply(&spec(platform, specs::MARIADB_BEFORE))?;
    let (writer, ..) = writing(platform, "two-update")?;
    let from = platform.service(&name(platform))?.revision;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::MARIADB))?;
    let took = begin.elapsed().as_secs_f64();
    whole(platform)?;
    let now = platform.service(&name(platform))?;
    ensure!(now.members.iter().all(|member| member.revision > from), "old ones are left: {:?}", now.members);
    let mut samples = judged(writer, 300, 5_000)?;
    samples["update_s"] = json!(took);
    Ok(samples)
}

fn kill_all(platform: &Platform) -> Result<Value> {
    let (writer, ..) = writing(platform, "two-all")?;
    let mut kills = Vec::new();
    for member in whole(platform)? {
        let host = platform.testbed.host(member.host.as_str())?;
        let id = container(&host, &member)?;
        kills.push(host.docker_command(&["kill", &id]).spawn()?);
    }
    for mut kill in kills {
        ensure!(kill.wait()?.success(), "one was not killed");
    }
    let begin = Instant::now();
    sleep(Duration::from_secs(4));
    whole(platform)?;
    let healthy = begin.elapsed().as_secs_f64();
    let mut samples = judged(writer, 100, 180_000)?;
    samples["healthy_after_s"] = json!(healthy);
    Ok(samples)
}
