//! Coordinators become more and fewer, and one gets another address, while databases are written to.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::{CoordinatorDetail, GroupView, Liveness};
use muster_testbed::{Host, UnitState};
use serde_json::{Value, json};

use super::recovery::{UNIT, WHOLE, all_starts, end, lose, three, writer};
use crate::cli::error_code;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::partial_faults::databases;
use crate::suite::Scenario;
use crate::writer::connections;

pub const GROW: Scenario = Scenario {
    name: "coordinators-grow",
    what: "the coordinators go from three to five, three, one and three under writes, and no container restarts",
    hosts: 5,
    runs: 3,
    act: grow,
    ..Scenario::DEFAULT
};

pub const ADDRESS: Scenario = Scenario {
    name: "coordinator-address",
    what: "the leading coordinator's host rejoins after each of two address changes, and no database restarts",
    runs: 3,
    act: address,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(90);
const AGENT: &str = "muster-agent";

fn grow(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    all_vote(platform, 3)?;
    let before = all_starts(&hosts)?;
    let writer = writer(platform, &hosts[0])?;
    let mut steps = vec![joined(platform, &hosts[3..5], 5)?];
    let leader = leader_beside(platform, &hosts[0])?;
    let mut others = hosts[1..5].to_vec();
    // The leader goes first.
    others.sort_by_key(|host| host.name() != leader.name());
    steps.push(removed(platform, &others[..2], 3)?);
    steps.push(removed(platform, &others[2..], 1)?);
    steps.push(joined(platform, &hosts[1..3], 3)?);
    let (acked, gap) = end(writer)?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    Ok(json!({ "steps": steps, "acked": acked, "gap_ms": gap }))
}

/// The host of the leading coordinator. Never the first one, which stays: joiners and later runs begin there.
fn leader_beside(platform: &Platform, first: &Host) -> Result<Host> {
    wait("another coordinator than the first leads", SOON, || {
        let leader = platform.leading_coordinator()?;
        if leader.name() == first.name() {
            // One that is stopped hands over.
            first.unit_restart(UNIT)?;
            bail!("{} leads", leader.name());
        }
        Ok(leader)
    })
}

fn joined(platform: &Platform, new: &[Host], count: usize) -> Result<Value> {
    let begin = Instant::now();
    new.iter().try_for_each(|host| platform.join_coordinator(host))?;
    decide(platform, count, begin)
}

fn removed(platform: &Platform, old: &[Host], count: usize) -> Result<Value> {
    let begin = Instant::now();
    old.iter().try_for_each(|host| remove(platform, host))?;
    let samples = decide(platform, count, begin)?;
    for host in old {
        wait("a removed coordinator stops by itself", SOON, || {
            let unit = host.unit_status(UNIT)?;
            ensure!(unit.state == UnitState::Off, "{} on {}: {:?}", unit.name, host.name(), unit.state);
            Ok(())
        })?;
        // With what it had the host could not be one again.
        lose(host)?;
    }
    Ok(samples)
}

/// Takes one out. Refused while a new leader has not heard of enough others yet, or nobody reaches the old one.
pub(crate) fn remove(platform: &Platform, host: &Host) -> Result<()> {
    // By an earlier try, whose answer was lost.
    let is_done = |error: &anyhow::Error| error_code(error) == Some("not-found");
    wait(&format!("the removal of {}", host.name()), WHOLE, || {
        let removed = platform.cli.json::<Value>(&["--yes", "coordinator", "remove", host.name()]).map(drop);
        if removed.as_ref().is_err_and(is_done) { Ok(()) } else { removed }
    })
}

/// So many vote, and agree on a change; seconds since `begin`.
fn decide(platform: &Platform, count: usize, begin: Instant) -> Result<Value> {
    let group = all_vote(platform, count)?;
    let vote = begin.elapsed().as_secs_f64();
    let host = group.coordinators.first().and_then(|one| one.host.as_ref()).context("no coordinator")?;
    for word in ["cordon", "uncordon"] {
        platform.cli.run(&["--yes", "host", word, host.as_str()])?;
    }
    let changed = begin.elapsed().as_secs_f64();
    Ok(json!({ "coordinators": count, "vote_after_s": vote, "changed_after_s": changed }))
}

/// Waits until there are so many coordinators, and each of them votes, answers, and is at its host's address.
pub(crate) fn all_vote(platform: &Platform, count: usize) -> Result<GroupView> {
    let good =
        |one: &CoordinatorDetail| one.voter && one.reachable && one.host.is_some() && one.host == one.name;
    wait(&format!("{count} coordinators that vote and answer"), SOON, || {
        let group: GroupView = platform.cli.json(&["coordinator", "ls"])?;
        let all = &group.coordinators;
        ensure!(group.agreed && all.len() == count && all.iter().all(good), "{all:?}");
        Ok(group)
    })
}

fn address(platform: &Platform) -> Result<Value> {
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    let hosts = three(platform)?;
    all_vote(platform, 3)?;
    let before = databases(platform)?;
    let writer = writer(platform, &hosts[0])?;
    let host = leader_beside(platform, &hosts[0])?;
    let usual = host.address();
    let other = Ipv4Addr::from(u32::from(usual) + 1);
    let away = moved(platform, &host, other);
    // Whatever came of it: the testbed knows the host by its usual address.
    let back = moved(platform, &host, usual);
    let (away, back) = (away.context("away")?, back.context("back")?);
    // Until another one leads no agent reaches the leader: proxies may have got another place.
    let (acked, gap) = end(writer.with_endpoints(&connections(platform, "write")?)?)?;
    let after = databases(platform)?;
    ensure!(after == before, "databases were started again: {before:?} became {after:?}");
    Ok(json!({ "away": away, "back": back, "acked": acked, "gap_ms": gap }))
}

/// Another address for a host, and then what docs/guides/coordinators.md says; seconds since the move.
fn moved(platform: &Platform, host: &Host, address: Ipv4Addr) -> Result<Value> {
    host.readdress(address)?;
    let begin = Instant::now();
    remove(platform, host)?;
    let removed = begin.elapsed().as_secs_f64();
    lose(host)?;
    exec(host, &["sh", "-c", &join_command(platform, "coordinator", host, address)?])?;
    host.unit_start(UNIT)?;
    let join = join_command(platform, "host", host, address)?;
    host.unit_stop(AGENT)?;
    exec(host, &["sh", "-c", &format!("{join} --adopt")])?;
    host.unit_start(AGENT)?;
    wait("the host ready at its new address", SOON, || {
        let status = platform.status()?;
        let row = status.hosts.iter().find(|row| row.name.as_str() == host.name()).context("no host")?;
        let ready = row.liveness == Liveness::Ready && row.address == address.to_string();
        ensure!(ready, "{:?} at {}", row.liveness, row.address);
        Ok(())
    })?;
    let ready = begin.elapsed().as_secs_f64();
    all_vote(platform, 3)?;
    let vote = begin.elapsed().as_secs_f64();
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    Ok(json!({
        "removed_after_s": removed, "host_ready_after_s": ready, "three_vote_after_s": vote,
        "healthy_after_s": begin.elapsed().as_secs_f64(),
    }))
}

/// What `muster token` prints, with what an operator fills in.
fn join_command(platform: &Platform, role: &str, host: &Host, address: Ipv4Addr) -> Result<String> {
    let told: Value = platform.cli.json(&["token", role])?;
    let command = told["command"].as_str().context("no command in the answer")?;
    Ok(command.replace("ADDRESS", &address.to_string()).replace("NAME", host.name()))
}
