//! One apply gives every engine an image that never becomes healthy, and each rolls back automatically.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{OperationState, OperationView};
use serde_json::{Map, Value, json};

use super::platform::{end, spec, wait_whole, writers};
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const UNDONE: Scenario = Scenario {
    name: "all-engines-rolls-back",
    what: "every engine rolls back automatically and without loss from an image that never becomes healthy",
    images: &[
        "mariadb-11",
        "mariadb-broken",
        "minio",
        "minio-broken",
        "postgres-broken",
        "redis-8",
        "redis-broken",
    ],
    runs: 3,
    act: rolls_back,
    ..Scenario::DEFAULT
};

/// By kind: an image that works and one that does not.
const IMAGES: [(&str, &str, &str); 4] = [
    ("postgres", specs::IMAGE, specs::BROKEN),
    ("mariadb", specs::MARIADB, specs::MARIADB_BROKEN),
    ("redis", specs::REDIS, specs::REDIS_BROKEN),
    ("s3", specs::S3_IMAGE, specs::S3_BROKEN),
];

/// The spec with all engines, the working or broken images, and `on_failure: rollback`.
fn with_images(platform: &Platform, broken: bool) -> Result<String> {
    let mut lines = Vec::new();
    for line in spec(platform)?.lines() {
        lines.push(line.to_owned());
        let kind = line.strip_prefix("    kind: ").and_then(|rest| rest.split_whitespace().next());
        if let Some((_, good, bad)) = IMAGES.iter().find(|(name, ..)| Some(*name) == kind) {
            lines.push(format!("    image: {}", if broken { bad } else { good }));
            lines.push("    update: { on_failure: rollback, deadline: 60s, soak: 2s }".to_owned());
        }
    }
    Ok(lines.join("\n") + "\n")
}

fn rolls_back(platform: &Platform) -> Result<Value> {
    platform.apply(&with_images(platform, false)?)?;
    let before = wait_whole(platform)?;
    let writers = writers(platform, &platform.hosts()?.into_iter().next().context("no host")?)?;
    let path = platform.write_spec("broken.yaml", &with_images(platform, true)?)?;
    let begin = Instant::now();
    let out = platform.cli.output(&["--yes", "apply", &path.to_string_lossy()])?;
    let told = begin.elapsed().as_secs_f64();
    let said = String::from_utf8_lossy(&out.stdout);
    ensure!(out.status.code() == Some(4), "apply ended with {}: {said}", out.status);
    wait_whole(platform)?;
    let back = begin.elapsed().as_secs_f64();
    sleep(Duration::from_secs(2));
    let writes = end(writers, &[])?;
    let operations: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
    let mut reasons = Map::new();
    for (name, _) in writes.as_object().context("no writes")? {
        let updates = operations.iter().filter(|op| op.service.as_str() == name && op.kind == "update");
        let last = updates.max_by_key(|op| op.id).with_context(|| format!("no update of {name}"))?;
        ensure!(last.state == OperationState::RolledBack, "{name} is {:?}: {}", last.state, last.step);
        // S3 tests an image before any member gets it.
        let is_tried = last.failure.is_some() || last.step.contains(specs::S3_BROKEN);
        ensure!(is_tried, "{name} did not try its image: {}", last.step);
        reasons.insert(name.clone(), json!(last.step));
    }
    platform.apply(&spec(platform)?)?;
    let after = wait_whole(platform)?;
    ensure!(after.services.len() == before.services.len(), "services came or went");
    Ok(json!({ "told_after_s": told, "back_after_s": back, "reasons": reasons, "writes": writes }))
}
