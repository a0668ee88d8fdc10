//! HTTPS throughput through a gateway, compared with the same Traefik image configured by hand on the same host.
//!
//! Each side has two backends. They are Traefik's ping handler, which is fast enough to leave the proxy as the limit.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::thread::scope;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Host;

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::gateway::https::{Client, connect, self_signed};
use crate::scenarios::gateway::prepare;
use crate::specs;

const IMAGE: &str = "traefik:v3.7";
const NAME: &str = "bench.example.test";
const BACKEND: [&str; 3] = ["traefik", "--ping", "--global.checkNewVersion=false"];
const MUSTER_PORT: u16 = 443;
const MANUAL_PORT: u16 = 9443;
const MANUAL: &str = "manual";
const MANUAL_DIR: &str = "/var/tmp/manual";
const CONNECTIONS: usize = 32;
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

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Load {
    /// Number of rounds, each of which measures both sides.
    #[arg(long, default_value_t = 15)]
    rounds: usize,
    /// Seconds of load on each side in a round.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
}

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// A side does not start, or a request fails.
pub fn beside_traefik(platform: &Platform, load: Load) -> Result<usize> {
    prepare(platform)?;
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
    let sides =
        [(MUSTER_PORT, Client::of_platform(platform)?), (MANUAL_PORT, start_by_hand(platform, host)?)];
    for (port, client) in &sides {
        wait("the route", SOON, || {
            client.expect(200, host.address(), &format!("https://{NAME}:{port}/ping"), &[])
        })?;
        requests_per_second(client, (host.address(), *port).into(), 1)?;
    }
    let mut measure = Measure::new("HTTPS requests per second, 32 connections", 0.95, true);
    for round in 0..load.rounds {
        let mut rates = [0.0; 2];
        for side in [round % 2, 1 - round % 2] {
            let (port, client) = &sides[side];
            rates[side] = requests_per_second(client, (host.address(), *port).into(), load.seconds)?;
        }
        measure.pairs.push((rates[0], rates[1]));
    }
    Ok(measure)
}

fn start_by_hand(platform: &Platform, host: &Host) -> Result<Client> {
    let (key, certificate) =
        self_signed(&platform.testbed.config().dir.join(MANUAL), &format!("DNS:{NAME}"))?;
    let pem = fs::read_to_string(key)? + &fs::read_to_string(&certificate)?;
    let write = r#"mkdir -p "$0" && printf %s "$1" >"$0/tls.pem" && printf %s "$2" >"$0/routes.yml""#;
    exec(host, &["sh", "-c", write, MANUAL_DIR, &pem, MANUAL_ROUTES])?;
    host.docker(&["network", "create", MANUAL], SOON)?;
    let run = ["run", "--detach", "--pull=never", "--network", MANUAL];
    for name in ["manual-1", "manual-2"] {
        host.docker(&[&run[..], &["--name", name, IMAGE], &BACKEND].concat(), SOON)?;
    }
    let (publish, mount) =
        (format!("--publish={MANUAL_PORT}:443"), format!("--volume={MANUAL_DIR}:/config:ro"));
    let options = ["--entryPoints.https.address=:443", "--providers.file.directory=/config", BACKEND[2]];
    host.docker(&[&run[..], &[publish.as_str(), &mount, IMAGE, "traefik"], &options].concat(), SOON)?;
    Ok(Client::new(&certificate))
}

/// Each connection sends its next request as soon as it has a response. Any other response than the page is an error.
fn requests_per_second(client: &Client, address: SocketAddr, seconds: u64) -> Result<f64> {
    let (tls, request) = (client.tls()?, format!("GET /ping HTTP/1.1\r\nHost: {NAME}\r\n\r\n"));
    let began = Instant::now();
    let connection = || {
        let (mut stream, mut count, mut buffer) = (connect(&tls, address, NAME)?, 0_u32, [0; 1024]);
        while began.elapsed().as_secs() < seconds {
            stream.write_all(request.as_bytes())?;
            let mut length = 0;
            while !buffer[..length].ends_with(b"\r\n\r\nOK") {
                let read = stream.read(&mut buffer[length..])?;
                length += read;
                let is_ok = buffer[..length].starts_with(b"HTTP/1.1 200 ");
                ensure!(
                    read > 0 && is_ok,
                    "unexpected response: {}",
                    String::from_utf8_lossy(&buffer[..length])
                );
            }
            count += 1;
        }
        Ok(count)
    };
    let total: Result<u32> = scope(|threads| {
        let running: Vec<_> = (0..CONNECTIONS).map(|_| threads.spawn(connection)).collect();
        running.into_iter().map(|thread| thread.join().expect("a connection does not panic")).sum()
    });
    Ok(f64::from(total?) / began.elapsed().as_secs_f64())
}
