//! The volumes of an app are backed up and restored, and kept data is listed, brought back and deleted.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::enable;
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-volumes",
    what: "the volumes of two members are backed up and restored, and kept data can be restored or deleted",
    images: &["backup"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SERVICE: &str = "notes";
/// The app writes `stopped` as it stops, and removes it as it starts: only a backup of the stopped app has that file.
const SPEC: &str = r#"  notes:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, "mv /data/stopped /tmp/; trap 'touch /data/stopped; exit' TERM; while :; do sleep 1; done"]
    networks: [proxy]
    replicas: 2
    volumes: ["data:/data"]
    stop: { timeout: 5s }
"#;
const WRITE: &str = "cd /data && mkdir -p dir && head -c 300000 /dev/urandom >dir/file && chmod 640 dir/file && ln -sf dir/file link";
const DESCRIBE: &str =
    "cd /data && find . | sort | xargs stat -c '%N %a %u:%g' && find . -type f | sort | xargs -r sha256sum";

/// The output of a script in each member.
fn in_members(platform: &Platform, script: &str) -> Result<Vec<String>> {
    let run = |slot: u32| platform.cli.run(&["exec", &format!("{SERVICE}/{slot}"), "--", "sh", "-c", script]);
    [1, 2].into_iter().map(run).collect()
}

fn expect(platform: &Platform, expected: &[String]) -> Result<()> {
    platform.wait_healthy(SERVICE, SOON)?;
    wait("the expected files", Duration::from_secs(30), || {
        let found = in_members(platform, DESCRIBE)?;
        ensure!(found == expected, "expected {expected:?}, found {found:?}");
        Ok(())
    })
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    step("a new app takes its first backup", || {
        repository.apply(platform, &["verify: never"], &[SPEC.to_owned()])?;
        commands::wait_for(platform, SERVICE, "last")?;
        platform.wait_healthy(SERVICE, SOON)
    })?;
    in_members(platform, WRITE)?;
    let saved = in_members(platform, DESCRIBE)?;
    let backup = step("a backup stops and starts each member", || {
        let before = enable::starts(platform, &[SERVICE])?;
        let backup = commands::back_up(platform, SERVICE)?;
        let after = enable::starts(platform, &[SERVICE])?;
        ensure!(
            before.iter().zip(&after).all(|(old, new)| old.0 == new.0 && old.1 < new.1),
            "{before:?}, {after:?}"
        );
        expect(platform, &saved).map(|()| backup)
    })?;
    step("it passes verification", || commands::verify(platform, SERVICE))?;
    in_members(platform, "rm -r /data/dir /data/link && date >/data/later")?;
    let destroyed = in_members(platform, DESCRIBE)?;
    step("the restore has each member's files, owners and modes", || {
        commands::restore(platform, &[SERVICE])?;
        expect(platform, &saved)?;
        in_members(platform, "test -e /tmp/stopped")
    })?;
    let replaced = commands::newest_kept(platform, SERVICE)?;
    step("the data that the restore replaced comes back", || {
        platform.cli.run(&["--yes", "data", "restore", &replaced])?;
        expect(platform, &destroyed)
    })?;
    let restored = commands::newest_kept(platform, SERVICE)?;
    step("a removed service comes back with its kept data", || {
        platform.cli.run(&["--yes", "service", "remove", SERVICE, "--keep-data"])?;
        platform.cli.run(&["--yes", "data", "restore", &commands::newest_kept(platform, SERVICE)?])?;
        expect(platform, &destroyed)
    })?;
    step("deleted data cannot come back", || {
        platform.cli.run(&["--yes", "data", "rm", &restored])?;
        commands::failure(platform, &["data", "restore", &restored])?;
        expect(platform, &destroyed)
    })?;
    Ok(json!({ "bytes": backup["bytes"] }))
}
