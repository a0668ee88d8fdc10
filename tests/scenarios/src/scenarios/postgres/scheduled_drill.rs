//! A drill from the spec: skipped while its service is degraded, run afterwards, and reported to Prometheus.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{DrillRun, DrillScheduleView, DrillVerdict, EventView, HealthWord, PlanSection};
use serde_json::{Value, json};

use super::update::plan;
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "scheduled-drill",
    what: "a scheduled drill is skipped while its service is degraded, then runs, and its missed threshold is exported",
    effect: Effect::Changes,
    act: run,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(90);
/// Allows for one more skipped minute while the replica catches up.
const RESULT: Duration = Duration::from_secs(270);

fn run(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let plain = specs::platform(
        &platform.settings,
        &[specs::postgres(&platform.settings, specs::IMAGE, specs::ETCD)],
    );
    step("PostgreSQL is healthy", || platform.apply(&plain))?;
    let members = platform.wait_healthy(service, SOON)?.members;
    let replica = members.iter().find(|member| member.role.as_deref() != Some("leader"));
    let host = replica.context("no replica")?.host.as_str();

    let why = step("the drill is skipped while the service is degraded", || {
        platform.cli.run(&["--yes", "host", "maintenance", host])?;
        // No failover is as short as the threshold.
        let drill = format!(
            "drills:\n  kill-primary: {{ service: {service}, schedule: \"* * * * *\", thresholds: {{ rto: 1ms }} }}\n"
        );
        let spec = format!("{plain}{drill}");
        let sections = plan(platform, &spec)?.sections;
        ensure!(sections.iter().any(|it| it.code == PlanSection::SCHEDULED_DRILLS.0), "{sections:?}");
        let path = platform.write_spec("drills.yaml", &spec)?;
        platform.cli.run(&["--yes", "apply", "--detach", &path.to_string_lossy()])?;
        skipped(platform)
    })?;
    let last = step("it runs once the service is healthy", || {
        platform.cli.run(&["host", "uncordon", host])?;
        wait("a result", RESULT, || {
            schedule(platform).and_then(|it| it.last.clone().with_context(|| format!("{it:?}")))
        })
    })?;
    step("the missed threshold is in the alert's metric", || missed(platform, &last))?;
    step("the schedule is removed", || {
        platform.apply(&plain)?;
        ensure!(platform.status()?.drills.is_empty(), "the drill is still scheduled");
        platform.wait_healthy(service, SOON)
    })?;
    Ok(json!({ "skipped": why, "rto_ms": last.rto_ms, "lost": last.lost }))
}

fn schedule(platform: &Platform) -> Result<DrillScheduleView> {
    platform.status()?.drills.pop().context("no scheduled drill")
}

/// Waits for a skip, and returns its reason.
fn skipped(platform: &Platform) -> Result<String> {
    let why = wait("a skip", SOON, || schedule(platform)?.skipped.context("not skipped yet"))?.text;
    let health = platform.service(platform.settings.service.as_str())?.health;
    ensure!(health.word != HealthWord::Healthy, "skipped although the service is healthy: {why}");
    let page = platform.cli.run(&["status"])?;
    ensure!(page.lines().any(|line| line.contains("kill-primary") && line.contains(&why)), "{page}");
    let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "500"])?;
    ensure!(events.iter().any(|event| event.code == "scheduled-drill-skipped"), "no event: {events:?}");
    let view = schedule(platform)?;
    ensure!(view.running.is_none() && view.last.is_none(), "it ran: {view:?}");
    Ok(why)
}

fn missed(platform: &Platform, last: &DrillRun) -> Result<()> {
    ensure!(last.result == DrillVerdict::Missed && last.lost == Some(0), "{last:?}");
    ensure!(last.rto_ms.is_some_and(|rto| rto > 1), "{last:?}");
    let url = "http://127.0.0.1:9470/metrics";
    let page = exec(&platform.leading_coordinator()?, &["curl", "-fsS", "--noproxy", "*", "-m", "10", url])?;
    let is_missed =
        |line: &&str| line.starts_with("muster_drill_result{") && line.contains("result=\"missed\"");
    let line = page.lines().find(is_missed).with_context(|| format!("no such series in {page}"))?;
    ensure!(line.rsplit(' ').next().and_then(|value| value.parse().ok()) == Some(1.0), "{line}");
    Ok(())
}
