//! `muster audit exposure`: scans the hosts' TCP ports from this machine, and compares them with the spec.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::{PlatformView, ServiceView};
use serde::Serialize;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::plan;
use crate::app::App;
use crate::args::ExposureArgs;
use crate::client::CALL_RETRY;
use crate::exit::{Exit, Failure};
use crate::output::{Table, Tone};
use crate::spec_file::diagnostics;

/// The number of concurrent connections. It stays below the usual limit of 1,024 open files.
const CONCURRENCY: usize = 256;
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Scanned in addition to the declared ports: those of the databases and of Muster, and others that are often left open.
const WELL_KNOWN: &[u16] = &[
    21, 22, 23, 25, 53, 80, 111, 139, 389, 443, 445, 873, 1433, 2049, 2375, 2376, 2377, 2379, 2380, 3000,
    3306, 3389, 4222, 4369, 4444, 4567, 4568, 5000, 5001, 5432, 5672, 5900, 6032, 6033, 6222, 6379, 6443,
    7000, 7400, 7946, 8000, 8008, 8080, 8222, 8443, 8888, 9000, 9001, 9090, 9092, 9100, 9104, 9121, 9187,
    9200, 9443, 10250, 11211, 15672, 16379, 26379, 27017, 33060, 51820,
];

/// The result of a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum PortState {
    Open,
    /// The connection was refused.
    Closed,
    /// No response: the packets were dropped, or the host is down.
    Silent,
}

/// How a port's state compares with the spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    /// Declared, or allowed on the command line, and open.
    Fine,
    /// Declared, and cannot be reached from here.
    Unreachable,
    /// Open, but not declared.
    Exposed,
}

/// A port that is declared or open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Row {
    host: String,
    address: IpAddr,
    port: u16,
    /// What declares the port, if anything.
    declared: Option<String>,
    answer: PortState,
    verdict: Verdict,
}

/// Ports of one host, with what declares them.
type Declared = BTreeMap<u16, String>;

/// The output of `-o json`.
#[derive(Debug, Serialize)]
struct Exposure {
    rows: Vec<Row>,
    tried: usize,
    exposed: usize,
    notices: Vec<String>,
}

