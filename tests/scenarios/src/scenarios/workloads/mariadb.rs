//! What the owner of a MariaDB database expects: rights, time zones, collations, the read port, and the guide to moving in.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::ServiceView;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "mariadb-owner",
    what: "on MariaDB 11.8, an owner's privileges, time zones, collations, the read port, connection limits and the migration guide work",
    images: &["mariadb-11"],
    act: run,
    ..Scenario::DEFAULT
}];

const GUIDE: &str = include_str!("../../../../../docs/guides/move-mariadb.md");
const ROWS: &str = include_str!("mariadb_rows.sh");
const SOURCE: &str = include_str!("mariadb_source.sql");
const SOON: Duration = Duration::from_secs(90);

/// Checks that fail on a single server with the configuration of Muster 0.1.
const FIXED: [&str; 4] = ["time_zones", "collation", "scratch_databases", "events"];
const OTHERS: [&str; 5] = ["stored_programs", "read_port", "further_users", "own_dump", "galera_limits"];

/// Holds every connection of the writer for a while.
const FILL: &str = "python3 -c \"
import pymysql, time
held, end = [], time.time() + 20
while time.time() < end:
    try:
        held.append(pymysql.connect(read_default_file='target.cnf'))
    except pymysql.Error:
        time.sleep(0.1)
\" >/dev/null 2>&1 &";

/// `old` is the guide's source, and its member is the client of all checks.
fn spec(platform: &Platform, old_defaults: u32, require_primary_key: bool) -> String {
    let services = format!(
        "  old: {{ kind: mariadb, mode: single, version: \"11.8\", tls: none, defaults: {old_defaults},
         databases: [{{ name: app }}, {{ name: legacy }}] }}
  shop:
    kind: mariadb
    require_primary_key: {require_primary_key}
    parameters: {{ max_connections: 40, wsrep_max_ws_size: 16M, wsrep_max_ws_rows: 1000 }}
    users: [{{ name: app, createdb: true }}, {{ name: report, access: {{ app: read }}, process: true }}]
    databases: [{{ name: app }}, {{ name: restored, collation: utf8mb4_0900_ai_ci }}, {{ name: piped, charset: latin1 }}]
"
    );
    specs::platform(&platform.settings, &[services])
}

/// A command that writes a user's login to `file`.
fn login(platform: &Platform, file: &str, service: &str, user: &str) -> Result<String> {
    let by_role: BTreeMap<String, Vec<String>> = platform.cli.json(&["conn", service, "--user", user])?;
    let url = by_role.get("write").and_then(|urls| urls.first()).context("no URL")?;
    let (credentials, rest) = url.rsplit_once('@').context("no login in the URL")?;
    let password = credentials.rsplit(':').next().unwrap_or_default();
    let host = rest.split([':', '/']).next().unwrap_or_default();
    Ok(format!("printf '[client]\\nhost={host}\\nuser={user}\\npassword={password}\\n' >{file}\n"))
}

/// Runs a Bash script in the member of `old`.
fn shell(platform: &Platform, script: &str) -> Result<String> {
    let path = platform.write_spec("script.sh", script)?;
    let run = "cd /tmp && cat >script.sh && timeout 200 bash script.sh </dev/null";
    let mut command = platform.cli.command(&["exec", "-i", "old/1", "--", "sh", "-c", run]);
    let out = command.stdin(File::open(path)?).output()?;
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    ensure!(out.status.success(), "{}: {text}{}", out.status, String::from_utf8_lossy(&out.stderr));
    Ok(text)
}

/// The checks that fail, one line each.
fn failures(platform: &Platform, service: &str, checks: &[&str]) -> Result<String> {
    let logins =
        login(platform, "target.cnf", service, "app")? + &login(platform, "reader.cnf", "shop", "report")?;
    shell(platform, &format!("{logins}set -- {}\n{ROWS}", checks.join(" ")))
}

