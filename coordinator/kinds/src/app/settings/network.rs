//! Networks and ports.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use muster_model::ids::Name;
use muster_model::network::{Audience, Protocol};
use muster_model::plan::PortSpec;
use muster_model::spec::PlatformSpec;
use muster_spec::expand_port;

use super::{DEFAULT_NETWORK, LIST_MAX};
use crate::kind::parts;
use crate::kind::settings::Fields;

pub fn read_networks(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Vec<Name> {
    let help = "write a list of networks, for example [proxy, dbnet]";
    let written: Option<Vec<Name>> = fields.get("networks", help);
    let networks = written.unwrap_or_else(|| vec![parts::known_name(DEFAULT_NETWORK)]);
    if networks.is_empty() || networks.len() > 16 {
        fields.problem("networks", "expected 1 to 16 networks", help);
        return networks;
    }
    for (index, name) in networks.iter().enumerate() {
        let path = format!("networks.{index}");
        if platform.is_some_and(|platform| platform.network(name).is_none()) {
            fields.problem(&path, format!("network `{name}` is not defined"), "define it under `networks:`");
        }
        if networks[..index].contains(name) {
            fields.problem(&path, format!("`{name}` is listed twice"), "remove one of them");
        }
    }
    networks
}

pub fn read_ports(fields: &mut Fields<'_>) -> Vec<PortSpec> {
    let (mut seen, mut published) = (BTreeSet::new(), BTreeSet::new());
    let help = "write a list of PORT, \"HOST_PORT:PORT\" or {port, protocol, audience, publish}";
    fields.short_list("ports", LIST_MAX, help, expand_port, |entry| {
        let port = entry.required_number("port", 1, 65_535);
        let protocol: Protocol = entry.get("protocol", "write tcp or udp").unwrap_or_default();
        let audience: Option<Audience> = entry.get("audience", "write network, members or public");
        let help = "write address:port of the host, for example 0.0.0.0:8080";
        let publish: Option<SocketAddr> = entry.get("publish", help);
        let audience = audience.unwrap_or(Audience::Network);
        match (audience, publish) {
            (Audience::Public, None) if !entry.has("publish") => {
                entry.problem("publish", "a public port needs an address", help);
            }
            (Audience::Members | Audience::Network, Some(_)) => {
                entry.problem(
                    "publish",
                    "only a public port can be published",
                    "write audience: public, or remove `publish`",
                );
            }
            (_, Some(address)) if address.port() == 0 => {
                entry.problem("publish", "port 0 is not valid", help);
            }
            (_, Some(address)) if !published.insert((address.port(), protocol)) => {
                let message = format!("host port {} is listed twice", address.port());
                entry.problem("publish", message, "publish on another port");
            }
            _ => {}
        }
        let port = port? as u16;
        if !seen.insert((port, protocol)) {
            entry.problem("port", format!("{port} is listed twice"), "remove one of them");
        }
        Some(PortSpec { port, protocol, audience, publish, only: None, allow: Vec::new() })
    })
}
