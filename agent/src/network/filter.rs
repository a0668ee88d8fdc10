//! Renders the firewall rules that decide who may connect to each member's ports. `filter_load.rs` loads them.
//!
//! In netfilter a drop is final but an accept is not, so the drops are here, ahead of Docker's chains. Two tables enforce
//! the same policy: `inet muster` (stateful) and `bridge muster` (stateless: it passes TCP segments that open no
//! connection). Frames between members on one bridge traverse the first only if `br_netfilter` is loaded and enabled.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::network::{PortRule, Protocol};
use muster_model::plan::{GatewayPort, VIRTUAL_ADDRESSES};
use muster_model::spec::Egress;

use super::names::DEVICE;
use super::{allow_lists, gateway_ports};

/// One network on this host, as the filter sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    pub bridge: String,
    /// The subnet across all hosts.
    pub subnet: Ipv4Net,
    /// Whether its members may open connections that leave our networks, the host's own ports included.
    pub egress: Egress,
}

/// The inputs of the firewall rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ruleset {
    /// Addresses of the host itself, on devices that are not ours.
    pub own: Vec<Ipv4Net>,
    /// The mesh's subnet.
    pub mesh: Option<Ipv4Net>,
    pub segments: Vec<Segment>,
    pub rules: Vec<PortRule>,
    /// The public ports of gateways.
    pub gateways: Vec<GatewayPort>,
    /// Fenced addresses: all traffic between them and members is blocked.
    pub shut_out: Vec<Ipv4Addr>,
    /// Addresses in closed networks that are allowed egress.
    pub let_out: Vec<Ipv4Addr>,
}

/// A port of a member.
pub(super) type Port = (Ipv4Addr, &'static str, u16);

impl Ruleset {
    /// Whether the host has neither a mesh nor a network.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.mesh.is_none() && self.segments.is_empty()
    }

    /// Table `inet muster`.
    #[must_use]
    pub fn inet(&self) -> String {
        let bridges = self.segments.iter().map(|segment| quoted(&segment.bridge));
        let ours = bridges.clone().chain([quoted(DEVICE)]);
        let pair = |(segment, net): (&Segment, Ipv4Net)| format!("{} . {net}", quoted(&segment.bridge));
        let segments = self.segments.iter().map(|segment| (segment, segment.subnet.trunc()));
        let mut text = String::from("table inet muster {\n");
        set(&mut text, "bridges", "type ifname", bridges);
        set(&mut text, "ours", "type ifname", ours);
        let own = self.own.iter().map(Ipv4Net::to_string);
        set(&mut text, "own", "type ipv4_addr; flags interval", own);
        set(&mut text, "nets", "type ipv4_addr; flags interval", self.nets());
        set(&mut text, "segments", "type ifname . ipv4_addr; flags interval", segments.map(pair));
        set(&mut text, "outward", "type ifname . ipv4_addr; flags interval", self.outward().map(pair));
        let outward_nets = self.outward().map(|(_, net)| net.to_string());
        set(&mut text, "outward_nets", "type ipv4_addr; flags interval", outward_nets);
        set(&mut text, "audience", AUDIENCE, self.audience());
        set(&mut text, "public", "type ipv4_addr . inet_proto . inet_service", self.public());
        set(&mut text, "shut_out", "type ipv4_addr", self.shut_out.iter().map(Ipv4Addr::to_string));
        let virtual_addresses = [VIRTUAL_ADDRESSES.to_string()].into_iter();
        set(&mut text, "virtual", "type ipv4_addr; flags interval", virtual_addresses);
        text.push_str(&allow_lists::chains(&self.rules));
        text.push_str(&gateway_ports::chains(&self.gateways));
        text.push_str(INET_CHAINS);
        text.push_str("}\n");
        text
    }

    /// Table `bridge muster`.
    #[must_use]
    pub fn bridge(&self) -> String {
        let bridges = self.segments.iter().map(|segment| quoted(&segment.bridge));
        let mut text = String::from("table bridge muster {\n");
        set(&mut text, "bridges", "type ifname", bridges);
        set(&mut text, "audience", AUDIENCE, self.audience());
        set(&mut text, "shut_out", "type ipv4_addr", self.shut_out.iter().map(Ipv4Addr::to_string));
        text.push_str(BRIDGE_CHAINS);
        text.push_str("}\n");
        text
    }

    /// The source ranges of each network that are allowed egress.
    fn outward(&self) -> impl Iterator<Item = (&Segment, Ipv4Net)> {
        self.segments.iter().flat_map(|segment| {
            let single = self.let_out.iter().filter(|address| segment.subnet.contains(*address));
            let nets = match segment.egress {
                Egress::Allow => vec![segment.subnet.trunc()],
                Egress::Deny => single.copied().map(Ipv4Net::from).collect(),
            };
            nets.into_iter().map(move |net| (segment, net))
        })
    }

    fn nets(&self) -> impl Iterator<Item = String> {
        let subnets = self.segments.iter().map(|segment| segment.subnet.trunc());
        let all: Vec<Ipv4Net> = subnets.chain(self.mesh.map(|mesh| mesh.trunc())).collect();
        Ipv4Net::aggregate(&all).into_iter().map(|net| net.to_string())
    }

    /// `address . protocol . port . source`. Sources of one port are merged: the kernel refuses overlapping ones.
    fn audience(&self) -> impl Iterator<Item = String> {
        let mut ports: BTreeMap<Port, Vec<Ipv4Net>> = BTreeMap::new();
        for rule in &self.rules {
            ports.entry(port(rule)).or_default().extend(rule.sources.iter().map(Ipv4Net::trunc));
        }
        ports.into_iter().flat_map(|((address, protocol, port), sources)| {
            let line = move |source| format!("{address} . {protocol} . {port} . {source}");
            Ipv4Net::aggregate(&sources).into_iter().map(line)
        })
    }

    fn public(&self) -> impl Iterator<Item = String> {
        let mut ports: Vec<Port> = self.rules.iter().filter(|rule| rule.public).map(port).collect();
        ports.sort_unstable();
        ports.dedup();
        ports.into_iter().map(|(address, protocol, port)| format!("{address} . {protocol} . {port}"))
    }
}

