//! Hosts and processes that run but do not work, under load and from the position of an app.

mod busy;
pub mod client;
mod direct_path;
pub mod fault;
mod hung_app;
pub mod round;
pub mod site;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Map, Value, json};

use self::client::{Client, longest_gap};
use self::fault::Fault;
use self::site::{Engine, GALERA, POSTGRES, S3};
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform::IMAGES;
use crate::scenarios::postgres::{bulk_load, drills};
use crate::suite::{Effect, Scenario};

const IMPAIRED: Scenario = Scenario {
    name: "impaired-host",
    what: "PostgreSQL, Galera and S3 continue when a host's disk stalls, also for an app on that host, and then recover",
    images: IMAGES,
    runs: 3,
    effect: Effect::Spends,
    act: impaired_host,
    ..Scenario::DEFAULT
};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "direct-path",
        what: "an app bypasses PostgreSQL's proxies, and uses them without its agent or a link to the primary; a switchover goes to any replica",
        images: &[],
        act: direct_path::run,
        ..IMPAIRED
    },
    Scenario {
        name: "hung-app",
        what: "an app whose probe keeps failing is restarted, unless it opts out or its database is down; of two such replicas, only one is",
        images: &[],
        act: hung_app::run,
        ..IMPAIRED
    },
    Scenario {
        name: "partial-failure-drills",
        what: "the drills `hang-process`, `slow-disk` and `lossy-network` move PostgreSQL's primary under load, and leave no scratch data",
        images: &[],
        act: built_in_drills,
        ..IMPAIRED
    },
    Scenario {
        name: "hung-s3-server",
        what: "without `auto_repair`, S3 reads and writes resume beside a hung server, and only that one is not ready",
        images: &["minio"],
        act: hung_s3_server,
        ..IMPAIRED
    },
    IMPAIRED,
    Scenario {
        name: "busy-hosts",
        what: "ten minutes of saturating bulk writes and five short disk stalls move no role and restart nothing",
        act: busy::run,
        ..IMPAIRED
    },
];

/// The host of PostgreSQL's member with this role.
fn host_of(platform: &Platform, role: &str) -> Result<Host> {
    let members = platform.wait_healthy(POSTGRES.name, Duration::from_secs(180))?.members;
    let member = members
        .iter()
        .find(|member| member.role.as_deref() == Some(role))
        .with_context(|| format!("no {role}"))?;
    platform.testbed.host(member.host.as_str())
}

/// `tests/bench/run failover` runs the other faults and engines.
fn impaired_host(platform: &Platform) -> Result<Value> {
    let engines = [POSTGRES, GALERA, S3];
    site::create(platform, &engines, "")?;
    let mut samples = Map::new();
    for role in ["sync_standby", "leader"] {
        let (victim, home) = (host_of(platform, "leader")?, host_of(platform, role)?);
        let gaps = step(&format!("an app on the {role}'s host"), || {
            round::run(platform, &engines, Fault::DiskStalled, &victim, &home)
        })?;
        samples.insert(role.to_owned(), json!(gaps));
    }
    Ok(Value::Object(samples))
}

fn hung_s3_server(platform: &Platform) -> Result<Value> {
    let engine = Engine { settings: ", auto_repair: false", ..S3 };
    site::create(platform, &[engine], "")?;
    let hosts = platform.hosts()?;
    let client = Client::start(platform, engine, &hosts[0], Some(round::LOAD))?;
    wait("writes", round::PATIENCE, || longest_gap(&client.acknowledged()?, 0))?;
    exec(&hosts[1], &["pkill", "-STOP", "-x", engine.program])?;
    let gap = wait("a status that names the hung server", Duration::from_secs(60), || {
        for member in platform.service(engine.name)?.members {
            ensure!(member.ready != (member.host.as_str() == hosts[1].name()), "{member:?}");
        }
        longest_gap(&client.acknowledged()?, 0)
    })?;
    step("all objects can be read", || client.verify())?;
    exec(&hosts[1], &["pkill", "-CONT", "-x", engine.program])?;
    site::settle(platform)?;
    Ok(json!({ "gap_ms": gap }))
}

fn built_in_drills(platform: &Platform) -> Result<Value> {
    platform
        .apply(&crate::specs::platform(&platform.settings, &["  pg: { kind: postgres }\n".to_owned()]))?;
    let mut samples = Map::new();
    for name in ["hang-process", "slow-disk", "lossy-network"] {
        site::settle(platform)?;
        let before = host_of(platform, "leader")?;
        let report: Value =
            step(name, || platform.cli.json(&["--yes", "drill", "run", name, "--service", POSTGRES.name]))?;
        ensure!(
            report["writer"]["load_bytes"].as_u64() > Some(4 << 20),
            "too little load: {}",
            report["writer"]
        );
        ensure!(host_of(platform, "leader")?.name() != before.name(), "{name} did not move the primary");
        samples.insert(name.to_owned(), drills::judge(&report, 30_000, 200)?);
    }
    let size = "SELECT max(pg_database_size(oid)) - pg_database_size('template1') < 4 << 20 FROM pg_database";
    ensure!(bulk_load::sql(platform, POSTGRES.name, size)?.trim() == "t", "the scratch data remains");
    Ok(Value::Object(samples))
}
