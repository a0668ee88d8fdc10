//! Kills coordinators during continuous changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::AuditView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::membership::all_vote;
use super::recovery::{UNIT, all_starts, three};
use crate::cli::error_code;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::hosts::partial_faults::wait_well;
use crate::suite::Scenario;

pub const KILLED: Scenario = Scenario {
    name: "coordinators-killed",
    what: "killing one, two or all three coordinators loses or repeats no acknowledged change, and restarts no container",
    runs: 20,
    medians: &[("leader_gap_ms", 2_000.0)],
    act: coordinators_killed,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(30);

/// The pause between the operator's changes.
const BETWEEN: Duration = Duration::from_millis(20);
/// The number of acknowledged changes that proves recovery.
const ENOUGH: usize = 10;
/// The deadline for a refusal. The CLI retries for ten seconds, and each try may take as long.
const REFUSED: Duration = Duration::from_secs(40);
/// The time in which a response from before a kill may still arrive.
pub(crate) const ON_ITS_WAY: Duration = Duration::from_secs(2);

fn coordinators_killed(platform: &Platform) -> Result<Value> {
    let (mut samples, acked) = under_changes(platform, |hosts, operator| deaths(platform, hosts, operator))?;
    samples["acked"] = json!(acked);
    Ok(samples)
}

/// Runs a coordinator fault during continuous changes. Each acknowledged change must be applied exactly once, and no
/// container may restart. Returns the fault's samples, and the number of changes.
pub(crate) fn under_changes(
    platform: &Platform,
    trouble: impl FnOnce(&[Host; 3], &Operator) -> Result<Value>,
) -> Result<(Value, usize)> {
    wait_well(platform)?;
    all_vote(platform, 3)?;
    let hosts = three(platform)?;
    let service = platform.settings.service.as_str();
    let (leader, _) = platform.leader(service)?;
    let before = all_starts(&hosts)?;
    let operator = Operator::default();
    let shown = thread::scope(|scope| {
        scope.spawn(|| operator.work(platform, &hosts[0]));
        let shown = trouble(&hosts, &operator);
        // Clean up even after a failure.
        let started = platform.start_coordinators();
        operator.stops.store(true, Ordering::Relaxed);
        shown.and_then(|samples| started.map(|()| samples))
    });
    let samples = shown?;
    wait_well(platform)?;
    let acked = judge(platform, &operator.asked())?;
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let (now, _) = platform.leader(service)?;
    ensure!(now.slot == leader.slot, "the leading role moved from {} to {}", leader.slot, now.slot);
    Ok((samples, acked))
}

/// Kills the leader, a follower, two and all coordinators, and returns the longest gap in changes for each.
fn deaths(platform: &Platform, hosts: &[Host; 3], operator: &Operator) -> Result<Value> {
    let begin = Instant::now();
    operator.goes_on()?;
    let leader = leading(platform)?;
    let leader_ms = killed(platform, std::slice::from_ref(&leader), operator, || operator.goes_on())?;
    let leader = leading(platform)?;
    let other = hosts.iter().find(|host| host.name() != leader.name()).context("no other coordinator")?;
    let follower_ms = killed(platform, std::slice::from_ref(other), operator, || operator.goes_on())?;
    let refusal = operator.refusal();
    ensure!(refusal.is_none(), "a change failed although two coordinators were there: {refusal:?}");
    let leader_left = leading(platform)?.name() == hosts[0].name();
    let two_ms = killed(platform, &hosts[1..], operator, || operator.is_refused())?;
    let (_, refused) = operator.answers(begin);
    let all_ms = killed(platform, hosts, operator, || Ok(()))?;
    Ok(json!({
        "leader_gap_ms": leader_ms, "follower_gap_ms": follower_ms, "two_gap_ms": two_ms,
        "all_gap_ms": all_ms, "refused_by_one": refused, "that_one_led": leader_left,
    }))
}

pub(crate) fn leading(platform: &Platform) -> Result<Host> {
    wait("who leads", SOON, || platform.leading_coordinator())
}

/// Kills these coordinators, restarts them after `meanwhile`, and waits for three voters. Returns the longest gap between
/// acknowledged changes, in milliseconds.
fn killed(
    platform: &Platform,
    hosts: &[Host],
    operator: &Operator,
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<u64> {
    let begin = Instant::now();
    hosts.iter().try_for_each(|host| host.unit_kill(UNIT))?;
    // Their units would start them again half a second later.
    hosts.iter().try_for_each(|host| host.unit_stop(UNIT))?;
    meanwhile()?;
    hosts.iter().try_for_each(|host| host.unit_start(UNIT))?;
    operator.goes_on()?;
    all_vote(platform, 3)?;
    Ok(u64::try_from(operator.longest_gap(begin).as_millis())?)
}

/// A requested change.
struct Asked {
    /// When its response arrived.
    at: Instant,
    /// Its log index, or an error if it was not acknowledged.
    index: Result<u64>,
}

/// A client that makes changes continuously.
#[derive(Default)]
pub(crate) struct Operator {
    asked: Mutex<Vec<Asked>>,
    stops: AtomicBool,
}

impl Operator {
    /// Repeatedly uncordons an open host. That is committed like any change, but leaves only an audit entry.
    fn work(&self, platform: &Platform, host: &Host) {
        while !self.stops.load(Ordering::Relaxed) {
            let answer: Result<Value> = platform.cli.json(&["host", "uncordon", host.name()]);
            let index = answer.and_then(|told| told["index"].as_u64().context("no index in the answer"));
            self.asked().push(Asked { at: Instant::now(), index });
            sleep(BETWEEN);
        }
    }

    fn asked(&self) -> MutexGuard<'_, Vec<Asked>> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many changes were acknowledged since then, and how many were not.
    pub(crate) fn answers(&self, since: Instant) -> (usize, usize) {
        let asked = self.asked();
        let later = asked.iter().filter(|one| one.at > since);
        let acknowledged = later.clone().filter(|one| one.index.is_ok()).count();
        (acknowledged, later.count() - acknowledged)
    }

    /// The error code of the last change that was not acknowledged, or its message if it has no code.
    pub(crate) fn refusal(&self) -> Option<String> {
        let asked = self.asked();
        let last = asked.iter().rev().find_map(|one| one.index.as_ref().err());
        last.map(|why| error_code(why).map_or_else(|| format!("{why:#}"), str::to_owned))
    }

    /// Waits until `ENOUGH` new changes are acknowledged.
    pub(crate) fn goes_on(&self) -> Result<()> {
        let since = Instant::now();
        wait("acknowledged changes", SOON, || {
            let (acknowledged, _) = self.answers(since);
            ensure!(acknowledged >= ENOUGH, "{acknowledged}, the last refusal: {:?}", self.refusal());
            Ok(())
        })
    }

    /// Checks that the next change is refused.
    pub(crate) fn is_refused(&self) -> Result<()> {
        let since = Instant::now() + ON_ITS_WAY;
        let (acknowledged, _) = wait("the answer of one coordinator", REFUSED, || {
            let answers = self.answers(since);
            ensure!(answers != (0, 0), "none yet");
            Ok(answers)
        })?;
        ensure!(acknowledged == 0, "a change was acknowledged that cannot have been agreed on");
        Ok(())
    }

    /// The longest gap between two acknowledged changes that ended after `since`.
    pub(crate) fn longest_gap(&self, since: Instant) -> Duration {
        let asked = self.asked();
        let times: Vec<Instant> = asked.iter().filter(|one| one.index.is_ok()).map(|one| one.at).collect();
        let gaps = times.windows(2).filter(|pair| pair[1] > since).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }
}

/// Compares the acknowledged changes with the audit log, and returns their number.
fn judge(platform: &Platform, asked: &[Asked]) -> Result<usize> {
    let answers: Vec<Option<u64>> = asked.iter().map(|one| one.index.as_ref().ok().copied()).collect();
    let first = answers.iter().flatten().next().context("nothing was acknowledged")?;
    let log: Vec<AuditView> = platform.cli.json(&["audit", "--tail", "0"])?;
    let line = log.iter().find(|line| line.index.0 == *first);
    let line = line.with_context(|| format!("the first acknowledged change, {first}, is lost"))?;
    let same = log.iter().filter(|one| one.index >= line.index && one.action == line.action);
    let there: Vec<u64> = same.map(|one| one.index.0).collect();
    each_once(&answers, &there)?;
    Ok(answers.iter().flatten().count())
}

/// Checks that each acknowledged change appears once and in order. An unacknowledged one may appear at its position.
fn each_once(answers: &[Option<u64>], there: &[u64]) -> Result<()> {
    let mut there = there.iter();
    let mut unknown = 0;
    for answer in answers {
        let Some(index) = answer else {
            unknown += 1;
            continue;
        };
        let more = there.position(|at| at == index);
        let more = more.with_context(|| format!("acknowledged change {index} is lost"))?;
        ensure!(more <= unknown, "{more} changes too many before {index}, where {unknown} had no answer");
        unknown = 0;
    }
    let more = there.len();
    ensure!(more <= unknown, "{more} changes too many at the end, where {unknown} had no answer");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_are_lost_or_there_twice_are_found() {
        let holds = |answers: &[Option<u64>], there: &[u64]| each_once(answers, there).is_ok();
        let all = [Some(3), Some(5), Some(9)];
        assert!(holds(&all, &[3, 5, 9]));
        for wrong in [&[3, 5][..], &[3, 9], &[3, 5, 7, 9], &[3, 5, 9, 11]] {
            assert!(!holds(&all, wrong), "{wrong:?}");
        }
        let one_unknown = [Some(3), None, Some(9)];
        assert!(holds(&one_unknown, &[3, 9]) && holds(&one_unknown, &[3, 7, 9]));
        assert!(!holds(&one_unknown, &[3, 6, 7, 9]) && !holds(&one_unknown, &[3, 7, 9, 11]));
        assert!(holds(&[Some(3), None], &[3, 7]) && !holds(&[None, Some(3)], &[7]));
    }
}
