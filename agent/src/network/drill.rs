//! Isolates this host's members, or partitions the host, for a drill. The entries of its table expire, so the kernel
//! reverts the fault even if the agent never returns.

use std::net::SocketAddr;

use muster_model::network::HostNetwork;
use muster_model::plan::{HOST_FAULT_DELAY, Partition};
use muster_model::time::Millis;

use super::command::{CommandError, run};
use super::names;

/// Drops all traffic of Muster's networks and of the mesh for the given time.
///
/// # Errors
/// nft failed; nothing is dropped.
pub async fn cut(plan: &HostNetwork, lasts: Millis) -> Result<(), CommandError> {
    run("nft", &["-f", "-"], &script(plan, lasts)).await.map(drop)
}

/// Drops mesh and control plane traffic from [`HOST_FAULT_DELAY`] on, until `ends` from now.
///
/// # Errors
/// nft failed; nothing is dropped.
pub async fn partition(partition: &Partition, ends: Millis) -> Result<(), CommandError> {
    run("nft", &["-f", "-"], &partition_script(partition, ends)).await.map(drop)
}

/// Drops [`LOSS_PERCENT`] of the packets from the mesh, for the same time as [`partition`].
///
/// # Errors
/// nft failed; nothing is dropped.
pub async fn lose_packets(ends: Millis) -> Result<(), CommandError> {
    let rule = format!("iifname \"{}\" numgen random mod 100 < {LOSS_PERCENT} drop", names::DEVICE);
    run("nft", &["-f", "-"], &timed_table(&chain("prerouting", &[rule]), ends)).await.map(drop)
}

/// The packet loss of the `lossy-network` drill.
pub const LOSS_PERCENT: u32 = 30;

/// Removes the drill's rules.
///
/// # Errors
/// nft failed; the entries still expire.
pub async fn lift() -> Result<(), CommandError> {
    run("nft", &["-f", "-"], CLEAR).await.map(drop)
}

/// Deletes the table. It is declared first so that the deletion cannot fail.
const CLEAR: &str = "table inet muster_drill\ndelete table inet muster_drill\n";

fn script(plan: &HostNetwork, lasts: Millis) -> String {
    let bridges = plan.networks.iter().map(|network| names::bridge(&network.name));
    let ours = bridges.chain([names::DEVICE.to_owned()]);
    let seconds = lasts.0.div_ceil(1_000).max(1);
    let elements: Vec<String> = ours.map(|name| format!("\"{name}\" timeout {seconds}s")).collect();
    format!(
        "{CLEAR}table inet muster_drill {{
	set dark {{ type ifname; flags timeout; elements = {{ {} }}; }}
	chain forward {{
		type filter hook forward priority -30; policy accept;
		iifname @dark drop
		oifname @dark drop
	}}
	chain input {{
		type filter hook input priority -30; policy accept;
		iifname @dark drop
	}}
	chain output {{
		type filter hook output priority -30; policy accept;
		oifname @dark drop
	}}
}}
",
        elements.join(", ")
    )
}

/// Only Muster's own device and ports are matched, so SSH works on any port and through any host.
fn partition_script(partition: &Partition, ends: Millis) -> String {
    let mesh = names::DEVICE;
    // `way` is the remote end's side of a packet: its source, or its destination.
    let control = |interface: &str, way: char, other_way: char| {
        let remote = partition.coordinators.iter().map(move |address: &SocketAddr| {
            let family = if address.is_ipv4() { "ip" } else { "ip6" };
            format!("{family} {way}addr {} tcp {way}port {} drop", address.ip(), address.port())
        });
        let local = partition.local_ports.iter().map(move |port| format!("tcp {other_way}port {port} drop"));
        let exempt = [format!("{interface} \"lo\" accept"), format!("tcp {other_way}port 22 accept")];
        exempt.into_iter().chain(remote).chain(local).collect::<Vec<String>>()
    };
    let incoming = format!("iifname \"{mesh}\" drop");
    let mut forward = vec![incoming.clone()];
    let mut chains = chain("input", &[vec![incoming], control("iifname", 's', 'd')].concat());
    if !partition.one_way {
        forward.push(format!("oifname \"{mesh}\" drop"));
        // A dropped echo request would be an error on the agent's socket. Dropping the reply has the same effect.
        let outgoing = format!("oifname \"{mesh}\" meta l4proto != icmp drop");
        chains.push_str(&chain("output", &[vec![outgoing], control("oifname", 'd', 's')].concat()));
    }
    timed_table(&(chains + &chain("forward", &forward)), ends)
}

/// A table whose chains apply from [`HOST_FAULT_DELAY`] on, until `ends` from now.
fn timed_table(chains: &str, ends: Millis) -> String {
    let timer = |name: &str, span: Millis| {
        // A timeout of zero would mean none.
        let ms = span.0.max(1);
        format!(
            "\tset {name} {{ type nf_proto; flags timeout; elements = {{ ipv4 timeout {ms}ms, ipv6 timeout {ms}ms }}; }}\n"
        )
    };
    let (armed, delayed) = (timer("armed", ends), timer("delayed", HOST_FAULT_DELAY));
    format!("{CLEAR}table inet muster_drill {{\n{armed}{delayed}{chains}}}\n")
}

fn chain(hook: &str, rules: &[String]) -> String {
    let rules: String = rules.iter().map(|rule| format!("\t\t{rule}\n")).collect();
    format!(
        "\tchain {hook} {{
		type filter hook {hook} priority -30; policy accept;
		meta nfproto != @armed accept
		meta nfproto @delayed accept
{rules}\t}}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_expires() {
        let text = script(&HostNetwork::default(), Millis(29_500));
        assert!(text.contains("elements = { \"muster0\" timeout 30s };"), "{text}");
    }

    fn partitioned(one_way: bool) -> String {
        let coordinators = ["192.0.2.1:7400", "[2001:db8::1]:7401"].map(|one| one.parse().unwrap()).to_vec();
        partition_script(&Partition { one_way, coordinators, local_ports: vec![7402] }, Millis(32_000))
    }

    #[test]
    fn every_chain_of_a_partition_is_behind_both_timers() {
        let text = partitioned(false);
        assert!(
            text.contains("set armed { type nf_proto; flags timeout; elements = { ipv4 timeout 32000ms, "),
            "{text}"
        );
        let gate = "policy accept;\n\t\tmeta nfproto != @armed accept\n\t\tmeta nfproto @delayed accept\n";
        assert_eq!((text.matches("\tchain ").count(), text.matches(gate).count()), (3, 3), "{text}");
    }

    #[test]
    fn a_partition_drops_only_the_mesh_and_the_control_plane() {
        let drops = |one_way| -> Vec<String> {
            partitioned(one_way)
                .lines()
                .filter_map(|line| Some(line.trim().strip_suffix(" drop")?.to_owned()))
                .collect()
        };
        let incoming = [
            "iifname \"muster0\"",
            "ip saddr 192.0.2.1 tcp sport 7400",
            "ip6 saddr 2001:db8::1 tcp sport 7401",
            "tcp dport 7402",
        ];
        let outgoing = [
            "oifname \"muster0\" meta l4proto != icmp",
            "ip daddr 192.0.2.1 tcp dport 7400",
            "ip6 daddr 2001:db8::1 tcp dport 7401",
            "tcp sport 7402",
        ];
        assert_eq!(drops(true), [&incoming[..], &incoming[..1]].concat());
        assert_eq!(
            drops(false),
            [&incoming[..], &outgoing[..], &incoming[..1], &["oifname \"muster0\""][..]].concat()
        );
    }
}
