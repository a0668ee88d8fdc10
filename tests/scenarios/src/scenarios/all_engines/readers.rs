//! A report or a dump on a replica, while the primary commits or is lost.

use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{EventView, MemberView};
use serde_json::{Value, json};

use crate::clock::{now_ms, step, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::mariadb::cluster;
use crate::scenarios::postgres::fenced::power_loss;
use crate::suite::{Effect, Scenario};

pub const POSTGRES: Scenario = Scenario {
    name: "postgres-reader",
    what: "a report that blocks the synchronous standby's replay is named in status, and is ended only when the primary is lost",
    effect: Effect::Spends,
    act: postgres,
    ..Scenario::DEFAULT
};

pub const MARIADB: Scenario = Scenario {
    name: "mariadb-reader",
    what: "a dump that locks the tables of a Galera member is ended before it has stopped the writer's commits for 5 s",
    images: image_sets::MARIADB,
    act: mariadb,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(60);
const PSQL: [&str; 6] = ["psql", "-XAtq", "-h", "/run/postgresql", "-U", "postgres"];

/// A command in a member's container, which is ended with its owner.
pub struct Background(Child);

impl Background {
    pub fn start(platform: &Platform, member: &MemberView, argv: &[&str]) -> Result<Self> {
        let mut command = platform.cli.command(&[&["exec", &member.slot.to_string(), "--"], argv].concat());
        Ok(Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Runs a command in a member's container.
pub fn run(platform: &Platform, member: &MemberView, argv: &[&str]) -> Result<String> {
    platform.cli.run(&[&["exec", &member.slot.to_string(), "--"], argv].concat())
}

/// The text of the first event with this code since then.
pub fn event(platform: &Platform, code: &str, since: u64) -> Result<String> {
    wait(&format!("the event {code}"), SOON, || {
        let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "300"])?;
        let found = events.into_iter().find(|event| event.at.0 >= since && event.code == code);
        found.map(|event| event.text).context("there is none")
    })
}

fn psql<'a>(statements: &[&'a str]) -> Vec<&'a str> {
    PSQL.into_iter().chain(statements.iter().flat_map(|statement| ["-c", statement])).collect()
}

fn postgres(platform: &Platform) -> Result<Value> {
    let (name, begin) = (platform.settings.service.as_str(), now_ms());
    let members = platform.wait_healthy(name, SOON)?.members;
    let standby =
        members.iter().find(|it| it.role.as_deref() == Some("sync_standby")).context("no standby")?;
    let (primary, _) = platform.leader(name)?;
    let sql = |member, statements: &[&str]| run(platform, member, &psql(statements));
    sql(standby, &["ALTER SYSTEM SET max_standby_streaming_delay = '10min'", "SELECT pg_reload_conf()"])?;
    sql(
        &primary,
        &["SET synchronous_commit = remote_apply", "CREATE TABLE sales AS SELECT generate_series(1, 1000)"],
    )?;
    let report = ["SET application_name = report", "SELECT pg_sleep(600), count(*) FROM sales"];
    let _report = Background::start(platform, standby, &psql(&report))?;
    let is_running = || -> Result<()> {
        let count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'report' AND wait_event = 'PgSleep'";
        ensure!(sql(standby, &[count])?.trim() == "1", "the report is not running");
        Ok(())
    };
    wait("the report", SOON, is_running)?;
    sql(&primary, &["DELETE FROM sales", "VACUUM sales"])?;
    let named = wait("the report in status", Duration::from_secs(45), || {
        let details = platform.service(name)?.details;
        details.iter().find(|line| line.contains("application report")).cloned().context(details.join("; "))
    });
    is_running()?;
    let mut samples = step("the primary's host loses power", || power_loss(platform))?;
    let ended = event(platform, "session-ended", begin)?;
    ensure!(ended.contains("application report"), "{ended}");
    samples["status"] = json!(named?);
    samples["event"] = json!(ended);
    Ok(samples)
}

fn mariadb(platform: &Platform) -> Result<Value> {
    let (writer, primary, _) = cluster::writing(platform, "reader")?;
    let members = cluster::healthy(platform)?.members;
    let replica = members.iter().find(|it| it.slot != primary.slot).context("no replica")?;
    let sql = |member, statement: &str| run(platform, member, &["mariadb", "app", "-e", statement]);
    sql(
        &primary,
        "CREATE TABLE archive (id INT PRIMARY KEY, note TEXT); INSERT INTO archive SELECT seq, REPEAT('x', 2000) FROM seq_1_to_1000",
    )?;
    sql(replica, "SET wsrep_sync_wait = 1; SELECT COUNT(*) FROM archive")?;
    let begin = now_ms();
    // By default it locks all tables, and here it then waits for a slow destination.
    run(platform, replica, &["sh", "-c", "mariadb-dump app | sleep 15"])?;
    sleep(Duration::from_secs(3));
    let mut samples = cluster::judged(writer, 100, 5_000)?;
    samples["event"] = json!(event(platform, "session-ended", begin)?);
    sql(&primary, "DROP TABLE archive")?;
    Ok(samples)
}
