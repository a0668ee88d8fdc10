//! A user that is removed from the spec loses its sessions and its login, but keeps its data until it is added again.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::mariadb::cluster;
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::bootstrap;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{CA, Writer, judge_losses, trust};

pub const POSTGRES: Scenario = Scenario {
    name: "postgres-user-left",
    what: "a PostgreSQL user that is removed from the spec loses access, and regains it with all of its rows when added again",
    runs: 3,
    act: of_postgres,
    ..Scenario::DEFAULT
};

pub const MARIADB: Scenario = Scenario {
    name: "mariadb-user-left",
    what: "a MariaDB user that is removed from the spec loses access but keeps its rows, and MyISAM tables are refused",
    images: image_sets::MARIADB,
    runs: 3,
    act: of_mariadb,
    ..Scenario::DEFAULT
};

const USER: &str = "guest";
const CUT_OFF: Duration = Duration::from_secs(30);
/// The time without an acknowledgement after which the user counts as locked out.
const SILENT_MS: u64 = 3_000;
const DOCKER: Duration = Duration::from_secs(30);

/// The spec with these users, each with its own database.
fn with_users(usual: &str, kind: &str, users: &[&str]) -> String {
    let users: Vec<String> = users.iter().map(|user| format!("{{ name: {user} }}")).collect();
    let databases = format!("[{{ name: app, owner: app }}, {{ name: {USER}, owner: {USER} }}]");
    let databases = if users.len() > 1 { databases } else { "[{ name: app, owner: app }]".to_owned() };
    let line = format!("    kind: {kind}\n");
    let more = format!("{line}    users: [{}]\n    databases: {databases}\n", users.join(", "));
    usual.replacen(&line, &more, 1)
}

fn left(platform: &Platform, engine: &str, name: &str, usual: &str) -> Result<Value> {
    platform.apply(&with_users(usual, engine, &["app", USER]))?;
    trust(platform)?;
    let host = platform.hosts()?.remove(0);
    let writer = wait("connection strings of the new user", CUT_OFF, || {
        let by_role: Value = platform.cli.json(&["conn", name, "--user", USER, "--ca", CA])?;
        let urls: Vec<String> = serde_json::from_value(by_role["write"].clone())?;
        Writer::of(engine, host.clone(), "left", &urls, 9_361)
    })?;
    writer.wait_steady()?;
    let begin = Instant::now();
    platform.apply(&with_users(usual, engine, &["app"]))?;
    wait("the user cut off", CUT_OFF, || {
        let last = writer.acknowledged()?.last().copied().unwrap_or_default();
        ensure!(now_ms().saturating_sub(last) > SILENT_MS, "it still writes");
        Ok(())
    })?;
    let cut_off = begin.elapsed().as_secs_f64() - Duration::from_millis(SILENT_MS).as_secs_f64();
    platform.apply(&with_users(usual, engine, &["app", USER]))?;
    writer.wait_steady()?;
    let summary = writer.finish()?;
    judge_losses(&summary, 20)?;
    platform.apply(usual)?;
    Ok(
        json!({ "cut_off_after_s": cut_off, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"] }),
    )
}

fn of_postgres(platform: &Platform) -> Result<Value> {
    let usual = bootstrap::spec(platform, specs::IMAGE)?;
    left(platform, "postgres", platform.settings.service.as_str(), &usual)
}

fn of_mariadb(platform: &Platform) -> Result<Value> {
    let name = platform.settings.mariadb.as_str();
    let (leader, host) = platform.leader(name)?;
    let id = container(&host, &leader)?;
    let make = |engine: &str| {
        let statement = format!("CREATE OR REPLACE TABLE app.kept (id INT PRIMARY KEY) ENGINE={engine}");
        host.docker(&["exec", &id, "mariadb", "-S", "/run/mysqld/mysqld.sock", "-e", &statement], DOCKER)
    };
    make("InnoDB")?;
    let refused = make("MyISAM").err().map(|error| format!("{error:#}"));
    ensure!(refused.is_some(), "a table of MyISAM was made: only one member would fill it");
    let mut samples = left(platform, "mariadb", name, &cluster::usual(platform))?;
    samples["refused"] = json!(refused);
    Ok(samples)
}
