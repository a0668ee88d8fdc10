//! Drills against PostgreSQL, whose writer measures each fault from the client's side.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::cli::code_in;
use crate::clock::wait;
use crate::platform::Platform;
use crate::suite::Scenario;

/// The deadline for the service to become healthy after a drill.
const WHOLE: Duration = Duration::from_secs(120);

/// The longest time from the fault until the former primary is a ready replica. Each run adds a failover.
const REJOINED_MS: u64 = 20_000;

pub const KILL_REPLICA: Scenario = Scenario {
    name: "kill-replica",
    what: "a drill that kills a PostgreSQL replica loses no write, and a drill that would freeze Patroni is refused",
    runs: 5,
    medians: &[("rto_ms", 2_500.0)],
    act: kill_replica,
    ..Scenario::DEFAULT
};
pub const FULL_OUTAGE: Scenario = Scenario {
    name: "full-outage",
    what: "PostgreSQL recovers automatically with every acknowledged row after all members are killed and kept down for 10 s",
    runs: 3,
    act: full_outage,
    ..Scenario::DEFAULT
};
pub const KILL_HOST_BY_AGENT: Scenario = Scenario {
    name: "kill-host-agent",
    what: "the built-in kill-host fault on the primary's host ends in a fenced failover, and outlasts a restart of its agent",
    runs: 3,
    medians: &[("rto_ms", 10_000.0)],
    act: kill_host_by_agent,
    ..Scenario::DEFAULT
};

fn file(platform: &Platform, name: &str, body: &str) -> Result<String> {
    file_for(platform, platform.settings.service.as_str(), name, body)
}

/// Writes a drill file for this service, and returns its path.
pub fn file_for(platform: &Platform, service: &str, name: &str, body: &str) -> Result<String> {
    let yaml = format!("drill: 1\nname: {name}\nservice: {service}\n{body}");
    Ok(platform.write_spec(&format!("{name}.yaml"), &yaml)?.to_string_lossy().into_owned())
}

fn report(platform: &Platform, arguments: &[&str]) -> Result<Value> {
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    let report: Value = platform.cli.json(arguments)?;
    Ok(report)
}

/// Checks a drill's report for losses, enough acknowledged rows and the RTO, and returns its samples.
pub fn judge(report: &Value, rto_max_ms: u64, acked_min: u64) -> Result<Value> {
    let number = |pointer: &str| {
        let value = report.pointer(pointer).and_then(Value::as_u64);
        value.with_context(|| format!("no {pointer} in the report {report}"))
    };
    let (rto, lost, acked) = (number("/rto_ms")?, number("/lost")?, number("/writer/acked")?);
    ensure!(lost == 0, "{lost} acknowledged rows are lost: {report}");
    ensure!(acked >= acked_min, "only {acked} rows acknowledged: {report}");
    ensure!(rto <= rto_max_ms, "RTO {rto} ms, at most {rto_max_ms} ms: {report}");
    Ok(json!({
        "rto_ms": rto,
        "acked": acked,
        "lost": lost,
        "unacknowledged_present": report["unacknowledged_present"],
        "acted": report["acted"],
        "healthy_after_ms": report["healthy_after_ms"],
        "gaps": report["writer"]["gaps"],
    }))
}

/// The agent kills the primary's container.
pub fn kill_primary(platform: &Platform) -> Result<Value> {
    let body = "fault: kill-container\nwrites_per_second: 60\nwarmup: 12s\nobserve: 90s\nthresholds: { rto: 60s, lost: 0 }\n";
    let file = file(platform, "kill-primary", body)?;
    let report = report(platform, &["--yes", "drill", "run", &file])?;
    let samples = judge(&report, 15_000, 500)?;
    let healthy = report["healthy_after_ms"].as_u64().context("the service did not become healthy")?;
    ensure!(healthy <= REJOINED_MS, "healthy after {healthy} ms, at most {REJOINED_MS} ms: {report}");
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    Ok(samples)
}

