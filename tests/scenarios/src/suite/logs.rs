//! Saves the logs of a failed scenario before its hosts are removed.

use std::fs;
use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use crate::platform::Platform;

/// Copies the logs of all units, containers and writers to `directory/HOST/`. A host may be down.
pub(super) fn save(platform: &Platform, directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    for host in platform.hosts()? {
        let target = directory.join(host.name());
        fs::create_dir_all(&target)?;
        let files = host.dir().join("var-lib/upper").read_dir()?.flatten();
        let ledgers = files.filter(|file| file.path().extension().is_some_and(|end| end == "ledger"));
        for log in host.dir().join("log").read_dir()?.flatten().chain(ledgers) {
            fs::copy(log.path(), target.join(log.file_name()))?;
        }
        let containers = host.var_lib().join("docker/containers").read_dir().into_iter().flatten().flatten();
        for (name, text) in containers.filter_map(|entry| container_log(&entry.path())) {
            fs::write(target.join(format!("{name}.log")), text)?;
        }
    }
    Ok(())
}

/// A container's name and its output with timestamps, unless it has never started or was just removed.
fn container_log(directory: &Path) -> Option<(String, String)> {
    let config: Value = serde_json::from_slice(&fs::read(directory.join("config.v2.json")).ok()?).ok()?;
    let log = fs::read_to_string(directory.join(format!("{}-json.log", config["ID"].as_str()?))).ok()?;
    let line = |text| {
        let entry: Value = serde_json::from_str(text).ok()?;
        Some(format!("{} {}", entry["time"].as_str()?, entry["log"].as_str()?))
    };
    Some((
        config["Name"].as_str()?.trim_start_matches('/').to_owned(),
        log.lines().filter_map(line).collect(),
    ))
}
