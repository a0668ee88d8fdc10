//! A coordinator with a slow, failing, full or corrupt disk.

use std::fs;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::GroupView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::leader_loss::{Operator, leading};
use super::membership::{all_vote, remove};
use super::quorum::under_writes;
use super::recovery::{DIR, UNIT};
use crate::cli::error_code;
use crate::clock::{by_chance, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::Scenario;

pub const FSYNC: Scenario = Scenario {
    name: "coordinator-fsync",
    what: "the leading coordinator tolerates fsyncs of 1 to 5 s and exits on a failed one, and no acknowledged change is lost or repeated",
    runs: 20,
    act: fsync,
    ..Scenario::DEFAULT
};

pub const DISK: Scenario = Scenario {
    name: "coordinator-disk",
    what: "the leading coordinator survives a full disk, and one with a corrupt log refuses to start, names the file and offset, and is replaced",
    runs: 5,
    act: disk,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(30);
/// The seconds for which syncs are delayed, longer than the longest delay.
const SLOW_FOR: &str = "8";
/// The thread that writes the log. Only it is traced, so that the others are not slowed.
const LOG_THREAD: &str = "raft-log";

/// Enough for a few log segments and snapshots.
const SMALL_DISK: &str = "size=96m,mode=700";
const FILLER: &str = "/var/lib/muster/coordinator/filler";
/// A temporary location for the coordinator's directory.
const ASIDE: &str = "/var/lib/muster/coordinator.aside";
/// The bytes of a comment that pads a spec to nearly its size limit.
const PADDING: usize = 200 << 10;
/// This many padded specs are several times the log's preallocated space.
const SPECS_MAX: usize = 300;
/// The error code of a change that does not fit on the leader's disk.
const NO_ROOM: &str = "resource-exhausted";

/// The sizes of a log segment's header and a frame's header, and the alignment of frames.
const HEADER: usize = 64;
const FRAME_HEAD: usize = 16;
const ALIGN: usize = 8;

fn fsync(platform: &Platform) -> Result<Value> {
    under_writes(platform, |_, operator| {
        operator.goes_on()?;
        Ok(json!({ "slow": slow(platform, operator)?, "failed": failed(platform, operator)? }))
    })
}

fn process(host: &Host) -> Result<i32> {
    host.unit_status(UNIT)?.pid.with_context(|| format!("no coordinator runs on {}", host.name()))
}

/// Injects a fault into the log's syncs with strace, until the timeout or the thread's exit. Returns the trace, with file
/// names.
fn tamper(host: &Host, how: &str, seconds: &str) -> Result<String> {
    let script = format!(
        "thread=$(grep -lx {LOG_THREAD} /proc/{}/task/*/comm | cut -d/ -f5); \
         timeout {seconds} strace -y -p \"$thread\" -e trace=fsync,fdatasync -e inject=fsync,fdatasync:{how}",
        process(host)?
    );
    Ok(host.exec(&["sh", "-c", &script])?.stderr)
}

fn slow(platform: &Platform, operator: &Operator) -> Result<Value> {
    let host = leading(platform)?;
    let (before, begin, ms) = (process(&host)?, Instant::now(), 1_000 + by_chance(4_001));
    let trace = tamper(&host, &format!("delay_enter={ms}ms"), SLOW_FOR)?;
    let delayed = trace.matches("(DELAYED)").count();
    ensure!(delayed > 0, "no sync was delayed: {trace}");
    let (acknowledged, refused) = operator.answers(begin);
    operator.goes_on()?;
    ensure!(process(&host)? == before, "the coordinator of {} ended for a slow disk", host.name());
    Ok(json!({
        "each_ms": ms, "syncs": delayed, "changes": acknowledged, "refused": refused,
        "gap_ms": operator.longest_gap(begin).as_millis(), "still_leads": leading(platform)?.name() == host.name(),
    }))
}

fn failed(platform: &Platform, operator: &Operator) -> Result<Value> {
    let host = leading(platform)?;
    let (before, begin) = (process(&host)?, Instant::now());
    let known = fs::read(host.log_file(UNIT))?.len();
    let trace = tamper(&host, "error=EIO:when=1", "20")?;
    let call = trace.lines().find(|line| line.contains("(INJECTED)"));
    let file = call.and_then(|call| call.split(['<', '>']).nth(1));
    let file = file.with_context(|| format!("no sync failed: {trace}"))?;
    wait("the coordinator exits", SOON, || {
        ensure!(host.unit_status(UNIT)?.pid != Some(before), "it runs on after a sync of {file} failed");
        Ok(())
    })?;
    // Prevent the unit's restart, to check that the others continue without it.
    host.unit_stop(UNIT)?;
    let said = last_words(&host, known)?;
    ensure!(said.contains(file) && said.contains("Input/output error"), "of {file} it said: {said}");
    operator.goes_on()?;
    host.unit_start(UNIT)?;
    caught_up(platform)?;
    Ok(json!({ "said": said, "gap_ms": operator.longest_gap(begin).as_millis() }))
}

/// A coordinator's fatal error message, after the first `known` bytes of its output.
fn last_words(host: &Host, known: usize) -> Result<String> {
    let all = fs::read(host.log_file(UNIT))?;
    let new = String::from_utf8_lossy(all.get(known..).unwrap_or_default());
    let line = new.lines().find_map(|line| line.strip_prefix("muster-coordinator: "));
    Ok(line.with_context(|| format!("it gave no reason: {new}"))?.to_owned())
}

/// Waits until three voters have the current end of the log.
fn caught_up(platform: &Platform) -> Result<()> {
    let last = all_vote(platform, 3)?.last_log;
    wait(&format!("entry {last} on all coordinators"), SOON, || {
        let all = platform.cli.json::<GroupView>(&["coordinator", "ls"])?.coordinators;
        ensure!(all.iter().all(|one| one.matched >= Some(last)), "{all:?}");
        Ok(())
    })
}

fn disk(platform: &Platform) -> Result<Value> {
    under_writes(platform, |hosts, operator| {
        // All get a small disk, because the restart for it moves the leadership.
        let small = format!("mv {DIR} {ASIDE}; mkdir {DIR}; mount -t tmpfs -o {SMALL_DISK} tmpfs {DIR}");
        one_by_one(platform, hosts, &format!("{small}; cp -a {ASIDE}/. {DIR}; rm -r {ASIDE}"))?;
        let full = operator.goes_on().and_then(|()| full(platform, operator));
        let usual = format!("rm -f {FILLER}; cp -a {DIR} {ASIDE}; umount {DIR}; mv -T {ASIDE} {DIR}");
        let back = one_by_one(platform, hosts, &usual);
        let full = full.and_then(|samples| back.map(|()| samples))?;
        // Not the first one, through which coordinators join.
        let flipped = flipped(platform, &hosts[1 + by_chance(2)], operator)?;
        Ok(json!({ "full": full, "flipped": flipped }))
    })
}

/// Runs a script on each host, while its coordinator is stopped.
fn one_by_one(platform: &Platform, hosts: &[Host], script: &str) -> Result<()> {
    hosts.iter().try_for_each(|host| {
        host.unit_stop(UNIT)?;
        exec(host, &["sh", "-ec", script])?;
        host.unit_start(UNIT)?;
        all_vote(platform, 3).map(drop)
    })
}

fn full(platform: &Platform, operator: &Operator) -> Result<Value> {
    let host = leading(platform)?;
    let before = process(&host)?;
    let spec = bootstrap::spec(platform, specs::IMAGE)?;
    let applied = use_up(platform, &host, &spec)?;
    let refused = wait("a small change refused, too", SOON, || {
        let refused = operator.is_refused();
        // After a minute it transfers the leadership to a coordinator with free space.
        if leading(platform)?.name() != host.name() {
            return operator.goes_on().map(|()| None);
        }
        refused.map(|()| operator.refusal())
    })?;
    ensure!(refused.as_ref().is_none_or(|code| code == NO_ROOM), "refused with {refused:?}");
    exec(&host, &["rm", FILLER])?;
    let begin = Instant::now();
    operator.goes_on()?;
    caught_up(platform)?;
    let resumed = begin.elapsed().as_secs_f64();
    ensure!(process(&host)? == before, "the coordinator of {} ended for a full disk", host.name());
    apply(platform, &spec)?;
    Ok(
        json!({ "specs": applied, "said": refused, "gave_way": refused.is_none(), "resumed_after_s": resumed }),
    )
}

/// Applies a spec without waiting, since no service changes.
fn apply(platform: &Platform, yaml: &str) -> Result<()> {
    let path = platform.write_spec("large.yaml", yaml)?;
    platform.cli.json::<Value>(&["--yes", "apply", "--detach", &path.to_string_lossy()]).map(drop)
}

/// Keeps the disk full, and exhausts the log's preallocated space with ever smaller specs. Returns how many were accepted
/// before none fitted or the leader changed.
fn use_up(platform: &Platform, host: &Host, spec: &str) -> Result<usize> {
    let fill = format!("cat /dev/zero >> {FILLER}; df -B1 --output=avail {DIR} | tail -1");
    let (mut padding, mut applied) = (PADDING, 0);
    while applied < SPECS_MAX {
        // Refill regularly, because old segments and snapshots are deleted.
        if applied % 10 == 0 {
            wait("a disk without a free byte", SOON, || {
                let free = exec(host, &["sh", "-c", &fill])?;
                ensure!(free.trim() == "0", "{free} are free");
                Ok(())
            })?;
            if leading(platform)?.name() != host.name() {
                return Ok(applied);
            }
        }
        match apply(platform, &format!("# {applied} {}\n{spec}", "x".repeat(padding))) {
            Ok(()) => applied += 1,
            Err(error) if error_code(&error) != Some(NO_ROOM) => return Err(error),
            Err(_) if padding == 0 => return Ok(applied),
            Err(_) => padding /= 4,
        }
    }
    bail!("{applied} large specs were acknowledged on a full disk")
}

/// Corrupts a stopped coordinator's log, and follows the advice in its error message.
fn flipped(platform: &Platform, host: &Host, operator: &Operator) -> Result<Value> {
    host.unit_stop(UNIT)?;
    let (file, frame, at) = flip(host)?;
    let run =
        host.exec_within(&["muster-coordinator", "run"], SOON).context("it started with a wrong bit")?;
    let said = run.stderr.lines().last().unwrap_or_default();
    let named = said.contains(&format!("{file} is corrupt at offset {frame}:"));
    ensure!(!run.success() && named, "of byte {at} in the frame at {frame} of {file} it said: {said}");
    ensure!(said.contains("`muster coordinator remove`"), "it names no remedy: {said}");
    let begin = Instant::now();
    remove(platform, host)?;
    exec(host, &["mv", "-T", DIR, ASIDE])?;
    platform.join_coordinator(host)?;
    caught_up(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    exec(host, &["rm", "-r", ASIDE])?;
    operator.goes_on()?;
    Ok(json!({ "file": file, "byte": at, "frame": frame, "three_vote_after_s": whole }))
}

/// Flips a bit in a random frame, but not a segment's last, which would pass for a torn write. Returns the file, and the
/// offsets of the frame and the byte.
fn flip(host: &Host) -> Result<(String, usize, usize)> {
    let root = format!("/proc/{}/root", host.pid().context("the host is off")?);
    let listed = exec(host, &["find", &format!("{DIR}/log"), "-name", "log-*.seg"])?;
    let mut places = Vec::new();
    for file in listed.lines() {
        let mut frames = frames(&fs::read(format!("{root}{file}"))?);
        frames.pop();
        places.extend(frames.into_iter().map(|frame| (file, frame)));
    }
    let (file, frame) = places.get(by_chance(places.len())).context("the log has no frames")?;
    let (path, at) = (format!("{root}{file}"), frame.start + by_chance(frame.len()));
    let mut bytes = fs::read(&path)?;
    bytes[at] ^= 1 << by_chance(8);
    fs::write(&path, bytes)?;
    Ok(((*file).to_owned(), frame.start, at))
}

/// The byte ranges of a segment's frames, without the padding, which is never read.
fn frames(segment: &[u8]) -> Vec<Range<usize>> {
    let at = |start: usize| {
        let length = u32::from_le_bytes(segment.get(start + 4..start + 8)?.try_into().ok()?);
        (length > 0).then(|| start..start + FRAME_HEAD + length as usize)
    };
    std::iter::successors(at(HEADER), |frame| at(frame.end.next_multiple_of(ALIGN))).collect()
}
