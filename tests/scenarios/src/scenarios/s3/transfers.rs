//! Slow uploads and downloads are in progress when the host of one server loses power.

use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::cluster::{Login, name, wait_whole};
use crate::clock::now_ms;
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::suite::Scenario;
use crate::writer::CA;

pub const TRANSFERS: Scenario = Scenario {
    name: "s3-transfers",
    what: "a host loses power during slow uploads and downloads: those through the other servers complete with the right content",
    images: image_sets::S3,
    runs: 3,
    act: transfers,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(240);
const FILE: &str = "/var/lib/muster/s3-transfer";
/// Larger than the socket buffers on the way, so that a server is still sending when the host is lost.
const SIZE: &str = "40M";
const RATE: &str = "1500K";
const BEFORE_LOSS: Duration = Duration::from_secs(3);
/// The number of uploads, and of downloads. The proxy spreads each group evenly over the servers.
const EACH: usize = 6;

/// `curl` on one host, with the proxy on that host.
struct Client {
    host: Host,
    login: Login,
}

impl Client {
    fn run(&self, arguments: &str, key: &str, check: &str) -> Result<()> {
        let script = format!(
            "set -o pipefail; curl -sS --fail -m 55 --cacert {CA} --aws-sigv4 aws:amz:us-east-1:s3 \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -u \"$1\" {arguments} \"$2\" {check}"
        );
        let url = format!("https://{}/app/transfer-{key}", self.login.proxy);
        exec(&self.host, &["bash", "-c", &script, "bash", &self.login.login, &url]).map(drop)
    }

    fn upload(&self, key: &str, rate: &str) -> Result<()> {
        self.run(
            &format!("--limit-rate {rate} -T {FILE} -w '%{{stderr}}sent %{{size_upload}} bytes'"),
            key,
            "",
        )
    }

    /// Fails unless the object has the content of the file.
    fn download(&self, key: &str, rate: &str) -> Result<()> {
        self.run(&format!("--limit-rate {rate}"), key, &format!("| cmp - {FILE}"))
    }
}

fn transfers(platform: &Platform) -> Result<Value> {
    wait_whole(platform)?;
    let servers = platform.service(name(platform))?.members;
    let login = Login::of(platform, name(platform), "app")?;
    let members = platform.status()?.services.into_iter().flat_map(|service| service.members);
    let mut proxies =
        members.filter(|it| it.addresses.values().any(|at| login.proxy.starts_with(&format!("{at}:"))));
    let host = platform.testbed.host(proxies.next().context("no proxy has the address")?.host.as_str())?;
    let victim = servers.iter().find(|it| it.host.as_str() != host.name()).context("no other host")?;
    let victim = platform.testbed.host(victim.host.as_str())?;
    exec(&host, &["sh", "-c", &format!("head -c {SIZE} /dev/urandom >{FILE}")])?;
    let client = &Client { host, login };
    // New keys in each run: a lost server's locks outlast it.
    let run = now_ms();
    let (stored, uploaded) = (&format!("{run}"), |index: usize| format!("{run}-{index}"));
    client.upload(stored, "0")?;
    let (uploads, downloads) = thread::scope(|scope| {
        let uploads: Vec<_> =
            (0..EACH).map(uploaded).map(|key| scope.spawn(move || client.upload(&key, RATE))).collect();
        sleep(Duration::from_secs(1));
        let downloads: Vec<_> = (0..EACH).map(|_| scope.spawn(|| client.download(stored, RATE))).collect();
        sleep(BEFORE_LOSS);
        let are_running = uploads.iter().chain(&downloads).all(|it| !it.is_finished());
        victim.kill()?;
        let (uploads, downloads) = (join(uploads), join(downloads));
        ensure!(are_running, "a transfer ended before the power loss: {uploads:?}, {downloads:?}");
        Ok((uploads, downloads))
    })?;
    let acknowledged: Vec<_> = (0..EACH).filter(|index| uploads[*index].is_ok()).map(uploaded).collect();
    let read_while_down = acknowledged.iter().try_for_each(|key| client.download(key, "0"));
    victim.start()?;
    read_while_down.context("an acknowledged upload is not readable while the host is down")?;
    platform.wait_healthy(name(platform), WHOLE)?;
    for key in &acknowledged {
        client.download(key, "0").context("an acknowledged upload is not readable after the heal")?;
    }
    let completed = |all: &[Result<()>]| all.iter().filter(|outcome| outcome.is_ok()).count();
    let expected = EACH - EACH.div_ceil(servers.len());
    ensure!(completed(&uploads) >= expected, "fewer than {expected} uploads completed: {uploads:?}");
    ensure!(completed(&downloads) >= expected, "fewer than {expected} downloads completed: {downloads:?}");
    Ok(json!({ "each": EACH, "uploads": completed(&uploads), "downloads": completed(&downloads) }))
}

fn join(threads: Vec<thread::ScopedJoinHandle<'_, Result<()>>>) -> Vec<Result<()>> {
    threads.into_iter().map(|it| it.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked")))).collect()
}