fn passes(platform: &Platform, service: &str, checks: &[&str]) -> Result<()> {
    let failed = failures(platform, service, checks)?;
    ensure!(failed.is_empty(), "{failed}");
    Ok(())
}

fn status_shows(platform: &Platform, service: &str, shows: impl Fn(&ServiceView) -> bool) -> Result<()> {
    wait(&format!("the status of {service}"), SOON, || {
        let view = platform.service(service)?;
        ensure!(shows(&view), "{view:?}");
        Ok(())
    })
}

/// Status names the exhausted connections, and the writer role still moves.
fn full_server(platform: &Platform) -> Result<()> {
    shell(platform, &(login(platform, "target.cnf", "shop", "app")? + FILL))?;
    status_shows(platform, "shop", |view| {
        view.health.reasons.iter().any(|reason| reason.code() == "mariadb-connections-exhausted")
    })?;
    platform.cli.run(&["--yes", "service", "switchover", "shop"])?;
    platform.wait_healthy("shop", SOON)?;
    passes(platform, "shop", &["events", "read_port"])
}

/// Runs the guide's commands, each method into another database, and compares that with the source.
fn guide(platform: &Platform) -> Result<()> {
    let blocks: Vec<&str> =
        GUIDE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [inventory, filter, dump, pipe, key] = blocks.as_slice() else {
        anyhow::bail!("the guide has {} blocks", blocks.len());
    };
    let logins =
        login(platform, "source.cnf", "old", "app")? + &login(platform, "target.cnf", "shop", "app")?;
    let start = format!("set -e\nDB=legacy TABLE=visit\n{logins}");
    let admin = "--socket=/run/mysqld/mysqld.sock --user=mysql";
    let listed = shell(
        platform,
        &format!(
            "{start}mariadb {admin} legacy <<'SQL'\n{SOURCE}SQL
            mariadb-dump {admin} --routines --events --databases legacy >dump.sql\n{filter}\n{inventory}"
        ),
    )?;
    ensure!(listed.contains("visit\tMyISAM") && listed.contains("without_primary_key\nvisit"), "{listed}");
    for (database, commands) in [("restored", dump), ("piped", pipe)] {
        let query = "CALL record(twice(2)); SELECT COUNT(*) FROM names; SELECT id, HEX(name), HEX(image) FROM item; \
                     SELECT * FROM visit WHERE item = 4 LIMIT 1; SELECT event_name FROM information_schema.events \
                     WHERE event_schema = DATABASE()";
        let script = format!(
            "{start}NEW={database}\n{commands}\n{key}
            here=$(mariadb --defaults-file=target.cnf $NEW -e '{query}')
            there=$(mariadb --defaults-file=source.cnf $DB -e '{query}')
            echo \"$there and $here\"; test \"$there\" = \"$here\""
        );
        shell(platform, &script).with_context(|| format!("database {database}"))?;
    }
    Ok(())
}

fn run(platform: &Platform) -> Result<Value> {
    step("apply", || platform.apply(&spec(platform, 1, true)))?;
    step("the faults of `defaults: 1`", || {
        let failed = failures(platform, "old", &FIXED)?;
        ensure!(failed.lines().count() == FIXED.len(), "only these fail: {failed}");
        Ok(())
    })?;
    step("the owner's checks", || passes(platform, "shop", &[FIXED.as_slice(), &OTHERS].concat()))?;
    step("a full server", || full_server(platform))?;
    step("`defaults: 2` on existing data", || {
        platform.apply(&spec(platform, 2, false))?;
        status_shows(platform, "old", |view| {
            view.details.iter().any(|line| line.contains("utf8mb4_unicode_ci"))
        })?;
        passes(platform, "old", &["events", "time_zones"])
    })?;
    step("migrations without primary keys", || passes(platform, "shop", &["keyless_migrations"]))?;
    step("the guide", || guide(platform))?;
    for service in ["old", "shop"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}
