//! A client that writes steadily and keeps a ledger, in the network of a host of our choice.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};

/// Longest time until it writes steadily.
const STEADY: Duration = Duration::from_secs(30);

/// Longest time until what was acknowledged is compared: what is denied is asked for again.
const VERIFIED: Duration = Duration::from_secs(180);

/// Of every writer here.
pub const WRITES_PER_SECOND: u64 = 40;

/// Two seconds of writes. An engine that answers before its replicas have an item may lose the last moments with its
/// master. Where a replica without data is made to lead, all is lost: more than this, since no fault comes sooner.
pub const LAST_WRITES: u64 = 2 * WRITES_PER_SECOND;

/// Every engine has two seconds for an answer. One that was read much later had waited for a writer that stood still with
/// its host: when it was given is not known.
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
    /// Starts it on a host, against connection strings with passwords.
    ///
    /// # Errors
    /// It does not start, or does not write steadily.
    pub fn start(host: Host, name: &str, endpoints: &[String], port: u16) -> Result<Self> {
        Self::of("postgres", host, name, endpoints, port)
    }

    /// The same for any engine that it knows.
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

    /// Waits until it is acknowledged steadily.
    ///
    /// # Errors
    /// It is not in time.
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

    /// When rows were acknowledged so far, milliseconds since 1970, from the ledger on disk.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub fn acknowledged(&self) -> Result<Vec<u64>> {
        Ok(self.writes()?.into_iter().map(|write| write.at).collect())
    }

    /// The same with who took each, and when it was sent.
    ///
    /// # Errors
    /// The ledger cannot be read.
    pub fn writes(&self) -> Result<Vec<Acknowledged>> {
        Ok(acknowledged(&exec(&self.host, &["cat", &self.ledger])?))
    }

    /// What it is compared through in the end: the running one goes on as it is.
    ///
    /// # Errors
    /// Its configuration cannot be written.
    pub fn with_endpoints(self, endpoints: &[String]) -> Result<Self> {
        self.configure(endpoints, &self.config)?;
        Ok(self)
    }

    /// Its configuration with other connection strings, as a file of its host.
    fn configure(&self, endpoints: &[String], file: &str) -> Result<()> {
        let mut body: Value = serde_json::from_str(&exec(&self.host, &["cat", &self.config])?)?;
        body["endpoints"] = json!(endpoints);
        exec(&self.host, &["sh", "-c", &format!("umask 077; printf '%s' '{body}' > {file}")]).map(drop)
    }

    /// Stops it and compares its ledger with the database.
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

    /// Stops it; nothing is compared.
    ///
    /// # Errors
    /// It does not stop.
    pub fn stop(mut self) -> Result<()> {
        self.end()
    }

    /// A reader beside it, of the first item that was acknowledged.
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

    /// How its process is called.
    fn command_line(&self) -> String {
        format!("muster-writer run --config {}", self.config)
    }

    /// Stops it, once; what it wrote can still be compared.
    ///
    /// # Errors
    /// It does not stop.
    pub fn end(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.ended, true) {
            return Ok(());
        }
        let ended = exec(&self.host, &["pkill", "-TERM", "-f", &self.command_line()]);
        ended.with_context(|| format!("did the writer of {} end by itself?", self.config))?;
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
        // Its scenario ended early: it would write on, and keep its port from the next one.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.host.exec(&["pkill", "-KILL", "-f", &self.command_line()]);
            let _ = self.child.kill().and_then(|()| self.child.wait());
        }
    }
}

/// What the writer of this configuration was acknowledged, compared with the database.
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
    /// The member, where it said who it is; else the address that was written to.
    pub by: String,
    /// When it was sent.
    pub sent: u64,
    /// When the answer was read.
    pub at: u64,
}

/// The rows of a ledger of which it is known when they were acknowledged.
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

    /// When the item was read so far, milliseconds since 1970.
    ///
    /// # Errors
    /// It never was.
    pub fn reads(&self) -> Result<Vec<u64>> {
        let text = exec(&self.host, &["cat", &self.reads])?;
        // The last line may be half written.
        Ok(text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let words = format!("muster-writer read --config {}", self.config);
        // A host without power has ended it.
        let _ = self.host.exec(&["pkill", "-TERM", "-f", &words]);
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Connection strings of a service by role, with passwords.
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

/// The platform's CA is trusted on every host, beside those before it, as clients must while certificates are renewed.
///
/// # Errors
/// The platform does not say who its CA is.
pub fn trust(platform: &Platform) -> Result<()> {
    let pem = platform.cli.run(&["ca"])?;
    let mark = pem.lines().rfind(|line| !line.starts_with("-----")).context("an empty CA")?;
    let append = format!("grep -qsxF -e '{mark}' {CA} || printf '%s' '{pem}' >> {CA}");
    for host in platform.hosts()? {
        // One without power has no use for it.
        let _ = host.exec(&["sh", "-c", &append]);
    }
    Ok(())
}

/// Nothing acknowledged may be missing, and enough must have been acknowledged for that to mean something.
///
/// # Errors
/// Something is missing, or too little was written.
pub fn judge_losses(summary: &Value, acked_min: u64) -> Result<()> {
    judge_losses_within(0, summary, acked_min)
}

/// The same where so many may be missing.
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
