//! What an automatic standby costs and loses with the default interval, and what a move sends.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use muster_model::view::{OperationView, StandbyView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::volumes::long_freeze;
use super::{SOON, fresh_standby, place_of, remove, shell};
use crate::cases;
use crate::clock::{now_ms, step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::partial_failures::site::settle;
use crate::specs;

/// Appends the query of a request to a file, and responds once that is on the disk.
const NOTES: &str = r#"  notes:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "trap exit TERM; httpd -f -p 8080 -h /www & wait"]
    ports: ["8947:8080"]
    volumes: ["data:/data"]
    files:
      - path: /www/cgi-bin/add
        mode: "0555"
        content: |
          #!/bin/sh
          echo "$QUERY_STRING" | dd of=/data/log oflag=append conv=notrunc,fsync 2>/dev/null && printf '\r\nstored'
"#;
const AUTOMATIC: &str = "    standby: { failover: automatic }\n";
const FILL: &str = "cd /data; mkdir tree; for n in $(seq 10000); do echo $n >tree/$n; done";
const HOLES: &str = "echo end | dd of=/data/sparse bs=1M seek=8192 2>&1";
/// Leaves no pause between two writes, so that each pass needs a freeze.
const BUSY: &str = "(while :; do echo line; usleep 3000; done >>/data/busy) >/dev/null 2>&1 &";
const LOSS_MAX_MS: u64 = 5_000;
/// The stamps and the sender's figures, with a margin for the other tasks of an idle platform.
const IDLE_ENTRIES_MAX: u64 = 10;
const LARGE_MIB: u64 = 60;
/// Those of the mesh. Heartbeats and leases do not need them.
const LARGE_PACKETS: &str = "udp dport 51820 meta length > 1000";
const FILLER: &str = "/var/lib/muster/filler";

pub fn run(platform: &Platform) -> Result<Value> {
    step("10,000 files", || apply(platform, "").and_then(|_| shell(platform, "notes", FILL)))?;
    let all: [(&str, &dyn Fn() -> Result<Value>); 8] = [
        ("sparse-move", &|| Ok(json!({ "sent_mib": sparse_move(platform)? }))),
        ("lease-warning", &|| lease_warning(platform).map(|()| Value::Null)),
        ("idle", &|| Ok(json!({ "raft_entries": idle(platform)? }))),
        ("drained-standby", &|| drained_standby(platform).map(|()| Value::Null)),
        ("maintenance", &|| maintenance(platform)),
        ("absent-standby", &|| absent_standby(platform).map(|()| Value::Null)),
        ("full-disks", &|| full_disks(platform)),
        ("long-freeze", &|| remove(platform, &["notes"]).and_then(|()| long_freeze(platform))),
    ];
    let samples = cases::run(&all)?;
    if platform.service("notes").is_ok() {
        remove(platform, &["notes"])?;
    }
    Ok(samples)
}

fn apply(platform: &Platform, more: &str) -> Result<String> {
    platform.apply(&specs::platform(&platform.settings, &[NOTES.to_owned() + more]))
}

fn standby(platform: &Platform) -> Result<StandbyView> {
    platform.service("notes")?.standby.pop().context("no standby")
}

/// Waits until a standby could take over, and returns its host.
fn arm(platform: &Platform) -> Result<Host> {
    apply(platform, AUTOMATIC)?;
    armed(platform)
}

fn armed(platform: &Platform) -> Result<Host> {
    wait("an automatic standby", SOON, || {
        let standby = standby(platform)?;
        platform.testbed.host(&standby.host.filter(|_| standby.automatic).context("none yet")?)
    })
}

fn lease_warning(platform: &Platform) -> Result<()> {
    let plan = apply(platform, AUTOMATIC)?;
    ensure!(plan.contains("is cut off from the network"), "{plan}");
    Ok(())
}

/// The complete copy stays until its successor is complete.
fn drained_standby(platform: &Platform) -> Result<()> {
    let old = arm(platform)?;
    let has_copy =
        || exec(&old, &["find", "/var/lib/muster/agent/copies", "-name", "10000"]).map(|it| !it.is_empty());
    platform.testbed.filter(LARGE_PACKETS)?;
    platform.cli.run(&["--yes", "host", "drain", "--detach", old.name()])?;
    let was_kept = wait("another standby host", SOON, || {
        ensure!(standby(platform)?.host.is_some_and(|host| host != old.name()), "none yet");
        sleep(Duration::from_secs(5));
        has_copy()
    });
    platform.testbed.heal()?;
    wait("the old copy is deleted", SOON, || (!has_copy()?).then_some(()).context("it is still there"))?;
    platform.cli.run(&["--yes", "host", "uncordon", old.name()])?;
    ensure!(was_kept?, "the only copy was deleted before its successor was complete");
    Ok(())
}

/// Waits until the hosts have the app's volume and one copy of it, and no kept data of the app.
fn no_leftovers(platform: &Platform) -> Result<()> {
    wait("nothing is left behind", SOON / 2, || {
        let mut found = Vec::new();
        for host in platform.hosts()? {
            let paths = exec(&host, &["find", "/var/lib/muster/agent", "-path", "*/tree/10000"])?;
            found.extend(paths.lines().map(|path| format!("{}:{path}", host.name())));
        }
        let kept: Vec<Value> = platform.cli.json(&["data", "ls", "notes"])?;
        ensure!(found.len() == 2 && kept.is_empty(), "{} copies: {found:?}; {kept:?}", found.len());
        Ok(())
    })
}

fn sent_mib(host: &Host) -> Result<u64> {
    let counters = exec(host, &["awk", "$1 == \"muster0:\" { print $10 }", "/proc/net/dev"])?;
    Ok(counters.trim().parse::<u64>()? >> 20)
}

fn used_mib(host: &Host) -> Result<u64> {
    let script =
        "sync; df -BM --output=used /var/lib/muster /var/lib/docker | awk '{ sum += $1 } END { print sum }'";
    Ok(exec(host, &["sh", "-ec", script])?.trim().parse()?)
}

/// Two rounds of maintenance move the app to its standby and back without copying it again. A drain leaves nothing either.
fn maintenance(platform: &Platform) -> Result<Value> {
    shell(platform, "notes", &format!("dd if=/dev/urandom of=/data/large bs=1M count={LARGE_MIB} 2>&1"))?;
    arm(platform)?;
    fresh_standby(platform, "notes")?;
    let (hosts, mut log) = (platform.hosts()?, shell(platform, "notes", "md5sum /data/large")?);
    let sent = || hosts.iter().map(sent_mib).sum::<Result<u64>>();
    let used = || hosts.iter().map(used_mib).sum::<Result<u64>>();
    let used_before = used()?;
    // The app's host loses power as soon as the app has left. That resets its counter.
    let first = place_of(platform, "notes")?.0;
    platform.cli.run(&["--yes", "host", "maintenance", first.name()])?;
    first.kill().and_then(|()| first.start())?;
    platform.cli.run(&["--yes", "host", "uncordon", first.name()])?;
    settle(platform)?;
    fresh_standby(platform, "notes")?;
    let before = sent()?;
    for host in hosts.iter().chain(&hosts) {
        shell(platform, "notes", &format!("echo {} >>/data/rounds", host.name()))?;
        log += &format!("{}\n", host.name());
        platform.cli.run(&["--yes", "host", "maintenance", host.name()])?;
        platform.cli.run(&["--yes", "host", "uncordon", host.name()])?;
        armed(platform)?;
    }
    fresh_standby(platform, "notes")?;
    let sent = sent()? - before;
    let (is_clean, grown) = (no_leftovers(platform), used()?.saturating_sub(used_before));
    is_clean.with_context(|| format!("{grown} MiB more are used"))?;
    ensure!(sent < LARGE_MIB && grown < LARGE_MIB / 2, "{sent} MiB were sent, and {grown} MiB more are used");
    let own = place_of(platform, "notes")?.0;
    platform.cli.run(&["--yes", "host", "drain", own.name()])?;
    let is_clean = armed(platform).and_then(|_| no_leftovers(platform));
    platform.cli.run(&["--yes", "host", "uncordon", own.name()])?;
    let found = shell(platform, "notes", "md5sum /data/large; cat /data/rounds; rm /data/large")?;
    ensure!(found == log, "{log} became {found}");
    is_clean.map(|()| json!({ "sent_mib": sent, "grown_mib": grown }))
}

/// The standby's host stays off in its maintenance until another host has the standby.
fn absent_standby(platform: &Platform) -> Result<()> {
    apply(platform, &format!("{AUTOMATIC}    replace_after: 10s\n"))?;
    let old = armed(platform)?;
    platform.cli.run(&["--yes", "host", "maintenance", old.name()])?;
    old.kill()?;
    let moved = wait("another standby", SOON, || {
        let standby = standby(platform)?;
        ensure!(standby.as_of.is_some() && standby.host.is_some_and(|host| host != old.name()), "none yet");
        Ok(())
    });
    old.start()?;
    platform.cli.run(&["--yes", "host", "uncordon", old.name()])?;
    settle(platform)?;
    moved.and_then(|()| no_leftovers(platform))
}

/// The app's host loses power while all disks are 92 % full.
fn full_disks(platform: &Platform) -> Result<Value> {
    arm(platform)?;
    let (hosts, source) = (platform.hosts()?, place_of(platform, "notes")?.0);
    let fill = format!(
        "df -B1 --output=used,avail /var/lib/muster | awk 'NR == 2 {{ printf \"%.0f\", $2 - ($1 + $2) * 0.08 }}' \
         | xargs fallocate {FILLER} -l"
    );
    hosts.iter().try_for_each(|host| exec(host, &["sh", "-ec", &fill]).map(drop))?;
    shell(platform, "notes", BUSY)?;
    let filled = now_ms();
    let fresh = wait("a pass on the full disks", SOON / 2, || {
        let standby = standby(platform)?;
        ensure!(standby.as_of.is_some_and(|at| at.0 > filled + 1_000), "{standby:?}");
        Ok(())
    });
    let loss = fresh.and_then(|()| power_loss(platform, &source));
    source.start()?;
    hosts.iter().try_for_each(|host| exec(host, &["rm", FILLER]).map(drop))?;
    settle(platform).and(loss)
}

/// Returns the MiB that the source has sent.
fn sparse_move(platform: &Platform) -> Result<u64> {
    shell(
        platform,
        "notes",
        &format!("{HOLES}; dd if=/dev/urandom of=/data/large bs=1M count={LARGE_MIB} 2>&1"),
    )?;
    let source = place_of(platform, "notes")?.0;
    let sent = || sent_mib(&source);
    let before = sent()?;
    // So that the move lasts on any machine.
    platform.testbed.filter(&format!("{LARGE_PACKETS} limit rate over 6 mbytes/second"))?;
    let mut command = platform.cli.command(&["--yes", "service", "replace", "notes/1"]);
    let mut replace = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let shown = wait("the move's progress", Duration::from_secs(60), || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        let has_progress =
            |it: &&OperationView| it.code == "volume-copy-progress" && !it.step.contains("(0 %)");
        Ok(operations.iter().find(has_progress).with_context(|| format!("{operations:?}"))?.step.clone())
    });
    platform.testbed.heal()?;
    if shown.is_err() {
        replace.kill()?;
    }
    let status = replace.wait()?;
    ensure!(status.success(), "the move has failed after `{}`", shown?);
    let (sent, copy) =
        (sent()? - before, shell(platform, "notes", "cd /data; du -k sparse; tail -c 4 sparse; rm large")?);
    ensure!(
        (LARGE_MIB..3 * LARGE_MIB).contains(&sent) && copy == "4\tsparse\nend\n",
        "{sent} MiB were sent, and the copy is {copy}"
    );
    Ok(sent)
}

