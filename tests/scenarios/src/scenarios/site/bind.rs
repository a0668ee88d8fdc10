//! BIND as the primary name server of `example.test`, on the testbed's network and without recursion. It responds with
//! SERVFAIL for `broken.test`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{AddrParseError, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::str::FromStr;

use anyhow::{Context, Result, ensure};

use super::SOON;
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::gateway::pebble::free_ports;

/// The TTL of Muster's records, in seconds.
pub const TTL: u64 = 5;
/// A record that somebody else owns.
pub const FOREIGN: (&str, Ipv4Addr) = ("mail.example.test", Ipv4Addr::new(192, 0, 2, 25));
/// The declaration of the key in a spec's `secrets`.
pub const SECRET: &str = "  dns-key: { external: true }\n";

/// The server ends when this is dropped.
pub struct Bind {
    pub address: SocketAddr,
    dir: PathBuf,
    process: Child,
}

impl Bind {
    pub fn start(platform: &Platform) -> Result<Self> {
        let (dir, ip) = (platform.testbed.config().dir.join("bind"), platform.testbed.machine_address());
        let [address] = free_ports(ip)?;
        fs::remove_dir_all(&dir).ok();
        fs::create_dir_all(&dir)?;
        for name in ["muster", "unknown"] {
            fs::write(
                dir.join(name),
                Command::new("tsig-keygen").arg(name).output().context("install bind9")?.stdout,
            )?;
        }
        let (name, foreign) = FOREIGN;
        fs::write(
            dir.join("zone"),
            format!("$TTL 5\n@ SOA ns ops 1 60 60 600 5\n@ NS ns\nns A {ip}\n{name}. A {foreign}\n"),
        )?;
        fs::write(dir.join("top"), "$TTL 5\n@ SOA ns.example ops 1 60 60 600 5\n@ NS ns.invalid.\n")?;
        let config = format!(
            r#"include "muster"; controls {{ }};
            options {{ listen-on port {} {{ {ip}; }}; listen-on-v6 {{ none; }}; pid-file none; session-keyfile none;
                recursion no; notify no; dnssec-validation no; }};
            zone "test" {{ type primary; file "top"; }};
            zone "broken.test" {{ type primary; file "missing"; }};
            zone "example.test" {{ type primary; file "zone"; update-policy {{ grant muster zonesub A AAAA TXT; }}; }};"#,
            address.port()
        );
        fs::write(dir.join("named.conf"), config)?;
        let log = File::create(dir.join("log"))?;
        let process = Command::new("named")
            .args(["-g", "-n1", "-c", "named.conf"])
            .current_dir(&dir)
            .stderr(log)
            .spawn()?;
        let bind = Self { address, dir, process };
        bind.wait_for(name, &[foreign])?;
        bind.store_key(platform, "muster")?;
        Ok(bind)
    }

    /// Gives the platform the key `muster`, or the key `unknown`, which the server rejects.
    pub fn store_key(&self, platform: &Platform, name: &str) -> Result<()> {
        let output = platform
            .cli
            .command(&["--yes", "secret", "set", "dns-key"])
            .stdin(File::open(self.dir.join(name))?)
            .output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Replaces the A records of a name, as its owner would.
    pub fn set(&self, name: &str, addresses: &[Ipv4Addr]) -> Result<()> {
        let mut script = format!(
            "server {} {}\nzone example.test\ndelete {name} A\n",
            self.address.ip(),
            self.address.port()
        );
        script.extend(addresses.iter().map(|address| format!("add {name} {TTL} A {address}\n")));
        fs::write(self.dir.join("update"), script + "send\n")?;
        let output =
            Command::new("nsupdate").args(["-k", "muster", "update"]).current_dir(&self.dir).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        self.wait_for(name, addresses)
    }

    /// The value of a gateway's `entry`.
    pub fn entry(&self) -> String {
        let dns = serde_json::json!({ "provider": "rfc2136", "zone": "example.test", "server": self.address, "secret": "dns-key", "ttl": format!("{TTL}s") });
        format!("{{ resolver: \"{}\", dns: {dns} }}", self.address)
    }

    pub fn resolve(&self, name: &str) -> Result<BTreeSet<Ipv4Addr>> {
        self.records(name, "A")
    }

    pub fn records<T: Ord + FromStr<Err = AddrParseError>>(
        &self,
        name: &str,
        kind: &str,
    ) -> Result<BTreeSet<T>> {
        let server = [format!("@{}", self.address.ip()), format!("-p{}", self.address.port())];
        let output = Command::new("dig").args(server).args(["+short", "+tries=1", name, kind]).output()?;
        String::from_utf8(output.stdout)?
            .lines()
            .map(|line| line.parse::<T>().with_context(|| line.to_owned()))
            .collect()
    }

    pub fn wait_for(&self, name: &str, addresses: &[Ipv4Addr]) -> Result<()> {
        wait(&format!("{name} resolves to {addresses:?}"), SOON, || {
            let found = self.resolve(name)?;
            ensure!(found == addresses.iter().copied().collect(), "it resolves to {found:?}");
            Ok(())
        })
    }
}

impl Drop for Bind {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
