//! The nftables table `inet muster_links`: its text, and its repair.

use std::collections::BTreeSet;
use std::fmt::{Display, Write};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::time::Duration;

use muster_model::plan::{VIRTUAL_ADDRESSES, VirtualAddress};
use tokio::time::Instant;

use super::health::Health;
use super::{Client, Clients};
use crate::network::command::{CommandError, run};
use crate::network::names::{DEVICE, bridge};
use crate::network::watch::Watch;

/// Declared first, so that deleting it never fails.
const CLEAR: &str = "table inet muster_links\ndelete table inet muster_links\n";
/// Between two comparisons with what the kernel has, while nftables changes.
const VERIFY_EVERY: Duration = Duration::from_secs(2);
/// The same without a notification.
const VERIFY_AT_REST: Duration = Duration::from_secs(60);

/// How long connections bypass the proxies after the last [`renew`].
const LEASE_SECONDS: u32 = 2;
const DISCARD_PORT: u16 = 9;

/// What was loaded last.
#[derive(Default)]
pub struct Table {
    loaded: Option<Loaded>,
    watch: Watch,
}

struct Loaded {
    text: String,
    listing: String,
    verified: Instant,
}

impl Table {
    /// Replaces the table in one transaction if `text` is new, or if the table was flushed or edited. An empty text removes it.
    pub async fn ensure(&mut self, text: String) -> Result<(), CommandError> {
        if let Some(loaded) = self.loaded.as_mut().filter(|loaded| loaded.text == text) {
            let age = loaded.verified.elapsed();
            if text.is_empty() || age < VERIFY_EVERY || (age < VERIFY_AT_REST && !self.watch.has_changed()) {
                return Ok(());
            }
            self.watch.reset_nftables();
            if listing().await.is_ok_and(|listing| listing == loaded.listing) {
                loaded.verified = Instant::now();
                return Ok(());
            }
            tracing::warn!("nftables table muster_links was flushed or edited; loading it again");
        }
        self.loaded = None;
        run("nft", &["-f", "-"], &format!("{CLEAR}{text}")).await?;
        let listing = if text.is_empty() { String::new() } else { listing().await? };
        self.loaded = Some(Loaded { text, listing, verified: Instant::now() });
        Ok(())
    }
}

async fn listing() -> Result<String, CommandError> {
    run("nft", &["-s", "--terse", "list", "table", "inet", "muster_links"], "").await
}

/// The table for these clients; empty if there are none.
pub fn text(clients: &Clients, health: &Health) -> String {
    if clients.is_empty() {
        return String::new();
    }
    let mut text = String::from("table inet muster_links {\n");
    leases(&mut text, &super::links(clients).filter_map(|link| health.direct(link)).collect());
    let (mut jumps, mut redundant) = (Vec::new(), BTreeSet::new());
    // The reply of a target on this host must pass the host again, which it would not on the client's own bridge.
    let mut sources = vec![
        format!("ct original ip daddr != {VIRTUAL_ADDRESSES} accept"),
        "meta nfproto ipv6 accept".to_owned(),
        "ct status & dnat != dnat accept".to_owned(),
        format!("oifname != \"{DEVICE}\" masquerade"),
    ];
    for (id, client) in clients {
        let name = format!("member_{}", id.0);
        let rules = client.links.iter().flat_map(|link| {
            direct(link, health).into_iter().chain(translations(link, &health.select(link)))
        });
        chain(&mut text, &name, None, rules);
        jumps.extend(client.attachments.iter().map(|own| {
            let bridge = bridge(&own.network);
            format!("ip daddr {VIRTUAL_ADDRESSES} ip saddr {} iifname \"{bridge}\" jump {name}", own.address)
        }));
        sources.extend(own_sources(client));
        redundant.extend(client.links.iter().filter(|link| health.open(link).len() > 1).map(|l| l.address));
    }
    chain(&mut text, "destination", Some("nat hook prerouting priority -110"), jumps);
    chain(&mut text, "source", Some("nat hook postrouting priority 80"), sources);
    let refuse = clients.values().flat_map(|client| &client.attachments).map(|own| {
        let from = own.address;
        format!("ip daddr {VIRTUAL_ADDRESSES} ip saddr {from} meta l4proto tcp reject with tcp reset")
    });
    let new_only = ["ct state established,related accept".to_owned()].into_iter();
    chain(&mut text, "untranslated", Some("filter hook forward priority -20"), new_only.chain(refuse));
    // Without the error the client repeats its SYN, and by then that goes to another target.
    let hide = redundant.iter().map(|address| {
        format!(
            "icmp type destination-unreachable icmp code host-unreachable ct original ip daddr {address} drop"
        )
    });
    chain(&mut text, "errors", Some("filter hook postrouting priority 0"), hide);
    text + "}\n"
}

