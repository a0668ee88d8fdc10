//! Implicit TLS for clients of Redis, Valkey and S3: verification, certificate rotation and `tls: required`.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::{rotate, tls};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences;
use crate::scenarios::redis::replicated;
use crate::scenarios::s3::cluster;
use crate::specs;
use crate::suite::Scenario;
use crate::writer::{CA, Writer, connections_of, judge_losses};

const SOON: Duration = Duration::from_secs(30);
const WHOLE: Duration = Duration::from_secs(180);
/// The longest write gap of an already connected client.
const GAP_MAX_MS: u64 = 500;
/// An app in the Valkey cluster's network.
const CLIENT: &str = "cacheclient";
/// How long a plaintext client keeps trying.
const WATCH: Duration = Duration::from_secs(4);

/// Uses Valkey, whose cluster redirects support both the plaintext and the TLS port.
pub const CLUSTER: &[Scenario] = &[Scenario {
    name: "redis-tls-cluster",
    what: "a Valkey cluster's certificate is verified and rotated, and `tls: required` is enforced, without interrupting a connected client",
    images: &["valkey"],
    runs: 3,
    medians: &[("max_gap_ms", 500.0)],
    act: valkey,
    ..Scenario::DEFAULT
}];

/// The service-specific parameters.
struct Case {
    engine: &'static str,
    service: String,
    /// The spec without `tls: required`.
    usual: String,
    /// The line after which that setting is inserted.
    after: &'static str,
    /// Text that a TLS connection string must contain.
    mark: String,
    plain: Plain,
}

