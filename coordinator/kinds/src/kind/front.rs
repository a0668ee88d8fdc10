//! Describes the listeners, servers and health checks of the proxies in front of a service.

use std::net::Ipv4Addr;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use muster_state::state::ChildOrder;
use serde_json::{Map, Value, json};

use crate::kind::defaults::Defaults;
use crate::kind::{Child, parts};

/// The proxies' setting with the number of connections that each listener accepts.
pub const CONNECTIONS: &str = "connections";
/// Its lowest value, which applies if it is absent.
pub const CONNECTIONS_MIN: u64 = 2_000;
/// Its highest value.
pub const CONNECTIONS_MAX: u64 = 100_000;
/// Added to a server's limit, so that clients beyond it get the server's own error.
const CONNECTIONS_MARGIN: u64 = 100;

/// The configuration of a service's proxies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Front {
    /// The addresses that clients use.
    pub listeners: Vec<Listener>,
    /// The proxy's health check of its owner's write path.
    pub vital: Option<WriteCheck>,
    /// Whether any listener delays requests with [`hold`].
    pub holds: bool,
    /// Whether the proxies serve metrics on their health port.
    pub metrics: bool,
    /// The owner's generation. In the first, two failed checks end a server's sessions; later, its [`Role`] decides.
    pub defaults: Defaults,
}

impl Front {
    /// Whether any listener terminates TLS, and so needs the owner's certificate.
    pub fn terminates_tls(&self) -> bool {
        self.listeners
            .iter()
            .flat_map(|listener| &listener.ports)
            .any(|port| matches!(port, Port::Secured(_)))
    }
}

/// The child service of the proxies. It inherits the owner's placement rules.
pub fn child(owner: &ServiceSpec, network: &Name, replicas: u32, image: &str) -> Child {
    let own = json!({ "network": network, "replicas": replicas, "image": image });
    let spec = ServiceSpec {
        kind: parts::known_name("haproxy"),
        place: owner.place.clone(),
        survive: None,
        resources: Default::default(),
        update: owner.update.clone(),
        replace_after: None,
        auto_repair: None,
        renamed_from: None,
        corrections: Default::default(),
        backup: None,
        settings: own.as_object().cloned().unwrap_or_default().into(),
        routes: Vec::new(),
    };
    Child { role: parts::known_name("proxy"), spec, order: ChildOrder::AfterOwner }
}

/// Passes the owner's generation to its proxies' settings, and sizes them for servers that accept `max_connections` each.
pub fn size(proxies: &mut Map<String, Value>, defaults: Defaults, max_connections: u64) {
    defaults.pass_to(proxies);
    let connections = max_connections.saturating_add(CONNECTIONS_MARGIN).min(CONNECTIONS_MAX);
    if defaults.sizes_proxies() && connections > CONNECTIONS_MIN {
        proxies.insert(CONNECTIONS.to_owned(), connections.into());
    }
}

/// The options of a backend for readers. No failover waits for its checks, so they are less frequent than the primary's.
pub fn read_options(interval_ms: u32) -> Vec<String> {
    vec![
        "balance leastconn".to_owned(),
        format!("default-server inter {interval_ms}ms downinter {interval_ms}ms"),
    ]
}

/// The value of a numeric server parameter, which a spec may also write as text; 0 if it is not set.
pub fn parameter(value: Option<&Value>) -> u64 {
    value.and_then(|value| value.as_u64().or_else(|| value.as_str()?.trim().parse().ok())).unwrap_or(0)
}

/// The directive that delays requests matching `condition` while the listener has fewer than `need` servers, for at most a
/// few seconds.
pub fn hold(listener: &str, need: u32, condition: &str) -> String {
    format!("http-request lua.hold {listener} {need} if {condition} {{ nbsrv({listener}) lt {need} }}")
}

/// The write path's health check, which passes while `listener` has a healthy server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteCheck {
    pub listener: &'static str,
    /// The response while the check passes.
    pub stands: &'static str,
    /// The response while the check fails, shown to operators as `reports ...`.
    pub fails: &'static str,
}

/// One address that clients use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Must be unique among the proxy's listeners.
    pub name: &'static str,
    /// Its ports; none of them twice in a front. Without ports, it is a backend that other listeners refer to.
    pub ports: Vec<Port>,
    /// Restricts it to one of the proxies' networks.
    pub only: Option<Name>,
    pub mode: Mode,
    /// A one-line comment for the configuration file.
    pub note: &'static str,
    /// HAProxy directives that precede the health check.
    pub options: Vec<String>,
    pub check: Check,
    /// The servers, in order.
    pub servers: Vec<Server>,
    /// What its check establishes.
    pub role: Role,
    /// The listeners whose servers get its new sessions while it has no server, in order of preference.
    pub fallbacks: &'static [&'static str],
    /// A listener with servers of the same names. A server that explicitly fails that check gets no new sessions here.
    pub vetoed_by: Option<&'static str>,
}

/// The role of a listener's servers, which decides when their sessions end. A server that does not answer keeps them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// One server at a time. Its sessions end when it fails the check with HAProxy's status `L7STS`, which must mean that
    /// it has lost the role, or when another server passes.
    Primary,
    /// Any number of servers. The sessions of one end when it fails the check with `L7STS`.
    Replica,
    /// Any number of servers. A failed check ends no sessions.
    Member,
}

/// A port of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Forwards traffic unchanged.
    Plain(u16),
    /// Terminates TLS with the owner's certificate.
    Secured(u16),
}

impl Port {
    pub const fn number(self) -> u16 {
        match self {
            Self::Plain(number) | Self::Secured(number) => number,
        }
    }
}

/// HAProxy's `mode` of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Tcp,
    Http,
}

/// The health check of a listener's servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// An HTTP request that must return 200.
    Http {
        /// `GET`, `OPTIONS`, ...
        method: &'static str,
        /// Path and query.
        uri: &'static str,
    },
    /// HAProxy directives, such as `option tcp-check` and its steps.
    Lines(Vec<String>),
    /// Tracks the servers of the same names in this other listener.
    As(&'static str),
}

/// One server of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// Contains the member ID, so that a replacement is never mistaken for its predecessor.
    pub name: String,
    pub address: Ipv4Addr,
    /// The port for client traffic.
    pub port: u16,
    /// The port for health checks, if it differs.
    pub check_port: Option<u16>,
    /// Further options of the `server` line, such as `backup`.
    pub options: &'static str,
}
