//! Runs `muster-writer` on a host: a client that writes at a steady rate, and logs each write for later verification.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};

/// The deadline for writes to become steady.
const STEADY: Duration = Duration::from_secs(30);

/// The deadline for verification, which retries items that the server reports as missing.
const VERIFIED: Duration = Duration::from_secs(180);

pub const WRITES_PER_SECOND: u64 = 40;

/// The loss that asynchronous replication may have: two seconds of writes. Every fault comes later than that, so promoting
/// an empty replica exceeds this bound.
pub const LAST_WRITES: u64 = 2 * WRITES_PER_SECOND;

/// Writes time out after two seconds. A response that was read much later waited for a frozen writer, so its real time is
/// unknown.
const READ_LATE_MS: u64 = 5_000;

/// Where the hosts have the CA's certificate, for the connection strings of [`connections`].
pub const CA: &str = "/var/lib/scenario-ca.pem";

/// A running writer.
pub struct Writer {
    host: Host,
    child: std::process::Child,
    config: String,
    ledger: String,
    port: u16,
    ended: bool,
}

impl Writer {
    /// Starts a PostgreSQL writer on a host. The connection strings include passwords.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(host: Host, name: &str, endpoints: &[String], port: u16) -> Result<Self> {
        Self::of("postgres", host, name, endpoints, port)
    }

    /// The same for any engine.
    ///
    /// # Errors
    /// It does not start.
    pub fn of(engine: &str, host: Host, name: &str, endpoints: &[String], port: u16) -> Result<Self> {
        let run = format!("{name}-{}", now_ms());
        // Not on the data disk, which can stall or lose writes.
        let config = format!("/var/lib/{run}.json");
        let ledger = format!("/var/lib/{run}.ledger");
        let body = json!({
            "engine": engine,
            "endpoints": endpoints,
            "run": run,
            "ledger": ledger,
            "listen": format!("127.0.0.1:{port}"),
            "writes_per_second": WRITES_PER_SECOND,
        });
        exec(&host, &["sh", "-c", &format!("umask 077; printf '%s' '{body}' > {config}")])?;
        let words = ["/usr/local/lib/muster/muster-writer", "run", "--config", &config];
        let child = host.spawn(&words, &format!("{name}.log"))?;
        Ok(Self { host, child, config, ledger, port, ended: false })
    }

    /// Waits until its writes are acknowledged steadily.
    ///
    /// # Errors
    /// The deadline passes.
    pub fn wait_steady(&self) -> Result<()> {
        wait("steady writes", STEADY, || {
            let status = self.status()?;
            ensure!(status["steady"] == true, "{status}");
            Ok(())
        })
    }

    fn status(&self) -> Result<Value> {
        let url = format!("http://127.0.0.1:{}/status", self.port);
        let out = exec(&self.host, &["curl", "-fsS", "-m", "2", &url])?;
        serde_json::from_str(&out).with_context(|| format!("status {out}"))
    }

    /// The times of all acknowledgements so far, in Unix milliseconds.
    ///
    /// # Errors
    /// The write log cannot be read.
    pub fn acknowledged(&self) -> Result<Vec<u64>> {
        Ok(self.writes()?.into_iter().map(|write| write.at).collect())
    }

    /// All acknowledged writes so far.
    ///
    /// # Errors
    /// The write log cannot be read.
    pub fn writes(&self) -> Result<Vec<Acknowledged>> {
        Ok(acknowledged(&exec(&self.host, &["cat", &self.ledger])?))
    }

    /// Sets the endpoints for the final verification. The running process is not affected.
    ///
    /// # Errors
    /// Its configuration cannot be written.
    pub fn with_endpoints(self, endpoints: &[String]) -> Result<Self> {
        self.configure(endpoints, &self.config)?;
        Ok(self)
    }

    /// Writes its configuration with other connection strings to a file on its host.
    fn configure(&self, endpoints: &[String], file: &str) -> Result<()> {
        let mut body: Value = serde_json::from_str(&exec(&self.host, &["cat", &self.config])?)?;
        body["endpoints"] = json!(endpoints);
        exec(&self.host, &["sh", "-c", &format!("umask 077; printf '%s' '{body}' > {file}")]).map(drop)
    }

    /// Stops it, and verifies its write log against the database.
    ///
    /// # Errors
    /// It does not stop, or the database cannot be read.
    pub fn finish(mut self) -> Result<Value> {
        self.end()?;
        verified(&self.host, &self.config)
    }

    /// Records that it has lost power with its host, and need not be stopped.
    #[must_use]
    pub const fn powered_off(mut self) -> Self {
        self.ended = true;
        self
    }

    /// Stops it without verification.
    ///
    /// # Errors
    /// It does not stop.
    pub fn stop(mut self) -> Result<()> {
        self.end()
    }

    /// Starts a reader that repeatedly reads the first acknowledged item.
    ///
    /// # Errors
    /// It does not start.
    pub fn reader(&self) -> Result<Reader> {
        Reader::start(self.host.clone(), &self.config, &self.ledger)
    }

    /// The same through other connection strings.
    ///
    /// # Errors
    /// It does not start.
    pub fn reader_at(&self, endpoints: &[String]) -> Result<Reader> {
        let config = format!("{}.reader", self.config);
        self.configure(endpoints, &config)?;
        Reader::start(self.host.clone(), &config, &self.ledger)
    }

    /// The pattern that identifies its process.
    fn command_line(&self) -> String {
        format!("muster-writer run --config {}", self.config)
    }

    /// Stops it if it still runs. Its writes can be verified later.
    ///
    /// # Errors
    /// It does not stop.
    pub fn end(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.ended, true) {
            return Ok(());
        }
        let ended = exec(&self.host, &["pkill", "-TERM", "-f", &self.command_line()]);
        ended.with_context(|| format!("did the writer of {} exit early?", self.config))?;
        for _ in 0..100 {
            if self.child.try_wait()?.is_some() {
                break;
            }
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The scenario ended early. The process would keep writing, and block the port for the next one.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.host.exec(&["pkill", "-KILL", "-f", &self.command_line()]);
            let _ = self.child.kill().and_then(|()| self.child.wait());
        }
    }
}

