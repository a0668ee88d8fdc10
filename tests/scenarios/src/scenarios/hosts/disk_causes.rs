//! When a disk runs out, only the app that fills it stops, in whichever way it does so.

use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::observed::DiskStopCause;
use muster_model::view::{HealthWord, MemberView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::disk::{DISK, small_disk};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::backups::postgres::{SERVICE, start_writer};
use crate::scenarios::gateway::https::Client;
use crate::scenarios::gateway::{edge, load};
use crate::scenarios::network::audiences::container;
use crate::scenarios::platform::monitoring::receivers::Receiver;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "disk-filler",
    what: "an app that fills its volume, its layer or the inode table is stopped, named and resumed, and does not fail over, while PostgreSQL and another app keep serving",
    images: &["traefik"],
    runs: 3,
    medians: &[("max_gap_ms", 2_000.0)],
    effect: Effect::Spends,
    act: filler,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);
const DOCKER_DISK: &str = "/var/lib/docker";
/// What an app can take before its disk is full, in MiB. The rest is allocated, which is much faster than writing it.
const ROOM_MIB: u64 = 600;
/// What must always stay free, in MiB.
const FREE_MIN_MIB: u64 = 40;
/// About 100 MB/s, through short-lived processes.
pub const APPEND: &str = "while :; do dd if=/dev/zero bs=1M count=10 >>$0 & sleep 0.1; wait; done";
const APPS: &str = r#"  logger:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, "1000000"]
    replicas: 3
    volumes: ["data:/data"]
    read_only: false
    user: "0"
    stop: { timeout: 1s }
    update: { soak: 1s }
  notes:
    kind: app
    image: muster/busybox:1.35
    command: [sleep, "1000000"]
    volumes: ["data:/data"]
    standby: { failover: automatic }
    stop: { timeout: 1s }
    update: { soak: 1s }
"#;
const NOTIFY: &str =
    "secrets:\n  team-url: { external: true }\nnotify:\n  team: { kind: webhook, secret: team-url }\n";

pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    let hosts = platform.hosts()?;
    step("small disks", || hosts.iter().try_for_each(small_disk))?;
    platform.wait_for_voters(hosts.len().min(3))?;
    wait("the mesh", SOON, || platform.cli.run(&["net", "check"])).map(drop)
}

pub fn free_mib(host: &Host, disk: &str) -> Result<u64> {
    let output = exec(host, &["df", "-BM", "--output=avail", disk])?;
    Ok(output.lines().last().context("no output")?.trim().trim_end_matches('M').parse()?)
}

/// Allocates a file that is not Muster's, so that this many MiB stay free.
pub fn leave(host: &Host, disk: &str, mib: u64) -> Result<()> {
    exec(host, &["rm", "-f", &format!("{disk}/foreign")])?;
    let size = format!("{}M", free_mib(host, disk)?.checked_sub(mib).context("too little is free")?);
    exec(host, &["fallocate", "-l", &size, &format!("{disk}/foreign")]).map(drop)
}

/// Starts a script in the background of a member's container.
pub fn begin(platform: &Platform, member: &MemberView, script: &str, file: &str) -> Result<Host> {
    let host = platform.testbed.host(member.host.as_str())?;
    host.docker(&["exec", "-d", &container(&host, member)?, "sh", "-c", script, file], SOON)?;
    Ok(host)
}

/// Waits until exactly these members are stopped, for this cause.
pub fn stopped(platform: &Platform, members: &[MemberView], cause: DiskStopCause) -> Result<()> {
    wait("the cause is stopped", SOON, || {
        let all = platform.status()?.services.into_iter().flat_map(|service| service.members);
        let found: Vec<_> = all.filter_map(|it| Some((it.member, it.disk?.stopped?))).collect();
        ensure!(found.iter().copied().eq(members.iter().map(|it| (it.member, cause))), "stopped: {found:?}");
        Ok(())
    })
}

/// Runs `act`, during which these disks must not run out.
pub fn with_room<T: Send>(hosts: &[Host], disk: &str, act: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    scope(|threads| {
        let (running, mut least) = (threads.spawn(act), u64::MAX);
        while !running.is_finished() {
            least =
                hosts.iter().try_fold(least, |least, host| free_mib(host, disk).map(|it| it.min(least)))?;
            sleep(Duration::from_millis(500));
        }
        ensure!(least >= FREE_MIN_MIB, "{disk} ran out of space: {least} MiB were free");
        running.join().expect("the action does not panic")
    })
}

pub fn resume(platform: &Platform, app: &str) -> Result<Vec<MemberView>> {
    platform.cli.run(&["--yes", "service", "start", app])?;
    Ok(platform.wait_healthy(app, SOON)?.members)
}

fn longest_gap(writer: Writer) -> Result<u64> {
    writer.wait_steady()?;
    let gap = writer.acknowledged()?.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max();
    judge_losses(&writer.finish()?, 100)?;
    gap.filter(|gap| *gap < 5_000).with_context(|| format!("no write for {gap:?} ms"))
}

