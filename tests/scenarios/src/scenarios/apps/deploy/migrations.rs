//! Migrations that are killed while their statement waits for a report's lock.

use std::io::Write as _;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::project::{Case, Project, ends};
use crate::clock::step;

pub const CASES: &[Case] = &[("postgres", postgres), ("mariadb", mariadb)];
const IDLE: &str = "touch /tmp/ready; exec sleep 9999";

/// The project's page is its migration. The app `report` stays at the first version, as another client of the same user.
fn create(project: &Project<'_>, database: &str, client: &str) -> Result<()> {
    let app = "kind: app, build: ., uses: [db], networks: [dbnet], stop: { timeout: 1s }";
    let services = format!(
        "db: {database}\nreport: {{ {app} }}\nweb: {{ {app}, update: {{ deadline: 12s }}, probe: {{ exec: {{ argv: [cat, /tmp/ready] }} }}, \
         jobs: {{ migrate: {{ command: [sh, /www/index.html], run: before-rollout, timeout: 8s }} }} }}"
    );
    project.create(
        &services,
        &format!(
            "echo 'CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 1);' | {client}"
        ),
        IDLE,
    )
}

/// Deploys a version while the report holds the table. The report must survive, and the table stay unchanged after its end.
fn leaves_nothing(project: &Project<'_>, client: &str, migration: &str, command: &str) -> Result<()> {
    let mut report = project.command(&project.platform.cli, "exec --input report -- sh -c");
    let mut report = report.arg(client).stdin(Stdio::piped()).spawn()?;
    let mut input = report.stdin.take().context("no input")?;
    writeln!(input, "BEGIN; SELECT a FROM t FOR UPDATE;")?;
    project.edit(migration, command)?;
    // The same user's statement is as recent and as blocked as the migration's, but its client is connected.
    let mut waiting = project.command(&project.platform.cli, "exec report -- sh -c");
    let waiting = waiting.arg(format!("sleep 3; echo 'SELECT id FROM t FOR UPDATE;' | {client}")).spawn()?;
    let output = project.admin("deploy web", 4, "the previous version is serving")?;
    writeln!(input, "COMMIT;")?;
    thread::sleep(Duration::from_secs(2));
    writeln!(input, "SELECT concat('a is ', a) FROM t;")?;
    drop(input);
    ensure!(!output.contains("may still take effect"), "{output}");
    ends(report, 0, "a is 1").and_then(|_| ends(waiting, 0, "1")).map(drop)
}

fn postgres(project: &Project<'_>) -> Result<()> {
    let project = &Project::on(project.platform, "postgres-17")?;
    let [direct, pooled] =
        ["url", "pool-url"].map(|part| format!("psql -v ON_ERROR_STOP=1 \"$(cat /muster/db/{part})\""));
    create(project, "{ kind: postgres, pool: true }", &direct)?;
    let rename = |client: &str| format!("{client} -c 'ALTER TABLE t RENAME a TO b'");
    step("a job", || leaves_nothing(project, &direct, &rename(&direct), IDLE))?;
    step("a job through the pool", || leaves_nothing(project, &direct, &rename(&pooled), IDLE))?;
    step("a member at its start", || {
        leaves_nothing(project, &direct, "true", &format!("{}; {IDLE}", rename(&direct)))
    })
}

fn mariadb(project: &Project<'_>) -> Result<()> {
    let project = &Project::on(project.platform, "mariadb-11")?;
    let client = "MYSQL_PWD=$(cat /muster/db/password) mariadb --skip-ssl --host=db --user=app app";
    create(project, "{ kind: mariadb }", client)?;
    step("a job", || leaves_nothing(project, client, &format!("{client} -e 'UPDATE t SET a = 2'"), IDLE))?;
    step("a schema change that Galera cannot cancel", || {
        // Each row is expensive until the statement has run for 25 s.
        let alter = "INSERT INTO t SELECT seq, 1 FROM seq_2_to_20000; ALTER TABLE t ADD size INT DEFAULT \
            (LENGTH(SHA2(REPEAT(id, IF(SYSDATE() < NOW() + INTERVAL 25 SECOND, 2000000, 1)), 512))), ALGORITHM = COPY";
        project.edit(&format!("{client} -e '{alter}'"), IDLE)?;
        project.admin("deploy web", 4, "cannot be cancelled, and may still take effect").map(drop)
    })
}
