//! What a host reports about itself before anything on it is changed (`facts.sh`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result};
use ipnet::Ipv4Net;
use muster_model::ids::{HostId, Name};
use muster_model::spec::Detection;
use serde::Deserialize;

use super::firewall::Firewall;
use crate::elf::Architecture;
use crate::output::clean;
use crate::ssh::remote::Remote;

/// The identity of a host's agent.
#[derive(Debug, Clone, Deserialize)]
pub struct AgentIdentity {
    /// The platform's random id.
    pub platform_id: String,
    pub platform_name: Name,
    /// The host's id.
    pub host: HostId,
    /// The host's name.
    pub name: Name,
}

/// The identity of a host's coordinator.
#[derive(Debug, Clone, Deserialize)]
pub struct CoordinatorIdentity {
    /// Its node id in the Raft group.
    pub node: u64,
    pub name: Name,
    /// The platform's random id.
    pub platform_id: String,
    /// The platform's name.
    pub platform: Name,
    /// Where other hosts reach it.
    pub advertise: SocketAddr,
    /// Its Raft timings.
    pub timings: Detection,
}

/// The state of one host.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Output of `uname -s`.
    pub kernel: String,
    /// The distribution and its version.
    pub system: String,
    /// Output of `uname -n`.
    pub hostname: String,
    /// Equal for two connections to the same machine.
    pub machine: String,
    /// Of its `/bin/sh`: a 64-bit kernel may run a 32-bit system.
    pub architecture: Option<Architecture>,
    /// Its version of glibc.
    pub glibc: Option<String>,
    /// Seconds by which its clock is at least ahead of this machine's; negative if it is behind.
    pub clock_offset: i64,
    /// It is not a virtual machine or a container.
    pub is_bare_metal: bool,
    /// It was booted with systemd.
    pub has_systemd: bool,
    /// Its kernel has WireGuard.
    pub has_wireguard: bool,
    /// Docker is installed as a snap.
    pub has_snap_docker: bool,
    /// The first administrator's context is still on it.
    pub has_admin_context: bool,
    /// The commands it has, of those that Muster needs.
    pub tools: BTreeSet<String>,
    /// Its version of Docker Engine.
    pub docker: Option<String>,
    /// Its routes, without the default route and Muster's own.
    pub routes: Vec<Ipv4Net>,
    /// Its addresses, without loopback and those on Muster's and Docker's interfaces.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// Its DNS servers.
    pub nameservers: Vec<Ipv4Addr>,
    /// MTU of the interface with the default route.
    pub mtu: Option<u16>,
    /// What filters its incoming traffic.
    pub firewall: Option<Firewall>,
    /// SHA-256 of each installed binary, by name.
    pub binaries: BTreeMap<String, String>,
    /// Binaries that an interrupted upgrade replaced without finishing the restart.
    pub pending_restarts: BTreeSet<String>,
    /// Present if its agent has joined a platform.
    pub agent: Option<AgentIdentity>,
    /// Present if it is a coordinator.
    pub coordinator: Option<CoordinatorIdentity>,
    /// The CA certificates that its coordinator trusts.
    pub ca_pem: String,
}

impl Facts {
    /// Reads them from a host.
    ///
    /// # Errors
    /// The connection fails, or an identity file on the host is damaged.
    pub async fn read(remote: &Remote) -> Result<Self> {
        let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
        let before = now();
        let output = remote.run("inspect the host", include_str!("facts.sh")).await?;
        Self::parse(&output, before, now().max(before)).with_context(|| remote.label())
    }