pub(super) fn port(rule: &PortRule) -> Port {
    let protocol = match rule.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    };
    (rule.address, protocol, rule.port)
}

fn quoted(interface: &str) -> String {
    format!("\"{interface}\"")
}

/// An empty set has no `elements` line: nft refuses an empty one.
fn set(text: &mut String, name: &str, kind: &str, elements: impl Iterator<Item = String>) {
    let elements: Vec<String> = elements.collect();
    // Writing to a string cannot fail.
    let _ = write!(text, "\tset {name} {{ {kind};");
    if !elements.is_empty() {
        let _ = write!(text, " elements = {{ {} }}", elements.join(", "));
    }
    text.push_str(" }\n");
}

const AUDIENCE: &str = "type ipv4_addr . inet_proto . inet_service . ipv4_addr; flags interval";

// The order of the rules matters. Chain `raw` passes traffic to the host itself from any source, because the provider's
// network, and the operator in it, may overlap a Muster subnet.
// Denied egress is dropped before `established` is accepted, so closing a network also ends its open connections;
// `ct direction original` exempts replies from published ports. Fenced addresses lose their open connections too.
// Link-local addresses belong to the provider. Its metadata service gives the server's secrets to any caller, but some
// providers also run their DNS servers there.
// The agent's own connections to a fenced address are reset too, so that its health checks select no proxy that members cannot
// reach. Chain `output` passes resets, because those of chain `refused` leave through it.
// The agent's metrics port (`AGENT_METRICS_PORT`) is open only to its audience, also for members that may reach the host.
// A connection to a virtual address was translated only if its member may use the target (`balancer/table.rs`).
// A member's connection to a published port of its own host counts as egress, and is masqueraded so that the reply returns.
// Only root may use `COPY_PORT`: its receivers trust the sender's mesh address.
// Lookups in interval sets use `ip protocol`: for `meta l4proto`, nft 1.0.6 adds a one-byte swap that Linux 7.3 rejects.
const INET_CHAINS: &str = r#"	chain raw {
		type filter hook prerouting priority -310; policy accept;
		iifname @ours accept
		iifname "lo" accept
		ip daddr @own accept
		ip saddr @nets counter drop
		ip daddr @nets counter drop
	}
	chain input {
		type filter hook input priority -10; policy accept;
		jump allow_input
		iifname != @ours accept
		ip saddr @shut_out goto refused
		ct state established,related accept
		meta nfproto ipv6 drop
		iifname . ip saddr @segments iifname . ip daddr @segments ip daddr . ip protocol . th dport . ip saddr @audience accept
		iifname "muster0" ip daddr . ip protocol . th dport . ip saddr @audience accept
		ip daddr @nets tcp dport 9471 counter drop
		iifname . ip saddr @outward accept
		icmp type echo-request accept
		counter drop
	}
	chain forward {
		type filter hook forward priority -10; policy accept;
		iifname != @ours oifname != @ours accept
		meta nfproto ipv6 counter drop
		oifname "muster0" tcp flags syn / syn,rst tcp option maxseg size set rt mtu
		jump gateway_forward
		iifname @bridges oifname != @ours iifname . ip saddr != @outward ct direction original counter drop
		iifname @bridges ip daddr 169.254.0.0/16 ct direction original th dport != 53 counter drop
		ip saddr @shut_out goto refused
		ip daddr @shut_out goto refused
		ct status & dnat == dnat ct original ip daddr @virtual iifname @ours accept
		iifname @bridges iifname . ip saddr != @outward ct status & dnat == dnat ct direction original counter drop
		jump allow_forward
		ct state established,related accept
		oifname @bridges jump towards_member
		oifname "muster0" jump towards_mesh
		iifname "muster0" counter drop
	}
	chain output {
		type filter hook output priority -10; policy accept;
		ip daddr @shut_out tcp flags & rst == 0 goto refused
		oifname "muster0" meta l4proto { tcp, udp } th dport 947 meta skuid != 0 counter drop
	}
	chain towards_member {
		ct status & dnat == dnat ip daddr . meta l4proto . th dport @public accept
		iifname . ip saddr @segments iifname . ip daddr @segments ip daddr . ip protocol . th dport . ip saddr @audience accept
		iifname "muster0" oifname . ip saddr @segments oifname . ip daddr @segments ip daddr . ip protocol . th dport . ip saddr @audience accept
		counter drop
	}
	chain towards_mesh {
		iifname . ip saddr @segments iifname . ip daddr @segments accept
		counter drop
	}
	chain refused {
		meta l4proto tcp counter reject with tcp reset
		counter drop
	}
	chain outward {
		type nat hook postrouting priority 90; policy accept;
		ip saddr @outward_nets ip daddr != @nets oifname != @ours masquerade
		ip saddr @outward_nets oifname @bridges ct status & dnat == dnat masquerade
		jump gateway_source
	}
