//! The settings of a `gateway`: parsing, validation and defaults.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_model::ids::Name;
use muster_model::spec::{AddressRange, PlatformSpec, ServiceSpec, Span};
use schemars::JsonSchema;
use serde::Deserialize;

use super::entry::{self, Dns, EntrySettings};
use crate::kind::settings::Fields;
use crate::kind::{Problem, parts};

/// The official image.
pub const IMAGE: &str = "traefik:v3.7";
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const REPLICAS_MAX: u64 = 32;
const NETWORKS_MAX: usize = 16;
/// Most entries in a list of address ranges.
pub const RANGES_MAX: usize = 256;
const DRAIN_MS_MAX: u64 = 120_000;

/// The settings of a gateway.
#[derive(Debug, Clone)]
pub struct Settings {
    pub image: String,
    /// The number of members, one per host.
    pub replicas: u32,
    /// The networks that it joins.
    pub networks: Vec<Name>,
    /// The host's port for HTTP.
    pub http_port: u16,
    /// The host's port for HTTPS.
    pub https_port: u16,
    /// Both ports are also open on the hosts' IPv6 addresses. A new gateway is stored with `true`.
    pub ipv6: bool,
    /// Where certificates come from, unless a route says otherwise.
    pub acme: Option<Acme>,
    /// How clients find its hosts.
    pub entry: EntrySettings,
    /// The load balancers that may report a client's address.
    pub trusted_proxies: Vec<AddressRange>,
    /// They report it with the PROXY protocol instead of `X-Forwarded-For`.
    pub proxy_protocol: bool,
    /// Every request is logged.
    pub access_log: bool,
    /// The login's cookies are removed from requests to backends.
    pub filter_login_cookies: bool,
    /// How long a stopping member accepts connections while its health URL fails.
    pub drain_delay_ms: u64,
    /// How long it then waits for open requests.
    pub drain_timeout_ms: u64,
}

/// An ACME server, and the contact of the account there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acme {
    /// The account's contact address.
    pub email: Option<String>,
    /// The URL of the server's directory.
    pub directory: String,
    /// The CAs of the server's own HTTPS certificate, PEM; absent = those of the coordinator's host.
    pub ca: Option<String>,
    /// All names are validated by DNS-01. Otherwise only wildcards are.
    pub over_dns: bool,
    /// Its names are validated by DNS-01 too. The proxy can redirect HTTP-01 to HTTPS, and reject the first certificate.
    proxied_zone: Option<Box<Dns>>,
}

#[derive(PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Challenge {
    Http,
    Dns,
}

impl Settings {
    /// The settings of a spec that was accepted.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    /// The number of members: `replicas`, or else one for each host in `place.hosts`.
    #[must_use]
    pub fn members(&self, spec: &ServiceSpec) -> u32 {
        match spec.settings.contains_key("replicas") {
            true => self.replicas,
            false => (spec.place.hosts.len() as u64).clamp(1, REPLICAS_MAX) as u32,
        }
    }

    /// The proxies whose `X-Forwarded-*` headers are believed.
    #[must_use]
    pub fn header_proxies(&self) -> &[AddressRange] {
        if self.proxy_protocol { &[] } else { &self.trusted_proxies }
    }

    pub(super) fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let settings = Self::from_fields(&mut fields, platform);
        (settings, fields.finish())
    }

    pub(super) fn from_fields(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Self {
        crate::tracing::gateway::read(fields);
        crate::exporter::gateway::read(fields);
        let (http_port, https_port) = read_ports(fields);
        let (trusted_proxies, proxy_protocol) = read_proxies(fields);
        let drain = fields.section("drain", "write {delay, timeout}", |drain| {
            Some((drain_span(drain, "delay"), drain_span(drain, "timeout")))
        });
        let (delay, timeout) = drain.unwrap_or_default();
        let entry = entry::read(fields, platform);
        let acme = fields.section("acme", "write {email}, and {directory, ca} for another server", |it| {
            read_acme(it, &entry)
        });
        if acme.as_ref().is_some_and(|acme| acme.over_dns) && entry.dns.is_none() {
            fields.problem("acme.challenge", "DNS-01 needs a DNS provider", "add `entry.dns`");
        }
        Self {
            image: parts::image(fields, "image", IMAGE),
            replicas: fields.number("replicas", 1, REPLICAS_MAX).unwrap_or(1) as u32,
            networks: read_networks(fields, platform),
            http_port,
            https_port,
            ipv6: fields.get("ipv6", "write true or false").unwrap_or(false),
            acme,
            entry,
            trusted_proxies,
            proxy_protocol,
            access_log: fields.get("access_log", "write true or false").unwrap_or(false),
            filter_login_cookies: fields
                .get(super::cookie_filter::KEY, "write true or false")
                .unwrap_or(false),
            drain_delay_ms: delay.unwrap_or(5_000),
            drain_timeout_ms: timeout.unwrap_or(10_000),
        }
    }
}

fn read_ports(fields: &mut Fields<'_>) -> (u16, u16) {
    let read = fields.section("ports", "write {http: 80, https: 443}", |ports| {
        let http = ports.number("http", 1, 65_535).unwrap_or(80) as u16;
        let https = ports.number("https", 1, 65_535).unwrap_or(443) as u16;
        if http == https {
            ports.problem("", format!("HTTP and HTTPS both use port {http}"), "use two different ports");
        }
        Some((http, https))
    });
    read.unwrap_or((80, 443))
}

