//! Rebuilds the control plane from the agents' recovery copies, after all coordinators and their disks are lost.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::recovery::{WHOLE, all_starts, end, lose, settled, three, writer};
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform;
use crate::scenarios::hosts::replacement;
use crate::suite::{Effect, Scenario};
use crate::writer::trust;

pub const WITHOUT: Scenario = Scenario {
    name: "rebuild-without",
    what: "the state is rebuilt although a replica's host is lost with all coordinators, and that host's members are replaced",
    hosts: 4,
    runs: 3,
    effect: Effect::Spends,
    act: without,
    ..Scenario::DEFAULT
};

pub const ALL_ENGINES: Scenario = Scenario {
    name: "all-engines-rebuild",
    what: "the state is rebuilt from the agents under writes to every engine, without a container restart or a lost write",
    images: platform::IMAGES,
    runs: 3,
    act: all_engines,
    ..Scenario::DEFAULT
};

/// Bundles contain secrets. Each host has its own /run, whereas /root and /tmp are the machine's.
const BUNDLES: &str = "/run/bundles";

/// Writes a private file on a host.
fn put(host: &Host, file: &str, content: &str) -> Result<()> {
    let mut command = host.command(&["sh", "-c", "umask 077; cat > \"$0\"", file])?;
    let mut child = command.stdin(Stdio::piped()).spawn().context("writing inside")?;
    child.stdin.take().context("no way in")?.write_all(content.as_bytes())?;
    ensure!(child.wait()?.success(), "{file} could not be written");
    Ok(())
}

/// Rebuilds the first coordinator from these hosts' bundles, and returns the command's output. `without` names the
/// permanently lost hosts.
fn rebuild(platform: &Platform, from: &[Host], without: &[String]) -> Result<String> {
    let first = from.first().context("no host")?;
    let mut words = ["muster-coordinator", "rebuild", "--name", first.name()].map(str::to_owned).to_vec();
    words.extend(["--advertise".to_owned(), platform.endpoint(first)]);
    for host in from {
        let (file, name) = (format!("{BUNDLES}/{}.bundle", host.name()), host.name());
        exec(host, &["mkdir", "-p", "-m", "700", BUNDLES])?;
        let said = exec(host, &["muster-agent", "bundle", "--out", &file])?;
        print!("{name}$ muster-agent bundle --out {file}\n{said}");
        let there = exec(host, &["cat", &file])?;
        exec(host, &["rm", "-f", &file])?;
        put(first, &file, &there)?;
        words.extend(["--from".to_owned(), file]);
    }
    words.extend(without.iter().flat_map(|name| ["--without".to_owned(), name.clone()]));
    let typed: Vec<&str> = words.iter().map(String::as_str).collect();
    let said = exec(first, &typed)?;
    exec(first, &["rm", "-r", BUNDLES])?;
    println!("$ {}\n{said}", words.join(" "));
    platform.rejoin(first)?;
    trust(platform)?;
    Ok(said)
}

/// Rotates the secrets that only the lost coordinators had, and returns their names.
fn renew_lost(platform: &Platform, said: &str) -> Result<Vec<String>> {
    let lost = said.lines().filter(|line| line.contains(" is on no host"));
    let names = lost.filter_map(|line| line.split_whitespace().nth(1));
    names
        .map(|name| {
            platform.cli.run(&["--yes", "secret", "rotate", name])?;
            Ok(name.to_owned())
        })
        .collect()
}

fn adopt(platform: &Platform, hosts: &[Host]) -> Result<()> {
    for host in hosts {
        host.unit_stop("muster-agent")?;
        println!("{}", platform.adopt(host)?);
        host.unit_start("muster-agent")?;
    }
    Ok(())
}

/// The slot, ID, host and revision of every member.
fn members(platform: &Platform) -> Result<Vec<String>> {
    let services = platform.status()?.services;
    let lines = services.iter().flat_map(|one| &one.members);
    let mut lines: Vec<String> =
        lines.map(|m| format!("{} {} {} {}", m.slot, m.member, m.host, m.revision)).collect();
    lines.sort();
    Ok(lines)
}

/// A host with a PostgreSQL replica is permanently lost too.
fn without(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let usual = replacement::impatient(platform, service)?;
    let view = platform.wait_healthy(service, WHOLE)?;
    let hosts = three(platform)?;
    let (_, leading) = platform.leader(service)?;
    let used = |host: &&Host| view.members.iter().any(|member| member.host.as_str() == host.name());
    let all = platform.hosts()?;
    // Spare the first host, which runs the writer and the rebuilt coordinator.
    let lost = all[1..].iter().filter(used).find(|host| host.name() != leading.name());
    let lost = lost.context("the database is on one host alone")?.clone();
    let rest: Vec<Host> = all.iter().filter(|host| host.name() != lost.name()).cloned().collect();
    let before = all_starts(&rest)?;
    let writer = writer(platform, &hosts[0])?;
    let begin = Instant::now();
    hosts.iter().try_for_each(lose)?;
    lost.kill()?;
    rebuild(platform, &rest, &[lost.name().to_owned()])?;
    let back = begin.elapsed().as_secs_f64();
    adopt(platform, &rest)?;
    settled(platform)?;
    replacement::wait_whole(platform, service, Some(lost.name()), WHOLE)?;
    let whole = begin.elapsed().as_secs_f64();
    let (acked, gap) = end(writer)?;
    let after = all_starts(&rest)?;
    for (host, old) in &before {
        let gone = old.iter().find(|(name, at)| after.get(host).and_then(|now| now.get(*name)) != Some(at));
        ensure!(gone.is_none(), "{gone:?} of {host} was stopped or started again");
    }
    platform.apply(&usual)?;
    Ok(json!({
        "lost": lost.name(), "answers_after_s": back, "whole_after_s": whole, "acked": acked, "gap_ms": gap
    }))
}

fn all_engines(platform: &Platform) -> Result<Value> {
    platform::wait_whole(platform)?;
    let (hosts, all) = (three(platform)?, platform.hosts()?);
    let (before, known) = (all_starts(&all)?, members(platform)?);
    let writers = platform::writers(platform, &hosts[0])?;
    let begin = Instant::now();
    hosts.iter().try_for_each(lose)?;
    let said = rebuild(platform, &all, &[])?;
    let back = begin.elapsed().as_secs_f64();
    adopt(platform, &all)?;
    settled(platform)?;
    platform.join_coordinator(&hosts[1])?;
    platform.join_coordinator(&hosts[2])?;
    platform.wait_for_voters(3)?;
    platform::wait_whole(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    let writes = platform::end(writers, &[])?;
    let after = all_starts(&all)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let now = members(platform)?;
    ensure!(now == known, "other members: {known:?} became {now:?}");
    let renewed = renew_lost(platform, &said)?;
    platform::wait_whole(platform)?;
    // New writers use the rotated passwords.
    let again = platform::writers(platform, &hosts[0])?;
    sleep(Duration::from_secs(5));
    let again = platform::end(again, &[])?;
    let rotated = all_starts(&all)?;
    platform.apply(&platform::spec(platform)?.replacen("memory: 512MiB", "memory: 576MiB", 1))?;
    platform::wait_whole(platform)?;
    ensure!(all_starts(&all)? != rotated, "an update after the rebuild restarted nothing");
    let containers: usize = before.values().map(BTreeMap::len).sum();
    Ok(json!({
        "answers_after_s": back, "three_and_healthy_after_s": whole, "containers": containers, "writes": writes,
        "renewed": renewed, "writes_afterwards": again,
    }))
}