/// Verifies the acknowledged writes of the writer with this configuration, and returns the summary.
///
/// # Errors
/// The database cannot be read.
pub fn verified(host: &Host, config: &str) -> Result<Value> {
    let words = ["/usr/local/lib/muster/muster-writer", "verify", "--config", config];
    let out = host.exec_within(&words, VERIFIED)?;
    ensure!(out.success(), "verify: {}{}", out.stdout, out.stderr);
    let summary: Value =
        serde_json::from_str(&out.stdout).with_context(|| format!("verify said {}", out.stdout))?;
    ensure!(
        summary["unavailable"].as_u64().unwrap_or(0) == 0,
        "acknowledged writes are unavailable: {summary}"
    );
    Ok(summary)
}

/// A write that was acknowledged. Times are milliseconds since 1970.
#[derive(Debug, Clone)]
pub struct Acknowledged {
    /// The member that accepted it if known, and otherwise the endpoint.
    pub by: String,
    pub sent: u64,
    /// When the response was read.
    pub at: u64,
}

/// Parses a write log into the acknowledged writes whose time is known.
pub fn acknowledged(ledger: &str) -> Vec<Acknowledged> {
    let (mut sent, mut by, mut writes) = (0, String::new(), Vec::new());
    for line in ledger.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        if let Some(at) = line["sent"]["at"].as_u64() {
            let taker = ["member", "endpoint"].iter().find_map(|key| line["sent"][key].as_str());
            (sent, by) = (at, taker.unwrap_or_default().to_owned());
        }
        let answer = line["answer"]["at"].as_u64().filter(|_| line["answer"]["unknown"].is_null());
        let answer = answer.filter(|at| at.saturating_sub(sent) < READ_LATE_MS);
        writes.extend(answer.map(|at| Acknowledged { by: by.clone(), sent, at }));
    }
    writes
}

/// A running reader.
pub struct Reader {
    host: Host,
    child: std::process::Child,
    config: String,
    reads: String,
}

impl Reader {
    fn start(host: Host, config: &str, ledger: &str) -> Result<Self> {
        let words = ["/usr/local/lib/muster/muster-writer", "read", "--config", config];
        let child = host.spawn(&words, "reader.log")?;
        Ok(Self { host, child, config: config.to_owned(), reads: format!("{ledger}.reads") })
    }

