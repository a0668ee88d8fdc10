//! Five drills against each engine other than PostgreSQL. Agents inject and undo the faults, and the drill's writer measures
//! them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value};

use crate::clock::wait;
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::mariadb::cluster as mariadb;
use crate::scenarios::postgres::drills;
use crate::scenarios::redis::{cluster as redis, replicated};
use crate::scenarios::s3::cluster;
use crate::suite::Scenario;

const WHOLE: Duration = Duration::from_secs(300);

/// Name, fault with its settings, longest RTO in ms.
const DRILLS: [(&str, &str, u64); 5] = [
    ("kill-primary", "target: leader\nfault: kill-container\n", 20_000),
    ("kill-replica", "target: replica\nfault: kill-container\n", 10_000),
    ("freeze", "target: leader\nfault: freeze\nhold: 15s\n", 40_000),
    ("full-outage", "fault: full-outage\nhold: 10s\n", 120_000),
    ("kill-host", "target: leader\nfault: kill-host\nhold: 40s\n", 60_000),
];

pub const MARIADB: Scenario = Scenario {
    name: "mariadb-drills",
    what: "MariaDB passes five drills without loss: killed primary, killed replica, freeze, full outage and lost host",
    images: image_sets::MARIADB,
    runs: 3,
    act: |platform| {
        let uuid = || mariadb::history(platform, &mariadb::healthy(platform)?);
        let before = uuid()?;
        all(platform, platform.settings.mariadb.as_str(), || {
            ensure!(uuid()? == before, "the cluster UUID is no longer {before}");
            Ok(())
        })
    },
    ..Scenario::DEFAULT
};

pub const REDIS: Scenario = Scenario {
    name: "redis-drills",
    what: "a Redis cluster passes five drills without loss: killed primary, killed replica, freeze, full outage and lost host",
    images: image_sets::REDIS,
    runs: 3,
    act: |platform| {
        all(platform, platform.settings.cache_service.as_str(), || {
            redis::judge_placement(&redis::members(platform)?)
        })
    },
    ..Scenario::DEFAULT
};

pub const REDIS_REPLICATED: Scenario = Scenario {
    name: "redis-replicated-drills",
    what: "a replicated Redis passes five drills without loss: killed primary, killed replica, freeze, full outage and lost host",
    images: image_sets::REDIS,
    runs: 3,
    act: |platform| all(platform, &replicated::name(platform), || Ok(())),
    ..Scenario::DEFAULT
};

pub const S3: Scenario = Scenario {
    name: "s3-drills",
    what: "S3 passes five drills without loss: a killed server (twice), freeze, full outage and lost host",
    images: image_sets::S3,
    runs: 3,
    act: |platform| all(platform, cluster::name(platform), || Ok(())),
    ..Scenario::DEFAULT
};

/// `check` runs after each recovery.
fn all(platform: &Platform, service: &str, check: impl Fn() -> Result<()>) -> Result<Value> {
    let mut reports = Map::new();
    for (name, fault, rto_max_ms) in DRILLS {
        platform.wait_healthy(service, WHOLE)?;
        let rest = "writes_per_second: 50\nwarmup: 8s\nobserve: 180s\nthresholds: { lost: 0 }\n";
        let file = drills::file_for(platform, service, name, &format!("{fault}{rest}"))?;
        let report: Value = platform.cli.json(&["--yes", "drill", "run", &file])?;
        reports.insert(name.to_owned(), drills::judge(&report, rto_max_ms, 200)?);
        platform.wait_healthy(service, WHOLE)?;
        // A heal may still be running.
        wait("nothing left", WHOLE, || nothing_left(platform))?;
        check().context(name)?;
    }
    Ok(Value::Object(reports))
}

/// Checks that no drill writer or operation remains.
fn nothing_left(platform: &Platform) -> Result<()> {
    let status = platform.status()?;
    let writer = status.services.iter().find(|service| service.kind.as_str() == "writer");
    ensure!(
        writer.is_none() && status.operations.is_empty(),
        "left behind: {writer:?}, {:?}",
        status.operations
    );
    Ok(())
}
