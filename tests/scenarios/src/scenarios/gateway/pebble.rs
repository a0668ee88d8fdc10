//! Pebble, the ACME test server of Let's Encrypt, with its name server. Both listen only on the testbed's network,
//! and Pebble validates HTTP-01 challenges on port 80 of a gateway host.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;

use super::https::{Client, self_signed};
use crate::clock::wait;
use crate::platform::Platform;

/// The running servers. They end when it is dropped.
pub struct Pebble {
    dir: PathBuf,
    address: Ipv4Addr,
    directory: SocketAddr,
    dns_management: SocketAddr,
    processes: Vec<Child>,
}

impl Pebble {
    /// Starts both. Every name resolves to `gateway`, and certificates are valid for `validity`.
    pub fn start(platform: &Platform, gateway: Ipv4Addr, validity: Duration) -> Result<Self> {
        Self::launch(platform, gateway, validity, None)
    }

    /// Starts a Pebble that resolves names and DNS-01 challenges at this name server.
    pub fn with_name_server(platform: &Platform, server: SocketAddr) -> Result<Self> {
        Self::launch(platform, Ipv4Addr::LOCALHOST, Duration::from_secs(90 * 86_400), Some(server))
    }

    fn launch(
        platform: &Platform,
        gateway: Ipv4Addr,
        validity: Duration,
        name_server: Option<SocketAddr>,
    ) -> Result<Self> {
        let (dir, address) =
            (platform.testbed.config().dir.join("pebble"), platform.testbed.machine_address());
        fs::create_dir_all(&dir)?;
        let [directory, management, dns, dns_management] = free_ports(address)?;
        let (key, certificate) = self_signed(&dir.join("server"), &format!("IP:{address}"))?;
        let config = json!({ "pebble": {
            "listenAddress": directory, "managementListenAddress": management,
            "certificate": certificate, "privateKey": key, "httpPort": 80, "tlsPort": 443,
            "certificateValidityPeriod": validity.as_secs(),
        } });
        fs::write(dir.join("config.json"), config.to_string())?;
        let mut pebble = Self { dir, address, directory, dns_management, processes: Vec::new() };

        let mut names = Command::new("pebble-challtestsrv");
        names.args(["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv6="]);
        names.args([
            format!("-defaultIPv4={gateway}"),
            format!("-dns01={dns}"),
            format!("-management={dns_management}"),
        ]);
        pebble.spawn(names, "dns.log")?;
        let mut server = Command::new("pebble");
        server.args(["-config", "config.json", "-dnsserver", &name_server.unwrap_or(dns).to_string()]);
        // Every order is validated, at once, and no request is refused at random.
        server.envs([
            ("PEBBLE_AUTHZREUSE", "0"),
            ("PEBBLE_VA_NOSLEEP", "1"),
            ("PEBBLE_WFE_NONCEREJECT", "0"),
        ]);
        pebble.spawn(server, "pebble.log")?;

        let (client, url) = (Client::new(&certificate), format!("https://{management}/roots/0"));
        let root =
            wait("Pebble responds", Duration::from_secs(60), || client.expect(200, address, &url, &[]))?;
        fs::write(pebble.root(), root.body)?;
        wait("its name server responds", Duration::from_secs(30), || pebble.resolve_to(gateway))?;
        Ok(pebble)
    }

    fn spawn(&mut self, mut command: Command, log: &str) -> Result<()> {
        let log = File::create(self.dir.join(log))?;
        command.current_dir(&self.dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.processes.push(command.spawn().context("starting Pebble (Debian package `pebble`)")?);
        Ok(())
    }

    /// From now on, every name resolves to this gateway host.
    pub fn resolve_to(&self, gateway: Ipv4Addr) -> Result<()> {
        let url = format!("http://{}/set-default-ipv4", self.dns_management);
        self.client()
            .expect(200, self.address, &url, &["--data", &json!({ "ip": gateway }).to_string()])
            .map(drop)
    }

    /// The value of a gateway's `acme:` field, on one line.
    pub fn acme(&self) -> Result<String> {
        let (directory, ca) =
            (format!("https://{}/dir", self.directory), fs::read_to_string(self.dir.join("server.pem"))?);
        Ok(json!({ "email": "ops@example.test", "directory": directory, "ca": ca }).to_string())
    }

    /// The file with the root certificate of what it issues.
    pub fn root(&self) -> PathBuf {
        self.dir.join("root.pem")
    }

    /// A client that trusts only that root.
    pub fn client(&self) -> Client {
        Client::new(&self.root())
    }

    /// What Pebble has logged so far.
    pub fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(self.dir.join("pebble.log"))?)
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().ok();
            process.wait().ok();
        }
    }
}

/// Distinct ports that nothing listens on.
pub fn free_ports<const N: usize>(address: Ipv4Addr) -> Result<[SocketAddr; N]> {
    let listeners: Vec<TcpListener> =
        (0..N).map(|_| TcpListener::bind((address, 0))).collect::<Result<_, _>>()?;
    let ports: Vec<SocketAddr> = listeners.iter().map(TcpListener::local_addr).collect::<Result<_, _>>()?;
    Ok(ports.as_slice().try_into()?)
}
