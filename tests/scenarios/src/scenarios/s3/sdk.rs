//! A client with boto3's default retries, which must not notice a change to S3.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::name;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::writer::{CA, connections_of};

/// Debian's Python, which has boto3, unlike another one that may be first in `PATH`.
const PYTHON: &str = "/usr/bin/python3";
const PROGRAM: &str = "/var/lib/muster/s3-sdk.py";
const CONFIG: &str = "/var/lib/muster/s3-sdk.json";
const OUTPUT: &str = "/var/lib/muster/s3-sdk.out";
const BEGUN: Duration = Duration::from_secs(30);
/// Longer than the SDK's last try can take.
const ENDED: Duration = Duration::from_secs(120);
const AROUND: Duration = Duration::from_secs(3);

/// Runs `change` beside the client, and adds the client's summary to its samples.
pub fn without_failures(platform: &Platform, change: fn(&Platform) -> Result<Value>) -> Result<Value> {
    let host = platform.hosts()?.into_iter().next().context("no host")?;
    begin(platform, &host)?;
    sleep(AROUND);
    let samples = change(platform);
    sleep(AROUND);
    let saw = end(&host)?;
    let mut samples = samples?;
    let failed = saw["failed"].as_array().context("no list of failures")?;
    ensure!(saw["tried"].as_u64() > Some(100), "too little was tried: {saw}");
    ensure!(failed.is_empty(), "{} of {} failed: {failed:?}", failed.len(), saw["tried"]);
    samples["sdk"] = saw;
    Ok(samples)
}

/// Starts the client with one proxy's address, as most applications are configured.
fn begin(platform: &Platform, host: &Host) -> Result<()> {
    let urls = connections_of(platform, name(platform), "write")?;
    let url = urls.iter().find_map(|url| url.strip_prefix("https://")).context("no address")?;
    let (login, rest) = url.split_once('@').context("no login")?;
    let (user, key) = login.split_once(':').context("no key")?;
    let (addresses, bucket) = rest.split_once('/').context("no bucket")?;
    let first = addresses.split(',').next().context("no address")?;
    let bucket = bucket.split('?').next().unwrap_or(bucket);
    let endpoint = format!("https://{first}");
    let config = json!({ "endpoint": endpoint, "ca": CA, "user": user, "key": key, "bucket": bucket });
    write(host, PROGRAM, include_str!("s3_sdk.py"))?;
    write(host, CONFIG, &config.to_string())?;
    let line = format!("exec {PYTHON} {PROGRAM} <{CONFIG} >{OUTPUT}");
    drop(host.spawn(&["sh", "-c", &line], "s3-sdk.log")?);
    wait("the SDK's client", BEGUN, || {
        ensure!(exec(host, &["cat", OUTPUT])?.starts_with("begun"), "see s3-sdk.log of {}", host.name());
        Ok(())
    })
}

fn write(host: &Host, path: &str, text: &str) -> Result<()> {
    exec(host, &["sh", "-c", "umask 077; printf '%s' \"$2\" >\"$1\"", "sh", path, text]).map(drop)
}

/// Stops the client, and returns its summary.
fn end(host: &Host) -> Result<Value> {
    exec(host, &["pkill", "-TERM", "-f", &format!("^{PYTHON} {PROGRAM}")])?;
    wait("the SDK's client to end", ENDED, || {
        let said = exec(host, &["cat", OUTPUT])?;
        let last = said.lines().nth(1).context("it has not ended")?;
        serde_json::from_str(last).with_context(|| format!("it said {last}"))
    })
}
