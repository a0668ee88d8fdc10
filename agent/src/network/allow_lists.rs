//! The firewall chains that limit a published port to its allowed sources. They only drop, open connections too.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::Ipv4Net;
use muster_model::network::PortRule;

use super::filter::port;

/// Chains `allow_forward` and `allow_input` of table `inet muster`.
///
/// Docker forwards most connections by DNAT. Its userland proxy takes the rest, such as those over IPv6, and hides
/// their source from the first chain, so the second one guards the host's port. The host itself is not restricted.
pub fn chains(rules: &[PortRule]) -> String {
    let (mut forward, mut input) = (BTreeSet::new(), BTreeSet::new());
    for rule in rules {
        let Some(allow) = &rule.allow else { continue };
        let (address, protocol, port) = port(rule);
        let sources: Vec<String> =
            Ipv4Net::aggregate(&allow.sources).iter().map(Ipv4Net::to_string).collect();
        let others = if sources.is_empty() {
            String::new()
        } else {
            format!("ip saddr != {{ {} }} ", sources.join(", "))
        };
        let published = allow.published.port();
        forward.insert(format!(
            "ip daddr {address} {protocol} dport {port} ct status & dnat == dnat ct original proto-dst {published} {others}"
        ));
        let on_host = format!("iifname != \"lo\" ct direction original {protocol} dport {published}");
        match allow.published.ip() {
            IpAddr::V4(own) if own.is_unspecified() => {
                input.extend([format!("{on_host} meta nfproto ipv4 {others}")]);
            }
            IpAddr::V4(own) => input.extend([format!("{on_host} ip daddr {own} {others}")]),
            IpAddr::V6(_) => input.extend([
                format!("{on_host} meta nfproto ipv4 {others}"),
                format!("{on_host} meta nfproto ipv6 "),
            ]),
        }
    }
    let chain = |name: &str, matches: BTreeSet<String>| {
        let rules =
            matches.iter().fold(String::new(), |text, matches| text + "\t\t" + matches + "counter drop\n");
        format!("\tchain {name} {{\n{rules}\t}}\n")
    };
    chain("allow_forward", forward) + &chain("allow_input", input)
}
