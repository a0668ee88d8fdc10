//! sysbench's `oltp_read_write` load on a Galera cluster.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::client::{Client, part};
use super::tool::Tool;
use super::{CLIENTS, FILLED, FOLDER, Size};
use crate::platform::Platform;

pub const SYSBENCH: Tool = Tool {
    kind: "mariadb",
    version: "11.8",
    size: Size { mib: 240, seconds: 600, rate: 30 },
    log_in,
    fill,
    command,
    history,
};

const TABLES: u64 = 4;
/// With their index.
const ROWS_PER_MIB: u64 = 4_200;

fn log_in(platform: &Platform, service: &str, client: &mut Client) -> Result<()> {
    for (variable, name) in [("DB_USER", "user"), ("MYSQL_PWD", "password"), ("DB_NAME", "database")] {
        client.env.push(format!("{variable}={}", part(platform, service, name)?));
    }
    Ok(())
}

fn query(client: &Client, address: &str, sql: &str) -> Result<String> {
    let script = r#"exec mariadb --no-defaults -BN -h "$1" -u "$DB_USER" -e "$2" "$DB_NAME""#;
    client.run(&["sh", "-c", script, "sh", address, sql], Duration::from_secs(300))
}

/// sysbench prints its errors on standard output. It retries after no error here, not even after a deadlock.
fn sysbench(client: &Client, size: Size, more: &str) -> Vec<String> {
    let script = format!(
        "exec sysbench --verbosity=1 --mysql-host={} --mysql-user=\"$DB_USER\" --mysql-password=\"$MYSQL_PWD\" \
         --mysql-db=\"$DB_NAME\" --mysql-ignore-errors= --tables={TABLES} --table-size={} --rand-type=uniform {more} >&2",
        client.address,
        size.mib * ROWS_PER_MIB / TABLES
    );
    vec!["sh".to_owned(), "-c".to_owned(), script]
}

fn fill(client: &Client, size: Size) -> Result<u64> {
    client.write(&format!("{FOLDER}/oltp.lua"), include_str!("oltp.lua"))?;
    client.run(&sysbench(client, size, "oltp_read_write prepare"), FILLED)?;
    let history = "CREATE TABLE history (run INT, client INT, n INT, PRIMARY KEY (run, client, n))";
    query(client, &client.address, history)?;
    let bytes = "SELECT SUM(data_length + index_length) FROM information_schema.tables WHERE table_schema = DATABASE()";
    Ok(query(client, &client.address, bytes)?.trim().parse()?)
}

fn command(client: &Client, size: Size, run: usize, seconds: u64) -> Vec<String> {
    let more = format!(
        "--threads={CLIENTS} --rate={} --time={seconds} {FOLDER}/oltp.lua --run={run} \
         --log-prefix={FOLDER}/acknowledged-{run} run",
        size.rate
    );
    sysbench(client, size, &more)
}

fn history(client: &Client, address: &str) -> Result<String> {
    let tables: Vec<String> = (1..=TABLES).map(|number| format!("sbtest{number}")).collect();
    let checksums = format!("CHECKSUM TABLE {}", tables.join(", "));
    let (own, writers) = (query(client, address, &checksums)?, query(client, &client.address, &checksums)?);
    ensure!(own == writers && !own.contains("NULL"), "its tables differ from the writer's:\n{own}{writers}");
    query(client, address, "SELECT run, client, COUNT(*), MAX(n) FROM history GROUP BY run, client")
}
