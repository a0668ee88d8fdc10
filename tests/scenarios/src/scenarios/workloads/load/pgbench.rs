//! pgbench's TPC-B-like load on PostgreSQL.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::client::{Client, part};
use super::tool::Tool;
use super::{CLIENTS, FILLED, FOLDER, Size};
use crate::platform::Platform;
use crate::writer::{CA, trust};

pub const PGBENCH: Tool = Tool {
    kind: "postgres",
    version: "17",
    size: Size { mib: 2048, seconds: 600, rate: 100 },
    log_in,
    fill,
    command,
    history,
};

/// One unit of pgbench's scale factor.
const UNIT_MIB: u64 = 15;

/// libpq connects to the service's address, and verifies the certificate for its name.
pub fn log_in(platform: &Platform, service: &str, client: &mut Client) -> Result<()> {
    trust(platform)?;
    for (variable, name) in [("PGUSER", "user"), ("PGPASSWORD", "password"), ("PGDATABASE", "database")] {
        client.env.push(format!("{variable}={}", part(platform, service, name)?));
    }
    client.env.extend([format!("PGHOST={service}"), format!("PGHOSTADDR={}", client.address)]);
    client.env.extend(["PGSSLMODE=verify-full".to_owned(), format!("PGSSLROOTCERT={CA}")]);
    Ok(())
}

fn scale(size: Size) -> u64 {
    size.mib.div_ceil(UNIT_MIB)
}

fn query(client: &Client, address: &str, sql: &str) -> Result<String> {
    let address = format!("PGHOSTADDR={address}");
    client.run(&[&address, "psql", "-XAt", "-F", " ", "-c", sql], Duration::from_secs(300))
}

fn fill(client: &Client, size: Size) -> Result<u64> {
    client.write(&format!("{FOLDER}/tpcb.sql"), include_str!("tpcb.sql"))?;
    client.run(
        &["pgbench", "--initialize", "--init-steps=dtGvp", &format!("--scale={}", scale(size))],
        FILLED,
    )?;
    Ok(query(client, &client.address, "SELECT pg_database_size(current_database())")?.trim().parse()?)
}

fn command(_client: &Client, size: Size, run: usize, seconds: u64) -> Vec<String> {
    let line = format!(
        "pgbench --no-vacuum --client={CLIENTS} --rate={} --time={seconds} --scale={} --file={FOLDER}/tpcb.sql \
         --define=n=0 --define=run={run} --log --log-prefix={FOLDER}/acknowledged-{run}",
        size.rate,
        scale(size)
    );
    line.split_whitespace().map(str::to_owned).collect()
}

fn history(client: &Client, address: &str) -> Result<String> {
    let sums = "SELECT (SELECT sum(delta) FROM pgbench_history), (SELECT sum(abalance) FROM pgbench_accounts), \
                (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches)";
    let sums = query(client, address, sums)?;
    let all: Vec<&str> = sums.split_whitespace().collect();
    ensure!(
        all.len() == 4 && all.iter().all(|sum| *sum == all[0]),
        "the history and the balances differ: {sums}"
    );
    let counts = "SELECT tag[1], tag[2], count(*), max(tag[3]::int) \
                  FROM pgbench_history, string_to_array(filler::text, ' ') AS tag GROUP BY 1, 2";
    query(client, address, counts)
}
