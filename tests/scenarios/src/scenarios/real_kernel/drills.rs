//! The drills that use the host's systemd or cgroups, with the virtual machine as their target.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{PATIENCE, machine, move_primary, script};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::postgres::drills::file_for;

/// PID 1 writes a stamp to the root disk whenever this timer fires.
const TIMER: &str = "systemd-run --unit=stamp --on-calendar='*:*:0/5' --timer-property=Persistent=true \
    --timer-property=AccuracySec=1s true";

/// The drill must pass without loss, and leave no unit behind.
pub fn run(platform: &Platform, service: &str, fault: &str, hold_s: u32) -> Result<Value> {
    move_primary(platform, service)?;
    let body = format!(
        "fault: {fault}\nhold: {hold_s}s\nwrites_per_second: 20\nobserve: 400s\nthresholds: {{ lost: 0 }}\n"
    );
    let report: Value =
        platform.cli.json(&["--yes", "drill", "run", &file_for(platform, service, fault, &body)?])?;
    wait("the end of its unit", PATIENCE, || {
        let units = script(&machine(platform)?, "systemctl list-units --all --no-legend 'muster-drill-*'")?;
        ensure!(units.is_empty(), "{units}");
        Ok(())
    })?;
    Ok(json!({ "rto_ms": report["rto_ms"], "acked": report["writer"]["acked"], "lost": report["lost"] }))
}

/// Stalls the root disk, and with it PID 1.
pub fn slow_disk(platform: &Platform) -> Result<Value> {
    let host = machine(platform)?;
    script(&host, TIMER)?;
    let sample = run(platform, "db", "slow-disk", 45);
    script(&host, "test -e /var/lib/systemd/timers/stamp-stamp.timer; systemctl stop stamp.timer").and(sample)
}

pub fn kill_coordinator(platform: &Platform, service: &str) -> Result<Value> {
    wait("the virtual machine leads", PATIENCE, || {
        let leader = platform.leading_coordinator()?;
        if !leader.has_own_kernel() {
            // The leadership goes to the follower with the newest log.
            let hosts = platform.hosts()?;
            let other = &hosts[usize::from(hosts[0].name() == leader.name())];
            other.unit_stop("muster-coordinator")?;
            let handed =
                platform.cli.run(&["token", "host"]).and_then(|_| leader.unit_restart("muster-coordinator"));
            other.unit_start("muster-coordinator").and(handed)?;
        }
        ensure!(leader.has_own_kernel(), "{} leads", leader.name());
        Ok(())
    })?;
    run(platform, service, "kill-coordinator", 15)
}
