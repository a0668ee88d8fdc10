//! Planned changes under writes: a switchover, a rolling update, and an image that never becomes healthy.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use muster_model::view::{HealthWord, OperationState, OperationView, PlanView};
use serde_json::{Value, json};

use super::bootstrap;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::all_engines::members::version;
use crate::specs;
use crate::writer::{Writer, connections, judge_losses};

const WHOLE: Duration = Duration::from_secs(180);
/// The longest write gap that a planned change may cause.
const GAP_MAX_MS: u64 = 3_000;

/// Starts a writer on another host than the primary's.
pub(crate) fn writer(platform: &Platform, name: &str) -> Result<Writer> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, WHOLE)?;
    let (_, leader) = platform.leader(service)?;
    let hosts = platform.hosts()?;
    let host = hosts.into_iter().find(|host| host.name() != leader.name()).context("no other host")?;
    let writer = Writer::start(host, name, &connections(platform, "write")?, 9_311)?;
    writer.wait_steady()?;
    Ok(writer)
}

/// Checks that there are at most `most` gaps, none longer than `GAP_MAX_MS`.
pub(crate) fn judge_gaps(summary: &Value, most: usize) -> Result<()> {
    let gaps = summary["gaps"].as_array().context("no gaps in the summary")?;
    ensure!(gaps.len() <= most, "{} gaps, at most {most}: {summary}", gaps.len());
    let longest = summary["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= GAP_MAX_MS, "a gap of {longest} ms, at most {GAP_MAX_MS} ms: {summary}");
    Ok(())
}

pub(crate) fn samples(summary: &Value) -> Value {
    json!({ "acked": summary["acked"], "acked_lost": summary["acked_lost_count"], "gaps": summary["gaps"], "max_gap_ms": summary["max_gap_ms"] })
}

/// A switchover may cause one short write gap.
pub fn switchover(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let writer = writer(platform, "switchover")?;
    let (before, _) = platform.leader(service)?;
    platform.cli.run(&["--yes", "service", "switchover", service])?;
    let (after, _) = wait("a new leader", Duration::from_secs(30), || platform.leader(service))?;
    ensure!(before.slot != after.slot, "{} still leads", before.slot);
    platform.wait_healthy(service, WHOLE)?;
    thread::sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    judge_gaps(&summary, 1)?;
    Ok(samples(&summary))
}

/// The plan of a spec, also if it has changes or refusals.
pub(super) fn plan(platform: &Platform, yaml: &str) -> Result<PlanView> {
    let path = platform.write_spec("planned.yaml", yaml)?;
    let out = platform.cli.output(&["-o", "json", "plan", &path.to_string_lossy()])?;
    serde_json::from_slice(&out.stdout).with_context(|| format!("no plan: {out:?}"))
}

/// Writes the spec with the image that is not running, so that the update can be repeated.
pub(crate) fn other_image(platform: &Platform) -> Result<PathBuf> {
    for image in [specs::BEFORE, specs::IMAGE] {
        let path = platform.write_spec("next.yaml", &bootstrap::spec(platform, image)?)?;
        if platform.cli.output(&["plan", &path.to_string_lossy()])?.status.code() == Some(2) {
            return Ok(path);
        }
    }
    bail!("neither image would change anything");
}

/// Runs a rolling update, and kills the leading coordinator after the first member.
pub fn rolling_update(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let writer = writer(platform, "update")?;
    let before = platform.service(service)?;
    let from = before.revision;
    let before = version(platform, &before, "postgres")?;
    let path = other_image(platform)?;
    let cli = platform.cli.clone();
    let apply = thread::spawn(move || cli.run(&["--yes", "apply", &path.to_string_lossy()]));
    wait("the first member of the new revision", Duration::from_secs(90), || {
        let now = platform.service(service)?;
        let new = now.members.iter().filter(|m| m.revision > from).count();
        ensure!(new >= 1, "none yet");
        Ok(())
    })?;
    platform.leading_coordinator()?.unit_kill("muster-coordinator")?;
    apply.join().map_err(|_| anyhow::anyhow!("the apply panicked"))??;
    let now = platform.wait_healthy(service, WHOLE)?;
    ensure!(now.members.iter().all(|m| m.revision > from), "old members are left: {:?}", now.members);
    thread::sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses(&summary, 300)?;
    judge_gaps(&summary, 1)?;
    let mut samples = samples(&summary);
    samples["versions"] = json!([before, version(platform, &now, "postgres")?]);
    Ok(samples)
}

/// Applies a broken image, and checks that the update pauses after one member without an outage. Returns the reason.
pub fn paused(platform: &Platform, service: &str, yaml: &str) -> Result<String> {
    let path = platform.write_spec("broken.yaml", yaml)?;
    let out = platform.cli.output(&["--yes", "apply", &path.to_string_lossy()])?;
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.code() == Some(4), "apply ended with {}: {said}", out.status);
    let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
    let ours = operations.into_iter().find(|op| op.service.as_str() == service);
    let paused = ours.context("no operation of the service")?;
    ensure!(paused.state == OperationState::NeedsOperator, "the operation is {:?}", paused.state);
    ensure!(!paused.step.is_empty(), "no reason is told");
    let now = platform.service(service)?;
    let touched = now.members.iter().filter(|member| !member.ready).count();
    ensure!(touched == 1, "{touched} members were touched: {:?}", now.members);
    ensure!(!matches!(now.health.word, HealthWord::Down | HealthWord::Healthy), "health {:?}", now.health);
    Ok(paused.step)
}

/// The update must pause after one member, and a rollback must restore the old image, with at most one short write gap.
pub fn broken_image(platform: &Platform) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let writer = writer(platform, "broken")?;
    let reason = paused(platform, service, &bootstrap::spec(platform, specs::BROKEN)?)?;
    platform.cli.run(&["--yes", "service", "rollback", service])?;
    platform.wait_healthy(service, WHOLE)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 300)?;
    judge_gaps(&summary, 1)?;
    // Make the applied spec match the image that runs.
    platform.apply(&bootstrap::spec(platform, specs::IMAGE)?)?;
    platform.wait_healthy(service, WHOLE)?;
    Ok(json!({ "reason": reason, "writes": samples(&summary) }))
}