/// A client without TLS.
enum Plain {
    /// A writer on a host, which connects to a proxy with the converted connection string.
    Writer(fn(&str) -> String),
    /// An app that connects to the members' port. A process on a host would bypass the firewall.
    Client { name: &'static str, port: u16 },
}

/// One Redis master with its replica behind proxies.
pub fn redis(platform: &Platform) -> Result<Value> {
    shown(
        platform,
        &Case {
            engine: "redis",
            service: replicated::name(platform),
            usual: replicated::spec(platform, specs::REDIS, 1),
            after: "    mode: replicated\n",
            mark: format!(":6381/0?ssl_ca_certs={CA}"),
            plain: Plain::Writer(plain_redis),
        },
    )
}

fn plain_redis(url: &str) -> String {
    url.replace("rediss://", "redis://")
        .replace(":6381", ":6379")
        .replace(&format!("&ssl_ca_certs={CA}"), "")
        .replace(&format!("?ssl_ca_certs={CA}"), "")
}

/// S3, whose proxies terminate TLS.
pub fn s3(platform: &Platform) -> Result<Value> {
    shown(
        platform,
        &Case {
            engine: "s3",
            service: platform.settings.s3.to_string(),
            usual: cluster::spec(platform, specs::S3_IMAGE),
            after: "    kind: s3\n",
            mark: format!(":9443/app?ca_bundle={CA}"),
            plain: Plain::Writer(|url| {
                url.replace("https://", "http://")
                    .replace(":9443", ":9000")
                    .replace(&format!("?ca_bundle={CA}"), "")
            }),
        },
    )
}

fn valkey(platform: &Platform) -> Result<Value> {
    shown(
        platform,
        &Case {
            engine: "redis",
            service: valkey_name(platform),
            usual: valkey_spec(platform),
            after: "    mode: cluster\n",
            mark: format!(":6381/0?cluster=true&ssl_ca_certs={CA}"),
            plain: Plain::Client { name: CLIENT, port: 6379 },
        },
    )
}

fn valkey_name(platform: &Platform) -> String {
    format!("{}-valkey", platform.settings.cache_service)
}

fn valkey_spec(platform: &Platform) -> String {
    let settings = &platform.settings;
    let client = specs::client(CLIENT, settings, "cachenet", 1, false);
    format!(
        "muster: 1
platform: {}
networks:
  cachenet: {{ subnet: {} }}
services:
{client}  {}:
    kind: redis
    mode: cluster
    flavour: valkey
    resources: {{ memory: 128MiB }}
    update: {{ deadline: 60s, soak: 2s }}
",
        settings.platform,
        settings.cachenet,
        valkey_name(platform)
    )
}

/// Creates the Valkey cluster, and waits until it is healthy. A platform with other services is destroyed first.
///
/// # Errors
/// It does not come up.
pub fn prepare_cluster(platform: &Platform) -> Result<()> {
    let name = valkey_name(platform);
    let others = |status: muster_model::view::PlatformView| {
        status.services.iter().any(|one| ![name.as_str(), CLIENT].contains(&one.name.as_str()))
    };
    if platform.status().is_ok_and(others) {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&valkey_spec(platform))?;
    platform.wait_healthy(&name, WHOLE).map(drop)
}

fn shown(platform: &Platform, case: &Case) -> Result<Value> {
    let service = case.service.as_str();
    let before = platform.wait_healthy(service, WHOLE)?.members;
    let urls = connections_of(platform, service, "write")?;
    let url = urls.first().context("no connection string")?;
    ensure!(url.contains(&case.mark), "no TLS: {url}");
    let place = url.split_once('@').and_then(|(_, rest)| rest.split('/').next()).context("no address")?;
    let door = place.split(',').next().context("no address")?;
    let host = platform.hosts()?.pop().context("no host")?;
    tls::strangers(&host, "", door)?;
    let writer = Writer::of(case.engine, host.clone(), "tls", &urls, 9_361)?;
    writer.wait_steady()?;
    let old = tls::serial(&host, "", door)?;
    platform.cli.run(&["--yes", "secret", "rotate", &format!("{service}/tls")])?;
    let new = wait("another certificate", SOON, || {
        let new = tls::serial(&host, "", door)?;
        ensure!(new != old, "still {old}");
        Ok(new)
    })?;
    let other = Writer::of(case.engine, host.clone(), "tls-new", &urls, 9_362)?;
    other.wait_steady()?;
    judge_losses(&other.finish()?, 20)?;
    only_over_tls(platform, &host, case, &urls)?;
    rotate::untouched(&before, &platform.wait_healthy(service, WHOLE)?.members)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 100)?;
    let longest = summary["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= GAP_MAX_MS, "the connected client saw a gap of {longest} ms: {summary}");
    Ok(json!({ "serials": [old, new], "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
               "max_gap_ms": longest }))
}

/// Sets `tls: required`, checks that only TLS clients work, and reverts it.
fn only_over_tls(platform: &Platform, host: &Host, case: &Case, urls: &[String]) -> Result<()> {
    let strict = case.usual.replacen(case.after, &format!("{}    tls: required\n", case.after), 1);
    ensure!(strict != case.usual, "the spec has changed");
    ensure!(plain_works(platform, host, case, urls)?, "without TLS nobody gets in before it is a must");
    platform.apply(&strict)?;
    platform.wait_healthy(&case.service, WHOLE)?;
    sleep(Duration::from_secs(3));
    ensure!(!plain_works(platform, host, case, urls)?, "without TLS somebody gets in");
    let still = Writer::of(case.engine, host.clone(), "tls-strict", urls, 9_365)?;
    still.wait_steady()?;
    still.stop()?;
    platform.apply(&case.usual)?;
    sleep(Duration::from_secs(3));
    Ok(())
}

/// Whether a client without TLS gets through.
fn plain_works(platform: &Platform, host: &Host, case: &Case, urls: &[String]) -> Result<bool> {
    match case.plain {
        Plain::Writer(without) => {
            let plain: Vec<String> = urls.iter().map(|url| without(url)).collect();
            let writer = Writer::of(case.engine, host.clone(), "plain", &plain, 9_363)?;
            sleep(WATCH);
            let acknowledged = writer.acknowledged()?.len();
            writer.stop()?;
            Ok(acknowledged > 0)
        }
        Plain::Client { name, port } => {
            let client = platform.wait_healthy(name, WHOLE)?.members.pop().context("no client")?;
            let host = platform.testbed.host(client.host.as_str())?;
            let inside = audiences::container(&host, &client)?;
            let members = platform.wait_healthy(&case.service, WHOLE)?.members;
            let mut addresses = members.iter().flat_map(|member| member.addresses.values());
            addresses.try_fold(false, |any, at| Ok(audiences::reaches(&host, &inside, at, port)? || any))
        }
    }
}
