//! A container with much output: its log files stay bounded, and `muster logs` returns the last lines.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::apps::platform::spec;
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;

pub const LOG_BOUNDS: Scenario = Scenario {
    name: "log-bounds",
    what: "60 MiB of container output is rotated within three files of 10 MiB, and `logs` returns the last lines",
    runs: 3,
    act: log_bounds,
    ..Scenario::DEFAULT
};

const SERVICE: &str = "log-bounds";
/// The number of lines, each numbered and 1 KiB long.
const LINES: usize = 61_440;
/// The lines that are requested at the end, enough to sometimes span two files.
const TAIL: usize = 5_000;
/// The agent's log rotation settings. A file may exceed its 10 MiB by one line.
const FILES: usize = 3;
const FILE_BYTES: u64 = (10 << 20) + 2_048;
const SOON: Duration = Duration::from_secs(60);

/// An app that starts to write once `/tmp/begin` exists. It pauses, because Docker drops what exceeds its buffer.
fn service() -> String {
    format!(
        r#"  {SERVICE}:
    kind: app
    image: muster/busybox:1.35
    command: [sh, /write]
    files:
      - path: /write
        content: |
          until [ -e /tmp/begin ]; do sleep 1; done
          awk 'BEGIN {{ for (line = 1; line <= {LINES}; line++) {{
            printf "%07d %1015s\n", line, "."
            if (line % 1024 == 0) system("sleep 0.3") }} }}'
          exec sleep 1000000
    stop: {{ timeout: 1s }}
"#
    )
}

fn log_bounds(platform: &Platform) -> Result<Value> {
    let usual = spec(platform)?;
    platform.apply(&format!("{usual}{}", service()))?;
    let shown = written(platform);
    platform.cli.run(&["--yes", "service", "remove", SERVICE, "--destroy-data"])?;
    platform.apply(&usual)?;
    shown
}

fn written(platform: &Platform) -> Result<Value> {
    let member =
        platform.wait_healthy(SERVICE, SOON)?.members.into_iter().next().context("it has no member")?;
    let (slot, host) = (member.slot.to_string(), platform.testbed.host(member.host.as_str())?);
    let id = container(&host, &member)?;
    let log = host.docker(&["inspect", "-f", "{{.LogPath}}", &id], SOON)?.trim().to_owned();
    platform.cli.run(&["exec", &slot, "--", "touch", "/tmp/begin"])?;
    let begin = Instant::now();
    let mut largest = 0_u64;
    wait("the last line told", SOON, || {
        largest = largest.max(sizes(&host, &log)?.iter().sum());
        let last = numbers(&platform.cli.run(&["logs", &slot, "--tail", "1"])?);
        ensure!(last == [LINES], "told is {last:?}");
        Ok(())
    })?;
    let took = begin.elapsed().as_secs_f64();
    let files = sizes(&host, &log)?;
    ensure!(
        files.len() == FILES && files.iter().all(|bytes| *bytes <= FILE_BYTES),
        "the files have {files:?} bytes"
    );
    let most = FILE_BYTES * u64::try_from(FILES)?;
    ensure!(largest <= most, "once there were {largest} bytes");
    let told = numbers(&platform.cli.run(&["logs", &slot, "--tail", &TAIL.to_string()])?);
    ensure!(
        told.iter().copied().eq(LINES - TAIL + 1..=LINES),
        "{} lines were told, {:?} to {:?}",
        told.len(),
        told.first(),
        told.last()
    );
    Ok(json!({
        "written_bytes": LINES << 10, "took_s": took, "largest_bytes": largest, "files_bytes": files, "told": told.len(),
    }))
}

/// Bytes of each log file of a container.
fn sizes(host: &Host, log: &str) -> Result<Vec<u64>> {
    let said = exec(host, &["sh", "-c", &format!("stat -c %s {log}*")])?;
    said.lines().map(|bytes| Ok(bytes.parse()?)).collect()
}

/// The number at the beginning of each line.
fn numbers(said: &str) -> Vec<usize> {
    let number = |line: &str| line.split_whitespace().next()?.parse().ok();
    said.lines().filter_map(number).collect()
}