pub async fn run(app: &App, args: &ExposureArgs) -> Result<Exit> {
    let file = crate::manifests::read_spec(&args.file, &Default::default(), app.console.err_paint)?;
    let parsed = muster_spec::parse(&file.filled)
        .map_err(|wrong| Failure::invalid_file(diagnostics::render(&file, &wrong, app.console.err_paint)))?;
    let client = app.client()?;
    let differs = !plan::of_spec(&client, &app.console, &file).await?.changes.is_empty();
    let status = client.status(CALL_RETRY).await?;
    let timeout = Duration::from_millis(args.timeout.0.0).min(TIMEOUT_MAX);
    let mut exposure = scan(&parsed.spec, &status, args, timeout).await?;
    if differs {
        exposure.notices.push(format!(
            "{} differs from the applied spec; `muster plan` shows the differences",
            args.file
        ));
    }
    let shown = show(app, &exposure);
    // A closed pipe must not hide an exposed port.
    if exposure.exposed == 0 {
        return shown.map(|()| Exit::Ok);
    }
    let message = format!("open TCP ports that the spec does not declare: {}", exposure.exposed);
    let hint = "stop the listening process (find it with `ss -ltnp` on the host) or close the port in the \
        firewall; if the port is intended, publish it in the spec or pass --allow PORT";
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

async fn scan(
    spec: &PlatformSpec,
    status: &PlatformView,
    args: &ExposureArgs,
    timeout: Duration,
) -> Result<Exposure> {
    let mut exposure = Exposure { rows: Vec::new(), tried: 0, exposed: 0, notices: Vec::new() };
    let mut hosts: Vec<_> = status.hosts.iter().collect();
    hosts.sort_by(|a, b| a.name.cmp(&b.name));
    for host in hosts {
        let address: IpAddr =
            host.address.parse().with_context(|| format!("address of {}: {}", host.name, host.address))?;
        let mut declared = declared(spec, status, host.name.as_str(), address);
        let wanted: BTreeSet<u16> = WELL_KNOWN
            .iter()
            .copied()
            .chain(declared.keys().copied())
            .chain(args.ports.iter().cloned().flatten())
            .chain(args.allow.iter().cloned().flatten())
            .collect();
        let answers = probe_all(address, &wanted, timeout).await?;
        if answers.values().all(|answer| *answer == PortState::Silent) {
            let why = "it is down, or a firewall drops all traffic from this machine";
            exposure.notices.push(format!("{} ({address}) did not respond on any port: {why}", host.name));
        }
        exposure.tried += answers.len();
        for (port, answer) in answers {
            let allowed = args.allow.iter().any(|range| range.contains(&port));
            let by = declared
                .remove(&port)
                .or_else(|| (allowed && answer == PortState::Open).then(|| "--allow".to_owned()));
            let Some(verdict) = classify(by.is_some(), answer) else { continue };
            exposure.exposed += usize::from(verdict == Verdict::Exposed);
            exposure.rows.push(Row {
                host: host.name.to_string(),
                address,
                port,
                declared: by,
                answer,
                verdict,
            });
        }
    }
    Ok(exposure)
}

/// Returns `None` for a port that is neither declared nor open.
fn classify(declared: bool, answer: PortState) -> Option<Verdict> {
    match (declared, answer) {
        (true, PortState::Open) => Some(Verdict::Fine),
        (true, _) => Some(Verdict::Unreachable),
        (false, PortState::Open) => Some(Verdict::Exposed),
        (false, _) => None,
    }
}

/// The ports that should be open on a host: its coordinator's, and those that its members publish on an externally reachable
/// address.
fn declared(spec: &PlatformSpec, status: &PlatformView, host: &str, address: IpAddr) -> Declared {
    let mut all = Declared::new();
    for endpoint in status.coordinators.iter().filter_map(|one| one.endpoint.parse::<SocketAddr>().ok()) {
        if endpoint.ip() == address {
            all.insert(endpoint.port(), "coordinator".to_owned());
        }
    }
    for service in &status.services {
        let here = service.members.iter().any(|member| member.host.as_str() == host);
        if let Some((port, owner)) = database_port(spec, status, service).filter(|_| here) {
            all.insert(port, format!("service {owner}, for the addresses in `publish.allow`"));
        }
        let Some(written) = spec.services.get(&service.name).filter(|_| here) else { continue };
        for port in published(written) {
            if port.ip().is_unspecified() || port.ip() == address {
                all.insert(port.port(), format!("service {}", service.name));
            }
        }
    }
    all
}

/// The port that these members publish for a database, and its name: they are its proxies, or it has none.
fn database_port<'a>(
    spec: &PlatformSpec,
    status: &PlatformView,
    service: &'a ServiceView,
) -> Option<(u16, &'a Name)> {
    let owner = service.owner.as_ref().unwrap_or(&service.name);
    let port = number(&spec.services.get(owner)?.settings.get("publish")?["port"])?;
    let is_proxy = |one: &&ServiceView| one.owner.as_ref() == Some(owner) && one.kind.as_str() == "haproxy";
    let publisher = status.services.iter().find(is_proxy).map_or(owner, |proxies| &proxies.name);
    (*publisher == service.name).then_some((u16::try_from(port).ok()?, owner))
}

