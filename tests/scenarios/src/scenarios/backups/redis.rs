//! A Redis cluster and a replicated Redis are backed up, emptied, restored and restarted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::commands::{self, SOON};
use super::enable;
use super::repository::Repository;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario};
use crate::writer::{Writer, connections_of, judge_losses};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "backup-redis",
    what: "a Redis cluster and a replicated Redis are backed up, emptied and restored; every write survives a restart",
    images: &["backup", "backup-redis-8", "backup-valkey", "redis-8"],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const SERVICES: &str = "  shards: { kind: redis, mode: cluster }
  pair: { kind: redis, mode: replicated, tls: required }
";

/// Runs the client on every master, and returns the lines of its output.
fn on_masters(platform: &Platform, service: &str, words: &[&str]) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for member in platform.service(service)?.members {
        if matches!(member.role.as_deref(), Some("master" | "leader")) {
            let slot = member.slot.to_string();
            let output =
                platform.cli.run(&[&["exec", &slot, "--", "sh", "/muster/cli.sh"], words].concat())?;
            lines.extend(output.lines().map(str::to_owned));
        }
    }
    Ok(lines)
}

/// All keys except Muster's own.
fn keys(platform: &Platform, service: &str) -> Result<BTreeSet<String>> {
    let mut keys = on_masters(platform, service, &["KEYS", "*"])?;
    keys.retain(|key| !key.is_empty() && key != "muster:master" && !key.starts_with("muster:beat"));
    Ok(keys)
}

fn expect(platform: &Platform, service: &str, expected: &BTreeSet<String>) -> Result<()> {
    wait("the keys of the backup", Duration::from_secs(120), || {
        let found = keys(platform, service)?;
        ensure!(found == *expected, "{service} has {} keys instead of {}", found.len(), expected.len());
        Ok(())
    })?;
    platform.wait_healthy(service, SOON).map(drop)
}

fn kill_members(platform: &Platform, service: &str) -> Result<()> {
    for member in platform.service(service)?.members {
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["kill", &container(&host, &member)?], Duration::from_secs(60))?;
    }
    Ok(())
}

fn round_trip(platform: &Platform, service: &str, port: u16) -> Result<Value> {
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    let mut writer = Writer::of("redis", host, service, &connections_of(platform, service, "write")?, port)?;
    writer.wait_steady()?;
    step(&format!("{service}: a backup under writes"), || commands::back_up(platform, service))?;
    step(&format!("{service}: it passes verification"), || commands::verify(platform, service))?;
    writer.end()?;
    let expected = keys(platform, service)?;
    ensure!(expected.len() >= 50, "{service} has only {} keys", expected.len());
    step(&format!("{service}: a second backup, then FLUSHALL"), || {
        commands::back_up(platform, service)?;
        on_masters(platform, service, &["FLUSHALL"])?;
        ensure!(keys(platform, service)?.is_empty(), "{service} still has keys");
        Ok(())
    })?;
    step(&format!("{service}: the restore has every key"), || {
        commands::restore(platform, &[service])?;
        expect(platform, service, &expected)
    })?;
    step(&format!("{service}: every write survives a kill of all members"), || {
        kill_members(platform, service)?;
        expect(platform, service, &expected)?;
        let summary = writer.with_endpoints(&connections_of(platform, service, "write")?)?.finish()?;
        judge_losses(&summary, 50)?;
        Ok(json!({ "acked": summary["acked"], "keys": expected.len() }))
    })
}

fn run(platform: &Platform) -> Result<Value> {
    let repository = Repository::start(platform)?;
    step("enabling backups restarts no member", || {
        enable::without_restart(platform, &repository, &["shards", "pair"], &[SERVICES.to_owned()])
    })?;
    Ok(
        json!({ "cluster": round_trip(platform, "shards", 9_341)?, "replicated": round_trip(platform, "pair", 9_342)? }),
    )
}
