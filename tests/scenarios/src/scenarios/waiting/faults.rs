//! The faults, each with what it may cost. The host that they name has the app.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use muster_model::view::{EventView, ProblemType};
use muster_testbed::Host;

use super::site::{Site, Store};
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::site::{SOON, place_of};
use crate::threads::concurrently;

const MESH: &str = "udp dport 51820";

#[derive(Debug, Clone, Copy)]
pub enum Expected {
    /// No host is taken out, nothing is fenced, and no role moves.
    NoRepair,
    /// PostgreSQL may fail over, which loses nothing.
    AppStays,
    /// The app moves with all its writes.
    Move,
    /// The app and the primary move, and visitors hardly notice.
    Switchover,
    /// No write is lost, wherever the app runs afterwards.
    Lossless,
    /// The standby takes over, with a small loss.
    Takeover,
    /// The host returns at about the time at which the standby begins to serve.
    OriginalOrTakeover,
}

pub struct Case {
    pub name: &'static str,
    pub expected: Expected,
    pub inject: fn(&Site<'_>, &Host) -> Result<()>,
}

const fn case(name: &'static str, expected: Expected, inject: fn(&Site<'_>, &Host) -> Result<()>) -> Case {
    Case { name, expected, inject }
}

pub const CASES: [Case; 15] = [
    case("shared-stall", Expected::NoRepair, shared_stall),
    case("shared-loss", Expected::NoRepair, shared_loss),
    case("lossy-host", Expected::Move, lossy_host),
    case("late-boot", Expected::AppStays, |site, host| outage(site, host, 40)),
    case("pause", Expected::OriginalOrTakeover, |_, host| pause(host, 9)),
    case("short-pause", Expected::AppStays, |_, host| pause(host, 6)),
    case("power-loss", Expected::Takeover, power_loss),
    case("network-outage", Expected::NoRepair, network_outage),
    case("mesh-outage", Expected::NoRepair, |site, host| shared_mesh_outage(site.platform, host)),
    case("joint-boot", Expected::AppStays, |site, host| outage(site, host, 0)),
    case("busy-disk", Expected::NoRepair, busy_disk),
    case("absent-agent", Expected::NoRepair, absent_agent),
    case("reboot", Expected::Switchover, reboot),
    case("joint-reboot", Expected::Lossless, joint_reboot),
    case("stale-pid-file", Expected::NoRepair, stale_pid_file),
];

fn seconds(count: u64) {
    sleep(Duration::from_secs(count));
}

fn others(platform: &Platform, host: &Host) -> Result<Vec<Host>> {
    Ok(platform.hosts()?.into_iter().filter(|other| other.name() != host.name()).collect())
}

/// The codes of the events since then.
pub fn events(platform: &Platform, since: u64) -> Result<Vec<String>> {
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "1000"])?;
    Ok(events.into_iter().filter(|event| event.at.0 >= since).map(|event| event.code).collect())
}

fn shared_stall(site: &Site<'_>, host: &Host) -> Result<()> {
    site.platform.hosts()?.iter().try_for_each(|it| it.stall_disk(true))?;
    seconds(12);
    others(site.platform, host)?.iter().try_for_each(|it| it.stall_disk(false))?;
    seconds(2);
    host.stall_disk(false)?;
    seconds(12);
    Ok(())
}

/// Small requests use up a quota of 100 a second, so that each flush waits for seconds. cgroups queue reads and writes
/// separately, so the load has both.
fn busy_disk(_: &Site<'_>, host: &Host) -> Result<()> {
    let load = "cd /var/lib/muster; for n in $(seq 150); do \
        dd if=busy of=/dev/null bs=4k count=16 iflag=direct & dd if=/dev/zero of=busy bs=4k count=16 oflag=direct conv=notrunc & \
        done 2>/dev/null; wait; rm busy";
    exec(host, &["dd", "if=/dev/zero", "of=/var/lib/muster/busy", "bs=1M", "count=1", "oflag=direct"])?;
    host.limit_disk(Some(100))?;
    let loaded = exec(host, &["sh", "-c", load]);
    host.limit_disk(None).and(loaded).map(drop)
}

/// The agent's last heartbeat reports a short stall, which ends while the agent is stopped.
fn absent_agent(_: &Site<'_>, host: &Host) -> Result<()> {
    host.stall_disk(true)?;
    seconds(4);
    // A process that waits for the disk exits only after the stall.
    let killed = exec(host, &["pkill", "-KILL", "-f", "muster-agent run"]);
    host.stall_disk(false).and(killed)?;
    host.unit_stop("muster-agent")?;
    seconds(15);
    host.unit_start("muster-agent")
}

