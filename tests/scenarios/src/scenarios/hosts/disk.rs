//! Placement, writes and recovery while hosts' disks fill up.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, Liveness, PlatformView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::control_plane::recovery::{Starts, all_starts};
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{Writer, connections, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "disk-pressure",
    what: "hosts whose disks are over 85 % full or down to their reserve are reported and take no new members, while existing members keep running; with all disks full, status shows neither a serving database nor old state as current",
    runs: 3,
    act: pressure,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(60);
/// How long the members must stay unchanged.
const STAYS: Duration = Duration::from_secs(30);
/// The size of the disk for the agent's and coordinator's state, and the members' data.
const DISK_MIB: u64 = 1536;
pub const DISK: &str = "/var/lib/muster";
const FILLER: &str = "/var/lib/muster/filler";
const BALLAST: &str = "/var/lib/muster/agent/ballast";
/// The exit code of a refusal by a safety check.
const REFUSED: i32 = 3;
const SPREAD: &str = "spread";
const PINNED: &str = "pinned";
/// The exit code of a status that is not current.
const NOT_CURRENT: i32 = 6;
/// The bytes of a comment that pads a spec, and enough such specs to use up the space that a Raft log has preallocated.
const PADDING: usize = 200 << 10;
const SPECS_MAX: usize = 150;
const WRITER_PORT: u16 = 9_431;

pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    for host in platform.hosts()? {
        step(&format!("a disk of {DISK_MIB} MiB for {}", host.name()), || small_disk(&host))?;
    }
    platform.wait_for_voters(platform.hosts()?.len().min(3))?;
    bootstrap::bootstrap(platform).map(drop)
}

/// Moves Muster's data to a small file system. Call it before there are members.
/// Its loop device uses direct I/O, like a disk: otherwise each sync would also flush all that others wrote to the image.
pub fn small_disk(host: &Host) -> Result<()> {
    let size = exec(host, &["df", "-m", "--output=size", DISK])?;
    if size.split_whitespace().last().context("no size")?.parse::<u64>()? <= DISK_MIB {
        return Ok(());
    }
    let units = ["muster-agent", "muster-coordinator"];
    for unit in units {
        host.unit_stop(unit)?;
    }
    let script = format!(
        "set -e; image=/var/lib/docker/muster-disk.img; test -e $image || {{ truncate -s {DISK_MIB}M $image; \
         mkfs.ext4 -q -m 0 $image; }}; mkdir -p /run/new-disk; mount -o loop $image /run/new-disk; \
         cp -a {DISK}/. /run/new-disk/; umount /run/new-disk; mount -o loop $image {DISK}; \
         losetup --direct-io=on $(findmnt -no SOURCE {DISK} | tail -n 1)"
    );
    exec(host, &["sh", "-c", &script])?;
    for unit in units {
        host.unit_start(unit)?;
    }
    Ok(())
}

/// Fills the disk to this percentage, including the ballast file if it exists.
fn fill(host: &Host, percent: u64) -> Result<()> {
    let script = format!(
        "set -e; rm -f {FILLER}; set -- $(df -B1 --output=used,avail {DISK} | tail -1); \
         want=$(( ($1 + $2) * {percent} / 100 - $1 )); fallocate -l $want {FILLER}; df -h {DISK} | tail -1"
    );
    println!("   {}: {}", host.name(), exec(host, &["sh", "-c", &script])?.trim());
    Ok(())
}

fn has(host: &Host, path: &str) -> Result<bool> {
    Ok(host.exec(&["test", "-e", path])?.success())
}

fn members(status: &PlatformView) -> Vec<String> {
    let all = status.services.iter().flat_map(|service| &service.members);
    let mut all: Vec<String> =
        all.map(|m| format!("{} {} on {}, {:?}", m.slot, m.member, m.host, m.role)).collect();
    all.sort();
    all
}

fn wait_condition(platform: &Platform, host: &Host, code: Option<&str>) -> Result<String> {
    wait(&format!("{code:?} of {}", host.name()), SOON, || {
        let status = platform.status()?;
        let row = status.hosts.iter().find(|row| row.name.as_str() == host.name()).context("no host")?;
        let about_disk = row.conditions.iter().find(|condition| condition.code.starts_with("disk-"));
        ensure!(about_disk.map(|condition| condition.code.as_str()) == code, "{about_disk:?}");
        Ok(about_disk.map(|condition| condition.text.clone()).unwrap_or_default())
    })
}

