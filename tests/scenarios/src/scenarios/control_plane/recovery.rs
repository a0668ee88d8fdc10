//! Disaster recovery of the control plane, which must not disturb running containers.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::faults::starts;
use crate::scenarios::hosts::replacement::longest_gap;
use crate::scenarios::postgres::bootstrap;
use crate::scenarios::security::certificates::ENVIRONMENT;
use crate::scenarios::security::exposure::plan;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections, connections_of, judge_losses};

/// The first host's coordinator is the survivor, because others join through it.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "recover",
        what: "one surviving coordinator of three recovers the platform, and two new ones join, without a container restart",
        runs: 5,
        act: recover,
        ..Scenario::DEFAULT
    },
    super::rebuild::WITHOUT,
    Scenario {
        name: "snapshot-restore",
        what: "restoring an older snapshot restarts nothing, and of two services that it lacks, one is adopted and one retired",
        effect: Effect::Spends,
        act: restore,
        ..Scenario::DEFAULT
    },
    super::membership::GROW,
    super::membership::ADDRESS,
    super::leader_loss::KILLED,
    super::disks::FSYNC,
    super::disks::DISK,
    super::quorum::LOST,
    crate::scenarios::hosts::cloned::CLONED,
];

pub(crate) const WHOLE: Duration = Duration::from_secs(180);
const SOON: Duration = Duration::from_secs(60);
const WRITER_PORT: u16 = 9_421;
const KEPT_PORT: u16 = 9_422;
pub(crate) const DIR: &str = "/var/lib/muster/coordinator";
const SNAPSHOTS: &str = "/var/lib/muster/coordinator/snapshots";
/// Long enough for the restored coordinator to act, if it wrongly considered hosts long lost.
const WATCHED: Duration = Duration::from_secs(20);
/// Services that are created after the snapshot: an app that is retired, and a database that is adopted.
const LATE: &str = "latecomer";
const KEPT: &str = "late-db";
pub(crate) const UNIT: &str = "muster-coordinator";

pub(crate) type Starts = BTreeMap<String, BTreeMap<String, String>>;

pub(crate) fn all_starts(hosts: &[Host]) -> Result<Starts> {
    let all = hosts.iter().map(|host| Ok((host.name().to_owned(), starts(host)?)));
    let all = all.collect::<Result<Starts>>()?;
    ensure!(all.values().any(|here| !here.is_empty()), "nothing of ours runs: nothing could be compared");
    Ok(all)
}

/// Stops a coordinator, and deletes its data.
pub(crate) fn lose(host: &Host) -> Result<()> {
    host.unit_stop(UNIT)?;
    exec(host, &["rm", "-rf", DIR]).map(drop)
}

pub(crate) fn writer(platform: &Platform, host: &Host) -> Result<Writer> {
    let writer = Writer::start(host.clone(), "control-plane", &connections(platform, "write")?, WRITER_PORT)?;
    writer.wait_steady()?;
    Ok(writer)
}

/// Checks that a writer lost nothing. Returns the number of acknowledged rows, and the longest gap in milliseconds.
pub(crate) fn end(writer: Writer) -> Result<(Value, u64)> {
    let gap = longest_gap(&writer.acknowledged()?);
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    Ok((summary["acked"].clone(), gap))
}

pub(crate) fn three(platform: &Platform) -> Result<[Host; 3]> {
    let hosts = platform.hosts()?;
    let three: Option<[Host; 3]> = hosts.get(..3).and_then(|three| three.to_vec().try_into().ok());
    three.context("this needs three hosts")
}

pub(crate) fn settled(platform: &Platform) -> Result<()> {
    wait("inventories", SOON, || {
        let waits = platform
            .status()?
            .notices
            .into_iter()
            .find(|notice| notice.contains("waiting for its inventory"));
        ensure!(waits.is_none(), "{waits:?}");
        Ok(())
    })
}

