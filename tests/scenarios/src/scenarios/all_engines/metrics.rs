//! Metrics exporters and relays. They must respond only in the monitoring network, describe the right member, reveal no
//! password, and never affect the members.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, ServiceView};
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::bootstrap;
use crate::scenarios::security::rotate;
use crate::specs;
use crate::threads::concurrently;

const SOON: Duration = Duration::from_secs(30);
const WHOLE: Duration = Duration::from_secs(180);
/// An application in the monitoring network, where Prometheus would be.
const WATCHER: &str = "watcher";
/// The NATS service.
const BUS: &str = "bus";
/// It has no recipe, and names below `muster/` are not looked up on Docker Hub.
const ABSENT_IMAGE: &str = "muster/nowhere:1";
/// Port of the relays.
const RELAY_PORT: u16 = 9290;
/// Where an exporter's password is, if it has one.
const PASSWORD: &str = "/muster/password";

/// Applications in other networks.
const STRANGERS: [&str; 2] = ["dbclient", "outsider"];

/// For each engine: the prefix and a label of the metric that is 1 when it is healthy.
const WELL: [(&str, &str, &str); 7] = [
    ("postgres", "pg_up", ""),
    ("mariadb", "mysql_up", ""),
    ("redis", "redis_up", ""),
    ("nats", "gnatsd_healthz_status_value{", "value=\"ok\""),
    ("patroni", "patroni_postgres_running{", ""),
    ("etcd", "etcd_server_has_leader", ""),
    ("haproxy", "haproxy_backend_status{", "proxy=\"write\",state=\"UP\""),
];
/// Requests to Patroni, etcd and the relay itself that a relay must refuse.
const REFUSED: [&str; 7] = [
    "GET /config",
    "GET /patroni/@DATABASE@/1/config",
    "GET /patroni/@DATABASE@/1/../../../cluster",
    "GET /v3/kv/range",
    "POST /restart",
    "POST /patroni/@DATABASE@/1",
    "POST /etcd/@DATABASE@-etcd/1",
];

