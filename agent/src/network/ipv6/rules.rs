//! Forwards the gateways' ports over IPv6, and nothing else.

use anyhow::{Context as _, Result};
use muster_model::ids::MemberId;

use super::link::{self, PREFIX};
use crate::network::command::run;
use crate::network::sysctl;

/// A port of the host, with the member and the port that it leads to.
pub type Port = (u16, (MemberId, u16));

/// Declared first, so that deleting it never fails.
const CLEAR: &str = "table ip6 muster_ipv6\ndelete table ip6 muster_ipv6\n";
const SETTINGS: &str = "/proc/sys/net/ipv6/conf";

/// The ports that were loaded, and the kernel's listing of their table.
#[derive(Default)]
pub struct Rules(Option<(Vec<Port>, String)>);

impl Rules {
    /// Changes only what differs.
    pub async fn ensure(&mut self, ports: &[Port]) -> Result<()> {
        let list = || run("nft", &["list", "table", "ip6", "muster_ipv6"], "");
        let found = list().await.unwrap_or_default();
        if self.0.as_ref().is_none_or(|(loaded, listing)| loaded != ports || *listing != found) {
            run("nft", &["-f", "-"], &table(ports)).await?;
            self.0 = Some((ports.to_vec(), list().await?));
        }
        // The policies of Docker and ufw drop forwarded packets.
        let chain = ip6tables("-S FORWARD").await?;
        for rule in accepts().iter().filter(|rule| !chain.contains(*rule)) {
            ip6tables(&format!("-I {rule}")).await?;
        }
        enable_forwarding().await
    }
}

/// Removes what there is. Forwarding stays enabled, because Docker may have come to rely on it.
pub async fn remove() {
    run("nft", &["delete", "table", "ip6", "muster_ipv6"], "").await.ok();
    for rule in accepts() {
        ip6tables(&format!("-D {rule}")).await.ok();
    }
}

fn accepts() -> [String; 2] {
    ["-i", "-o"].map(|side| format!("FORWARD {side} {PREFIX}+ -m conntrack --ctstate DNAT -j ACCEPT"))
}

async fn ip6tables(arguments: &str) -> Result<String> {
    Ok(run("ip6tables", &Vec::from_iter(["--wait", "5"].into_iter().chain(arguments.split(' '))), "").await?)
}

// Safety of this order: the host must not become a router for others, and with `accept_ra` 1 it would lose its default route.
async fn enable_forwarding() -> Result<()> {
    let is_on = |key: &str| std::fs::read_to_string(key).is_ok_and(|value| value.trim() == "1");
    let forwarding = format!("{SETTINGS}/all/forwarding");
    if is_on(&forwarding) {
        return Ok(());
    }
    ip6tables("-P FORWARD DROP").await?;
    for interface in std::fs::read_dir(SETTINGS)?.flatten() {
        let (name, key) = (interface.file_name(), format!("{}/accept_ra", interface.path().display()));
        let is_uplink = !["default", "veth", "mu", "docker", "br-"]
            .iter()
            .any(|own| name.to_string_lossy().starts_with(own));
        if is_uplink && is_on(&key) {
            sysctl::set(&key, "2").with_context(|| format!("cannot set {key}"))?;
        }
    }
    sysctl::set(&forwarding, "1").context("cannot enable IPv6 forwarding")
}

fn table(ports: &[Port]) -> String {
    let rule = |(port, (member, inside)): &Port| {
        format!("tcp dport {port} dnat to [{}]:{inside}\n", link::inner(*member))
    };
    let rules: String = ports.iter().map(rule).collect();
    format!(
        r#"{CLEAR}table ip6 muster_ipv6 {{
	chain gateways {{
		{rules}
	}}
	chain prerouting {{
		type nat hook prerouting priority -105; policy accept;
		iifname != "mu*" fib daddr type local jump gateways
	}}
	chain output {{
		type nat hook output priority -105; policy accept;
		ip6 daddr != ::1 fib daddr type local jump gateways
	}}
	chain forward {{
		type filter hook forward priority -10; policy accept;
		oifname "{PREFIX}*" ct status & dnat == dnat accept
		iifname "{PREFIX}*" ct direction reply accept
		oifname "{PREFIX}*" drop
		iifname "{PREFIX}*" drop
	}}
	chain input {{
		type filter hook input priority -10; policy accept;
		iifname != "{PREFIX}*" accept
		ct state established,related accept
		icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
		drop
	}}
}}
"#
    )
}
