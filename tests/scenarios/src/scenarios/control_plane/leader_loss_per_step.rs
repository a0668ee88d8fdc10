//! Operations whose coordinators do not stay: the one that leads is killed at each step.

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

/// Each run leaves the database with the other one of its two images.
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

/// Between two looks for a new step.
const LOOK: Duration = Duration::from_millis(50);

/// PostgreSQL with whichever image it has: to put the usual one back would be another update for each run.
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

/// A rolling update to the other image, to its good end.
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
    // A token is used up also where the answer was lost: an operator takes another one.
    wait("its joining", WHOLE, || platform.join_coordinator(host))?;
    all_vote(platform, 3).map(drop)
}

/// Does some work, and something else beside it, which can ask whether the work is over.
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

/// Does some work, and kills whoever leads whenever status shows a step that it did not show before. How many were
/// killed, and how many lines the operations have in their logs: some steps are over before anybody sees them.
fn killing(platform: &Platform, work: impl FnOnce() -> Result<()> + Send) -> Result<Value> {
    wait_well(platform)?;
    let known = operations(platform)?.iter().map(|one| one.id).max();
    let mut seen = BTreeSet::from([step(&platform.status()?)]);
    let kills = beside(work, |is_over| {
        let mut kills = 0;
        while !is_over() {
            // Nobody answers during an election; the work itself fails if that lasts.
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

/// How far the operations are, and who is a coordinator with a vote or without.
fn step(status: &PlatformView) -> String {
    let operations = status.operations.iter();
    let steps =
        operations.map(|one| format!("{} {}, step {}: {}", one.kind, one.id, one.log.len(), one.step));
    let group: Vec<_> = status.coordinators.iter().map(|one| (one.id, one.voter)).collect();
    format!("{:?} of {group:?}", steps.collect::<Vec<_>>())
}

/// Its unit starts it again.
fn kill_leader(platform: &Platform, status: &PlatformView) -> Result<()> {
    let leader = status.coordinators.iter().find(|one| one.leader).context("nobody leads")?;
    let host = platform.hosts()?.into_iter().find(|host| platform.endpoint(host) == leader.endpoint);
    let host = host.context("the leader is on no host")?;
    ensure!(host.unit_status(UNIT)?.pid.is_some(), "it has ended already");
    host.unit_kill(UNIT)
}
