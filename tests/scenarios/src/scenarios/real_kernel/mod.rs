//! Platforms whose last host is a virtual machine, with systemd, cgroup v2, AppArmor, kernel WireGuard and a single disk.

mod drills;
pub mod engines;
mod patch;
mod site;

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::EventView;
use muster_testbed::Host;

use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::partial_failures;
use crate::suite::{Effect, Scenario, Tier};

pub const SITE: Scenario = Scenario {
    name: "real-kernel",
    what: "a virtual machine with PostgreSQL's primary, a floating address and a volume passes backups, drills, a reboot, a power cut and `muster patch`",
    tier: Tier::Vm,
    // The virtual machine has no time for a coordinator beside this site.
    hosts: 4,
    images: &["traefik", "backup", "backup-postgres-17"],
    effect: Effect::Spends,
    act: site::run,
    ..Scenario::DEFAULT
};

pub const ENGINES: Scenario = Scenario {
    name: "real-kernel-engines",
    what: "MariaDB, Redis and S3 each recover when a virtual machine with a coordinator and its data on LUKS loses power under writes",
    hosts: 3,
    images: &["mariadb-11", "minio", "redis-8"],
    act: engines::run,
    ..SITE
};

/// The virtual machine has one processor, and slow system calls.
const TIMINGS: &str = "detection: wan\n";
const PATIENCE: Duration = Duration::from_secs(420);

fn machine(platform: &Platform) -> Result<Host> {
    platform.hosts()?.pop().filter(Host::has_own_kernel).context("no virtual machine")
}

fn script(host: &Host, text: &str) -> Result<String> {
    exec(host, &["sh", "-ec", text]).map(|output| output.trim().to_owned())
}

fn boot(platform: &Platform) -> Result<()> {
    let hosts = platform.boot()?;
    hosts.iter().try_for_each(|host| host.join_segment().map(drop))?;
    step("the virtual machine boots", || hosts.last().context("no host")?.add_own_kernel())
}

pub fn prepare(platform: &Platform) -> Result<()> {
    boot(platform)?;
    crate::scenarios::gateway::prepare(platform)?;
    let facts = "grep -x systemd /proc/1/comm; test -e /sys/fs/cgroup/cgroup.controllers; ip -d link show muster0 | grep -w wireguard";
    script(&machine(platform)?, facts).map(drop)
}

/// Moves a service's primary to the virtual machine.
fn move_primary(platform: &Platform, service: &str) -> Result<()> {
    partial_failures::site::move_primary(platform, service, &machine(platform)?)
}

fn reboot(host: &Host) -> Result<()> {
    let boot = || script(host, "cat /proc/sys/kernel/random/boot_id");
    let before = boot()?;
    // The connection can close before the command returns.
    host.exec(&["systemctl", "reboot"])?;
    wait("the next boot", PATIENCE, || {
        sleep(Duration::from_secs(3));
        ensure!(boot()? != before, "it is still running");
        Ok(())
    })
}

/// Prints the events during a pause of `gap` milliseconds, and shortly before it.
fn print_events(platform: &Platform, start: u64, gap: u64) -> Result<()> {
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "1000"])?;
    for event in events.iter().filter(|it| (start - 3_000..start + gap).contains(&it.at.0)) {
        println!(
            "    {:>6} ms  {}: {}",
            event.at.0.cast_signed() - start.cast_signed(),
            event.about,
            event.text
        );
    }
    Ok(())
}