fn recover(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, WHOLE)?;
    let hosts = three(platform)?;
    let before = all_starts(&hosts)?;
    let writer = writer(platform, &hosts[0])?;
    let begin = Instant::now();
    lose(&hosts[1])?;
    lose(&hosts[2])?;
    hosts[0].unit_stop(UNIT)?;
    let incarnation = plan(&hosts[0])?.generation.incarnation;
    exec(&hosts[0], &["muster-coordinator", "recover", "--i-have-compared"])?;
    hosts[0].unit_start(UNIT)?;
    wait("the recovered platform", SOON, || platform.status())?;
    let back = begin.elapsed().as_secs_f64();
    whole_again(platform, &hosts)?;
    let whole = begin.elapsed().as_secs_f64();
    wait("a host plan of the new incarnation", SOON, || {
        let now = plan(&hosts[0])?.generation.incarnation;
        ensure!(now > incarnation, "the incarnation is {now}");
        Ok(())
    })?;
    let (acked, gap) = end(writer)?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let containers: usize = before.values().map(BTreeMap::len).sum();
    Ok(json!({
        "answers_after_s": back, "three_and_healthy_after_s": whole, "containers": containers, "acked": acked, "gap_ms": gap
    }))
}

/// Grows from one coordinator to three, and waits until the database is healthy.
fn whole_again(platform: &Platform, hosts: &[Host]) -> Result<()> {
    settled(platform)?;
    platform.join_coordinator(&hosts[1])?;
    platform.join_coordinator(&hosts[2])?;
    platform.wait_for_voters(3)?;
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE).map(drop)
}

/// The services that are created after the snapshot.
fn late(platform: &Platform) -> Result<String> {
    let client = specs::client(LATE, &platform.settings, "proxy", 3, false);
    let (image, etcd) = (specs::IMAGE, specs::ETCD);
    Ok(format!(
        "{client}  {KEPT}:
    kind: postgres
    mode: single
    image: {image}
    etcd_image: {etcd}
    resources: {{ memory: 512MiB }}
"
    ))
}

/// Adopts the database, and checks that it keeps its passwords.
fn take_back(platform: &Platform, strings: &[String]) -> Result<()> {
    // Retry until the restarted coordinator has the agents' reports.
    wait("its adoption", SOON, || platform.cli.run(&["service", "adopt", KEPT]))?;
    wait("its hosts do not name it any more", SOON, || {
        let notices = platform.status()?.notices;
        ensure!(notices.iter().all(|notice| !notice.contains(KEPT)), "{notices:?}");
        Ok(())
    })?;
    platform.wait_healthy(KEPT, WHOLE)?;
    ensure!(connections_of(platform, KEPT, "write")? == strings, "the passwords are others");
    Ok(())
}

/// Waits for a scheduled snapshot, and returns its path. Backdating the existing ones makes it due at once.
fn scheduled(host: &Host) -> Result<String> {
    exec(host, &["find", SNAPSHOTS, "-type", "f", "-exec", "touch", "-d", "1 day ago", "{}", "+"])?;
    wait("a snapshot by the schedule", SOON, || {
        let new = exec(host, &["find", SNAPSHOTS, "-name", "*.muster-snapshot", "-mmin", "-60"])?;
        new.lines().next().map(str::to_owned).context("none yet")
    })
}

/// The variables that let faketime shift the wall clock, but not the monotonic one. `None` if it is not installed.
pub(crate) fn faketime(host: &Host) -> Result<Option<Vec<String>>> {
    let found = host.exec(&["sh", "-c", "ls /usr/lib/*/faketime/libfaketimeMT.so.1"])?.stdout;
    let others = ["FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"].map(str::to_owned);
    Ok(found.lines().next().map(|library| [&[format!("LD_PRELOAD={library}")][..], &others].concat()))
}

/// The variables that set a coordinator's clock a day ahead, if faketime is installed. They also disable snapshots, each of
/// which would at once look a day old.
fn a_day_ahead(host: &Host) -> Result<Vec<String>> {
    let Some(mut settings) = faketime(host)? else { return Ok(Vec::new()) };
    settings.extend(["FAKETIME=+1d", "MUSTER_SNAPSHOT_KEEP=0"].map(str::to_owned));
    Ok(settings)
}

