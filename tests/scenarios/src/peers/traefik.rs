//! HTTPS throughput through a gateway, compared with the same Traefik image configured by hand on the same host.
//!
//! Each side has two backends. They are Traefik's ping handler, which is fast enough to leave the proxy as the limit.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Host;

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::gateway::https::{Client, self_signed};
use crate::specs;

const IMAGE: &str = "traefik:v3.7";
const NAME: &str = "bench.example.test";
const BACKEND: [&str; 3] = ["traefik", "--ping", "--global.checkNewVersion=false"];
const MUSTER_PORT: u16 = 443;
const MANUAL_PORT: u16 = 9443;
const MANUAL: &str = "manual";
const MANUAL_DIR: &str = "/var/tmp/manual";
const CONNECTIONS: &str = "32";
const SOON: Duration = Duration::from_secs(90);

/// The least that serves the route: no health checks, retries or memory limit.
const MANUAL_ROUTES: &str = "\
http:
  routers:
    web: { rule: Host(`bench.example.test`), service: web, tls: {} }
  services:
    web: { loadBalancer: { servers: [{ url: 'http://manual-1:8080' }, { url: 'http://manual-2:8080' }] } }
tls:
  certificates: [{ certFile: /config/tls.pem, keyFile: /config/tls.pem }]
";

/// How much is measured.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Load {
    /// Rounds; both sides in each.
    #[arg(long, default_value_t = 15)]
    rounds: usize,
    /// Seconds of load on each side in a round.
    #[arg(long, default_value_t = 4)]
    seconds: u32,
}

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// A side does not start, or a request fails.
pub fn beside_traefik(platform: &Platform, load: Load) -> Result<usize> {
    platform.up()?;
    let measured = measure(platform, load);
    platform.testbed.down(false, false)?;
    report(&[measured?], "BY HAND")
}

fn measure(platform: &Platform, load: Load) -> Result<Measure> {
    let hosts = platform.hosts()?;
    let host = hosts.first().context("no host")?;
    let place = format!("place: {{ hosts: [{}] }}", host.name());
    let services = format!(
        "  edge: {{ kind: gateway, {place} }}\n  web: {{ kind: app, {place}, image: '{IMAGE}', command: {BACKEND:?}, replicas: 2, \
         probe: {{ http: {{ port: 8080, path: /ping }} }}, routes: [{{ host: {NAME}, port: 8080 }}] }}\n"
    );
    platform.apply(&specs::platform(&platform.settings, &[services]))?;
    let sides = [(MUSTER_PORT, Client::of_platform(platform)?), (MANUAL_PORT, start_by_hand(platform, host)?)];
    for (port, client) in &sides {
        wait("the route", SOON, || client.expect(200, host.address(), &format!("https://{NAME}:{port}/ping"), &[]))?;
        requests_per_second(host, *port, 1)?;
    }
    let mut measure = Measure::new("HTTPS requests per second, 32 connections", 0.95, true);
    for round in 0..load.rounds {
        let rate = |port| requests_per_second(host, port, load.seconds);
        measure.pairs.push(if round % 2 == 0 {
            (rate(MUSTER_PORT)?, rate(MANUAL_PORT)?)
        } else {
            let manual = rate(MANUAL_PORT)?;
            (rate(MUSTER_PORT)?, manual)
        });
    }
    Ok(measure)
}

fn start_by_hand(platform: &Platform, host: &Host) -> Result<Client> {
    let (key, certificate) = self_signed(&platform.testbed.config().dir.join(MANUAL), &format!("DNS:{NAME}"))?;
    let pem = fs::read_to_string(key)? + &fs::read_to_string(&certificate)?;
    let write = r#"mkdir -p "$0" && printf %s "$1" >"$0/tls.pem" && printf %s "$2" >"$0/routes.yml""#;
    exec(host, &["sh", "-c", write, MANUAL_DIR, &pem, MANUAL_ROUTES])?;
    host.docker(&["network", "create", MANUAL], SOON)?;
    let run = ["run", "--detach", "--pull=never", "--network", MANUAL];
    for name in ["manual-1", "manual-2"] {
        host.docker(&[&run[..], &["--name", name, IMAGE], &BACKEND].concat(), SOON)?;
    }
    let (publish, mount) = (format!("--publish={MANUAL_PORT}:443"), format!("--volume={MANUAL_DIR}:/config:ro"));
    let options = ["--entryPoints.https.address=:443", "--providers.file.directory=/config", BACKEND[2]];
    host.docker(&[&run[..], &[publish.as_str(), &mount, IMAGE, "traefik"], &options].concat(), SOON)?;
    Ok(Client::new(&certificate))
}

fn requests_per_second(host: &Host, port: u16, seconds: u32) -> Result<f64> {
    let output = Command::new("ab")
        .args(["-q", "-k", "-c", CONNECTIONS, "-t", &seconds.to_string(), "-n", "2000000", "-H", &format!("Host: {NAME}")])
        .arg(format!("https://{}:{port}/ping", host.address()))
        .output()
        .context("starting ab (Debian package `apache2-utils`)")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let value = |label: &str| text.lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next());
    let all_succeeded = value("Failed requests:") == Some("0") && value("Non-2xx responses:").is_none();
    ensure!(output.status.success() && all_succeeded, "ab: {text}{}", String::from_utf8_lossy(&output.stderr));
    Ok(value("Requests per second:").context("ab printed no rate")?.parse()?)
}
