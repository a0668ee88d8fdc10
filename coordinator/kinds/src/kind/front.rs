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

/// Everything that the proxies of one service serve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Front {
    /// The addresses that clients use.
    pub listeners: Vec<Listener>,
    /// What the proxy answers for its owner's write path.
    pub vital: Option<Vital>,
    /// Listeners may hold requests, by [`hold`].
    pub holds: bool,
    /// The proxies tell their metrics, beside how they are.
    pub metrics: bool,
    /// The owner's generation. In the first, two failed checks end a server's sessions; later, its [`Role`] decides.
    pub defaults: Defaults,
}

impl Front {
    /// Some listener needs the owner's certificate.
    pub fn ends_tls(&self) -> bool {
        self.listeners
            .iter()
            .flat_map(|listener| &listener.ports)
            .any(|port| matches!(port, Port::Secured(_)))
    }
}

/// The proxies of a service, as its child: where it may be placed they may be too.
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

/// The line by which a listener holds requests that fulfil `condition` while it has fewer than `need` servers; they go on as
/// soon as it has, or after a few seconds as they are.
pub fn hold(listener: &str, need: u32, condition: &str) -> String {
    format!("http-request lua.hold {listener} {need} if {condition} {{ nbsrv({listener}) lt {need} }}")
}

/// The write path as seen from a proxy: it stands while `listener` has a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vital {
    /// Name of the listener.
    pub listener: &'static str,
    /// Answer while it has a server.
    pub stands: &'static str,
    /// Answer while it has none; shown to operators as `reports ...`.
    pub fails: &'static str,
}

/// One address that clients use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// Its name, unique in the front.
    pub name: &'static str,
    /// Its ports; none of them twice in a front. Without ports, it is a backend that other listeners refer to.
    pub ports: Vec<Port>,
    /// The one network in which it may be reached; absent = each that the proxies join.
    pub only: Option<Name>,
    /// What it understands of the traffic.
    pub mode: Mode,
    /// Why it is as it is, for whoever reads the file; one line.
    pub note: &'static str,
    /// Lines of the proxy's own language, before the check.
    pub options: Vec<String>,
    /// How a server is asked whether it serves here.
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
    /// Traffic as it is, whatever it is.
    Plain(u16),
    /// TLS ends here, with the owner's certificate.
    Secured(u16),
}

impl Port {
    /// Its number.
    pub const fn number(self) -> u16 {
        match self {
            Self::Plain(number) | Self::Secured(number) => number,
        }
    }
}

/// What a listener understands of its traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Bytes.
    Tcp,
    /// HTTP requests.
    Http,
}

/// The question that decides whether a server serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// An HTTP request, answered with 200.
    Http {
        /// `GET`, `OPTIONS`, ...
        method: &'static str,
        /// Path and query.
        uri: &'static str,
    },
    /// Lines of the proxy's own language, for example `option tcp-check` and its steps.
    Lines(Vec<String>),
    /// Not at all: what another listener, with servers of the same names, finds out holds here too.
    As(&'static str),
}

/// One server of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// Its name: contains the member's number, so that a replacement is never taken for what it replaces.
    pub name: String,
    /// Its address.
    pub address: Ipv4Addr,
    /// Where clients' traffic goes.
    pub port: u16,
    /// Where the check asks; absent = the same port.
    pub check_port: Option<u16>,
    /// More words at the end of its line, for example `backup`.
    pub options: &'static str,
}
