//! The backup and restore commands, as scenarios use them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::clock::wait;
use crate::platform::Platform;

/// The limit for a backup, a verification or a restore of a small service.
pub const SOON: Duration = Duration::from_secs(300);

/// The `backup` section of a service's status.
pub fn status(platform: &Platform, service: &str) -> Result<Value> {
    Ok(serde_json::to_value(platform.service(service)?)?["backup"].take())
}

/// Waits until a field of [`status`], such as `last` or `last_verified`, is set, and returns it.
pub fn wait_for(platform: &Platform, service: &str, field: &str) -> Result<Value> {
    wait(&format!("`{field}` in the backup status of {service}"), SOON, || {
        let mut status = status(platform, service)?;
        ensure!(!status[field].is_null(), "{status}");
        Ok(status[field].take())
    })
}

/// Takes a backup, and returns its description.
pub fn back_up(platform: &Platform, service: &str) -> Result<Value> {
    let mut result: Value = platform.cli.json(&["backup", "run", service])?;
    ensure!(result["backups"][0]["backup"]["id"].is_string(), "{result}");
    Ok(result["backups"][0]["backup"].take())
}

/// Verifies the newest backup.
pub fn verify(platform: &Platform, service: &str) -> Result<Value> {
    platform.cli.json(&["backup", "verify", service])
}

/// Runs `muster restore` with these arguments, and returns the operation's result.
pub fn restore(platform: &Platform, arguments: &[&str]) -> Result<Value> {
    let mut operation: Value = platform.cli.json(&[&["--yes", "restore"], arguments].concat())?;
    Ok(operation["result"].take())
}

/// Runs a command that must fail, and returns everything that it printed.
pub fn failure(platform: &Platform, arguments: &[&str]) -> Result<String> {
    let out = platform.cli.output(&[&["--yes"], arguments].concat())?;
    let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    ensure!(!out.status.success(), "`muster {}` succeeded: {text}", arguments.join(" "));
    Ok(text)
}

/// The id of the newest data that was kept of a service.
pub fn newest_kept(platform: &Platform, service: &str) -> Result<String> {
    let kept: Vec<Value> = platform.cli.json(&["data", "ls"])?;
    let sets = kept
        .iter()
        .filter(|set| set["service"] == service)
        .filter_map(|set| set["id"].as_str()?.parse::<u64>().ok());
    Ok(sets.max().with_context(|| format!("no data of {service} was kept: {kept:?}"))?.to_string())
}

/// Milliseconds since the epoch as an argument of `--at`.
pub fn instant(ms: u64) -> String {
    format!("@{}.{:03}", ms / 1000, ms % 1000)
}
