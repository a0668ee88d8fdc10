//! Creating a platform with an app, an apply during a leader change, and the final teardown.

use std::io::Write as _;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::leftovers;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::postgres::bootstrap;
use crate::specs;

/// Creates the platform, applies an app, and checks its status, logs and `exec`.
pub fn up(platform: &Platform) -> Result<Value> {
    platform.up()?;
    let settings = &platform.settings;
    platform.apply(&specs::platform(settings, &[specs::app(settings, 2, "first")]))?;
    let app = platform.wait_healthy(settings.app.as_str(), Duration::from_secs(60))?;
    ensure!(app.members.len() == 2, "{} members", app.members.len());
    let slot = app.members[0].slot.to_string();
    // The probe requests the page every second, and the server logs each response.
    wait("logs of the application", Duration::from_secs(20), || {
        let logs = platform.cli.run(&["logs", &slot, "--tail", "20"])?;
        ensure!(logs.contains("response:200"), "logs of {slot}: {logs:?}");
        Ok(())
    })?;
    program_inside(platform, &slot)?;
    Ok(json!({ "members": app.members.len() }))
}

/// Checks that `exec` streams more output than a task's result could hold, and forwards standard input.
fn program_inside(platform: &Platform, slot: &str) -> Result<()> {
    let long = platform.cli.run(&["exec", slot, "--", "seq", "100000"])?;
    ensure!(long.lines().count() == 100_000 && long.ends_with("\n100000\n"), "{} bytes came", long.len());
    let mut command = platform.cli.command(&["exec", "-i", slot, "--", "wc", "-c"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    child.stdin.take().context("no way in")?.write_all(long.as_bytes())?;
    let counted = String::from_utf8(child.wait_with_output()?.stdout)?;
    ensure!(counted.trim() == long.len().to_string(), "{counted} bytes of {} went in", long.len());
    Ok(())
}

/// A spec that gives the app a new page. It includes the database if the platform has one.
fn another_page(platform: &Platform) -> Result<String> {
    let (settings, page) = (&platform.settings, format!("of {}", now_ms()));
    if platform.status()?.services.iter().any(|service| service.name == settings.service) {
        return bootstrap::with_page(platform, specs::IMAGE, "", &page);
    }
    Ok(specs::platform(settings, &[specs::app(settings, 3, &page)]))
}

/// Kills the leading coordinator during an apply, which must still succeed.
pub fn leader_killed_in_apply(platform: &Platform) -> Result<Value> {
    let settings = &platform.settings;
    let before = platform.leading_coordinator()?;
    let path = platform.write_spec("page.yaml", &another_page(platform)?)?;
    let cli = platform.cli.clone();
    let begin = Instant::now();
    let apply = thread::spawn(move || cli.run(&["--yes", "apply", &path.to_string_lossy()]));
    thread::sleep(Duration::from_millis(1_500));
    before.unit_kill("muster-coordinator")?;
    let said = apply.join().map_err(|_| anyhow::anyhow!("the apply panicked"))??;
    let took = begin.elapsed().as_secs_f64();
    ensure!(!said.is_empty(), "the apply said nothing");
    let app = platform.wait_healthy(settings.app.as_str(), Duration::from_secs(60))?;
    ensure!(app.members.len() == 3, "{} members", app.members.len());
    let after = platform.leading_coordinator()?;
    Ok(json!({ "apply_s": took, "leader_before": before.name(), "leader_after": after.name() }))
}

/// Removes the testbed, and checks for leftover processes, namespaces, mounts, cgroups, rules, links and routes.
pub fn down(platform: &Platform) -> Result<Value> {
    platform.testbed.down(false, false)?;
    let left = leftovers(platform.testbed.config()).context("looking for leftovers")?;
    let left: Vec<String> = left.iter().map(|one| format!("{one:?}")).collect();
    ensure!(left.is_empty(), "left behind: {left:?}");
    Ok(json!({ "left": left.len() }))
}
