//! The firewall chains through which members reach the public ports of gateways, also on their own host.

use std::net::Ipv4Addr;

use muster_model::plan::GatewayPort;

/// Chains `gateway_destination`, `gateway_forward` and `gateway_source` of table `inet muster`.
///
/// Docker would hand a connection from the gateway's own bridge to its userland proxy, which a host firewall blocks.
pub fn chains(ports: &[GatewayPort]) -> String {
    let (mut destination, mut forward, mut source) = (Vec::new(), Vec::new(), Vec::new());
    for GatewayPort { port, local, callers, public, .. } in ports {
        if let Some((own, target)) = local {
            destination
                .extend(["@own".to_owned(), own.to_string()].map(|to| {
                    format!("iifname @bridges ip daddr {to} tcp dport {port} dnat ip to {target}")
                }));
        }
        if !callers.is_empty() && !public.is_empty() {
            let (from, to) = (set(callers), set(public));
            let matches = format!(
                "ip saddr {from} meta l4proto tcp ct original ip daddr {to} ct original proto-dst {port}"
            );
            forward.push(format!("iifname @bridges {matches} accept"));
            source.push(format!("{matches} masquerade"));
        }
    }
    destination.insert(0, "type nat hook prerouting priority -105; policy accept;".to_owned());
    let chain = |name: &str, rules: Vec<String>| {
        format!(
            "\tchain gateway_{name} {{\n{}\t}}\n",
            rules.iter().fold(String::new(), |text, rule| text + "\t\t" + rule + "\n")
        )
    };
    [chain("destination", destination), chain("forward", forward), chain("source", source)].concat()
}

/// An anonymous set, which must not be empty.
pub(super) fn set(addresses: &[Ipv4Addr]) -> String {
    format!("{{ {} }}", addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
}
