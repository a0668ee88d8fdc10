//! The setting `entry` of a gateway: managed DNS records and a floating address.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use muster_model::time::Millis;
use schemars::JsonSchema;
use serde::Deserialize;

use super::settings::{is_https_url, read_ca};
use super::validate;
use crate::kind::settings::Fields;

const NAMES_MAX: usize = 250;

/// How clients find the gateway's hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntrySettings {
    /// The public addresses of hosts that joined with a private one.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    /// The records that the coordinators manage.
    pub dns: Option<Dns>,
    /// The address that moves between the hosts.
    pub floating: Option<Floating>,
    /// The name server for lookups, as `HOST:PORT`; absent = those of the leader's host.
    pub resolver: Option<String>,
}

impl EntrySettings {
    /// Whether Muster decides which hosts get clients.
    #[must_use]
    pub const fn is_managed(&self) -> bool {
        self.dns.is_some() || self.floating.is_some()
    }

    /// The declared secrets that the providers need.
    pub fn secrets(&self) -> impl Iterator<Item = &Name> {
        self.dns.iter().map(|dns| &dns.secret).chain(self.floating.iter().filter_map(|it| it.secret.as_ref()))
    }
}

/// A DNS zone at a provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dns {
    /// Who serves it.
    pub provider: DnsProvider,
    /// Its name, without a final dot.
    pub zone: String,
    /// The names that get A records; absent = those of the routes in the zone.
    pub names: Option<Vec<String>>,
    /// Their TTL.
    pub ttl: Millis,
    /// The declared secret with the API token or the TSIG key.
    pub secret: Name,
}

impl Dns {
    /// Whether requests pass Cloudflare's proxy.
    #[must_use]
    pub const fn is_proxied(&self) -> bool {
        matches!(self.provider, DnsProvider::Cloudflare { proxied: Some(true), .. })
    }

    /// Whether a name is in the zone.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        name.strip_suffix(&self.zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}

/// How a zone is updated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsProvider {
    /// Dynamic updates.
    Rfc2136 {
        /// The primary name server, as `HOST:PORT`.
        server: String,
    },
    /// Cloudflare's API.
    Cloudflare {
        /// The API.
        api: Api,
        /// Requests pass Cloudflare's proxy; absent = no, but a record that has it keeps it.
        proxied: Option<bool>,
    },
}

/// An HTTPS endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Api {
    /// Its URL.
    pub url: String,
    /// The CAs of its certificate, PEM; absent = those of the leader's host.
    pub ca: Option<String>,
}

/// A floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Floating {
    /// Who moves it.
    pub provider: FloatingProvider,
    /// The address.
    pub address: Ipv4Addr,
    /// The declared secret with the provider's token.
    pub secret: Option<Name>,
}