    /// The times of all successful reads so far, in Unix milliseconds.
    ///
    /// # Errors
    /// No read has succeeded.
    pub fn reads(&self) -> Result<Vec<u64>> {
        let text = exec(&self.host, &["cat", &self.reads])?;
        // The last line may be half written.
        Ok(text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let words = format!("muster-writer read --config {}", self.config);
        // This fails harmlessly if the host has lost power.
        let _ = self.host.exec(&["pkill", "-TERM", "-f", &words]);
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// The PostgreSQL service's connection strings for a role, with passwords.
///
/// # Errors
/// The service has none.
pub fn connections(platform: &Platform, role: &str) -> Result<Vec<String>> {
    connections_of(platform, platform.settings.service.as_str(), role)
}

/// The same for any service.
///
/// # Errors
/// The service has none.
pub fn connections_of(platform: &Platform, service: &str, role: &str) -> Result<Vec<String>> {
    trust(platform)?;
    let by_role: BTreeMap<String, Vec<String>> = platform.cli.json(&["conn", service, "--ca", CA])?;
    let urls = by_role.get(role).cloned().unwrap_or_default();
    ensure!(!urls.is_empty(), "no connection string for {role} in {by_role:?}");
    Ok(urls)
}

/// Adds the platform's CA to the clients' trust file on every host. Earlier CAs stay, as a rotation requires.
///
/// # Errors
/// The CA cannot be retrieved.
pub fn trust(platform: &Platform) -> Result<()> {
    let pem = platform.cli.run(&["ca"])?;
    let mark = pem.lines().rfind(|line| !line.starts_with("-----")).context("an empty CA")?;
    let append = format!("grep -qsxF -e '{mark}' {CA} || printf '%s' '{pem}' >> {CA}");
    for host in platform.hosts()? {
        // Hosts without power are skipped.
        let _ = host.exec(&["sh", "-c", &append]);
    }
    Ok(())
}

/// Checks that no acknowledged write is lost. `acked_min` keeps the check from passing vacuously.
///
/// # Errors
/// Something is missing, or too little was written.
pub fn judge_losses(summary: &Value, acked_min: u64) -> Result<()> {
    judge_losses_within(0, summary, acked_min)
}

/// The same, allowing up to `most` lost writes.
///
/// # Errors
/// More are missing, or too little was written.
pub fn judge_losses_within(most: u64, summary: &Value, acked_min: u64) -> Result<()> {
    let number = |key: &str| summary[key].as_u64().with_context(|| format!("no {key} in {summary}"));
    let (acked, lost) = (number("acked")?, number("acked_lost_count")?);
    ensure!(lost <= most, "{lost} acknowledged rows are lost, at most {most} may be: {summary}");
    ensure!(acked >= acked_min, "only {acked} rows acknowledged, {acked_min} needed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_waited_for_its_reader_says_no_time() {
        let row = |sent: u64, answered: u64, unknown: Option<&str>| {
            let sent = json!({ "sent": { "at": sent } });
            let answer = json!({ "answer": { "at": answered, "unknown": unknown } });
            format!("{sent}\n{answer}\n")
        };
        let before = row(10, 14, None) + &row(20, 31_000, None);
        let after = row(31_010, 31_500, Some("closed")) + &row(31_510, 31_514, None);
        let writes = acknowledged(&(before + &after + "{\"answ"));
        assert_eq!(writes.iter().map(|write| write.at).collect::<Vec<_>>(), [14, 31_514]);
    }

    #[test]
    fn a_replica_without_data_that_leads_is_no_loss_of_the_last_writes() {
        let lost = |count: u64| json!({ "acked": 900, "acked_lost_count": count });
        assert!(judge_losses(&lost(0), 900).is_ok() && judge_losses(&lost(0), 901).is_err());
        assert!(judge_losses(&lost(1), 100).is_err());
        assert!(judge_losses_within(LAST_WRITES, &lost(LAST_WRITES), 100).is_ok());
        // No fault comes before three seconds of steady writes.
        assert!(judge_losses_within(LAST_WRITES, &lost(3 * WRITES_PER_SECOND), 100).is_err());
    }
}
