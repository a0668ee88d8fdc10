//! Routes from the gateway to a service.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Span;
use crate::ids::Name;

/// The value of `kind:` of the services that serve routes.
pub const GATEWAY_KIND: &str = "gateway";

/// The requests that the gateway sends to one port of a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteSpec {
    /// The public host name, or `*.DOMAIN` for every name one level below a domain.
    pub host: String,
    /// The service's port. Optional if the service has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// A path prefix, matched on whole segments: `/api` matches `/api/v1` but not `/apis`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Removes `path` from the request before it is forwarded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strip_prefix: bool,
    /// The protocol that the service speaks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub protocol: RouteProtocol,
    /// Redirects plain HTTP requests to HTTPS. If false, the route serves both.
    #[serde(default = "enabled", skip_serializing_if = "Clone::clone")]
    pub redirect_https: bool,
    /// Redirects every request to this host name or URL, followed by the request's path and query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirect: Option<String>,
    /// Sends a browser to the same member while that is ready, by a cookie.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sticky: bool,
    /// Compresses text responses for clients that accept it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compress: bool,
    /// Headers to set or remove.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: RouteHeaders,
    /// A limit on the requests of each client address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
    /// Requires a user name and password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub basic_auth: Option<BasicAuth>,
    /// The only client addresses that are served. By default, all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow: Option<Vec<AddressRange>>,
    /// Asks another service whether to allow each request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward_auth: Option<ForwardAuth>,
    /// Requires a login at the platform's identity provider: `true`, a group, or `{ groups: [...] }` for any of several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<RouteLogin>,
    /// Where the certificate comes from. The default is ACME if the gateway has `acme`, otherwise the platform's CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<RouteCertificate>,
    /// The gateway that serves the route. Optional if the platform has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Name>,
}

impl RouteSpec {
    /// The groups of which a user needs one; empty if any user is admitted, and absent if the route needs no login.
    #[must_use]
    pub fn login_groups(&self) -> Option<&[String]> {
        match self.login.as_ref()? {
            RouteLogin::Required(required) => required.then_some(&[]),
            RouteLogin::Group(group) => Some(std::slice::from_ref(group)),
            RouteLogin::List(groups) | RouteLogin::Groups { groups } => Some(groups),
        }
    }

    /// The declared secrets that the route refers to.
    pub fn secrets(&self) -> impl Iterator<Item = &Name> {
        let certificate = match &self.certificate {
            Some(RouteCertificate::Own { secret }) => Some(secret),
            _ => None,
        };
        self.basic_auth.iter().map(|auth| &auth.secret).chain(certificate)
    }
}

const fn enabled() -> bool {
    true
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The protocol between the gateway and a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RouteProtocol {
    /// HTTP/1.1, including WebSocket.
    #[default]
    Http,
    /// HTTP/2 without TLS, as gRPC servers expect.
    Grpc,
}

/// Headers that a route sets. An empty value removes the header.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RouteHeaders {
    /// The headers to set on requests to the service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub request: BTreeMap<String, String>,
    /// The headers to set on responses to the client.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub response: BTreeMap<String, String>,
}

/// A token bucket for each client address, on each gateway member.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    /// The average number of requests allowed per `period`.
    pub average: u32,
    /// The number of requests that may arrive at once. The default is `average`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// The period that `average` applies to. The default is `1s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<Span>,
}

/// HTTP basic authentication.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BasicAuth {
    /// A declared secret with one `USER:HASH` line for each user, as `htpasswd` writes them.
    pub secret: Name,
}

/// Authentication by another service: a 2xx response allows the request, and any other is returned to the client.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForwardAuth {
    /// The service that authorizes each request.
    pub service: Name,
    /// The port of the authorizing service. Optional if it has only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The path, and optionally the query, to request. The default is `/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The headers that are copied from the authorization response to the request. A client cannot set them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub response_headers: Vec<String>,
}

/// Who may use a route.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "expected `true`, a group name or `{ groups: [NAME, ...] }`"
)]
pub enum RouteLogin {
    /// Every user who is logged in; `false` requires no login.
    Required(bool),
    /// The members of this group.
    Group(String),
    /// The members of any of these groups.
    List(Vec<String>),
    /// The members of any group in `groups`.
    Groups {
        /// The groups whose members may use the route.
        groups: Vec<String>,
    },
}

/// Where a route's certificate comes from.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "expected `acme`, `platform` or `{ secret: NAME }`")]
pub enum RouteCertificate {
    /// Muster obtains and renews the certificate.
    Managed(CertificateIssuer),
    /// The operator supplies the certificate.
    Own {
        /// A declared secret with the private key and the certificate chain, in PEM format.
        secret: Name,
    },
}

/// Who signs a certificate that Muster manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateIssuer {
    /// The gateway's ACME server issues the certificate.
    Acme,
    /// The platform's CA issues the certificate.
    Platform,
}

/// An IPv4 or IPv6 address, or a range in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange(#[schemars(with = "String")] pub IpNet);

impl TryFrom<String> for AddressRange {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let range = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range.map(|range| Self(range.trunc())).map_err(|_| {
            let short: String = text.chars().take(80).collect();
            format!("`{short}` is not an address range: use a value such as 192.0.2.7 or 192.0.2.0/24")
        })
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.to_string()
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