/// A number, which may be in quotes.
fn number(value: &serde_json::Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// TCP ports that a service publishes.
fn published(service: &ServiceSpec) -> Vec<SocketAddr> {
    let ports = service.settings.get("ports");
    if service.kind.as_str() == muster_model::spec::GATEWAY_KIND {
        let written = |key: &str| u16::try_from(number(ports?.get(key)?)?).ok();
        let ports = [written("http").unwrap_or(80), written("https").unwrap_or(443)];
        return ports.map(|port| SocketAddr::from(([0, 0, 0, 0], port))).to_vec();
    }
    // The file is read without its kinds, so ports may be in any spelling.
    let entries =
        ports.map(|ports| ports.as_array().map_or_else(|| std::slice::from_ref(ports), Vec::as_slice));
    let address = |entry: &serde_json::Value| {
        let port = entry.as_object().cloned().or_else(|| muster_spec::expand_port(entry).ok())?;
        let protocol = port.get("protocol").and_then(|name| name.as_str()).unwrap_or("tcp");
        port.get("publish")?.as_str()?.parse().ok().filter(|_| protocol.eq_ignore_ascii_case("tcp"))
    };
    entries.into_iter().flatten().filter_map(address).collect()
}

/// Probes the ports of one address concurrently.
///
/// # Errors
/// A local failure, such as a missing route or too many open files.
async fn probe_all(
    address: IpAddr,
    ports: &BTreeSet<u16>,
    timeout: Duration,
) -> Result<BTreeMap<u16, PortState>> {
    let permits = Arc::new(Semaphore::new(CONCURRENCY));
    let mut running = JoinSet::new();
    for port in ports.iter().copied() {
        let permits = Arc::clone(&permits);
        running.spawn(async move {
            let _permit = permits.acquire_owned().await;
            let to = SocketAddr::new(address, port);
            probe(to, timeout).await.map(|answer| (port, answer)).with_context(|| format!("cannot scan {to}"))
        });
    }
    let mut answers = BTreeMap::new();
    while let Some(done) = running.join_next().await {
        let (port, answer) = done.context("a port scan was interrupted")??;
        answers.insert(port, answer);
    }
    Ok(answers)
}

async fn probe(to: SocketAddr, timeout: Duration) -> std::io::Result<PortState> {
    match tokio::time::timeout(timeout, TcpStream::connect(to)).await {
        Err(_) => Ok(PortState::Silent),
        Ok(Ok(_)) => Ok(PortState::Open),
        Ok(Err(error)) => match error.kind() {
            ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => Ok(PortState::Closed),
            // A router reported the host as unreachable, or the kernel timed out.
            ErrorKind::HostUnreachable | ErrorKind::TimedOut => Ok(PortState::Silent),
            _ => Err(error),
        },
    }
}

fn show(app: &App, exposure: &Exposure) -> Result<()> {
    if app.console.is_json() {
        return app.console.json(exposure);
    }
    let mut table = Table::new(&["HOST", "PORT", "DECLARED", "OPEN", "RESULT"]);
    for row in &exposure.rows {
        let (tone, verdict) = match row.verdict {
            Verdict::Fine => (Tone::Plain, "ok"),
            Verdict::Unreachable => (Tone::Warn, "not reachable from here"),
            Verdict::Exposed => (Tone::Bad, "EXPOSED"),
        };
        let open = match row.answer {
            PortState::Open => "yes",
            PortState::Closed => "no",
            PortState::Silent => "no response",
        };
        let declared = row.declared.clone().unwrap_or_else(|| "-".to_owned());
        table.row(tone, [row.host.clone(), row.port.to_string(), declared, open.into(), verdict.into()]);
    }
    app.console.say(table.render(app.console.paint))?;
    app.console.say(format!("scanned {} TCP ports", exposure.tried))?;
    for notice in &exposure.notices {
        app.console.say(app.console.paint.tone(Tone::Warn, notice))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    const SPEC: &str = "muster: 1
platform: shop
services:
  web:
    kind: app
    image: web:1
    ports:
      - { port: 80, audience: public, publish: '0.0.0.0:8080' }
      - { port: 81, audience: public, publish: '127.0.0.1:8081' }
      - 10.0.0.1:8082:82
      - { port: 83, protocol: udp, audience: public, publish: '0.0.0.0:8083' }
      - { port: 84 }
";

    #[test]
    fn only_externally_reachable_ports_are_declared() {
        let spec = muster_spec::parse(SPEC).unwrap().spec;
        let of = |host: &str, address: &str| {
            let all = declared(&spec, &sample::platform(), host, address.parse().unwrap());
            all.into_iter().map(|(port, by)| format!("{port} {by}")).collect::<Vec<_>>()
        };
        assert_eq!(of("h1", "10.0.0.1"), ["7400 coordinator", "8080 service web", "8082 service web"]);
        assert_eq!(of("h2", "10.0.0.2"), ["7400 coordinator", "8080 service web"]);
        assert_eq!(of("h9", "10.0.0.9"), [] as [&str; 0], "no member there");
    }

    #[test]
    fn only_declared_or_open_ports_are_reported() {
        assert_eq!(classify(true, PortState::Open), Some(Verdict::Fine));
        assert_eq!(classify(true, PortState::Silent), Some(Verdict::Unreachable));
        assert_eq!(classify(false, PortState::Open), Some(Verdict::Exposed));
        assert_eq!(classify(false, PortState::Closed), None);
    }

    #[tokio::test]
    async fn a_probe_distinguishes_open_and_closed_ports() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gone = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [open, closed] = [&listener, &gone].map(|one| one.local_addr().unwrap().port());
        drop(gone);
        let address = listener.local_addr().unwrap().ip();
        let answers =
            probe_all(address, &BTreeSet::from([open, closed]), Duration::from_secs(5)).await.unwrap();
        assert_eq!(answers, BTreeMap::from([(open, PortState::Open), (closed, PortState::Closed)]));
    }
}