/// The restarted agent measures no loss for 20 s.
fn shared_loss(site: &Site<'_>, host: &Host) -> Result<()> {
    site.platform.testbed.filter(&format!("{MESH} numgen random mod 100 < 25"))?;
    seconds(50);
    exec(host, &["systemctl", "restart", "muster-agent"])?;
    seconds(50);
    site.platform.testbed.heal()?;
    seconds(20);
    Ok(())
}

/// The mesh fails for 20 s, and the links of one host for 9 s longer. No host may be taken out.
pub fn shared_mesh_outage(platform: &Platform, last: &Host) -> Result<()> {
    let (begin, others) = (now_ms(), others(platform, last)?);
    let rules = format!(
        "add table inet outage; add chain inet outage input {{ type filter hook input priority -50; }}; \
         add rule inet outage input {MESH} drop"
    );
    others.iter().try_for_each(|host| exec(host, &["nft", &rules]).map(drop))?;
    platform.testbed.filter(&format!("ip saddr {} {MESH}", last.address()))?;
    seconds(20);
    others.iter().try_for_each(|host| exec(host, &["nft", "delete table inet outage"]).map(drop))?;
    // The others may need 5 s for a handshake.
    seconds(9);
    platform.testbed.heal()?;
    wait("the mesh", SOON, || platform.cli.run(&["net", "check"]))?;
    ensure!(
        !events(platform, begin)?.iter().any(|code| code == "host-impaired"),
        "a shared outage took a host out"
    );
    Ok(())
}

fn served_elsewhere(site: &Site<'_>, host: &Host) -> Result<()> {
    wait("the app on another host", SOON, || {
        seconds(1);
        let members = site.platform.service("wiki")?.members;
        ensure!(members.iter().any(|it| it.ready && it.host.as_str() != host.name()), "it has not moved");
        site.append(Store::Volume).map(drop)
    })
}

fn lossy_host(site: &Site<'_>, host: &Host) -> Result<()> {
    site.platform
        .testbed
        .filter(&format!("ip saddr {} {MESH} numgen random mod 100 < 30", host.address()))?;
    let moved = served_elsewhere(site, host);
    site.platform.testbed.heal().and(moved)
}

/// All hosts lose power at once.
pub fn cut_power(platform: &Platform) -> Result<()> {
    concurrently(platform.hosts()?, |host| host.kill()).map(drop)
}

fn outage(site: &Site<'_>, host: &Host, late: u64) -> Result<()> {
    cut_power(site.platform)?;
    others(site.platform, host)?.iter().try_for_each(Host::start)?;
    seconds(late);
    if late > 0 {
        let notices = site.platform.status()?.notices;
        // A copy that is older than `max_loss` is never used automatically.
        let names_command = |it: &String| it.contains("release-hold") || it.contains("--confirm-lost");
        notices.iter().filter(|it| names_command(it)).for_each(|it| println!("   {it}"));
        host.start()?;
        ensure!(notices.iter().any(names_command), "the status shows no wait: {notices:?}");
        return Ok(());
    }
    host.start()
}

fn pause(host: &Host, length: u64) -> Result<()> {
    host.pause()?;
    seconds(length);
    host.resume()?;
    seconds(5);
    Ok(())
}

fn power_loss(site: &Site<'_>, host: &Host) -> Result<()> {
    host.kill()?;
    served_elsewhere(site, host)?;
    host.start()
}

/// The host also has the floating address and the primary.
fn reboot(site: &Site<'_>, host: &Host) -> Result<()> {
    let begin = now_ms();
    host.shut_down()?;
    println!("    the shutdown took {} ms", now_ms() - begin);
    seconds(10);
    let problems = site.platform.status()?.problems;
    host.start()?;
    ensure!(problems.iter().all(|it| it.code != ProblemType::HostDown), "a reboot is reported: {problems:?}");
    Ok(())
}

fn joint_reboot(site: &Site<'_>, _: &Host) -> Result<()> {
    concurrently(site.platform.hosts()?, |host| host.shut_down())?;
    site.platform.hosts()?.iter().try_for_each(Host::start)
}

/// The worker serves again, and its earlier log remains.
fn stale_pid_file(site: &Site<'_>, _: &Host) -> Result<()> {
    let (host, container) = place_of(site.platform, "worker")?;
    let starts = || site.platform.cli.run(&["logs", "worker"]).map(|log| log.matches("started").count());
    let before = starts()?;
    host.docker(&["kill", &container], SOON)?;
    seconds(5);
    site.platform.wait_healthy("worker", SOON)?;
    ensure!(starts()? == before + 1, "it has not started again, or the log of the earlier container is lost");
    Ok(())
}

fn network_outage(site: &Site<'_>, _: &Host) -> Result<()> {
    let testbed = &site.platform.testbed;
    site.platform.hosts()?.iter().try_for_each(|host| testbed.isolate(host))?;
    seconds(15);
    testbed.heal()?;
    seconds(15);
    Ok(())
}