    /// `before` and `after` are this machine's times around the script.
    pub(super) fn parse(output: &str, before: i64, after: i64) -> Result<Self> {
        let pairs: Vec<(&str, &str)> = output.lines().filter_map(|line| line.split_once('=')).collect();
        let all = |key: &'static str| pairs.iter().filter(move |pair| pair.0 == key).map(|pair| pair.1);
        let one = |key| all(key).next().map(clean).filter(|value| !value.is_empty());
        let has = |feature| all("feature").any(|found| found == feature);
        let routes: Vec<(&str, Ipv4Net)> = all("route").filter_map(route).collect();
        let is_ours = |device: &str| device == "muster0" || device.starts_with("mu-");
        let is_internal = |address: &Ipv4Addr| {
            let is_virtual =
                |device: &str| is_ours(device) || device == "docker0" || device.starts_with("br-");
            address.is_loopback()
                || routes.iter().any(|(device, net)| is_virtual(device) && net.contains(address))
        };
        let time: i64 =
            one("time").and_then(|time| time.parse().ok()).context("`date +%s` printed no time")?;
        Ok(Self {
            kernel: one("kernel").unwrap_or_default(),
            system: one("system").unwrap_or_else(|| "an unknown distribution".to_owned()),
            hostname: one("hostname").unwrap_or_default(),
            machine: one("machine").unwrap_or_default(),
            architecture: one("elf").and_then(|header| Architecture::of(&hex::decode(header).ok()?)),
            glibc: one("glibc"),
            clock_offset: time.saturating_sub(time.clamp(before, after)),
            is_bare_metal: one("virtualization").is_some_and(|kind| kind == "none"),
            has_systemd: has("systemd"),
            has_wireguard: has("wireguard"),
            has_snap_docker: has("snap-docker"),
            has_admin_context: has("admin-context"),
            tools: all("tool").map(str::to_owned).collect(),
            docker: one("docker").map(|version| version.trim_end_matches(',').to_owned()),
            routes: routes.iter().filter(|(device, _)| !is_ours(device)).map(|(_, net)| *net).collect(),
            addresses: all("address")
                .filter_map(|ip| ip.parse().ok())
                .filter(|ip| !is_internal(ip))
                .collect(),
            nameservers: all("nameserver").filter_map(|ip| ip.parse().ok()).collect(),
            mtu: one("mtu").and_then(|mtu| mtu.parse().ok()),
            firewall: one("firewall").and_then(|text| Firewall::parse(&text)),
            binaries: (all("binary").filter_map(|line| line.split_once(' ')))
                .map(|(name, digest)| (name.to_owned(), digest.to_owned()))
                .collect(),
            pending_restarts: all("restart").map(str::to_owned).collect(),
            agent: (all("agent").next().map(serde_json::from_str).transpose())
                .context("/var/lib/muster/agent/identity/host.json is damaged")?,
            coordinator: (all("coordinator").next().map(serde_json::from_str).transpose())
                .context("/var/lib/muster/coordinator/identity/node.json is damaged")?,
            ca_pem: all("ca").map(|line| format!("{line}\n")).collect(),
        })
    }

    /// Name and id of each platform that its agent or coordinator belongs to.
    pub fn platforms(&self) -> impl Iterator<Item = (&Name, &str)> {
        let agent = self.agent.iter().map(|agent| (&agent.platform_name, agent.platform_id.as_str()));
        self.coordinator.iter().map(|one| (&one.platform, one.platform_id.as_str())).chain(agent)
    }
}

/// Device, destination and mask as in `/proc/net/route`, which prints addresses in the host's byte order.
fn route(line: &str) -> Option<(&str, Ipv4Net)> {
    let mut fields = line.split(' ');
    let device = fields.next()?;
    let mut address = || Some(Ipv4Addr::from(u32::from_str_radix(fields.next()?, 16).ok()?.to_ne_bytes()));
    let net = Ipv4Net::with_netmask(address()?, address()?).ok()?;
    (net.prefix_len() > 0).then_some((device, net))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn musters_own_routes_and_dockers_addresses_are_left_out() {
        let output = "time=1000\ndocker=28.1.1+dfsg1,\nroute=ens5 00000000 00000000\nroute=ens5 00001FAC 00F0FFFF\n\
                      route=docker0 000011AC 0000FFFF\nroute=mu-dbnet 000AD30A 00FFFFFF\n\
                      address=127.0.0.1\naddress=172.31.5.5\naddress=172.17.0.1\naddress=10.211.10.1\n";
        let facts = Facts::parse(output, 1090, 1095).unwrap();
        assert_eq!(facts.routes, ["172.31.0.0/20", "172.17.0.0/16"].map(|net| net.parse().unwrap()));
        assert_eq!(facts.addresses, BTreeSet::from([[172, 31, 5, 5].into()]));
        assert_eq!((facts.clock_offset, facts.docker.as_deref()), (-90, Some("28.1.1+dfsg1")));
        assert_eq!(
            Facts::parse(output, 990, 1010).unwrap().clock_offset,
            0,
            "a slow connection is no offset"
        );
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn the_script_describes_this_machine() {
        let facts = Facts::read(&Remote::unprivileged()).await.unwrap();
        let own = Architecture::of(&std::fs::read(std::env::current_exe().unwrap()).unwrap());
        assert_eq!((facts.kernel.as_str(), facts.architecture, facts.clock_offset), ("Linux", own, 0));
        assert!(facts.machine.contains("/net:["), "{}", facts.machine);
    }
}