/// How a floating address is moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FloatingProvider {
    /// By the agents, on a shared network.
    Arp {
        /// See [`muster_model::plan::FloatingAddress::interface`].
        interface: Option<String>,
    },
    /// By Hetzner Cloud's API.
    Hetzner(Api),
    /// By the operator's service.
    Webhook(Api),
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum DnsName {
    Rfc2136,
    Cloudflare,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum FloatingName {
    Arp,
    Hetzner,
    Webhook,
}

pub(super) fn read(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> EntrySettings {
    let entry = fields.section("entry", "write {dns}, {floating} or both", |fields| {
        let help = "write the public IPv4 address of each host, for example {vps-1: 203.0.113.10}";
        Some(EntrySettings {
            addresses: fields.get("addresses", help).unwrap_or_default(),
            dns: fields.section("dns", "write {provider, zone, secret}", |it| read_dns(it, platform)),
            floating: fields
                .section("floating", "write {provider, address}", |it| read_floating(it, platform)),
            resolver: read_server(fields, "resolver"),
        })
    });
    entry.unwrap_or_default()
}

fn read_dns(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Option<Dns> {
    let provider = fields.required("provider", "write rfc2136 or cloudflare");
    let zone: Option<String> = fields.required("zone", "write the DNS zone, for example example.com");
    let names: Option<Vec<String>> =
        fields.get("names", "list names in the zone, for example [edge.example.com]");
    let least_ttl = if provider == Some(DnsName::Cloudflare) { 60 } else { 1 };
    let ttl = fields.span("ttl", least_ttl, 3_600).unwrap_or_else(|| Millis::seconds(least_ttl.max(30)));
    let (secret, server) = (read_secret(fields, platform), read_server(fields, "server"));
    let api = read_api(fields, "https://api.cloudflare.com/client/v4");
    let proxied = fields.get("proxied", "write true or false");
    let provider = match provider? {
        DnsName::Rfc2136 => {
            expect(fields, &["server", "secret"], &["url", "ca", "proxied"]);
            DnsProvider::Rfc2136 { server: server? }
        }
        DnsName::Cloudflare => {
            expect(fields, &["secret"], &["server"]);
            DnsProvider::Cloudflare { api, proxied }
        }
    };
    let plain = |name: &String| name.trim_end_matches('.').to_ascii_lowercase();
    let names = names.map(|names| names.iter().map(plain).collect());
    let dns = Dns { provider, zone: plain(&zone?), names, ttl, secret: secret? };
    if validate::host(&dns.zone).is_some() || dns.zone.starts_with('*') {
        fields.problem("zone", "invalid zone name", "write a DNS name such as example.com");
    }
    if dns.names.as_ref().is_some_and(|names| !(1..=NAMES_MAX).contains(&names.len())) {
        fields.problem(
            "names",
            format!("expected 1 to {NAMES_MAX} names"),
            "remove it to use the names of the routes",
        );
    }
    if let Some(at) =
        dns.names.iter().flatten().position(|it| validate::host(it).is_some() || !dns.contains(it))
    {
        fields.problem(
            &format!("names.{at}"),
            "not a name in the zone",
            "write the full name, including the zone",
        );
    }
    Some(dns)
}

fn read_floating(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Option<Floating> {
    let provider = fields.required("provider", "write arp, hetzner or webhook");
    let help = "write one IPv4 address without a prefix length, for example 203.0.113.50";
    let address: Option<Ipv4Addr> = fields.required("address", help);
    if address.is_some_and(|it| it.is_loopback() || it.is_link_local() || !(1..224).contains(&it.octets()[0]))
    {
        fields.problem("address", "clients cannot connect to this address", help);
    }
    let help = "write the name of a network interface, for example eth0";
    let interface: Option<String> = fields.get("interface", help);
    let is_name = |name: &str| {
        name.len() < 16
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    if interface.as_deref().is_some_and(|name| !is_name(name)) {
        fields.problem("interface", "invalid interface name", help);
    }
    let (secret, api) = (read_secret(fields, platform), read_api(fields, "https://api.hetzner.cloud/v1"));
    let (provider, needed, foreign): (_, &[&str], &[&str]) = match provider? {
        FloatingName::Arp => (FloatingProvider::Arp { interface }, &[], &["secret", "url", "ca"]),
        FloatingName::Hetzner => (FloatingProvider::Hetzner(api), &["secret"], &["interface"]),
        FloatingName::Webhook => (FloatingProvider::Webhook(api), &["secret", "url"], &["interface"]),
    };
    expect(fields, needed, foreign);
    Some(Floating { provider, address: address?, secret })
}

/// Reports the fields that the provider needs, and those that belong to another one.
fn expect(fields: &mut Fields<'_>, needed: &[&str], foreign: &[&str]) {
    for key in needed.iter().chain(foreign) {
        match (needed.contains(key), fields.has(key)) {
            (true, false) => fields.problem(
                key,
                format!("this provider needs `{key}`"),
                "add it; see docs/guides/entry-point.md",
            ),
            (false, true) => fields.problem(key, format!("this provider does not use `{key}`"), "remove it"),
            _ => {}
        }
    }
}

/// The value is not quoted in errors, because it may be the token itself.
fn read_secret(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Option<Name> {
    let help = "write the name of a secret that is declared under `secrets:` as `NAME: { external: true }`";
    let name = Name::new(fields.get::<String>("secret", help)?).ok();
    let name =
        name.filter(|name| platform.is_none_or(|it| it.secrets.get(name).is_some_and(|it| it.external)));
    if name.is_none() {
        fields.problem("secret", "not the name of an external secret", help);
    }
    name
}

fn read_api(fields: &mut Fields<'_>, default: &str) -> Api {
    let help = "write an https URL without a user name or password";
    let url: String = fields.get("url", help).unwrap_or_else(|| default.to_owned());
    if !is_https_url(&url) {
        fields.problem("url", "invalid URL", help);
    }
    Api { url, ca: read_ca(fields) }
}

fn read_server(fields: &mut Fields<'_>, key: &'static str) -> Option<String> {
    let help = "write a host name or IPv4 address with an optional port, for example ns1.example.com:53";
    let server: String = fields.get(key, help)?;
    let (host, port) = server.split_once(':').unwrap_or((&server, "53"));
    let is_host = host.parse::<Ipv4Addr>().is_ok() || validate::host(host.trim_end_matches('.')).is_none();
    if !is_host || !port.parse::<u16>().is_ok_and(|port| port > 0) {
        fields.problem(key, "invalid name server", help);
    }
    Some(format!("{host}:{port}"))
}
