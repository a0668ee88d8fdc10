//! Enables and disables S3's metrics, which must be readable only through the relays in the monitoring network.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::cluster::{finish, name, spec, writer};
use crate::clock::wait;
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::all_engines::metrics::page;
use crate::specs;
use crate::suite::Scenario;

pub const METRICS: Scenario = Scenario {
    name: "s3-metrics",
    what: "S3's metrics are enabled under writes, and are readable in the monitoring network but not by clients",
    images: image_sets::S3,
    runs: 3,
    act: metrics,
    ..Scenario::DEFAULT
};

const SOON: Duration = Duration::from_secs(30);
const WHOLE: Duration = Duration::from_secs(180);
/// An app that stands in for Prometheus, and a client of the storage, each with its network.
const WATCHER: (&str, &str) = ("watcher", "monnet");
const CLIENT: (&str, &str) = ("shopfront", "stornet");

fn metrics(platform: &Platform) -> Result<Value> {
    let service = name(platform);
    let usual = spec(platform, specs::S3_IMAGE);
    let apps: String = [WATCHER, CLIENT]
        .iter()
        .map(|(app, network)| specs::client(app, &platform.settings, network, 1, false))
        .collect();
    platform.apply(&format!("{usual}{apps}"))?;
    let writing = writer(platform, "metrics", None)?;
    let told = usual.replacen("    kind: s3\n", "    kind: s3\n    metrics: true\n", 1);
    platform.apply(&format!("{told}{apps}"))?;
    let on = finish(platform, writing)?;
    let series = read(platform, service)?;
    refused(platform, service)?;
    platform.apply(&format!("{usual}{apps}"))?;
    for (app, _) in [WATCHER, CLIENT] {
        platform.cli.run(&["--yes", "service", "remove", app, "--destroy-data"])?;
    }
    platform.wait_healthy(service, WHOLE)?;
    Ok(json!({ "on": on, "series": series }))
}

/// For each `engine` label, the prefix of a metric that its page must have.
const OWN: [(&str, &str); 3] = [
    ("s3", "minio_node_"),
    ("s3-cluster", "minio_cluster_health_status"),
    ("haproxy", "haproxy_backend_status{proxy=\"s3\""),
];

/// Checks that only the watcher can read the metrics of each server, each proxy and the cluster. Returns the number of
/// series by engine and slot.
fn read(platform: &Platform, service: &str) -> Result<BTreeMap<String, usize>> {
    platform.wait_healthy(&format!("{service}-relay"), WHOLE)?;
    let servers = platform.wait_healthy(service, WHOLE)?.members.len();
    let proxies = platform.wait_healthy(&format!("{service}-proxy"), WHOLE)?.members.len();
    let targets: Vec<Value> = platform.cli.json(&["metrics", service])?;
    ensure!(targets.len() == servers + 1 + proxies, "{} targets", targets.len());
    let mut series = BTreeMap::new();
    for target in targets {
        let label = |name: &str| target["labels"][name].as_str().context("a label is missing");
        let (engine, slot, path) = (label("engine")?, label("slot")?, label("__metrics_path__")?);
        let address = target["targets"][0].as_str().context("no target")?;
        let (_, begins) =
            OWN.iter().find(|(own, _)| *own == engine).context("an engine that is not known")?;
        let named = if engine == "s3" { slot.replace('/', "-") } else { String::new() };
        let text = wait(&format!("{engine} of {slot}"), SOON, || {
            let text = page(platform, WATCHER.0, address, path)?;
            let line = |line: &str| line.starts_with(begins) && line.contains(&named);
            ensure!(text.lines().any(line), "no series of {slot}: {text}");
            Ok(text)
        })?;
        let more = page(platform, WATCHER.0, address, "/minio/admin/v3/info");
        ensure!(more.is_err(), "more than metrics is relayed: {more:?}");
        ensure!(page(platform, CLIENT.0, address, path).is_err(), "{} reads {address}", CLIENT.0);
        let count = text.lines().filter(|line| !line.starts_with('#')).count();
        series.insert(format!("{engine} {slot}"), count);
    }
    Ok(series)
}

/// Checks that a client gets no metrics from a server or a proxy, even with a percent-encoded path.
fn refused(platform: &Platform, service: &str) -> Result<()> {
    let proxies = platform.wait_healthy(&format!("{service}-proxy"), WHOLE)?;
    let proxy =
        proxies.members.first().and_then(|member| member.addresses.get(CLIENT.1)).context("no proxy")?;
    let alive = page(platform, CLIENT.0, &format!("{proxy}:9000"), "/minio/health/live");
    ensure!(alive.is_ok(), "the client does not reach the proxies: {alive:?}");
    for path in ["/minio/v2/metrics/node", "/minio/v2/%6detrics/cluster", "/minio/prometheus/metrics"] {
        let said = page(platform, CLIENT.0, &format!("{proxy}:9000"), path);
        ensure!(said.is_err(), "{path} through a proxy: {said:?}");
    }
    for member in &platform.wait_healthy(service, WHOLE)?.members {
        let address = member.addresses.values().next().context("no address")?;
        let said = page(platform, CLIENT.0, &format!("{address}:9000"), "/minio/v2/metrics/node");
        ensure!(said.is_err(), "{} tells a client: {said:?}", member.slot);
    }
    Ok(())
}
