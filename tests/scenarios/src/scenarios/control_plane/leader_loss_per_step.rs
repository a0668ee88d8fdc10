//! Kills the leading coordinator at each step of an operation.

use std::collections::BTreeSet;
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use muster_model::view::{OperationState, OperationView, PlatformView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::membership::{all_vote, remove};
use super::recovery::{UNIT, WHOLE, lose, three};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::hosts::partial_faults::wait_well;
use crate::scenarios::postgres::bootstrap;
use crate::scenarios::postgres::update::{other_image, samples, writer};
use crate::suite::Scenario;
use crate::writer::{connections, judge_losses};

/// Each run switches the database to the other of its two images.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "killed-at-each-step",
        what: "an update, a switchover and a coordinator's replacement complete without loss although the leading coordinator is killed at each visible step",
        images: &["postgres-before"],
        runs: 5,
        act: killed_at_each_step,
        ..Scenario::DEFAULT
    },
    crate::scenarios::install::upgrade::MIDWAY,
];

/// The interval of polling for a new step.
const LOOK: Duration = Duration::from_millis(50);

/// Creates PostgreSQL if necessary. It keeps its current image, which saves one update per run.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    if platform.service(platform.settings.service.as_str()).is_err() {
        bootstrap::bootstrap(platform)?;
    }
    wait_well(platform)
}

fn killed_at_each_step(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "steps")?;
    let [_, _, last] = three(platform)?;
    let update = killing(platform, || update(platform)).context("the update")?;
    let switchover = killing(platform, || switchover(platform)).context("the switchover")?;
    let group = killing(platform, || replace(platform, &last)).context("the coordinator's replacement")?;
    wait_well(platform)?;
    let summary = writer.with_endpoints(&connections(platform, "write")?)?.finish()?;
    judge_losses(&summary, 300)?;
    Ok(json!({ "update": update, "switchover": switchover, "group": group, "writes": samples(&summary) }))
}

/// Completes a rolling update to the other image.
pub(crate) fn update(platform: &Platform) -> Result<()> {
    let service = platform.settings.service.as_str();
    let from = platform.service(service)?.revision;
    platform.cli.run(&["--yes", "apply", &other_image(platform)?.to_string_lossy()])?;
    let members = platform.wait_healthy(service, WHOLE)?.members;
    ensure!(members.iter().all(|member| member.revision > from), "old members are left: {members:?}");
    Ok(())
}

fn switchover(platform: &Platform) -> Result<()> {
    let service = platform.settings.service.as_str();
    let (before, _) = wait("a leader", WHOLE, || platform.leader(service))?;
    platform.cli.run(&["--yes", "service", "switchover", service])?;
    let (after, _) = wait("a new leader", WHOLE, || platform.leader(service))?;
    ensure!(before.slot != after.slot, "{} still leads", before.slot);
    Ok(())
}

fn replace(platform: &Platform, host: &Host) -> Result<()> {
    remove(platform, host)?;
    lose(host)?;
    // A lost response still consumes the token, so each retry takes a new one.
    wait("its joining", WHOLE, || platform.join_coordinator(host))?;
    all_vote(platform, 3).map(drop)
}

/// Runs `work` in a thread, and `other` with a function that says whether `work` has finished.
pub(crate) fn beside<T>(
    work: impl FnOnce() -> Result<()> + Send,
    other: impl FnOnce(&dyn Fn() -> bool) -> Result<T>,
) -> Result<T> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let seen = other(&|| work.is_finished());
        work.join().map_err(|_| anyhow!("the work panicked"))??;
        seen
    })
}

/// Runs `work`, and kills the leader whenever the status shows a new step. Returns the numbers of kills and of logged steps,
/// since some steps are too short to be seen.
fn killing(platform: &Platform, work: impl FnOnce() -> Result<()> + Send) -> Result<Value> {
    wait_well(platform)?;
    let known = operations(platform)?.iter().map(|one| one.id).max();
    let mut seen = BTreeSet::from([step(&platform.status()?)]);
    let kills = beside(work, |is_over| {
        let mut kills = 0;
        while !is_over() {
            // The status is unavailable during an election. If that lasts, the work fails.
            let Ok(status) = platform.status() else { continue };
            let now = step(&status);
            if !seen.contains(&now) && kill_leader(platform, &status).is_ok() {
                println!("   killed at {now}");
                seen.insert(now);
                kills += 1;
            }
            sleep(LOOK);
        }
        Ok(kills)
    })?;
    ensure!(kills > 0, "no step was seen: nothing was shown");
    all_vote(platform, 3)?;
    let new: Vec<_> = operations(platform)?.into_iter().filter(|one| Some(one.id) > known).collect();
    let unfinished = new.iter().find(|one| one.state != OperationState::Done);
    ensure!(unfinished.is_none(), "not done: {unfinished:?}");
    Ok(json!({ "kills": kills, "logged": new.iter().map(|one| one.log.len()).sum::<usize>() }))
}

fn operations(platform: &Platform) -> Result<Vec<OperationView>> {
    platform.cli.json(&["op", "ls", "--all"])
}

/// Identifies the current step by the operations' progress and the coordinators' membership.
fn step(status: &PlatformView) -> String {
    let operations = status.operations.iter();
    let steps =
        operations.map(|one| format!("{} {}, step {}: {}", one.kind, one.id, one.log.len(), one.step));
    let group: Vec<_> = status.coordinators.iter().map(|one| (one.id, one.voter)).collect();
    format!("{:?} of {group:?}", steps.collect::<Vec<_>>())
}

/// Kills the leading coordinator, which its unit restarts.
fn kill_leader(platform: &Platform, status: &PlatformView) -> Result<()> {
    let leader = status.coordinators.iter().find(|one| one.leader).context("nobody leads")?;
    let host = platform.hosts()?.into_iter().find(|host| platform.endpoint(host) == leader.endpoint);
    let host = host.context("the leader is on no host")?;
    ensure!(host.unit_status(UNIT)?.pid.is_some(), "it has ended already");
    host.unit_kill(UNIT)
}