/// Restores a snapshot, and runs the coordinator alone for a while, a day ahead if possible. Returns the number of hosts
/// with members of the unknown app, and whether the clock was ahead.
fn go_back(platform: &Platform, host: &Host, file: &str) -> Result<(usize, bool)> {
    host.unit_stop(UNIT)?;
    let clock = a_day_ahead(host)?;
    let clock: Vec<&str> = clock.iter().map(String::as_str).collect();
    let program = "/usr/local/lib/muster/muster-coordinator";
    exec(host, &[&["env"][..], clock.as_slice(), &[program, "restore", "--older", "--from", file]].concat())?;
    let usual = format!("{ENVIRONMENT}.usual");
    let change =
        format!("touch {ENVIRONMENT}; cp {ENVIRONMENT} {usual}; printf '%s\\n' \"$@\" >> {ENVIRONMENT}");
    exec(host, &[&["sh", "-ec", &change, "sh"][..], clock.as_slice()].concat())?;
    let found = host.unit_start(UNIT).and_then(|()| found_late(platform)).inspect(|_| sleep(WATCHED));
    exec(host, &["mv", &usual, ENVIRONMENT])?;
    host.unit_restart(UNIT)?;
    Ok((found?, !clock.is_empty()))
}

/// Waits for notices about the app that the snapshot lacks, and returns their number.
fn found_late(platform: &Platform) -> Result<usize> {
    wait("the service is found", SOON, || {
        let status = platform.status()?;
        let unknown = status.services.iter().all(|one| one.name.as_str() != LATE);
        ensure!(unknown, "the snapshot has {LATE}");
        let found = |notice: &&String| notice.contains("not in the spec: ") && notice.contains(LATE);
        let told = status.notices.iter().filter(found).count();
        ensure!(told > 0, "{:?}", status.notices);
        Ok(told)
    })
}

fn restore(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, WHOLE)?;
    let hosts = three(platform)?;
    let file = scheduled(&hosts[0])?;
    platform.apply(&(bootstrap::spec(platform, specs::IMAGE)? + &late(platform)?))?;
    platform.wait_healthy(LATE, SOON)?;
    platform.wait_healthy(KEPT, WHOLE)?;
    let before = all_starts(&hosts)?;
    let writer = writer(platform, &hosts[0])?;
    let strings = connections_of(platform, KEPT, "write")?;
    let clients = Writer::start(hosts[0].clone(), "late-db", &strings, KEPT_PORT)?;
    clients.wait_steady()?;
    lose(&hosts[1])?;
    lose(&hosts[2])?;
    let (told, ahead) = go_back(platform, &hosts[0], &file)?;
    let begin = Instant::now();
    whole_again(platform, &hosts)?;
    let whole = begin.elapsed().as_secs_f64();
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were stopped or restarted: {before:?} became {after:?}");
    take_back(platform, &strings)?;
    for host in &hosts {
        // The exit code is ignored, because a host may have no orphans.
        platform.cli.output(&["--yes", "host", "retire-orphans", host.name()])?;
    }
    wait("what was found goes when an operator says so", SOON, || {
        let left = all_starts(&hosts)?;
        let found = left.values().flat_map(BTreeMap::keys).filter(|name| name.contains(LATE)).count();
        ensure!(found == 0, "{found} are left");
        Ok(())
    })?;
    let (acked, gap) = end(writer)?;
    let (taken_back, taken_back_gap) = end(clients)?;
    let kept = |all: &Starts| -> Vec<String> {
        let lines = all.values().flatten().filter(|(name, _)| !name.contains(LATE));
        lines.map(|(name, at)| format!("{name} {at}")).collect()
    };
    ensure!(kept(&all_starts(&hosts)?) == kept(&before), "others were restarted");
    platform.cli.run(&["--yes", "service", "remove", KEPT, "--destroy-data"])?;
    Ok(json!({
        "hosts_with_finds": told, "a_day_later": ahead, "whole_after_s": whole, "acked": acked, "gap_ms": gap,
        "taken_back": { "acked": taken_back, "gap_ms": taken_back_gap },
    }))
}
