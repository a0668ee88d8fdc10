//! An app's backups survive an empty successor, damage in the repository, and scaling.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-lineages",
    what: "an app is created again and restored from its earlier lineage; a backup follows damage and scaling",
    images: &["backup"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SERVICE: &str = "diary";

fn apply(platform: &Platform, repository: &Repository, replicas: u32) -> Result<String> {
    let service = format!(
        r#"  {SERVICE}:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "trap exit TERM; while :; do sleep 1; done"]
    networks: [proxy]
    replicas: {replicas}
    volumes: ["data:/data"]
"#
    );
    repository.apply(platform, &["verify: never"], &[service])
}

/// Runs a script in the first member, once no backup stops it.
fn shell(platform: &Platform, script: &str) -> Result<String> {
    wait("the script runs", SOON, || {
        platform.cli.run(&["exec", &format!("{SERVICE}/1"), "--", "sh", "-c", script])
    })
}

/// Waits for a backup that Muster takes without a request, and that differs from `before` in this field.
fn next_backup(platform: &Platform, before: &Value, field: &str) -> Result<Value> {
    wait("another backup", SOON, || {
        let mut status = commands::status(platform, SERVICE)?;
        ensure!(status["last"][field] != before[field] && status["running"].is_null(), "{status}");
        Ok(status["last"].take())
    })
}

fn lineage(backup: &Value) -> Result<&str> {
    backup["lineage"].as_str().context("no lineage")
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    apply(platform, &repository, 1)?;
    commands::wait_for(platform, SERVICE, "last")?;
    shell(platform, "head -c 300000 /dev/urandom >/data/file")?;
    let first = commands::back_up(platform, SERVICE)?;
    let real = step("a new backup follows damage", || {
        repository.damage(&format!("services/{SERVICE}/{}", lineage(&first)?), "/data/")?;
        commands::failure(platform, &["backup", "verify", SERVICE])?;
        next_backup(platform, &first, "lineage")
    })?;
    // Only the backup that the removal takes has this line.
    let sum = shell(platform, "echo last >>/data/file && sha256sum /data/file")?;
    step("the data of a stopped service is not deleted without a last backup", || {
        platform.cli.run(&["--yes", "service", "stop", SERVICE])?;
        let refusal = commands::failure(platform, &["service", "remove", SERVICE, "--destroy-data"])?;
        ensure!(refusal.contains("--no-backup"), "{refusal}");
        platform.cli.run(&["--yes", "service", "start", SERVICE])?;
        platform.wait_healthy(SERVICE, SOON)
    })?;
    let empty = step("the plan for its successor names its backups", || {
        platform.cli.run(&["--yes", "service", "remove", SERVICE, "--destroy-data"])?;
        let output = apply(platform, &repository, 1)?;
        ensure!(output.contains(lineage(&real)?), "{output}");
        next_backup(platform, &real, "lineage")
    })?;
    step("a backup follows scaling", || {
        apply(platform, &repository, 2)?;
        next_backup(platform, &empty, "id")
    })?;
    step("the earlier lineage restores the slot that it has", || {
        let result = commands::restore(platform, &[SERVICE, "--lineage", lineage(&real)?])?;
        ensure!(result["warnings"][0].is_string(), "nothing is said of the empty slot: {result}");
        ensure!(shell(platform, "sha256sum /data/file")? == sum, "the file differs");
        Ok(())
    })?;
    step("the successor's lineage stays until it is deleted", || {
        let (status, id) = (commands::status(platform, SERVICE)?, lineage(&empty)?);
        ensure!(status["retained"] == json!([id]), "{status}");
        platform.cli.run(&["--yes", "backup", "rm", SERVICE, "--lineage", id])?;
        wait("its objects are gone", SOON, || {
            let left = repository.objects(&format!("services/{SERVICE}"))?;
            ensure!(!left.is_empty() && left.iter().all(|(_, path)| !path.contains(id)), "{left:?}");
            Ok(())
        })
    })?;
    Ok(json!({ "bytes": real["bytes"] }))
}
