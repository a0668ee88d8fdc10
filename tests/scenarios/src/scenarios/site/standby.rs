//! What an automatic standby costs and loses with the default interval, and what a move sends.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use muster_model::view::OperationView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{SOON, fresh_standby, place_of, remove, shell};
use crate::clock::{now_ms, step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::partial_failures::site::{DISK_GIB, settle};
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
const FILL: &str = "cd /data; mkdir tree; for n in $(seq 10000); do echo $n >tree/$n; done; \
    echo end | dd of=sparse bs=1M seek=8192 2>/dev/null";
/// Leaves no pause between two writes, so that each pass needs a freeze.
const BUSY: &str = "(while :; do echo line; usleep 3000; done >>/data/busy) >/dev/null 2>&1 &";
const LOSS_MAX_MS: u64 = 5_000;
/// The stamps and the sender's figures, with a margin for the other tasks of an idle platform.
const IDLE_ENTRIES_MAX: u64 = 10;
const LARGE_MIB: u64 = 60;
/// Slows the large packets of the mesh, so that a move lasts on any machine.
const THROTTLE: &str = "udp dport 51820 meta length > 1000 limit rate over 6 mbytes/second";
const FILLER: &str = "/var/lib/muster/filler";

pub fn run(platform: &Platform) -> Result<Value> {
    let (hosts, apply) = (platform.hosts()?, |more| {
        platform.apply(&specs::platform(&platform.settings, &[NOTES.to_owned() + more]))
    });
    step("each host gets a data disk", || {
        hosts.iter().try_for_each(|host| host.add_data_disk(DISK_GIB))?;
        settle(platform)
    })?;
    step("10,000 files and 8 GiB of holes", || apply("").and_then(|_| shell(platform, "notes", FILL)))?;
    let sent_mib = step("a move shows progress, and sends no holes", || sparse_move(platform))?;
    step("an automatic standby", || {
        apply(AUTOMATIC)?;
        wait("its lease", SOON, || {
            fresh_standby(platform, "notes")?.automatic.then_some(()).context("none yet")
        })
    })?;
    let entries = step("an idle copy stays fresh", || idle(platform))?;
    let fill = format!(
        "df -B1 --output=used,avail /var/lib/muster | awk 'NR == 2 {{ printf \"%.0f\", $2 - ($1 + $2) * 0.08 }}' \
         | xargs fallocate {FILLER} -l"
    );
    hosts.iter().try_for_each(|host| exec(host, &["sh", "-ec", &fill]).map(drop))?;
    let source = place_of(platform, "notes")?.0;
    shell(platform, "notes", BUSY)?;
    let loss = step("its host loses power, with all disks 92 % full", || power_loss(platform, &source));
    source.start()?;
    hosts.iter().try_for_each(|host| exec(host, &["rm", FILLER]).map(drop))?;
    let loss = loss?;
    settle(platform)?;
    remove(platform, &["notes"])?;
    Ok(json!({ "sent_mib": sent_mib, "idle_entries": entries, "power_loss": loss }))
}

/// Returns the MiB that the source has sent.
fn sparse_move(platform: &Platform) -> Result<u64> {
    shell(platform, "notes", &format!("dd if=/dev/urandom of=/data/large bs=1M count={LARGE_MIB} 2>&1"))?;
    let source = place_of(platform, "notes")?.0;
    let sent = || -> Result<u64> {
        let counters = exec(&source, &["awk", "$1 == \"muster0:\" { print $10 }", "/proc/net/dev"])?;
        Ok(counters.trim().parse::<u64>()? >> 20)
    };
    let before = sent()?;
    platform.testbed.filter(THROTTLE)?;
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
