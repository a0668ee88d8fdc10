//! Host maintenance and rolling reboots, with data in every engine.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{Liveness, PlatformView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform::{IMAGES, end, wait_whole, writers};
use crate::suite::Scenario;
use crate::writer::{judge_losses, verified};

pub const REBOOT: Scenario = Scenario {
    name: "reboot-all",
    what: "`host reboot` reboots two hosts in turn under writes to every engine, and then all of them, without a lost write or a moved member",
    images: IMAGES,
    runs: 3,
    medians: &[("max_gap_ms", 8_000.0)],
    act: reboot_all,
    ..Scenario::DEFAULT
};

pub const MAINTENANCE: Scenario = Scenario {
    name: "maintenance",
    what: "a host in maintenance keeps its members through a power cut, and a second host is refused maintenance meanwhile",
    images: IMAGES,
    runs: 3,
    act: maintenance,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(30);

fn members_of(status: &PlatformView) -> Vec<String> {
    let members = status.services.iter().flat_map(|service| &service.members);
    let mut all: Vec<String> = members.map(|m| format!("{} {} on {}", m.slot, m.member, m.host)).collect();
    all.sort();
    all
}

fn reboot_all(platform: &Platform) -> Result<Value> {
    let before = members_of(&wait_whole(platform)?);
    let hosts = platform.hosts()?;
    // The writers run there, so that host is rebooted only after they have stopped.
    let quiet = hosts.last().context("no host")?;
    let others: Vec<&str> = hosts.iter().filter(|h| h.name() != quiet.name()).map(|h| h.name()).collect();
    // Exclude the writers of earlier scenarios.
    exec(quiet, &["sh", "-c", "rm -f /var/lib/all-*"])?;
    let all = writers(platform, quiet)?;
    let services = all.len();
    let begin = Instant::now();
    let took = reboot(platform, &others)?;
    let all_took = begin.elapsed().as_secs_f64();
    wait_whole(platform)?;
    let writes = end(all, &[])?;
    let rebooted = reboot(platform, &["--all", "--one-by-one"])?;
    ensure!(rebooted.as_array().map(Vec::len) == Some(hosts.len()), "a host was left out: {rebooted}");
    let after = members_of(&wait_whole(platform)?);
    ensure!(before == after, "members moved: {before:?} became {after:?}");
    let found = compare_again(quiet)?;
    ensure!(found.len() == services, "{} of {services} services were compared", found.len());
    let gaps = writes.as_object().into_iter().flatten().filter_map(|(_, one)| one["max_gap_ms"].as_u64());
    let longest = gaps.max().context("nothing was written")?;
    Ok(json!({ "hosts": took, "took_s": all_took, "writes": writes, "max_gap_ms": longest }))
}

/// Runs `muster host reboot` from outside the hosts, and returns the duration for each.
fn reboot(platform: &Platform, which: &[&str]) -> Result<Value> {
    let testbed = platform.testbed.config().bin_dir.join("testbed");
    let command = format!("{0} kill {{host}} && {0} start {{host}}", testbed.display());
    platform.cli.json(&[&["--yes", "host", "reboot"], which, &["--command", &command]].concat())
}

/// Verifies this host's stopped writers again, and returns the number of acknowledged items of each.
fn compare_again(host: &Host) -> Result<Vec<u64>> {
    let configs = exec(host, &["sh", "-ec", "ls /var/lib/all-*.json"])?;
    let mut found = Vec::new();
    for config in configs.lines() {
        let summary = verified(host, config).with_context(|| config.to_owned())?;
        judge_losses(&summary, 20).with_context(|| config.to_owned())?;
        found.push(summary["acked"].as_u64().unwrap_or_default());
    }
    Ok(found)
}

fn maintenance(platform: &Platform) -> Result<Value> {
    let before = members_of(&wait_whole(platform)?);
    let hosts = platform.hosts()?;
    let [host, other, ..] = hosts.as_slice() else { anyhow::bail!("two hosts are needed") };
    let begin = Instant::now();
    platform.cli.run(&["--yes", "host", "maintenance", host.name()])?;
    let rests = begin.elapsed().as_secs_f64();
    let running = exec(host, &["docker", "ps", "-q", "--filter", "label=muster.platform"])?;
    ensure!(running.trim().is_empty(), "containers run on {}: {running}", host.name());
    let refused = platform.cli.output(&["--yes", "host", "maintenance", other.name()])?;
    ensure!(refused.status.code() == Some(3), "a second host was taken: {}", refused.status);
    let said = String::from_utf8_lossy(&refused.stderr).trim().to_owned();
    host.kill()?;
    let is = |wanted: Liveness| -> Result<()> {
        let status = platform.status()?;
        let row = status.hosts.iter().find(|row| row.name.as_str() == host.name()).context("no host")?;
        ensure!(row.liveness == wanted && row.rests, "{:?}, rests: {}", row.liveness, row.rests);
        Ok(())
    };
    wait("the host down", SOON, || is(Liveness::Down))?;
    platform.testbed.start(host.name())?;
    wait("the host back and at rest", SOON, || is(Liveness::Ready))?;
    platform.cli.run(&["host", "uncordon", host.name()])?;
    let after = members_of(&wait_whole(platform)?);
    ensure!(before == after, "members moved: {before:?} became {after:?}");
    Ok(json!({ "rests_after_s": rests, "second_host": said }))
}
