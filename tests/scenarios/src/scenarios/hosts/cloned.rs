//! A clone of a running host, with its keys, its plan and its members' data.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::Name;
use muster_model::view::{MemberView, PlatformView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::faults::starts;
use super::partial_faults::{condition, wait_well};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::suite::Scenario;
use crate::witnesses::{Witnesses, longest_pause};

pub const CLONED: Scenario = Scenario {
    name: "agent-cloned",
    what: "a clone of the primary's host is reported, stays out of the mesh and acknowledges no write, while the original keeps its session",
    runs: 5,
    act: agent_cloned,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(60);
/// Long enough for the clone's members to start and reach their peers, if they could.
const WATCHED: Duration = Duration::from_secs(20);

fn agent_cloned(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let clone = platform.testbed.up(platform.hosts()?.len() + 1)?.pop().context("no host")?;
    let shown = cloned(platform, &clone);
    // Clean up even after a failure.
    platform.testbed.remove(&clone)?;
    shown
}

fn cloned(platform: &Platform, clone: &Host) -> Result<Value> {
    let mut service = platform.service(platform.settings.service.as_str())?;
    let (leader, host) = platform.leader(service.name.as_str())?;
    let run = run_of(&platform.status()?, &host)?;
    copy(&host, clone)?;
    service.members.push(MemberView { host: Name::new(clone.name())?, ..leader.clone() });
    let mut witnesses =
        Witnesses::start(platform, ("postgres", service.name.as_str()), &service.members, None)?;
    let second = witnesses.pop().context("no writer")?;
    let begin = Instant::now();
    ["muster-mesh", "muster-agent"].into_iter().try_for_each(|unit| clone.unit_start(unit))?;
    let said = wait("the clone is named", SOON, || named(&platform.status()?, &host, clone, &run))?;
    let told = begin.elapsed().as_secs_f64();
    sleep(WATCHED);
    wait("the host has its session still", SOON, || named(&platform.status()?, &host, clone, &run))?;
    let (containers, doubled) = (starts(clone)?.len(), second.acknowledged()?.len());
    let peers = exec(clone, &["wg", "show", "all", "peers"])?.lines().count();
    second.stop()?;
    clone.kill()?;
    ensure!(doubled == 0, "the clone of {} acknowledged {doubled} rows", leader.slot);
    // A clone in the mesh might do no harm in one run, so check for that directly.
    ensure!(
        peers == 0,
        "the clone is in the private network, with {peers} peers and {containers} containers"
    );
    let gone = Instant::now();
    wait("the notice goes", SOON, || {
        let notice = notice(&platform.status()?, &host);
        ensure!(notice.is_none(), "{notice:?}");
        Ok(())
    })?;
    let forgotten = gone.elapsed().as_secs_f64();
    wait_well(platform)?;
    let (now, _) = platform.leader(service.name.as_str())?;
    let writes = witnesses.judge_lossless(100)?;
    Ok(json!({
        "said": said, "told_after_s": told, "containers_of_clone": containers, "forgotten_after_s": forgotten,
        "moved": now.slot != leader.slot, "acked": writes.len(), "max_gap_ms": longest_pause(&writes),
    }))
}

/// Copies a running agent's directory. It retries if a file disappears during the copy.
fn copy(host: &Host, clone: &Host) -> Result<()> {
    wait("a copy", SOON, || {
        let (from, to) = (host.var_lib().join("muster/agent"), clone.var_lib().join("muster"));
        let out = Command::new("cp").args(["-a", "--sparse=always"]).args([from, to]).output()?;
        ensure!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
        Ok(())
    })
}

/// The run ID of the agent that has a host's session.
fn run_of(status: &PlatformView, host: &Host) -> Result<String> {
    let row = status.hosts.iter().find(|row| row.name.as_str() == host.name()).context("no host")?;
    Ok(row.run.clone())
}

fn notice(status: &PlatformView, host: &Host) -> Option<String> {
    condition(status, host, "cloned").map(|found| found.text.clone())
}

/// Checks that the condition names both addresses and that the original keeps its session. Returns its text.
fn named(status: &PlatformView, host: &Host, clone: &Host, run: &str) -> Result<String> {
    let said = notice(status, host).with_context(|| format!("{:?}", status.notices))?;
    ensure!([host, clone].iter().all(|one| said.contains(&one.address().to_string())), "{said}");
    ensure!(run_of(status, host)? == run, "another run of the agent speaks for {}", host.name());
    Ok(said)
}
