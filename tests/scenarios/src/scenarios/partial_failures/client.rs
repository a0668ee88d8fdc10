//! A writer with a background load, inside an app. It connects to the service's name.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::site::{self, Engine};
use crate::clock::now_ms;
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::writer::{self, WRITES_PER_SECOND, connections_of, judge_losses_within};

const TIMEOUT: Duration = Duration::from_secs(180);

pub struct Client {
    pub engine: Engine,
    host: Host,
    container: String,
    /// The container's root directory, as the host sees it.
    root: String,
    /// The path of its files in the container, without their extensions.
    stem: String,
    process: Child,
    has_load: bool,
    /// The prefix of its keys.
    pub run: String,
}

impl Client {
    /// `load` is in bytes per second. Without one, the client also writes less often.
    pub fn start(platform: &Platform, engine: Engine, host: &Host, load: Option<u32>) -> Result<Self> {
        let app = platform.service(&site::app(host))?.members;
        let container = container(host, app.first().context("the app has no member")?)?;
        let root = format!(
            "/proc/{}/root",
            host.docker(&["inspect", "-f", "{{.State.Pid}}", &container], TIMEOUT)?.trim()
        );
        let url =
            connections_of(platform, engine.name, "write")?.remove(0).replace(writer::CA, "/muster/ca.pem");
        let (login, rest) = url.split_once('@').context("no login")?;
        let (servers, path) = rest.split_once('/').context("no path")?;
        // The other kinds' proxies listen on the standard ports.
        let port =
            if engine.kind == "postgres" { "5432" } else { servers.rsplit(':').next().unwrap_or_default() };
        let run = format!("{}-{}", host.name(), now_ms());
        let rate = WRITES_PER_SECOND / if load.is_some() { 2 } else { 8 };
        let stem = format!("/tmp/{run}");
        let config = json!({
            "engine": engine.kind, "endpoints": [format!("{login}@{}:{port}/{path}", engine.name)], "run": run,
            "ledger": format!("{stem}.ledger"), "writes_per_second": rate, "load": load,
        });
        exec(host, &["sh", "-c", &format!("umask 022; printf %s '{config}' >{root}{stem}.json")])?;
        let mut command = host.docker_command(&[
            "exec",
            &container,
            "muster-writer",
            "run",
            "--config",
            &format!("{stem}.json"),
        ]);
        let process = command.stdin(Stdio::null()).spawn()?;
        Ok(Self { engine, host: host.clone(), container, root, stem, process, has_load: load.is_some(), run })
    }

    /// The times of the acknowledged writes.
    pub fn acknowledged(&self) -> Result<Vec<u64>> {
        let ledger = exec(&self.host, &["cat", &format!("{}{}.ledger", self.root, self.stem)])?;
        Ok(writer::acknowledged(&ledger).iter().map(|write| write.at).collect())
    }

    /// The fewest acknowledged writes with which [`Self::verify`] passes.
    pub const fn writes_min(&self) -> u64 {
        if self.has_load { 40 } else { 10 }
    }

    pub fn stop(&self) {
        self.host.exec(&["pkill", "-f", &format!("^muster-writer run --config {}", self.stem)]).ok();
    }

    /// Stops it, and checks that the service has the acknowledged writes. Returns the writer's summary.
    pub fn verify(mut self) -> Result<Value> {
        self.stop();
        self.process.wait()?;
        let words =
            ["exec", &self.container, "muster-writer", "verify", "--config", &format!("{}.json", self.stem)];
        let summary: Value = serde_json::from_str(&self.host.docker(&words, TIMEOUT)?)?;
        judge_losses_within(self.engine.may_lose / 2, &summary, self.writes_min())
            .context(self.engine.name)?;
        ensure!(
            summary["unavailable"].as_u64().unwrap_or(0) == 0
                && (summary["load_bytes"].as_u64() > Some(0)) == self.has_load,
            "{}: {summary}",
            self.engine.name
        );
        Ok(summary)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.stop();
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}

/// Deletes the S3 objects of a client, so that each heal does not take longer than the last.
pub fn delete_objects(platform: &Platform, host: &Host, run: &str) -> Result<()> {
    let url = connections_of(platform, site::S3.name, "write")?.remove(0);
    let (servers, bucket) =
        url.split('?').next().and_then(|url| url.rsplit_once('/')).context("no bucket")?;
    let first = servers.split(',').next().unwrap_or_default();
    let request = format!(
        "curl -fsSk -m 60 -X DELETE --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD \
         -H x-minio-force-delete:true '{first}/{bucket}/{run}'"
    );
    exec(host, &["sh", "-c", &request]).map(drop)
}

/// The longest time without an acknowledgement between `begin` and now. It fails unless writes have resumed.
pub fn longest_gap(times: &[u64], begin: u64) -> Result<u64> {
    let now = now_ms();
    let steady = (0..4).all(|second| times.iter().any(|at| now.saturating_sub(*at) / 1_000 == second));
    ensure!(
        steady,
        "writes are not steady; the last one was {} ms ago",
        now.saturating_sub(*times.last().unwrap_or(&begin))
    );
    times
        .windows(2)
        .filter(|pair| pair[1] > begin)
        .map(|pair| pair[1].saturating_sub(pair[0]))
        .max()
        .context("no write")
}