/// The same with the restart blocked for 40 s, so that only releasing the leader key can meet the RTO.
pub fn kill_primary_held(platform: &Platform) -> Result<Value> {
    let body = "fault: kill-container\nhold: 40s\nwrites_per_second: 60\nwarmup: 12s\nobserve: 150s\nthresholds: { rto: 60s, lost: 0 }\n";
    let file = file(platform, "kill-primary-held", body)?;
    let report = report(platform, &["--yes", "drill", "run", &file])?;
    let samples = judge(&report, 15_000, 500)?;
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    Ok(samples)
}

fn kill_replica(platform: &Platform) -> Result<Value> {
    let frozen =
        file(platform, "freeze", "target: leader\nfault: freeze\nhold: 15s\nwarmup: 5s\nobserve: 60s\n")?;
    let refused = platform.cli.output(&["-o", "json", "--yes", "drill", "run", &frozen])?;
    ensure!(
        refused.status.code() == Some(3) && code_in(&refused).as_deref() == Some("postgres-freeze-unsafe"),
        "freezing Patroni was not refused: {refused:?}"
    );
    let body = "target: replica\nfault: kill-container\nwrites_per_second: 60\nwarmup: 12s\nobserve: 90s\nthresholds: { rto: 60s, lost: 0 }\n";
    let file = file(platform, "kill-replica", body)?;
    judge(&report(platform, &["--yes", "drill", "run", &file])?, 15_000, 500)
}

fn full_outage(platform: &Platform) -> Result<Value> {
    let body = "fault: full-outage\nhold: 10s\nwrites_per_second: 60\nwarmup: 12s\nobserve: 180s\nthresholds: { lost: 0 }\n";
    let file = file(platform, "full-outage", body)?;
    judge(&report(platform, &["--yes", "drill", "run", &file])?, 90_000, 500)
}

/// Kills the agent during its own `kill-host` fault. The restarted agent must continue the fault, and undo it.
fn kill_host_by_agent(platform: &Platform) -> Result<Value> {
    let body = "fault: kill-host\nhold: 40s\nwrites_per_second: 40\nwarmup: 8s\nobserve: 180s\nthresholds: { lost: 0 }\n";
    let file = file(platform, "kill-host-agent", body)?;
    let (_, host) = platform.leader(platform.settings.service.as_str())?;
    let killed = std::thread::scope(|scope| {
        let killer = scope.spawn(|| kill_its_agent(platform, &host));
        let report = report(platform, &["--yes", "drill", "run", &file]);
        (report, killer.join())
    });
    let (report, killer) = killed;
    let dark_s = killer.map_err(|_| anyhow::anyhow!("the thread that kills the agent panicked"))??;
    let report = report?;
    let mut samples = judge(&report, 60_000, 300)?;
    ensure!(report["acted"] == "fenced failover", "no fenced failover ({}): {report}", report["fallback"]);
    samples["dark_s"] = json!(dark_s);
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    Ok(samples)
}

/// Kills the host's agent once the host is marked down, and returns the seconds until it is back.
fn kill_its_agent(platform: &Platform, host: &muster_testbed::Host) -> Result<f64> {
    let liveness = |wanted: bool| -> Result<()> {
        let status = platform.status()?;
        let row = status.hosts.iter().find(|h| h.name.as_str() == host.name()).context("no host")?;
        let down = row.liveness == muster_model::view::Liveness::Down;
        ensure!(down == wanted, "{:?}", row.liveness);
        Ok(())
    };
    wait("the host down", Duration::from_secs(120), || liveness(true))?;
    let begin = Instant::now();
    host.unit_kill("muster-agent")?;
    // Its unit starts it again at once.
    wait("the host back", Duration::from_secs(90), || liveness(false))?;
    let away = begin.elapsed().as_secs_f64();
    ensure!(away > 15.0, "back after {away} s: the restarted agent did not go on with the fault");
    Ok(away)
}
