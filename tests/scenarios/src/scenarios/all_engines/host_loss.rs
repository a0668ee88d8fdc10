//! One host, which has a primary of every engine, loses power under load. All settings are the defaults.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::platform::{end, wait_whole, writers};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::postgres::bulk_load;
use crate::specs;
use crate::suite::{Effect, Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "all-engines-host-loss",
    what: "every engine accepts writes again after the primaries' host loses power during a bulk load, and only Redis may lose its last writes",
    tier: Tier::Commit,
    images: &["mariadb-11", "minio", "redis-8"],
    runs: 3,
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

pub const SERVICES: &str = "  db: { kind: postgres }
  rows: { kind: mariadb }
  keys: { kind: redis }
  files: { kind: s3 }
";
const RECOVERY: Duration = Duration::from_secs(90);
/// Enough to reach every Redis shard.
const WRITES_AFTER: usize = 100;

fn run(platform: &Platform) -> Result<Value> {
    step("all engines", || platform.apply(&specs::platform(&platform.settings, &[SERVICES.to_owned()])))?;
    wait_whole(platform)?;
    let victim = platform.leader("db")?.0.host;
    let on_victim =
        |service| anyhow::Ok(platform.service(service)?.members.into_iter().filter(|it| it.host == victim));
    if platform.leader("rows")?.0.host != victim {
        let slot = on_victim("rows")?.next().context("no MariaDB member")?.slot.index.to_string();
        platform.cli.run(&["--yes", "service", "switchover", "rows", "--to", &slot])?;
        wait_whole(platform)?;
    }
    ensure!(
        on_victim("keys")?.any(|it| it.role.as_deref() == Some("master")),
        "{victim} has no Redis primary"
    );

    let client =
        platform.hosts()?.into_iter().find(|host| host.name() != victim.as_str()).context("one host")?;
    let writers = writers(platform, &client)?;
    let host = step("the host loses power", || bulk_load::lose_primary(platform, "db"))?;
    let lost_at = now_ms();
    for (name, writer) in &writers {
        wait(&format!("writes to {name}"), RECOVERY, || {
            let count = writer.acknowledged()?.iter().filter(|at| **at > lost_at).count();
            ensure!(count >= WRITES_AFTER, "{count} are acknowledged");
            Ok(())
        })?;
    }
    // Redis replicates asynchronously.
    let samples =
        step("the other hosts have the acknowledged writes", || end(writers, &["keys".to_owned()]))?;
    step("the host rejoins", || host.start().and_then(|()| wait_whole(platform)))?;
    Ok(samples)
}