/// The usual services and a new app that may run anywhere. With `only`, also one that is pinned to that host.
fn with_more(platform: &Platform, only: Option<&Host>) -> Result<String> {
    let settings = &platform.settings;
    let app = |name, count| specs::app(settings, count, name).replacen(settings.app.as_str(), name, 1);
    let mut all = bootstrap::spec(platform, specs::IMAGE)? + &app(SPREAD, 2);
    if let Some(host) = only {
        all += &format!("{}    place: {{ hosts: [{}] }}\n", app(PINNED, 1), host.name());
    }
    Ok(all)
}

/// Fills both disks, and waits for this condition. No member may change, and a new one on the first host must be refused.
fn filled(platform: &Platform, hosts: [&Host; 2], percent: u64, code: &str) -> Result<Value> {
    let before = members(&platform.status()?);
    let begin = Instant::now();
    hosts.into_iter().try_for_each(|host| fill(host, percent))?;
    let said = wait_condition(platform, hosts[0], Some(code))?;
    wait_condition(platform, hosts[1], Some(code))?;
    let told = begin.elapsed().as_secs_f64();
    let looks = nothing_happens(platform, &before)?;
    let refused = refused_there(platform, hosts[0])?;
    Ok(json!({ "said": said, "told_after_s": told, "looks": looks, "refused": refused }))
}

/// Fills one disk to 88 %, then both, then both to 98 %. Returns the members and container start times after the first
/// stage, and the samples of the other two.
fn both_filled(
    platform: &Platform,
    hosts: &[Host],
    both: [&Host; 2],
) -> Result<(Vec<String>, Starts, [Value; 2])> {
    let [one, two] = both;
    fill(one, 88)?;
    wait_condition(platform, one, Some("disk-nearly-full"))?;
    platform.apply(&with_more(platform, None)?)?;
    let spread = platform.wait_healthy(SPREAD, SOON)?;
    let placed: Vec<&str> = spread.members.iter().map(|member| member.host.as_str()).collect();
    ensure!(!placed.contains(&one.name()), "placed on {placed:?}");

    let (before, running) = (members(&platform.status()?), all_starts(hosts)?);
    let nearly = filled(platform, both, 88, "disk-nearly-full")?;
    ensure!(has(one, BALLAST)? && has(two, BALLAST)?, "the ballast was let go although there is room");
    let full = filled(platform, both, 98, "disk-full")?;
    ensure!(!has(one, BALLAST)? && !has(two, BALLAST)?, "the ballast is still there");
    Ok((before, running, [nearly, full]))
}

fn pressure(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let [one, two, quiet, ..] = hosts.as_slice() else { anyhow::bail!("three hosts are needed") };
    platform.wait_healthy(platform.settings.service.as_str(), SOON)?;
    wait("ballast on both", SOON, || {
        ensure!(has(one, BALLAST)? && has(two, BALLAST)?, "not yet");
        Ok(())
    })?;
    let writer = Writer::start(quiet.clone(), "disk", &connections(platform, "write")?, WRITER_PORT)?;
    writer.wait_steady()?;

    let shown = both_filled(platform, &hosts, [one, two]);
    for host in [one, two] {
        exec(host, &["rm", "-f", FILLER])?;
    }
    let (before, running, [nearly, full]) = shown?;
    let begin = Instant::now();
    for host in [one, two] {
        wait_condition(platform, host, None)?;
    }
    let back = begin.elapsed().as_secs_f64();
    wait("ballast back", SOON, || {
        ensure!(has(one, BALLAST)? && has(two, BALLAST)?, "not yet");
        Ok(())
    })?;
    let now = members(&platform.status()?);
    ensure!(now == before, "{before:?} became {now:?}");
    let after = all_starts(&hosts)?;
    ensure!(after == running, "containers were started again: {running:?} became {after:?}");
    // The app that was refused can now be placed.
    platform.apply(&with_more(platform, Some(one))?)?;
    platform.wait_healthy(PINNED, SOON)?;
    for service in [SPREAD, PINNED] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    let acknowledged = writer.acknowledged()?;
    let gap = acknowledged.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().unwrap_or_default();
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    ensure!(gap < 5_000, "no write for {gap} ms");

    let shown = all_filled(platform, &hosts);
    for host in &hosts {
        exec(host, &["rm", "-f", FILLER])?;
    }
    let shown = shown?;
    platform.wait_healthy(platform.settings.service.as_str(), 3 * SOON)?;
    Ok(json!({
        "all_full": shown,
        "above_85": nearly, "above_95": full, "resumed_after_s": back, "acked": summary["acked"], "max_gap_ms": gap,
    }))
}