fn filler(platform: &Platform) -> Result<Value> {
    let (hosts, settings) = (platform.hosts()?, &platform.settings);
    let receiver = Receiver::webhook(platform.testbed.machine_address())?;
    step("a site, a database and two apps", || {
        let site = specs::app(settings, 3, "shop") + &format!("    routes: [{{ host: {} }}]\n", load::NAME);
        let database = format!("  {SERVICE}: {{ kind: postgres, version: 17 }}\n");
        let url = platform.write_spec("team-url", &format!("http://{}/", receiver.address))?;
        platform.cli.run(&["--yes", "secret", "set", "team-url", "--from-file", &url.to_string_lossy()])?;
        platform.apply(
            &(specs::platform(settings, &[edge(&hosts, ""), site, database, APPS.to_owned()]) + NOTIFY),
        )?;
        platform.wait_healthy(SERVICE, SOON)
    })?;
    let (client, gateways) =
        (Client::of_platform(platform)?, Vec::from_iter(hosts.iter().map(Host::address)));
    for gateway in &gateways {
        wait("the route", SOON, || client.expect(200, *gateway, &format!("https://{}/", load::NAME), &[]))?;
    }
    hosts.iter().try_for_each(|host| leave(host, DISK, ROOM_MIB))?;
    let (writer, loggers) = (start_writer(platform, 9_432)?, platform.wait_healthy("logger", SOON)?.members);
    let requests = step("three replicas write without end", || {
        load::without_failure(&client, &gateways, || {
            with_room(&hosts, DISK, || {
                loggers.iter().try_for_each(|it| begin(platform, it, APPEND, "/data/log").map(drop))?;
                stopped(platform, &loggers, DiskStopCause::Space)
            })
        })
    })?;
    // It also depends on the speed of the machine's disk, so it is judged after the other steps.
    let gap = longest_gap(writer);
    step("the cause is named", || named(platform, &receiver))?;
    step("it stays stopped, and is resumed to delete its files", || {
        hosts[0].unit_stop("muster-agent")?;
        hosts[0].unit_start("muster-agent")?;
        sleep(Duration::from_secs(5));
        stopped(platform, &loggers, DiskStopCause::Space)?;
        let delete =
            |it: &MemberView| platform.cli.run(&["exec", &it.slot.to_string(), "--", "rm", "/data/log"]);
        resume(platform, "logger")?.iter().try_for_each(|it| delete(it).map(drop))
    })?;
    step("an app with a standby does not fail over", || with_standby(platform, &hosts))?;
    step("a layer, a deleted file, and inodes", || other_ways(platform, &loggers))?;
    Ok(json!({ "max_gap_ms": gap?, "requests": requests }))
}

fn named(platform: &Platform, receiver: &Receiver) -> Result<()> {
    let page = String::from_utf8_lossy(&platform.cli.output(&["status"])?.stdout).into_owned();
    println!("{page}");
    ensure!(page.contains("muster service start logger") && !page.contains("image prune"), "{page}");
    let logger = platform.service("logger")?;
    let sizes = Vec::from_iter(logger.members.iter().map(|it| it.disk.map_or(0, |disk| disk.bytes >> 20)));
    ensure!(logger.health.word == HealthWord::Down && sizes.iter().all(|mib| *mib > 100), "{logger:?}");
    platform.wait_healthy(SERVICE, SOON)?;
    wait("a notification", SOON, || {
        let messages = receiver.messages();
        ensure!(messages.iter().any(|it| it.contains("disk-stop/logger")), "{messages:?}");
        Ok(())
    })
}

fn with_standby(platform: &Platform, hosts: &[Host]) -> Result<()> {
    let notes = wait("a standby that would take over", SOON, || {
        let service = platform.service("notes")?;
        ensure!(service.standby.iter().any(|it| it.automatic), "{:?}", service.standby);
        Ok(service.members)
    })?;
    with_room(hosts, DISK, || {
        begin(platform, &notes[0], APPEND, "/data/log")?;
        stopped(platform, &notes, DiskStopCause::Space)?;
        // Longer than a failover takes.
        sleep(Duration::from_secs(25));
        stopped(platform, &notes, DiskStopCause::Space)
    })?;
    platform.cli.run(&["run", "notes", "--", "rm", "/data/log"])?;
    let now = resume(platform, "notes")?;
    ensure!(now.iter().map(|it| it.member).eq([notes[0].member]), "{notes:?} became {now:?}");
    Ok(())
}

/// Each of the three members runs out of something else.
fn other_ways(platform: &Platform, loggers: &[MemberView]) -> Result<()> {
    let host = platform.testbed.host(loggers[0].host.as_str())?;
    leave(&host, DOCKER_DISK, 2 * ROOM_MIB)?;
    with_room(&[host], DOCKER_DISK, || {
        begin(platform, &loggers[0], APPEND, "/log")?;
        let deleted =
            "exec >/data/log; rm /data/log; while :; do dd if=/dev/zero bs=1M count=10; sleep 0.1; done";
        begin(platform, &loggers[1], deleted, "sh")?;
        stopped(platform, &loggers[..2], DiskStopCause::Space)
    })?;
    resume(platform, "logger")?;
    begin(
        platform,
        &loggers[2],
        "mkdir $0; cd $0; n=0; while :; do n=$((n + 1)); true >$n; done",
        "/data/sessions",
    )?;
    stopped(platform, &loggers[2..], DiskStopCause::Inodes)?;
    resume(platform, "logger")?;
    platform.cli.run(&["exec", &loggers[2].slot.to_string(), "--", "rm", "-r", "/data/sessions"]).map(drop)
}