/// Returns the number of Raft entries in 20 s.
fn idle(platform: &Platform) -> Result<u64> {
    arm(platform)?;
    fresh_standby(platform, "notes")?;
    let first = platform.status()?;
    let mut last = first.clone();
    while last.at.since(first.at).0 < 20_000 {
        sleep(Duration::from_millis(1_500));
        last = platform.status()?;
        let standby =
            last.services.iter().find_map(|service| service.standby.first()).context("no standby")?;
        ensure!(
            standby.as_of.is_some_and(|at| last.at.since(at).0 <= LOSS_MAX_MS),
            "at {:?}: {standby:?}",
            last.at
        );
    }
    let entries = last.index.0 - first.index.0;
    ensure!(entries <= IDLE_ENTRIES_MAX, "{entries} Raft entries");
    Ok(entries)
}

/// An outside client appends five lines a second.
fn power_loss(platform: &Platform, source: &Host) -> Result<Value> {
    let (address, is_over) = (source.address(), AtomicBool::new(false));
    let (acknowledged, at, standby) = std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut acknowledged = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let line = now_ms();
                acknowledged.extend(append(address, line).ok().map(|()| line));
                sleep(Duration::from_millis((line + 200).saturating_sub(now_ms())));
            }
            acknowledged
        });
        sleep(Duration::from_secs(20));
        let standby = platform.service("notes");
        let (at, killed) = (now_ms(), source.kill());
        is_over.store(true, Ordering::Relaxed);
        killed.and_then(|()| Ok((client.join().map_err(|_| anyhow!("the client panicked"))?, at, standby)))
    })?;
    let log = wait("the standby serves", SOON, || {
        let host = place_of(platform, "notes")?.0;
        ensure!(host.name() != source.name(), "it has not taken over");
        append(host.address(), 0)?;
        shell(platform, "notes", "[ $(ls /data/tree | wc -l) = 10000 ]; cat /data/log")
    })?;
    let kept: BTreeSet<u64> = log.lines().map(str::parse).collect::<Result<_, _>>()?;
    let lost: Vec<u64> = acknowledged.iter().copied().filter(|line| !kept.contains(line)).collect();
    let span = acknowledged.last().zip(lost.first()).map_or(0, |(last, first)| last - first);
    ensure!(acknowledged.len() >= 50, "only {} lines were acknowledged", acknowledged.len());
    ensure!(span <= LOSS_MAX_MS && acknowledged.ends_with(&lost), "fault at {at}, lost {lost:?}");
    let freeze = standby?.standby.pop().and_then(|it| it.freeze_ms).context("no pass needed a freeze")?;
    Ok(json!({ "lines": acknowledged.len(), "lost": lost.len(), "lost_ms": span, "freeze_ms": freeze }))
}

fn append(address: Ipv4Addr, line: u64) -> Result<()> {
    let timeout = Duration::from_secs(2);
    let (mut stream, mut response) =
        (TcpStream::connect_timeout(&(address, 8_947).into(), timeout)?, String::new());
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET /cgi-bin/add?{line} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut response)?;
    ensure!(response.ends_with("stored"), "{response}");
    Ok(())
}
