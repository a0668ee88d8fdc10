//! The `publish` setting of the database kinds: a port on the hosts, for listed addresses and over TLS only.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use ipnet::Ipv4Net;
use muster_model::ids::Name;
use muster_model::network::{Audience, Protocol};
use muster_model::plan::PortSpec;
use muster_state::state::State;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::settings::Fields;
use super::tls::Tls;
use super::{Child, HostPort, Peer, parts};

/// The setting.
pub const KEY: &str = "publish";
const ALLOW_MAX: usize = 64;
const NAMES_MAX: usize = 16;

/// A published port. It takes writes, on the hosts of the proxies or of the single member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Publish {
    /// The port of the hosts.
    pub port: u16,
    /// The port of the proxy or member.
    pub target_port: u16,
    /// The sources that may connect; never empty.
    #[schemars(with = "Vec<String>")]
    pub allow: Vec<Ipv4Net>,
    /// Further names and addresses under which clients reach the hosts.
    #[serde(skip)]
    pub names: Vec<String>,
}

/// Reads the setting of a service whose clients use `target_port`.
pub fn setting(fields: &mut Fields<'_>, tls: Tls, target_port: u16) -> Option<Publish> {
    let help = "write `{ port: PORT, allow: [ADDRESS/PREFIX] }`";
    let publish = fields.section(KEY, help, |fields| {
        let port = fields.required_number("port", 1, 65_535);
        let (allow, names) = (read_allow(fields), read_names(fields));
        Some(Publish { port: port? as u16, target_port, allow: allow?, names })
    })?;
    if tls != Tls::Required {
        fields.problem(
            KEY,
            "a published port needs `tls: required`",
            "set `tls: required`, or use `muster tunnel`",
        );
        return None;
    }
    Some(publish)
}

/// Refuses the setting where a kind or mode cannot support it.
pub fn unsupported(fields: &mut Fields<'_>, why: &str) -> Option<Publish> {
    if fields.has(KEY) {
        let help = "remove `publish`, and use `muster tunnel`";
        fields.get::<serde_json::Value>(KEY, help);
        fields.problem(KEY, format!("cannot be published: {why}"), help);
    }
    None
}

fn read_allow(fields: &mut Fields<'_>) -> Option<Vec<Ipv4Net>> {
    let help = "list the clients' IPv4 addresses or networks, such as [203.0.113.7, 198.51.100.0/24]";
    let written: Vec<String> = fields.required("allow", help)?;
    if !(1..=ALLOW_MAX).contains(&written.len()) {
        fields.problem("allow", format!("must have 1 to {ALLOW_MAX} entries"), help);
        return None;
    }
    let parse = |(index, text): (usize, &String)| {
        let (message, help) = match text.parse().or_else(|_| text.parse::<Ipv4Addr>().map(Ipv4Net::from)) {
            Err(_) => ("not an IPv4 address or network", help.to_owned()),
            Ok(net) if net.prefix_len() == 0 => ("allows every address", help.to_owned()),
            Ok(net) if net != net.trunc() => {
                ("has host bits set", format!("write {} or {}", net.trunc(), net.addr()))
            }
            Ok(net) => return Some(net),
        };
        fields.problem(&format!("allow.{index}"), message, help);
        None
    };
    let parsed: Vec<Option<Ipv4Net>> = written.iter().enumerate().map(parse).collect();
    parsed.into_iter().collect()
}

fn read_names(fields: &mut Fields<'_>) -> Vec<String> {
    let help = "list further DNS names or IPv4 addresses for the certificate, such as [db.example.com]";
    let names: Vec<String> = fields.get("names", help).unwrap_or_default();
    if names.len() > NAMES_MAX {
        fields.problem("names", format!("more than {NAMES_MAX} entries"), help);
        return Vec::new();
    }
    for index in (0..names.len()).filter(|index| !is_public_name(&names[*index])) {
        fields.problem(
            &format!("names.{index}"),
            "not a fully qualified lowercase name or an IPv4 address",
            help,
        );
    }
    names
}

/// A name without a dot could be that of another service.
fn is_public_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let named =
        name.rsplit_once('.').is_some_and(|(_, last)| last.starts_with(|c: char| c.is_ascii_lowercase()));
    name.parse::<Ipv4Addr>().is_ok() || (named && name.len() <= 253 && name.split('.').all(is_label))
}

/// These ports, with the published one opened to its sources.
pub fn opened(publish: Option<&Publish>, mut ports: Vec<PortSpec>) -> Vec<PortSpec> {
    let Some(publish) = publish else { return ports };
    for port in ports.iter_mut().filter(|port| port.port == publish.target_port) {
        port.audience = Audience::Public;
        port.publish = Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, publish.port)));
        port.allow.clone_from(&publish.allow);
    }
    ports
}

/// The host ports that the scheduler reserves.
pub fn host_ports(publish: Option<&Publish>) -> Vec<HostPort> {
    publish.map(|publish| HostPort { port: publish.port, protocol: Protocol::Tcp }).into_iter().collect()
}

/// The proxies, set to publish the port.
pub fn on_proxies(publish: Option<&Publish>, mut proxies: Child) -> Child {
    if let Some(publish) = publish {
        proxies.spec.settings.insert(KEY.to_owned(), json!(publish));
    }
    proxies
}

/// The line in a plan.
pub fn remark(name: &Name, publish: Option<&Publish>, has_proxies: bool) -> Option<String> {
    let Publish { port, allow, .. } = publish?;
    let hosts = if has_proxies { "the hosts of its proxies" } else { "its host" };
    let allow: Vec<String> = allow.iter().map(ToString::to_string).collect();
    Some(format!("{name}: port {port} is published on {hosts}, over TLS only, to {}", allow.join(", ")))
}

/// Where clients reach the port: the names in the spec, then the addresses of the hosts that publish it.
pub fn hosts(
    state: &State,
    publish: &Publish,
    peers: &[Peer],
    children: &BTreeMap<Name, Vec<Peer>>,
) -> Vec<String> {
    let servers = children.get(&parts::known_name("proxy")).map_or(peers, Vec::as_slice);
    let addresses = servers.iter().filter_map(|peer| Some(state.host_named(&peer.host)?.1.address));
    let addresses = addresses.filter(std::net::IpAddr::is_ipv4).map(|address| address.to_string());
    publish
        .names
        .iter()
        .cloned()
        .chain(addresses.filter(|address| !publish.names.contains(address)))
        .collect()
}
