//! Adds and removes coordinators, and changes the address of one, under database writes.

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
use crate::scenarios::hosts::partial_faults::{condition, databases};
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

/// Moves the leadership off the first host, through which others join, and returns the leader's host.
fn leader_beside(platform: &Platform, first: &Host) -> Result<Host> {
    wait("another coordinator than the first leads", SOON, || {
        let leader = platform.leading_coordinator()?;
        if leader.name() == first.name() {
            // A clean stop transfers the leadership.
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
        wait("a removed coordinator exits", SOON, || {
            let unit = host.unit_status(UNIT)?;
            ensure!(unit.state == UnitState::Off, "{} on {}: {:?}", unit.name, host.name(), unit.state);
            Ok(())
        })?;
        // The host cannot join again with its old state.
        lose(host)?;
    }
    Ok(samples)
}

/// Removes a coordinator. It retries while the leader is unreachable, or has not yet heard from enough others.
pub(crate) fn remove(platform: &Platform, host: &Host) -> Result<()> {
    // An earlier try may have succeeded without a response.
    let is_done = |error: &anyhow::Error| error_code(error) == Some("not-found");
    wait(&format!("the removal of {}", host.name()), WHOLE, || {
        let removed = platform.cli.json::<Value>(&["--yes", "coordinator", "remove", host.name()]).map(drop);
        if removed.as_ref().is_err_and(is_done) { Ok(()) } else { removed }
    })
}

/// Waits for `count` voters, and commits a change. Returns the seconds since `begin` for both.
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

/// Waits for exactly `count` coordinators, each a reachable voter at its host's address.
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
    // Move back even after a failure, because the testbed uses the original address.
    let back = moved(platform, &host, usual);
    let (away, back) = (away.context("away")?, back.context("back")?);
    // Proxies may have moved while the agents could not reach the leader.
    let (acked, gap) = end(writer.with_endpoints(&connections(platform, "write")?)?)?;
    let after = databases(platform)?;
    ensure!(after == before, "databases were started again: {before:?} became {after:?}");
    Ok(json!({ "away": away, "back": back, "acked": acked, "gap_ms": gap }))
}

/// Changes a host's address, and follows docs/guides/coordinators.md. Returns the seconds until each stage.
fn moved(platform: &Platform, host: &Host, address: Ipv4Addr) -> Result<Value> {
    host.readdress(address)?;
    wait("a status that names the change", SOON, || {
        condition(&platform.status()?, host, "address-changed").map(drop).context("no condition")
    })?;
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

/// The join command that `muster token` prints, with its placeholders filled in.
fn join_command(platform: &Platform, role: &str, host: &Host, address: Ipv4Addr) -> Result<String> {
    let told: Value = platform.cli.json(&["token", role])?;
    let command = told["command"].as_str().context("no command in the answer")?;
    Ok(command.replace("ADDRESS", &address.to_string()).replace("NAME", host.name()))
}