"#;

// This table sees the frames of every bridge of the host. Chain `shut_out` runs after `br_netfilter` (priority -1), so that
// with that module table `inet muster` can send a reset first.
const BRIDGE_CHAINS: &str = r"	chain forward {
		type filter hook forward priority -10; policy accept;
		meta ibrname != @bridges accept
		ether type arp accept
		ether type != ip counter drop
		ip frag-off & 0x1fff != 0 accept
		tcp flags != syn / syn,ack accept
		ip daddr . ip protocol . th dport . ip saddr @audience accept
		ip saddr . ip protocol . udp sport . ip daddr @audience accept
		icmp type { destination-unreachable, time-exceeded, parameter-problem } accept
		counter drop
	}
	chain shut_out {
		type filter hook forward priority 10; policy accept;
		meta ibrname != @bridges accept
		ip saddr @shut_out counter drop
		ip daddr @shut_out counter drop
	}
";

/// Addition to table `bridge muster` that resets connections with a shut-out address instead of dropping their frames.
/// The kernel needs `nft_reject_bridge` for it, and allows it only before the forwarding decision.
pub const BRIDGE_RESETS: &str = r"table bridge muster {
	chain refused {
		type filter hook prerouting priority -10; policy accept;
		meta ibrname != @bridges accept
		meta pkttype host accept
		ip saddr @shut_out ip protocol tcp counter reject with tcp reset
		ip daddr @shut_out ip protocol tcp counter reject with tcp reset
	}
}
";

#[cfg(test)]
mod tests {
    use muster_model::ids::Name;

    use super::*;

    fn net(text: &str) -> Ipv4Net {
        text.parse().unwrap()
    }

    fn rule(port: u16, sources: &[&str], public: bool) -> PortRule {
        PortRule {
            network: Name::new("dbnet").unwrap(),
            address: [172, 31, 10, 18].into(),
            port,
            protocol: Protocol::Tcp,
            sources: sources.iter().map(|source| net(source)).collect(),
            public,
            allow: None,
        }
    }

    pub(crate) fn example() -> Ruleset {
        let segment = |bridge: &str, subnet: &str, egress| Segment {
            bridge: bridge.into(),
            subnet: net(subnet),
            egress,
        };
        Ruleset {
            gateways: Default::default(),
            own: vec![net("172.31.10.200/32")],
            mesh: Some(net("10.210.0.0/16")),
            segments: vec![
                segment("mu-dbnet", "172.31.10.0/24", Egress::Deny),
                segment("mu-proxy", "172.30.0.0/24", Egress::Allow),
            ],
            rules: vec![
                rule(5432, &["172.31.10.0/24"], false),
                rule(8008, &["172.31.10.34/32", "172.31.10.33/32"], false),
                rule(5432, &["172.31.10.34/32"], true),
            ],
            shut_out: vec![[172, 31, 10, 66].into()],
            let_out: vec![[172, 31, 10, 20].into()],
        }
    }

    #[test]
    fn the_filter_is_written_as_in_the_golden_file() {
        let text = format!("{}{}", example().inet(), example().bridge());
        let golden = include_str!("filter.golden.nft");
        assert_eq!(text, golden, "new text:\n{text}");
    }

    #[test]
    fn sources_that_contain_each_other_are_merged() {
        let lines: Vec<String> = example().audience().collect();
        assert_eq!(
            lines,
            [
                "172.31.10.18 . tcp . 5432 . 172.31.10.0/24",
                "172.31.10.18 . tcp . 8008 . 172.31.10.33/32",
                "172.31.10.18 . tcp . 8008 . 172.31.10.34/32"
            ]
        );
    }

    #[test]
    fn a_host_without_networks_has_empty_sets_without_elements() {
        let empty = Ruleset::default();
        assert!(empty.is_empty());
        assert!(!empty.bridge().contains("elements"));
    }
}
