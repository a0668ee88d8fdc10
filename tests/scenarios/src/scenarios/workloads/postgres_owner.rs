//! What the owner of a PostgreSQL database expects: rights, locales, extensions, shared memory, and the guide to moving in.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::clock::step;
use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "postgres-owner",
    what: "on PostgreSQL 17, an owner's privileges, locales, extensions, parallel joins and the migration guide work",
    images: &["haproxy"],
    act: run,
    ..Scenario::DEFAULT
}];

const GUIDE: &str = include_str!("../../../../../docs/guides/move-postgres.md");
const ROWS: &str = include_str!("postgres_rows.sh");
const SOON: Duration = Duration::from_secs(240);

/// Checks that fail with the configuration of Muster 0.1.
const FIXED: [&str; 5] =
    ["shadow_database", "dump_with_locale", "sorting", "declared_extensions", "extension_comment"];
const OTHERS: [&str; 4] = ["roles", "further_users", "no_further_rights", "parallel_joins"];

/// The guide's source.
const DATA: &str = "CREATE EXTENSION vector; CREATE EXTENSION citext; CREATE SCHEMA sales;
CREATE TABLE sales.item (id bigserial PRIMARY KEY, name citext, place geometry(Point, 4326), embedding vector(2));
INSERT INTO sales.item (name, place, embedding) SELECT i, ST_Point(i % 90, 1, 4326), ARRAY[i, 1] FROM generate_series(1, 2000) i;
INSERT INTO spatial_ref_sys (srid) VALUES (990002);";
const SUMMARY: &str = "SELECT count(*), md5(string_agg(i::text, '' ORDER BY id)), \
                       (SELECT last_value FROM sales.item_id_seq) FROM sales.item i";

/// `old` with the configuration of Muster 0.1.
const FIRST: &str =
    "defaults: 1, users: [{ name: app }, { name: dumper }], extensions: [{ name: earthdistance }]";
/// `old` as the guide's source.
const SOURCE: &str = "defaults: 2, parameters: { wal_level: logical }, users: [{ name: app }, { name: dumper, replication: true }], \
                      databases: [{ name: app }, { name: shop, owner: dumper }], \
                      extensions: [{ name: earthdistance }, { name: postgis, database: shop }]";

fn spec(platform: &Platform, old: &str, more: &str) -> String {
    let services = format!(
        "  old: {{ kind: postgres, mode: single, tls: none, version: 17, {old} }}
  orders:
    kind: postgres
    members: 2
    tls: none
    users: [{{ name: app, createdb: true, createrole: true, replication: true }}, {{ name: report }}, {{ name: worker }}]
    databases:
      - {{ name: app, locale: en_US.utf8, readers: [report], writers: [worker] }}
      - {{ name: restored{more} }}
    extensions: [{{ name: vector }}, {{ name: postgis }}, {{ name: earthdistance }}, {{ name: postgis, database: restored }}]
"
    );
    specs::platform(&platform.settings, &[services])
}

/// A user's URL without a database.
fn url(platform: &Platform, service: &str, user: &str) -> Result<String> {
    let by_role: BTreeMap<String, Vec<String>> = platform.cli.json(&["conn", service, "--user", user])?;
    let url = by_role.get("write").and_then(|urls| urls.first()).context("no URL")?;
    Ok(url.rsplit_once('/').context("no database in the URL")?.0.to_owned())
}

/// Runs a Bash script in the member of `old`, which has the client tools and is in the network.
fn shell(platform: &Platform, script: &str) -> Result<String> {
    let path = platform.write_spec("script.sh", script)?;
    let run = "cd /tmp && cat >script.sh && timeout 200 bash script.sh </dev/null";
    let mut command = platform.cli.command(&["exec", "-i", "old/1", "--", "sh", "-c", run]);
    let out = command.stdin(File::open(path)?).output()?;
    let said = String::from_utf8_lossy(&out.stdout).into_owned();
    ensure!(out.status.success(), "{}: {said}{}", out.status, String::from_utf8_lossy(&out.stderr));
    Ok(said)
}

