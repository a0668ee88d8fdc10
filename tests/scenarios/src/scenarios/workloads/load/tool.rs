//! Keeps a load generator running, records its errors, and compares what it had acknowledged with the database.
//!
//! Every transaction inserts a history row with the number of the run, the client and the client's transaction.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::client::Client;
use super::{FOLDER, Size};
use crate::clock::now_ms;

/// Before a tool that has aborted is started again.
const PAUSE: Duration = Duration::from_millis(250);
/// The length of the runs that follow if the changes take longer than planned.
const OVERTIME_S: u64 = 20;

/// A load generator and its engine.
pub struct Tool {
    /// The kind of service, and the ledger writer's engine.
    pub kind: &'static str,
    /// The engine's version.
    pub version: &'static str,
    /// The size of the full scenario.
    pub size: Size,
    /// Gives the client the login of this service.
    pub log_in: fn(&crate::platform::Platform, &str, &mut Client) -> Result<()>,
    /// Creates the tables, and returns the size of the database in bytes.
    pub fill: fn(&Client, Size) -> Result<u64>,
    /// The command of one run of so many seconds. It writes a line that starts with the client's number for each
    /// acknowledged transaction to `FOLDER/acknowledged-RUN.*`.
    pub command: fn(&Client, Size, usize, u64) -> Vec<String>,
    /// Checks the tables of the server at this address. Returns a line `RUN CLIENT COUNT LAST` for each client of each run.
    pub history: fn(&Client, &str) -> Result<String>,
}

/// What a tool printed about a failure.
pub struct Error {
    /// Milliseconds since 1970.
    pub at: u64,
    pub text: String,
}

/// Tells a running load when to end.
pub struct Control {
    /// It runs at least until then, in milliseconds since 1970.
    pub until: AtomicU64,
    /// It does not end before this is set.
    pub changed: AtomicBool,
    /// It ends at once.
    pub aborted: AtomicBool,
}

/// Starts the tool again whenever it ends, as its clients abort on an error. Returns the number of runs and the errors.
pub fn keep_running(
    tool: &Tool,
    client: &Client,
    size: Size,
    control: &Control,
) -> Result<(usize, Vec<Error>)> {
    let (mut runs, mut errors) = (0, Vec::new());
    while !control.aborted.load(Ordering::Relaxed) {
        let seconds = match control.until.load(Ordering::Relaxed).saturating_sub(now_ms()).div_ceil(1000) {
            0 if control.changed.load(Ordering::Relaxed) => break,
            0 => OVERTIME_S,
            left => left,
        };
        let words = client.line(&(tool.command)(client, size, runs, seconds));
        errors.extend(run_once(client.host.command(&words)?, &control.aborted)?);
        runs += 1;
        sleep(PAUSE);
    }
    Ok((runs, errors))
}

/// Both tools are silent on standard error unless a statement or a connection fails.
fn run_once(mut command: Command, aborted: &AtomicBool) -> Result<Vec<Error>> {
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().context("starting the load")?;
    let lines = BufReader::new(child.stderr.take().context("no standard error")?).lines();
    scope(|threads| {
        let stamp = |text| Error { at: now_ms(), text };
        let reader = threads.spawn(move || lines.map_while(Result::ok).map(stamp).collect::<Vec<_>>());
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if aborted.load(Ordering::Relaxed) {
                Command::new("kill").args(["-KILL", "--", &format!("-{}", child.id())]).status()?;
            }
            sleep(Duration::from_millis(100));
        };
        let mut errors = reader.join().expect("reading does not panic");
        if errors.is_empty() && !status.success() {
            errors.push(stamp(format!("ended with {status}")));
        }
        Ok(errors)
    })
}

/// The number of transactions, by run and client.
pub type Counts = BTreeMap<(u64, u64), u64>;

fn numbers(line: &str) -> Result<Vec<u64>> {
    line.split_whitespace()
        .map(|word| word.parse().with_context(|| format!("unexpected line: {line}")))
        .collect()
}

/// What the tool logged as committed.
pub fn acknowledged(client: &Client) -> Result<Counts> {
    let count =
        r#"{ split(FILENAME, name, /[-.]/); n[name[2] " " $1]++ } END { for (key in n) print key, n[key] }"#;
    let script = format!("cd {FOLDER} && awk '{count}' acknowledged-*");
    let lines = client.run(&["sh", "-c", &script], Duration::from_secs(60))?;
    let entry = |line| match numbers(line)?[..] {
        [run, client, count] => Ok(((run, client), count)),
        _ => anyhow::bail!("unexpected line: {line}"),
    };
    lines.lines().map(entry).collect()
}

/// Every acknowledged transaction must be in the history, and at most one more of each client. Returns the number of those.
pub fn compare(acknowledged: &Counts, history: &str) -> Result<u64> {
    let mut stored = Counts::new();
    for line in history.lines() {
        let [run, client, count, last] = numbers(line)?[..] else { anyhow::bail!("unexpected line: {line}") };
        ensure!(count == last, "run {run}, client {client}: {count} rows of transactions 1 to {last}");
        stored.insert((run, client), count);
    }
    for key @ (run, client) in acknowledged.keys().chain(stored.keys()) {
        let [told, found] = [acknowledged, &stored].map(|counts| counts.get(key).copied().unwrap_or(0));
        ensure!(
            (told..=told + 1).contains(&found),
            "run {run}, client {client}: {told} acknowledged, {found} stored"
        );
    }
    Ok(stored.values().sum::<u64>() - acknowledged.values().sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_transaction_is_not_hidden_by_an_unacknowledged_one() {
        let told = Counts::from([((0, 0), 5), ((0, 1), 7)]);
        assert_eq!(compare(&told, "0 0 5 5\n0 1 7 7\n").unwrap(), 0);
        assert_eq!(compare(&told, "0 0 6 6\n0 1 7 7\n1 0 1 1\n").unwrap(), 2);
        for history in ["0 0 6 6\n0 1 6 6\n", "0 0 5 6\n0 1 7 7\n", "0 0 5 5\n", "0 0 7 7\n0 1 7 7\n"] {
            assert!(compare(&told, history).is_err(), "{history}");
        }
    }
}
