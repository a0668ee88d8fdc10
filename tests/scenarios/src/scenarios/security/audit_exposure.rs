//! Runs `muster audit exposure` from outside the hosts, with and without an undeclared listener.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::exposure::Planted;
use crate::connects::listener_in_network_of;
use crate::platform::Platform;
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::Scenario;

pub const AUDIT: Scenario = Scenario {
    name: "audit-exposure",
    what: "`audit exposure` reports an undeclared listener with its host and port, and nothing on a clean platform",
    runs: 3,
    act: audit,
    ..Scenario::DEFAULT
};

/// Docker's plaintext port, which the audit probes by default and no spec declares.
const FORGOTTEN: u16 = 2_375;
const WHOLE: Duration = Duration::from_secs(120);

/// The undeclared open ports as `HOST:PORT`, and the number of probes. Also checks the exit code.
fn exposed(platform: &Platform, words: &[&str]) -> Result<(BTreeSet<String>, u64)> {
    let coordinators = platform.status()?.coordinators.len();
    let out = platform.cli.output(&[&["-o", "json", "audit", "exposure"], words].concat())?;
    let answer: Value = serde_json::from_slice(&out.stdout)
        .with_context(|| String::from_utf8_lossy(&out.stderr).into_owned())?;
    let rows = answer["rows"].as_array().context("no rows")?;
    let open = rows.iter().filter(|row| row["declared"] == "coordinator" && row["answer"] == "open").count();
    ensure!(open == coordinators, "{open} of {coordinators} coordinators were seen: {answer}");
    let name = |row: &Value| format!("{}:{}", row["host"].as_str().unwrap_or_default(), row["port"]);
    let found: BTreeSet<String> = rows.iter().filter(|row| row["verdict"] == "exposed").map(name).collect();
    let code = i32::from(!found.is_empty());
    ensure!(out.status.code() == Some(code), "{} with {found:?}", out.status);
    Ok((found, answer["tried"].as_u64().context("no number of tries")?))
}

fn audit(platform: &Platform) -> Result<Value> {
    let begin = Instant::now();
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    let file = platform.write_spec("exposure.yaml", &bootstrap::spec(platform, specs::IMAGE)?)?;
    let file = file.to_str().context("a path that is no text")?;
    let (before, tried) = exposed(platform, &[file])?;
    ensure!(before.is_empty(), "open before anything was planted: {before:?}");
    let host = platform.hosts()?.into_iter().next_back().context("no host")?;
    let process = format!("/proc/{}", host.pid().context("it is off")?);
    let planted = Planted(vec![listener_in_network_of(&process, FORGOTTEN)?]);
    let (named, _) = exposed(platform, &[file])?;
    let (allowed, _) = exposed(platform, &[file, "--allow", &FORGOTTEN.to_string()])?;
    drop(planted);
    let only = BTreeSet::from([format!("{}:{FORGOTTEN}", host.name())]);
    ensure!(named == only, "{only:?} is open, named is {named:?}");
    ensure!(allowed.is_empty(), "allowed, and still named: {allowed:?}");
    let (after, _) = exposed(platform, &[file])?;
    ensure!(after.is_empty(), "still named: {after:?}");
    Ok(json!({ "tried": tried, "named": named, "took_s": begin.elapsed().as_secs_f64() }))
}
