//! Access from outside the platform: a published database port, and `muster tunnel`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::scenarios::platform::refusal::refused;
use crate::specs;
use crate::suite::Scenario;

pub const OUTSIDE: Scenario = Scenario {
    name: "outside-access",
    what: "a published port admits only listed addresses, over verified TLS; a tunnel carries many connections to an app",
    act: outside,
    ..Scenario::DEFAULT
};

const SERVICE: &str = "orders";
const WHOLE: Duration = Duration::from_secs(180);
const CA: &str = "/tmp/ca.pem";
const PAGE: &str = "through the tunnel";

fn outside(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let [server, allowed, stranger, ..] = hosts.as_slice() else { anyhow::bail!("three hosts are needed") };
    let database = format!(
        "  {SERVICE}:
    kind: postgres
    mode: single
    tls: required
    place: {{ hosts: [{}] }}
    publish: {{ port: 6543, allow: [{}] }}
",
        server.name(),
        allowed.address()
    );
    let app = platform.settings.app.as_str();
    step("apply", || {
        platform
            .apply(&specs::platform(&platform.settings, &[database, specs::app(&platform.settings, 1, PAGE)]))
    })?;
    step("the published port", || published(platform, allowed, stranger))?;
    step("the tunnel", || {
        let mut command = platform.cli.command(&["tunnel", app]);
        let mut tunnel = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut address = String::new();
        BufReader::new(tunnel.stdout.take().context("no output")?).read_line(&mut address)?;
        let fetched = fetch_at_once(address.trim());
        tunnel.kill()?;
        tunnel.wait()?;
        fetched?;
        ensure!(platform.cli.run(&["audit"])?.contains(&format!("{app}:8080")), "no audit entry");
        // Patroni's port.
        refused(&platform.cli, &["tunnel", SERVICE, "--port", "8008"], "tunnel-port-undeclared").map(drop)
    })?;
    for service in [app, SERVICE] {
        platform.cli.run(&["--yes", "service", "remove", service, "--destroy-data"])?;
    }
    Ok(json!({}))
}

fn published(platform: &Platform, allowed: &Host, stranger: &Host) -> Result<()> {
    let url = platform.cli.run(&["conn", SERVICE, "--published", "--format", "url", "--ca", CA])?;
    let ca = format!("CA={}", platform.cli.run(&["ca"])?);
    let psql = |host: &Host, url: &str| {
        let query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        let script = format!("echo \"$CA\" >{CA}; PGCONNECT_TIMEOUT=3 psql '{url}' -Atc '{query}'");
        let run = [
            "run",
            "--pull=never",
            "--rm",
            "--network",
            "host",
            "-e",
            &ca,
            specs::IMAGE,
            "sh",
            "-c",
            &script,
        ];
        host.docker(&run, Duration::from_secs(60))
    };
    let answer = wait("a connection from the listed address", WHOLE, || psql(allowed, url.trim()))?;
    ensure!(answer.trim() == "t", "the connection does not use TLS: {answer}");
    ensure!(psql(allowed, &url.trim().replace("verify-full", "disable")).is_err(), "accepted without TLS");
    ensure!(psql(stranger, url.trim()).is_err(), "accepted from an address that is not listed");
    // The server would refuse that address too, but the firewall must not let it get so far.
    let published = platform.cli.run(&["conn", SERVICE, "--published", "--part", "host"])?;
    let connect = format!("exec 3<>/dev/tcp/{}/6543", published.trim());
    let reaches = |host: &Host| host.exec(&["timeout", "3", "bash", "-c", &connect]).map(|out| out.success());
    ensure!(reaches(allowed)? && !reaches(stranger)?, "the firewall does not follow the list");
    Ok(())
}

/// Opens all connections before it sends the first request.
fn fetch_at_once(address: &str) -> Result<()> {
    let connections: Vec<TcpStream> =
        (0..40).map(|_| TcpStream::connect(address)).collect::<Result<_, _>>()?;
    for mut connection in connections {
        connection.set_read_timeout(Some(Duration::from_secs(20)))?;
        connection.write_all(b"GET /index.html HTTP/1.0\r\n\r\n")?;
        let mut page = String::new();
        connection.read_to_string(&mut page)?;
        ensure!(page.contains(PAGE), "unexpected answer: {page}");
    }
    Ok(())
}
