//! Each host fault of a drill once against PostgreSQL: it takes effect, loses no write, and is undone.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::{Host, UnitState};
use serde_json::{Map, Value};

use super::drills::{file_for, judge};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::suite::Scenario;

pub const DRILL_FAULTS: Scenario = Scenario {
    name: "drill-faults",
    what: "drills stop Docker and an agent, kill the leading coordinator and partition a host; each fault ends without the agent",
    runs: 3,
    act: run,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(120);
const AGENT: &str = "muster-agent";
/// The shortest gap in the writes that a partition of the primary can cause: its detection.
const PARTITION_GAP_MS: u64 = 2_000;

fn run(platform: &Platform) -> Result<Value> {
    let mut samples = Map::new();
    for (fault, unit) in
        [("stop-docker", "docker"), ("stop-agent", AGENT), ("kill-coordinator", "muster-coordinator")]
    {
        let sample = step(&format!("{fault}: restarted, and no failover"), || stop(platform, fault, unit))?;
        samples.insert(fault.to_owned(), sample);
    }
    let one_way = step("partition-one-way: writes resume, none is lost", || {
        partition(platform, "partition-one-way", |_| Ok(()))
    })?;
    samples.insert("partition-one-way".to_owned(), one_way);
    let both = step("partition: it ends while the agent is stopped", || {
        partition(platform, "partition", |host| outlive_agent(platform, host))
    })?;
    samples.insert("partition".to_owned(), both);
    Ok(samples.into())
}

fn primary_host(platform: &Platform) -> Result<Host> {
    let service = platform.settings.service.as_str();
    platform.wait_healthy(service, SOON)?;
    Ok(platform.leader(service)?.1)
}

fn drill(platform: &Platform, fault: &str, hold: &str, host: &Host) -> Result<Value> {
    let body =
        format!("fault: {fault}\nhold: {hold}\nwarmup: 1s\nobserve: 120s\nthresholds: {{ lost: 0 }}\n");
    let file = file_for(platform, platform.settings.service.as_str(), fault, &body)?;
    let report: Value = platform.cli.json(&["--yes", "drill", "run", &file])?;
    ensure!(report["passed"] == true && report["host"] == host.name(), "{}: {report}", host.name());
    judge(&report, 45_000, 100)
}

fn stop(platform: &Platform, fault: &str, unit: &str) -> Result<Value> {
    let primary = primary_host(platform)?;
    let host =
        if fault == "kill-coordinator" { platform.leading_coordinator()? } else { primary_host(platform)? };
    let before = host.unit_status(unit)?.starts;
    let sample = drill(platform, fault, "8s", &host)?;
    let after = host.unit_status(unit)?;
    ensure!(after.state == UnitState::Up && after.starts > before, "{unit} after {before} starts: {after:?}");
    let now = primary_host(platform)?;
    ensure!(now.name() == primary.name(), "the primary moved from {} to {}", primary.name(), now.name());
    Ok(sample)
}

/// `meanwhile` runs beside the drill, with the partitioned host.
fn partition(
    platform: &Platform,
    fault: &str,
    meanwhile: impl FnOnce(&Host) -> Result<()> + Send,
) -> Result<Value> {
    let host = primary_host(platform)?;
    let (sample, beside) = std::thread::scope(|scope| {
        let beside = scope.spawn(|| meanwhile(&host));
        (drill(platform, fault, "15s", &host), beside.join())
    });
    let sample = sample?;
    beside.ok().context("the thread beside the drill panicked")??;
    ensure!(sample["rto_ms"].as_u64() >= Some(PARTITION_GAP_MS), "the writes were not interrupted: {sample}");
    wait("the drill's table removed", SOON, || {
        let tables = exec(&host, &["nft", "list", "tables"])?;
        ensure!(!tables.contains("muster_drill"), "{tables}");
        Ok(())
    })?;
    Ok(sample)
}

/// Stops the host's agent during the partition, and starts it only after the host's coordinator is reachable again.
fn outlive_agent(platform: &Platform, host: &Host) -> Result<()> {
    let address = format!("{}:", host.address());
    let is_reachable = |wanted: bool| -> Result<()> {
        let all = platform.status()?.coordinators;
        let own =
            all.iter().find(|one| one.endpoint.starts_with(&address)).context("it has no coordinator")?;
        ensure!(own.reachable == Some(wanted), "{own:?}");
        Ok(())
    };
    wait("its coordinator unreachable", SOON, || is_reachable(false))?;
    host.unit_stop(AGENT)?;
    let ended = wait("the end of the partition", Duration::from_secs(60), || is_reachable(true));
    host.unit_start(AGENT)?;
    ended
}