/// Takes all free space, also what the agents and coordinators have released since the last call.
fn fill_completely(hosts: &[Host]) -> Result<()> {
    let script = format!(
        "touch {FILLER}; fallocate -l $(( $(stat -c %s {FILLER}) + $(df -B1 --output=avail {DISK} | tail -1) )) {FILLER}; \
         cat /dev/zero >> {FILLER}"
    );
    hosts.iter().try_for_each(|host| host.exec(&["sh", "-c", &script]).map(drop))
}

/// Fills all disks, and then the Raft logs. Returns what status says of the database, and then of the coordinators.
fn all_filled(platform: &Platform, hosts: &[Host]) -> Result<Value> {
    let reason = wait("a database that is shown as down", SOON, || {
        fill_completely(hosts)?;
        let mut services = platform.status()?.services.into_iter();
        let health = services.find(|it| it.name == platform.settings.service).context("no database")?.health;
        let reason = health.reasons.iter().find(|it| it.code() == "writes-fail-on-disk");
        Ok(reason
            .filter(|_| health.word == HealthWord::Down)
            .with_context(|| format!("{health:?}"))?
            .to_string())
    })?;
    let (spec, mut padding) = (bootstrap::spec(platform, specs::IMAGE)?, PADDING);
    for number in 0..SPECS_MAX {
        fill_completely(hosts)?;
        let path =
            platform.write_spec("large.yaml", &format!("# {number} {}\n{spec}", "x".repeat(padding)))?;
        if !platform.cli.output(&["--yes", "apply", "--detach", &path.to_string_lossy()])?.status.success() {
            padding /= 4;
        }
        if padding < PADDING / 16 {
            break;
        }
    }
    let hint = wait("a status that is marked as old", SOON, || {
        let out = platform.cli.output(&["status"])?;
        let (page, hint) = (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
        ensure!(out.status.code() == Some(NOT_CURRENT) && page.starts_with("CANNOT COMMIT"), "{page}{hint}");
        println!("{page}{hint}");
        ensure!(page.contains("? of 3 ready") && !page.contains(" healthy "), "{page}");
        ensure!(hint.contains("disk is full") && !hint.contains("systemctl"), "{hint}");
        Ok(hint.into_owned())
    })?;
    let doctor = platform.cli.output(&["doctor"])?;
    ensure!(doctor.status.code() == Some(NOT_CURRENT), "{doctor:?}");
    Ok(json!({ "database": reason, "coordinators": hint }))
}

/// Checks that all hosts stay ready, and that no member moves or changes its role. Returns the number of polls.
fn nothing_happens(platform: &Platform, before: &[String]) -> Result<u32> {
    let begin = Instant::now();
    let mut looks = 0;
    while begin.elapsed() < STAYS {
        let status = platform.status()?;
        let silent = status.hosts.iter().find(|host| host.liveness != Liveness::Ready);
        ensure!(silent.is_none(), "{silent:?}");
        let now = members(&status);
        ensure!(now == before, "{before:?} became {now:?}");
        looks += 1;
        sleep(Duration::from_millis(200));
    }
    Ok(looks)
}

/// Checks that `plan` and `apply` refuse an app that is pinned to the full host, and returns the reason.
fn refused_there(platform: &Platform, host: &Host) -> Result<String> {
    let path = platform.write_spec("full.yaml", &with_more(platform, Some(host))?)?;
    let path = path.to_string_lossy();
    let refused = |words: &[&str]| -> Result<String> {
        let out = platform.cli.output(words)?;
        let (told, why) = (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
        let said = format!("{told}{why}");
        ensure!(out.status.code() == Some(REFUSED), "{words:?} ended with {}: {said}", out.status);
        let line = said.lines().find(|line| line.contains("low on disk space"));
        Ok(line.with_context(|| format!("{words:?} says nothing of the disk: {said}"))?.trim().to_owned())
    };
    refused(&["--yes", "apply", &path])?;
    refused(&["plan", &path])
}
