//! Each non-default engine version, and a Redis cluster with TLS, is created, loses its primary and its primary's host,
//! and is updated, under writes.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::step;
use crate::platform::Platform;
use crate::scenarios::all_engines::members::runs_version;
use crate::scenarios::all_engines::platform::{end, wait_whole, writers};
use crate::scenarios::postgres::drills;
use crate::specs;
use crate::suite::Scenario;

const SERVICE: &str = "db";

struct Engine {
    /// Without `version` for the default one.
    settings: &'static str,
    version: &'static str,
    program: &'static str,
}

const fn scenario(
    name: &'static str,
    images: &'static [&'static str],
    act: fn(&Platform) -> Result<Value>,
) -> Scenario {
    let what = "this version is created, loses its primary and then a host, and is updated; no acknowledged write is lost";
    Scenario { name, what, runs: 3, images, act, ..Scenario::DEFAULT }
}

pub const SCENARIOS: &[Scenario] = &[
    scenario("version-postgres-15", &["postgres"], |platform| {
        let settings = "kind: postgres, version: 15";
        run(platform, &Engine { settings, version: "15", program: "postgres" })
    }),
    scenario("version-postgres-18", &["postgres-18"], |platform| {
        let settings = "kind: postgres, version: 18";
        run(platform, &Engine { settings, version: "18", program: "postgres" })
    }),
    scenario("version-mariadb-10", &["mariadb"], |platform| {
        let settings = "kind: mariadb, version: '10.11'";
        run(platform, &Engine { settings, version: "10.11", program: "mariadbd" })
    }),
    scenario("version-redis-7", &["redis"], |platform| {
        let settings = "kind: redis, version: '7.0', mode: cluster, network: dbnet";
        run(platform, &Engine { settings, version: "7.0", program: "redis-server" })
    }),
    scenario("version-redis-8", &["redis-8"], |platform| {
        let settings = "kind: redis, mode: cluster, network: dbnet, tls: required";
        run(platform, &Engine { settings, version: "8.0", program: "redis-server" })
    }),
];

fn apply(platform: &Platform, engine: &Engine, memory: &str) -> Result<()> {
    let service = format!(
        "  {SERVICE}: {{ {}, resources: {{ memory: {memory} }}, update: {{ soak: 1s }} }}\n",
        engine.settings
    );
    platform.apply(&specs::platform(&platform.settings, &[service]))?;
    wait_whole(platform).map(drop)
}

fn drill(platform: &Platform, fault: &str, options: &[&str], rto_max_ms: u64) -> Result<Value> {
    let body = format!(
        "target: leader\nfault: {fault}\nwrites_per_second: 50\nwarmup: 5s\nobserve: 180s\nthresholds: {{ lost: 0 }}\n"
    );
    let file = drills::file_for(platform, SERVICE, fault, &body)?;
    let report: Value = platform.cli.json(&[&["--yes", "drill", "run", &file], options].concat())?;
    wait_whole(platform)?;
    drills::judge(&report, rto_max_ms, 150)
}

fn run(platform: &Platform, engine: &Engine) -> Result<Value> {
    step("create", || apply(platform, engine, "512MiB"))?;
    let release = runs_version(platform, SERVICE, engine.program, engine.version)?;

    let killed = step("the primary is killed", || drill(platform, "kill-container", &[], 20_000))?;
    let testbed = platform.testbed.config().bin_dir.join("testbed");
    let [cut, power] = ["kill", "start"].map(|verb| format!("{} {verb} {{host}}", testbed.display()));
    let commands = ["--fault-command", &cut, "--undo-command", &power];
    let lost = step("the primary's host is lost", || drill(platform, "kill-host", &commands, 60_000))?;

    let before = platform.service(SERVICE)?.members;
    let writers = writers(platform, platform.hosts()?.first().context("no host")?)?;
    step("rolling update", || apply(platform, engine, "576MiB"))?;
    let updated = end(writers, &[])?;
    let after = platform.service(SERVICE)?.members;
    let is_new = after.iter().zip(&before).all(|(now, was)| now.running_since > was.running_since);
    ensure!(is_new, "not every member was restarted: {before:?} became {after:?}");

    platform.cli.run(&["--yes", "service", "remove", SERVICE, "--destroy-data"])?;
    Ok(json!({ "release": release, "primary_killed": killed, "host_lost": lost, "update": updated[SERVICE] }))
}