/// The checks that fail, one line each.
fn failures(platform: &Platform, service: &str, checks: &[&str]) -> Result<String> {
    let mut script = format!("set -- {}\n", checks.join(" "));
    for (variable, user) in [("OWNER", "app"), ("READER", "report"), ("WRITER", "worker")] {
        let user = if service == "old" { "app" } else { user };
        script += &format!("{variable}='{}'\n", url(platform, service, user)?);
    }
    shell(platform, &(script + ROWS))
}

/// Runs the guide's commands for dumps, each method into another database, and compares that with the source.
fn guide(platform: &Platform) -> Result<()> {
    let blocks = GUIDE.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let blocks: Vec<String> = blocks.map(|block| block.replace("\n   ", "\n")).collect();
    let [.., inventory, dump, pipe] = blocks.as_slice() else {
        anyhow::bail!("the guide has {} blocks", blocks.len());
    };
    let (source, target) = (url(platform, "old", "dumper")?, url(platform, "orders", "app")?);
    let start = format!("set -e\nexport SOURCE='{source}/shop'\n");
    shell(platform, &format!("{start}psql -v ON_ERROR_STOP=1 \"$SOURCE\" -c \"{DATA}\"\n{inventory}"))?;
    for (database, commands) in [("restored", dump), ("piped", pipe)] {
        let create =
            if database == "restored" { "SELECT".to_owned() } else { format!("CREATE DATABASE {database}") };
        let script = format!(
            "{start}psql '{target}/app' -c '{create}'\nexport TARGET='{target}/{database}'\n{commands}
            there=$(psql -At \"$SOURCE\" -c \"{SUMMARY}\"); here=$(psql -At \"$TARGET\" -c \"{SUMMARY}\")
            echo \"$there and $here\"; test \"$there\" = \"$here\""
        );
        shell(platform, &script).with_context(|| format!("database {database}"))?;
    }
    Ok(())
}

/// Only the server knows that `restored` exists with another locale.
fn refused_locale(platform: &Platform) -> Result<()> {
    let path = platform.write_spec("locale.yaml", &spec(platform, SOURCE, ", locale: de_DE.utf8"))?;
    let out = platform.cli.output(&["--yes", "apply", &path.to_string_lossy()])?;
    let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    ensure!(out.status.code() == Some(4) && said.contains("C.UTF-8"), "{}: {said}", out.status);
    let reasons = platform.service("orders")?.health.reasons;
    ensure!(reasons.iter().any(|reason| reason.code() == "postgres-declare-refused"), "{reasons:?}");
    platform.apply(&spec(platform, SOURCE, "")).map(drop)
}

fn run(platform: &Platform) -> Result<Value> {
    step("apply", || platform.apply(&spec(platform, FIRST, "")))?;
    step("the faults of `defaults: 1`", || {
        let failed = failures(platform, "old", &FIXED)?;
        ensure!(failed.lines().count() == FIXED.len(), "only these fail: {failed}");
        Ok(())
    })?;
    step("the owner's checks", || {
        let failed = failures(platform, "orders", &[FIXED.as_slice(), &OTHERS].concat())?;
        ensure!(failed.is_empty(), "{failed}");
        Ok(())
    })?;
    step("the server knows every time zone that `plan` accepts", || {
        let zones = include_str!("../../../../../coordinator/kinds/src/postgres/timezones.txt");
        let statements =
            Vec::from_iter(zones.lines().map(|zone| format!("SET timezone = '{zone}'"))).join(";");
        shell(platform, &format!("psql '{}/app' -c \"{statements}\"", url(platform, "orders", "app")?))
    })?;
    step("`defaults: 2` on existing data", || {
        platform.apply(&spec(platform, SOURCE, ""))?;
        let failed = failures(platform, "old", &["extension_comment"])?;
        ensure!(failed.is_empty(), "{failed}");
        Ok(())
    })?;
    step("a switchover", || {
        platform.cli.run(&["--yes", "service", "switchover", "orders"])?;
        platform.wait_healthy("orders", SOON)
    })?;
    step("the guide", || guide(platform))?;
    step("a locale that the server refuses", || refused_locale(platform))?;
    for service in ["old", "orders"] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}
