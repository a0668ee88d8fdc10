//! A Galera cluster that has lost its majority, or has volumes of two clusters, bootstraps only after a confirmation.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::{EXCHANGE, HISTORY_OF, healthy, history, judged, on_volume, stop_all, usual, writing};
use crate::clock::wait;
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::all_engines::confirmation::asked;
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of};

pub const HOSTS: Scenario = Scenario {
    name: "mariadb-hosts-lost",
    what: "two of three members' hosts are permanently lost: after a confirmation, the last member bootstraps the cluster, which recovers on spare hosts",
    hosts: 6,
    images: image_sets::MARIADB,
    runs: 3,
    effect: Effect::Spends,
    act: hosts_lost,
    ..Scenario::DEFAULT
};

pub const HISTORIES: Scenario = Scenario {
    name: "mariadb-two-histories",
    what: "a cold start that finds another cluster's data on one volume reports both UUIDs, and continues only after a confirmation",
    images: image_sets::MARIADB,
    runs: 3,
    act: two_histories,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(300);
const PATIENCE: &str = "40s";

/// Grows to five coordinators, whose quorum survives the loss of any two hosts.
fn five_coordinators(platform: &Platform) -> Result<Vec<Host>> {
    let hosts = platform.hosts()?;
    hosts[3..5].iter().try_for_each(|host| platform.join_coordinator(host))?;
    platform.wait_for_voters(5)?;
    Ok(hosts)
}

/// The spec with a short `replace_after`.
fn impatient(platform: &Platform) -> String {
    usual(platform).replace("    mode: ha\n", &format!("    mode: ha\n    replace_after: {PATIENCE}\n"))
}

fn hosts_lost(platform: &Platform) -> Result<Value> {
    let hosts = five_coordinators(platform)?;
    platform.apply(&impatient(platform))?;
    let service = healthy(platform)?;
    let before = history(platform, &service)?;
    let lost: Vec<&MemberView> = service.members.iter().take(2).collect();
    let free = |host: &&Host| !lost.iter().any(|member| member.host.as_str() == host.name());
    let client = hosts.iter().find(free).context("no other host")?.clone();
    let name = platform.settings.mariadb.as_str();
    let writer =
        Writer::of("mariadb", client, "hosts-lost", &connections_of(platform, name, "write")?, 9_341)?;
    writer.wait_steady()?;
    sleep(Duration::from_secs(3));
    for member in &lost {
        platform.testbed.host(member.host.as_str())?.kill()?;
    }
    let shown = bootstrap_again(platform, lost[0].host.as_str());
    // The hosts return after their members were replaced.
    for member in &lost {
        platform.testbed.start(member.host.as_str())?;
    }
    let mut samples = shown?;
    let now = connections_of(platform, name, "write")?;
    samples["writes"] = judged(writer.with_endpoints(&now)?, 100, 600_000)?;
    let service = healthy(platform)?;
    ensure!(history(platform, &service)? == before, "another history");
    // The other scenarios of this table expect three coordinators.
    platform.testbed.down(false, false)?;
    Ok(samples)
}

/// Confirms the bootstrap, and waits until the service is healthy on other hosts.
fn bootstrap_again(platform: &Platform, lost_host: &str) -> Result<Value> {
    let begin = Instant::now();
    let question = asked(platform, &["mariadb-volumes-excluded"], lost_host)?;
    let asked_s = begin.elapsed().as_secs_f64();
    platform.cli.run(&["--yes", "op", "continue", &question.id.to_string()])?;
    let said = Instant::now();
    let name = platform.settings.mariadb.as_str();
    wait("one member that takes writes", WHOLE, || {
        let now = platform.service(name)?;
        ensure!(now.members.iter().any(|member| member.ready), "{:?}", now.members);
        Ok(())
    })?;
    let serves_s = said.elapsed().as_secs_f64();
    // Two of six hosts are not more than a third, so no mass-failure hold blocks the replacements.
    healthy(platform)?;
    Ok(json!({
        "question": question.step, "asked_after_s": asked_s, "serves_after_word_s": serves_s,
        "whole_after_word_s": said.elapsed().as_secs_f64(),
    }))
}

fn two_histories(platform: &Platform) -> Result<Value> {
    let (writer, ..) = writing(platform, "two-histories")?;
    let service = healthy(platform)?;
    let ours = history(platform, &service)?;
    let odd = service.members.first().context("no member")?;
    let host = platform.testbed.host(odd.host.as_str())?;
    let id = container(&host, odd)?;
    stop_all(platform, &service)?;
    let theirs = on_volume(&host, &id, &format!("{EXCHANGE}\n{HISTORY_OF}"))?;
    let theirs = theirs.split_whitespace().last().unwrap_or_default();
    ensure!(theirs.len() == 36 && theirs != ours, "the data that was put there has the history {theirs:?}");
    for host in platform.hosts()? {
        host.unit_start("muster-agent")?;
    }
    let question = asked(platform, &["mariadb-volumes-excluded"], theirs)?;
    let told = [ours.as_str(), theirs].iter().all(|history| question.step.contains(history));
    ensure!(told, "not every history is told: {}", question.step);
    let name = platform.settings.mariadb.as_str();
    let now = platform.service(name)?;
    ensure!(!now.members.iter().any(|member| member.ready), "one began: {:?}", now.members);
    platform.cli.run(&["--yes", "op", "continue", &question.id.to_string()])?;
    let begin = Instant::now();
    wait("the others take writes", WHOLE, || {
        let ready = platform.service(name)?.members.iter().filter(|m| m.ready).count();
        ensure!(ready == 2, "{ready} are ready");
        Ok(())
    })?;
    let serves_s = begin.elapsed().as_secs_f64();
    platform.cli.run(&["--yes", "service", "replace", &odd.slot.to_string()])?;
    let service = healthy(platform)?;
    ensure!(history(platform, &service)? == ours, "another history");
    let mut samples = judged(writer, 100, 600_000)?;
    samples["question"] = json!(question.step);
    samples["serves_after_word_s"] = json!(serves_s);
    Ok(samples)
}