fn read_proxies(fields: &mut Fields<'_>) -> (Vec<AddressRange>, bool) {
    let help = "list the addresses of the load balancer, for example [10.0.0.0/24]";
    let ranges: Vec<AddressRange> = fields.get("trusted_proxies", help).unwrap_or_default();
    if ranges.len() > RANGES_MAX {
        fields.problem("trusted_proxies", format!("more than {RANGES_MAX} ranges"), "use wider ranges");
    }
    if let Some(index) = ranges.iter().position(|range| range.0.prefix_len() == 0) {
        fields.problem(&format!("trusted_proxies.{index}"), "every client could forge its address", help);
    }
    let proxy_protocol = fields.get("proxy_protocol", "write true or false").unwrap_or(false);
    if proxy_protocol && ranges.is_empty() {
        fields.problem("proxy_protocol", "the PROXY protocol needs `trusted_proxies`", help);
    }
    (ranges, proxy_protocol)
}

fn drain_span(fields: &mut Fields<'_>, key: &'static str) -> Option<u64> {
    let span: Span = fields.get(key, "write a duration, for example 5s")?;
    if span.0.0 > DRAIN_MS_MAX {
        fields.problem(key, format!("{span} is out of range"), "write 0s to 2m");
    }
    Some(span.0.0)
}

fn read_networks(fields: &mut Fields<'_>, platform: Option<&PlatformSpec>) -> Vec<Name> {
    let help = "write a list of networks, for example [proxy, stornet]";
    let networks: Vec<Name> =
        fields.get("networks", help).unwrap_or_else(|| vec![parts::known_name("proxy")]);
    if !(1..=NETWORKS_MAX).contains(&networks.len()) {
        fields.problem("networks", format!("expected 1 to {NETWORKS_MAX} networks"), help);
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

fn read_acme(fields: &mut Fields<'_>, entry: &EntrySettings) -> Option<Acme> {
    let help = "write one address, for example ops@example.com";
    let email: Option<String> = fields.get("email", help);
    if email.as_deref().is_some_and(|email| !is_email(email)) {
        fields.problem("email", "invalid email address", help);
    }
    let help = format!("write an https URL, for example {LETS_ENCRYPT}");
    let directory: Option<String> = fields.get("directory", &help);
    if directory.as_deref().is_some_and(|url| !is_https_url(url)) {
        fields.problem("directory", "invalid directory URL", help);
    }
    let (ca, challenge) = (read_ca(fields), fields.get("challenge", "write http or dns"));
    Some(Acme {
        email,
        directory: directory.unwrap_or_else(|| LETS_ENCRYPT.to_owned()),
        ca,
        over_dns: challenge == Some(Challenge::Dns),
        proxied_zone: entry.dns.clone().filter(|dns| dns.is_proxied() && challenge.is_none()).map(Box::new),
    })
}

pub(super) fn read_ca(fields: &mut Fields<'_>) -> Option<String> {
    let help = "paste the CA certificate of the server, from -----BEGIN CERTIFICATE----- to its END line";
    let ca: Option<String> = fields.get("ca", help);
    if ca.as_deref().is_some_and(|pem| !is_certificate_pem(pem)) {
        fields.problem("ca", "not a certificate in PEM format", help);
    }
    ca
}

impl Acme {
    /// Whether a name is validated by DNS-01.
    #[must_use]
    pub fn uses_dns(&self, host: &str) -> bool {
        self.over_dns
            || host.starts_with('*')
            || self.proxied_zone.as_ref().is_some_and(|zone| zone.contains(host))
    }

    /// The contact to register with. Let's Encrypt refuses an account with an address in an example domain.
    #[must_use]
    pub fn contact(&self) -> Option<&str> {
        let is_example = |email: &&str| {
            let domain = email.rsplit('@').next().unwrap_or_default().to_ascii_lowercase();
            ["example.com", "example.net", "example.org"].contains(&domain.as_str())
        };
        self.email
            .as_deref()
            .filter(|email| !(self.directory.contains(".api.letsencrypt.org/") && is_example(email)))
    }
}

fn is_email(text: &str) -> bool {
    let plain = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c))
    };
    text.len() <= 254 && text.split_once('@').is_some_and(|(user, domain)| plain(user) && plain(domain))
}

pub(super) fn is_https_url(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://") else { return false };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let only = |part: &str, extra: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(c));
    text.len() <= 512 && !authority.is_empty() && only(authority, ".-:[]") && only(path, "/._~%-?=&")
}

fn is_certificate_pem(text: &str) -> bool {
    let blocks: Vec<&str> = text.split("-----BEGIN ").skip(1).collect();
    let is_certificate = |block: &&str| {
        let body = block
            .strip_prefix("CERTIFICATE-----")
            .and_then(|rest| rest.split_once("-----END CERTIFICATE-----"));
        body.is_some_and(|(body, _)| STANDARD.decode(body.split_whitespace().collect::<String>()).is_ok())
    };
    !blocks.is_empty() && blocks.iter().all(is_certificate)
}
