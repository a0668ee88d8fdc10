//! Delayed, reordered and duplicated packets between hosts must cause no failover.

use std::collections::BTreeSet;
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::{BadLinks, Host};
use serde_json::{Value, json};

use crate::clock::now_ms;
use crate::platform::{Platform, exec};
use crate::scenarios::control_plane::membership::all_vote;
use crate::scenarios::control_plane::recovery::{all_starts, three};
use crate::scenarios::hosts::partial_faults::{called_down, wait_well};
use crate::scenarios::security::certificates::restarted;
use crate::suite::Scenario;
use crate::witnesses::{Witnesses, longest_pause};

pub const BAD_LINKS: Scenario = Scenario {
    name: "bad-links",
    what: "delayed, reordered and duplicated packets mark no host down and cause no database failover, and with `--timings wan` fail no change",
    runs: 5,
    act: bad_links,
    ..Scenario::DEFAULT
};

const LINKS: BadLinks = BadLinks { delay_ms: 75, jitter_ms: 50, duplicate_percent: 5 };
/// The coordinators' timings preset for such links, and the file that stores it.
const WIDE: &str = "wan";
const NODE: &str = "/var/lib/muster/coordinator/identity/node.json";
/// The minimum duration of the fault: the TTL of PostgreSQL's leader lock.
const SPELL: Duration = Duration::from_secs(20);
/// The pause between the operator's changes.
const BETWEEN: Duration = Duration::from_secs(1);
/// Only one row per second is required, because each commit waits for the standby.
const ROWS_MIN: usize = 20;

fn bad_links(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let (name, hosts) = (platform.settings.service.as_str(), platform.hosts()?);
    let (leader, _) = platform.leader(name)?;
    let (before, begin) = (all_starts(&hosts)?, now_ms());
    let witnesses = Witnesses::of_postgres(platform, None)?;
    // With the default timings Raft heartbeats time out. Changes may be refused, but nothing else may happen.
    let (usual, first) = spell(platform)?;
    let (wide, second) = with_wide_timings(platform, || spell(platform))?;
    wait_well(platform)?;
    let writes = witnesses.judge_lossless(2 * ROWS_MIN)?;
    let meanwhile =
        [first, second].map(|spell| writes.iter().filter(|write| spell.contains(&write.at)).count());
    ensure!(
        meanwhile.iter().all(|rows| *rows >= ROWS_MIN),
        "only {meanwhile:?} rows acknowledged over bad links"
    );
    ensure!(wide["refused"] == 0, "changes were refused with timings `{WIDE}`: {wide}");
    let down = called_down(platform, begin)?;
    ensure!(down.is_empty(), "called down: {down:?}, which were there all the time");
    let (now, _) = platform.leader(name)?;
    ensure!(now.slot == leader.slot, "the leading role moved from {} to {}", leader.slot, now.slot);
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    Ok(json!({
        "usual": usual, WIDE: wide, "acked": writes.len(), "acked_meanwhile": meanwhile, "max_gap_ms": longest_pause(&writes),
    }))
}

/// Runs `meanwhile` as if every coordinator had been created with `--timings wan`.
fn with_wide_timings<T>(platform: &Platform, meanwhile: impl FnOnce() -> Result<T>) -> Result<T> {
    let coordinators = three(platform)?;
    let node: Value = serde_json::from_str(&exec(&coordinators[0], &["cat", NODE])?)?;
    let usual = node["timings"].as_str().context("a coordinator without timings")?;
    let set = |timings: &str| {
        let line = format!(r#""timings": "{timings}""#);
        let change = format!(r#"sed -i 's/"timings": "[a-z]*"/{line}/' {NODE}; grep -q '{line}' {NODE}"#);
        restarted(platform, &coordinators, &change)
    };
    let shown = set(WIDE).and_then(|()| meanwhile());
    let restored = set(usual);
    shown.and_then(|shown| restored.map(|()| shown))
}

/// Degrades the links for a while, and returns the samples and the period.
fn spell(platform: &Platform) -> Result<(Value, Range<u64>)> {
    let begin = now_ms();
    let shown = platform.testbed.bad_links(LINKS).and_then(|()| changes(platform));
    let end = now_ms();
    platform.testbed.heal()?;
    all_vote(platform, 3)?;
    Ok((shown?, begin..end))
}

/// Makes changes continuously. Pings before and after prove that the fault was active.
fn changes(platform: &Platform) -> Result<Value> {
    let ([first, second, third], begin) = (three(platform)?, Instant::now());
    let before = measured(&first, &second)?;
    let (mut took, mut refused) = (Vec::new(), 0);
    while took.len() + refused == 0 || begin.elapsed() < SPELL {
        let asked = Instant::now();
        match platform.cli.run(&["token", "host"]) {
            Ok(_) => took.push(asked.elapsed().as_millis()),
            Err(_) => refused += 1,
        }
        sleep(BETWEEN);
    }
    let links = [before, measured(&second, &third)?];
    Ok(json!({ "links": links, "taken": took.len(), "refused": refused, "slowest_ms": took.iter().max() }))
}

/// Sends enough pings in quick succession that some are reordered and duplicated.
fn measured(from: &Host, to: &Host) -> Result<Value> {
    judge_pings(&exec(from, &["busybox", "ping", "-c", "150", "-i", "0.01", &to.address().to_string()])?)
        .with_context(|| format!("from {} to {}", from.name(), to.name()))
}

/// Checks only lower bounds, because a busy machine adds to every round trip.
fn judge_pings(said: &str) -> Result<Value> {
    let answers: Vec<(u32, f64)> = said.lines().filter_map(answer).collect();
    let mut seen = BTreeSet::new();
    let firsts: Vec<_> = answers.iter().filter(|(number, _)| seen.insert(*number)).collect();
    let twice = answers.len() - firsts.len();
    let overtaken = firsts.windows(2).filter(|pair| pair[1].0 < pair[0].0).count();
    let mut times: Vec<f64> = firsts.iter().map(|(_, ms)| *ms).collect();
    times.sort_by(f64::total_cmp);
    let median = *times.get(times.len() / 2).context("no ping was answered")?;
    let found = json!({
        "least_ms": times.first(), "median_ms": median, "most_ms": times.last(), "twice": twice, "overtaken": overtaken,
    });
    let late = median >= f64::from(2 * LINKS.delay_ms - LINKS.jitter_ms);
    ensure!(late && twice > 0 && overtaken > 0, "the link is not as bad as it should be: {found}");
    Ok(found)
}

/// Parses the sequence number and round-trip time of a ping reply.
fn answer(line: &str) -> Option<(u32, f64)> {
    let field = |key: &str| line.split(' ').find_map(|word| word.strip_prefix(key));
    Some((field("seq=")?.parse().ok()?, field("time=")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_bad_only_if_it_delays_reorders_and_duplicates() {
        let is_bad = |numbers: &[u32], ms: f64| {
            let line = |number: &u32| format!("64 bytes from 192.0.2.1: seq={number} ttl=62 time={ms} ms\n");
            judge_pings(&numbers.iter().map(line).collect::<Vec<_>>().concat()).is_ok()
        };
        assert!(is_bad(&[1, 0, 2, 1], 150.5));
        assert!(!is_bad(&[1, 0, 2, 1], 0.1) && !is_bad(&[], 150.5));
        assert!(!is_bad(&[1, 0, 2], 150.5) && !is_bad(&[0, 1, 2, 1], 150.5));
    }
}