/// The translation to a primary applies only while its set has an element. That expires in the kernel, so without this
/// agent, new connections go to the proxies.
fn leases(text: &mut String, primaries: &BTreeSet<SocketAddrV4>) {
    let mut rules = Vec::new();
    for primary in primaries {
        let (set, address) = (lease(*primary), primary.ip());
        let _ = writeln!(
            text,
            "\tset {set} {{ type nf_proto; size 4; flags dynamic,timeout; timeout {LEASE_SECONDS}s; }}"
        );
        rules.push(format!(
            "ip daddr {address} udp dport {DISCARD_PORT} update @{set} {{ meta nfproto }} drop"
        ));
    }
    if !rules.is_empty() {
        chain(text, "leases", Some("filter hook output priority -20"), rules);
    }
}

fn lease(primary: SocketAddrV4) -> String {
    format!("lease_{:08x}", primary.ip().to_bits())
}

/// Renews the leases with a datagram each, which is much cheaper than running `nft`.
pub fn renew(primaries: impl Iterator<Item = SocketAddrV4>) {
    for primary in primaries {
        // The rule drops the datagram, which the kernel reports as an error.
        let _ = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
            .and_then(|socket| socket.send_to(&[], (*primary.ip(), DISCARD_PORT)));
    }
}

fn direct(link: &VirtualAddress, health: &Health) -> Option<String> {
    let (primary, (port, _)) = (health.direct(link)?, link.ports.first()?);
    Some(format!(
        "ip daddr {} tcp dport {port} meta nfproto @{} dnat ip to {primary}",
        link.address,
        lease(primary)
    ))
}

/// Each rule takes an equal share of what the rules before it left. Only the listed ports are translated: a masqueraded
/// connection has the agent's address, which may reach more ports than the client.
fn translations(link: &VirtualAddress, targets: &[Ipv4Addr]) -> Vec<String> {
    let mut rules = Vec::new();
    for (port, to) in &link.ports {
        for (target, left) in targets.iter().zip((1..=targets.len()).rev()) {
            let share = if left > 1 { format!("numgen random mod {left} 0 ") } else { String::new() };
            rules.push(format!("ip daddr {} tcp dport {port} {share}dnat ip to {target}:{to}", link.address));
        }
    }
    rules
}

/// A client sends from the network of its default route. A target on another host sees its address in their common network.
fn own_sources(client: &Client) -> Vec<String> {
    let mut rules = Vec::new();
    for link in &client.links {
        let (common, others): (Vec<_>, Vec<_>) =
            client.attachments.iter().partition(|own| own.network == link.network);
        let Some(common) = common.first() else { continue };
        rules.extend(others.iter().map(|other| {
            let (from, to) = (other.address, common.address);
            format!("ip saddr {from} ct original ip daddr {} snat ip to {to}", link.address)
        }));
    }
    rules
}

fn chain(text: &mut String, name: &str, hook: Option<&str>, rules: impl IntoIterator<Item = impl Display>) {
    // Writing to a string cannot fail.
    let _ = writeln!(text, "\tchain {name} {{");
    if let Some(hook) = hook {
        let _ = writeln!(text, "\t\ttype {hook}; policy accept;");
    }
    for rule in rules {
        let _ = writeln!(text, "\t\t{rule}");
    }
    text.push_str("\t}\n");
}

#[cfg(test)]
mod tests {
    use super::super::tests::{FIRST, SECOND, link};
    use super::*;

    #[test]
    fn targets_get_equal_shares() {
        let rules = translations(&link(), &[FIRST, SECOND, [172, 31, 10, 66].into()]);
        let rules: Vec<_> =
            rules.iter().map(|r| r.strip_prefix("ip daddr 169.254.64.1 tcp dport 5432 ")).collect();
        let expected = [
            "numgen random mod 3 0 dnat ip to 172.31.10.34:5000",
            "numgen random mod 2 0 dnat ip to 172.31.10.50:5000",
            "dnat ip to 172.31.10.66:5000",
        ];
        assert_eq!(rules, expected.map(Some));
    }
}