/// A service, and its metrics sources as pairs of engine and service name.
type Told = (String, Vec<(&'static str, String)>);

/// Enables and disables metrics for PostgreSQL, MariaDB, Redis and NATS. No member may restart.
pub fn metrics(platform: &Platform) -> Result<Value> {
    let services = told(platform);
    let (database, logins) = (services[0].0.as_str(), &services[..3]);
    platform.apply(&spec(platform, "")?)?;
    let family: Vec<&String> = services.iter().flat_map(|(_, told)| told.iter().map(|(_, of)| of)).collect();
    let mut before = Vec::new();
    for service in &family {
        before.push(platform.wait_healthy(service, WHOLE)?.members);
    }
    platform.apply(&spec(platform, "    metrics: true\n")?)?;
    let mut series = BTreeMap::new();
    for service in &services {
        series.extend(answers(platform, service)?);
    }
    for service in logins {
        beside(platform, &service.0)?;
        hidden(platform, &service.0)?;
        platform.cli.run(&["--yes", "secret", "rotate", &format!("{}/metrics", service.0)])?;
        answers(platform, service)?;
    }
    nothing_else(platform, database)?;
    without_image(
        platform,
        database,
        &spec(platform, &format!("    metrics: true\n    metrics_image: {ABSENT_IMAGE}\n"))?,
    )?;
    let only_over_tls =
        spec(platform, "    metrics: true\n")?.replacen("mode: ha\n", "mode: ha\n    tls: required\n", 1);
    platform.apply(&only_over_tls)?;
    answers(platform, &services[0])?;
    platform.apply(&spec(platform, "")?)?;
    for (service, before) in family.iter().zip(&before) {
        rotate::untouched(before, &platform.wait_healthy(service, WHOLE)?.members)?;
    }
    for service in services[1..].iter().map(|(service, _)| service.as_str()).chain([WATCHER]) {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    platform.wait_healthy(database, WHOLE)?;
    Ok(json!({ "series": series, "strangers": STRANGERS }))
}

/// PostgreSQL comes first. The exporters of the first three have a password.
fn told(platform: &Platform) -> [Told; 4] {
    let settings = &platform.settings;
    let of = |service: &str, engines: &[(&'static str, &str)]| {
        let members = |(engine, part): &(&'static str, &str)| (*engine, format!("{service}{part}"));
        (service.to_owned(), engines.iter().map(members).collect())
    };
    let postgres = [("postgres", ""), ("patroni", ""), ("etcd", "-etcd"), ("haproxy", "-proxy")];
    [
        of(settings.service.as_str(), &postgres),
        of(settings.mariadb.as_str(), &[("mariadb", ""), ("haproxy", "-proxy")]),
        of(settings.cache_service.as_str(), &[("redis", "")]),
        of(BUS, &[("nats", "")]),
    ]
}

/// The PostgreSQL platform with three more engines and a scraping app. `more` is added to each engine's service.
fn spec(platform: &Platform, more: &str) -> Result<String> {
    let settings = &platform.settings;
    let (mariadb, redis) = (&settings.mariadb, &settings.cache_service);
    let others = format!(
        "  {mariadb}:\n    kind: mariadb\n    resources: {{ memory: 512MiB }}\n{more}  \
           {redis}:\n    kind: redis\n    resources: {{ memory: 128MiB }}\n{more}  \
           {BUS}:\n    kind: nats\n    storage: 256MiB\n{more}"
    );
    let database = bootstrap::spec_with(platform, specs::IMAGE, "")?;
    let database = database.replacen("    mode: ha\n", &format!("    mode: ha\n{more}"), 1);
    Ok(database + &others + &specs::client(WATCHER, settings, "monnet", 1, false))
}

fn exporters(platform: &Platform, service: &str) -> Result<ServiceView> {
    platform.wait_healthy(&format!("{service}-metrics"), WHOLE)
}

/// Checks that every target reports a healthy member to the watcher, and is otherwise unreachable. Returns the number of
/// series by engine and slot.
fn answers(platform: &Platform, (service, told): &Told) -> Result<BTreeMap<String, usize>> {
    let mut wanted = Vec::new();
    for (engine, of) in told {
        let members = platform.wait_healthy(of, WHOLE)?.members;
        wanted.extend(members.iter().map(|member| format!("{engine} {}", member.slot)));
    }
    let mut serving = vec![exporters(platform, service)?];
    if told.len() > 1 {
        serving.push(platform.wait_healthy(&format!("{service}-relay"), WHOLE)?);
    }
    let targets: Vec<Value> = platform.cli.json(&["metrics", service])?;
    let scraped = concurrently(&targets, |target| {
        let label = |name: &str| target["labels"][name].as_str().context("a label is missing");
        let (engine, slot, path) = (label("engine")?, label("slot")?, label("__metrics_path__")?);
        let place = target["targets"][0].as_str().context("no target")?;
        let text = wait(&format!("{engine} of {slot}"), SOON, || {
            let text = page(platform, WATCHER, place, path)?;
            ensure!(is_well(&text, engine, slot)?, "{engine} of {slot} is not well: {text}");
            Ok(text)
        })?;
        let count = text.lines().filter(|line| !line.starts_with('#')).count();
        let (address, port) = place.split_once(':').context("no port")?;
        Ok(((format!("{engine} {slot}"), count), (address.to_owned(), (port.to_owned(), path.to_owned()))))
    })?;
    let (series, ports): (BTreeMap<_, _>, BTreeMap<_, _>) = scraped.into_iter().unzip();
    wanted.sort();
    ensure!(series.keys().eq(&wanted) && targets.len() == wanted.len(), "{series:?} instead of {wanted:?}");
    // One member at a time, because a request that times out under load would count as blocked.
    for member in serving.iter().flat_map(|service| &service.members) {
        closed(platform, member, &ports)?;
    }
    Ok(series)
}

/// Whether the engine's health metric is 1. Patroni's must also name this member.
fn is_well(text: &str, engine: &str, slot: &str) -> Result<bool> {
    let (_, begins, has) =
        WELL.iter().find(|(name, ..)| *name == engine).context("an engine that is not known")?;
    let named =
        if engine == "patroni" { format!("name=\"{}-", slot.replace('/', "-")) } else { String::new() };
    Ok(text.lines().any(|line| {
        line.starts_with(begins) && line.contains(has) && line.contains(&named) && line.ends_with(" 1")
    }))
}

/// Checks that only the watcher can read an exporter or relay, and only in the monitoring network.
fn closed(
    platform: &Platform,
    member: &MemberView,
    ports: &BTreeMap<String, (String, String)>,
) -> Result<()> {
    let own = member.addresses.get("monnet").context("not in the watcher's network")?;
    let (port, path) = ports.get(own).with_context(|| format!("{} is no target", member.slot))?;
    let requests = member.addresses.iter().flat_map(|(network, address)| {
        let insider = (network.as_str() != "monnet").then_some(&WATCHER);
        STRANGERS.iter().chain(insider).map(move |stranger| (stranger, network, address))
    });
    concurrently(requests, |(stranger, network, address)| {
        let reads = page(platform, stranger, &format!("{address}:{port}"), path).is_ok();
        ensure!(!reads, "{stranger} reads {} in {network}", member.slot);
        Ok(())
    })
    .map(drop)
}

/// Checks that a relay exposes nothing of Patroni or etcd except their metrics.
fn nothing_else(platform: &Platform, database: &str) -> Result<()> {
    let relays = platform.wait_healthy(&format!("{database}-relay"), WHOLE)?;
    let address =
        relays.members.first().and_then(|member| member.addresses.get("monnet")).context("no relay")?;
    let target = format!("{address}:{RELAY_PORT}");
    ask(platform, WATCHER, &target, "GET /alive")?;
    for request in REFUSED {
        let request = request.replace("@DATABASE@", database);
        let said = ask(platform, WATCHER, &target, &request);
        ensure!(said.is_err(), "{request}: {said:?}");
    }
    Ok(())
}

/// Fetches a page from inside an app's first member.
pub fn page(platform: &Platform, client: &str, target: &str, path: &str) -> Result<String> {
    ask(platform, client, target, &format!("GET {path}"))
}

/// Sends a request, and returns the body of a 200 response. It uses `nc`, because a static busybox's `wget` segfaults.
fn ask(platform: &Platform, client: &str, target: &str, request: &str) -> Result<String> {
    let client = platform.wait_healthy(client, WHOLE)?;
    let member = client.members.first().context("no client")?;
    let host = platform.testbed.host(member.host.as_str())?;
    let (address, port) = target.split_once(':').context("no port")?;
    // The sleep keeps the connection open until the exporter responds.
    let ask = format!(
        "(printf '{request} HTTP/1.0\\r\\nHost: any\\r\\n\\r\\n'; sleep 2) | nc -w 3 {address} {port}"
    );
    let said = exec(&host, &["docker", "exec", &container(&host, member)?, "sh", "-c", &ask])?;
    let (head, page) = said.split_once("\r\n\r\n").with_context(|| format!("no answer: {said}"))?;
    ensure!(head.lines().next().is_some_and(|line| line.contains(" 200 ")), "{head}");
    Ok(page.to_owned())
}

/// Each exporter is on the host of its member.
fn beside(platform: &Platform, service: &str) -> Result<()> {
    let hosts = |service: ServiceView| -> Vec<(u32, String)> {
        service.members.iter().map(|member| (member.slot.index, member.host.to_string())).collect()
    };
    wait("exporters beside their members", SOON, || {
        let (theirs, ours) = (hosts(platform.service(service)?), hosts(exporters(platform, service)?));
        ensure!(theirs == ours, "members on {theirs:?}, exporters on {ours:?}");
        Ok(())
    })
}

/// Checks that `docker inspect`, `logs` and `top` do not show an exporter's password.
fn hidden(platform: &Platform, service: &str) -> Result<()> {
    for member in &exporters(platform, service)?.members {
        let host = platform.testbed.host(member.host.as_str())?;
        let inside = container(&host, member)?;
        let file = exec(&host, &["docker", "exec", &inside, "cat", PASSWORD])?;
        // The file may contain other settings. The password is its longest word.
        let words = file.split(|c: char| !c.is_ascii_alphanumeric());
        let password = words.max_by_key(|word| word.len()).unwrap_or_default();
        ensure!(password.len() >= 16, "{} has no password", member.slot);
        for words in [["docker", "inspect", &inside], ["docker", "logs", &inside], ["docker", "top", &inside]]
        {
            let said = exec(&host, &words)?;
            ensure!(!said.contains(password), "{words:?} shows the password");
        }
    }
    Ok(())
}

/// Checks that a missing exporter image leaves the service healthy, and pauses no operation.
fn without_image(platform: &Platform, service: &str, spec: &str) -> Result<()> {
    let path = platform.write_spec("spec.yaml", spec)?;
    let apply = platform.cli.run(&["--yes", "apply", "--timeout", "20s", &path.to_string_lossy()]);
    ensure!(apply.is_err(), "an apply without its image succeeds");
    let exporters = wait("the exporters degraded", SOON, || {
        let exporters = platform.service(&format!("{service}-metrics"))?;
        let word = exporters.health.word.to_string();
        ensure!(word == "degraded", "exporters without an image are {word}: {:?}", exporters.health);
        Ok(exporters)
    })?;
    let service = platform.service(service)?;
    ensure!(exporters.members.iter().all(missing), "{:?}", exporters.members);
    ensure!(service.health.word.to_string() == "healthy", "{:?}", service.health);
    let running = platform.status()?.operations;
    ensure!(running.is_empty(), "operations: {running:?}");
    Ok(())
}

fn missing(member: &MemberView) -> bool {
    member.detail.contains(ABSENT_IMAGE)
}
