//! The proxies' listeners: the S3 API, and the web console, which is also reachable from a second network.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::json;

use super::defaults_1;
use super::settings::Settings;
use super::{CONSOLE_PORT, CONSOLE_TLS_PORT, PORT, TLS_PORT, capacity, metrics};
use crate::kind::correction::{Correction, Part, Severity};
use crate::kind::front::{self, Check, Front, Listener, Mode, Port, Role, Server, WriteCheck, hold};
use crate::kind::tls::Tls;
use crate::kind::{Child, Peer, forwarders, parts};

/// The listener for objects.
const LISTENER: &str = "s3";
/// The health check: read quorum, then the entrypoint's gate. MinIO's own readiness endpoint is not used,
/// because it returns 200 even while the server cannot serve.
const CHECK: [&str; 7] = [
    "option httpchk",
    "http-check connect",
    "http-check send meth GET uri /minio/health/cluster/read ver HTTP/1.1 hdr Host minio",
    "http-check expect status 200",
    "http-check connect port 9002",
    "http-check send meth GET uri /ready ver HTTP/1.1 hdr Host minio",
    "http-check expect status 200",
];
/// A request that fits the buffer is retried on another server; the client must retry a larger one.
const RETRY: &str = "retry-on conn-failure empty-response 503";
/// The backend for PUT and POST, so that slow uploads do not starve reads.
const UPLOADS: &str = "uploads";
/// The backend for the gateway's health checks.
const UNQUEUED: &str = "unqueued";
/// The backend whose health check makes each server query its peers.
const QUORUM: &str = "quorum";
/// The quorum request of [`CHECK`]. A server responds only after its slowest peer, within 10 s.
const QUORUM_CHECK: [&str; 4] = ["timeout check 15s", CHECK[0], CHECK[2], CHECK[3]];
/// Replaces the quorum request of [`CHECK`] with one that involves no peer.
const LOCAL: &str = "http-check send meth GET uri /minio/health/live ver HTTP/1.1 hdr Host minio";
/// Protects servers that lack the rules of `deploy/images/minio/fixes/requests.go`.
const FILTER: &str = include_str!("filter.cfg");
/// Protects servers that lack `deploy/images/minio/fixes/conditions.go`. It uses ACLs of [`FILTER`], and is indented as it is
/// rendered.
const CONDITIONS: &str = include_str!("conditions.cfg");
/// Passes on the client's scheme, which the servers use in the URLs that they return.
const SCHEME: &str = "http-request set-header X-Forwarded-Proto https if { ssl_fc }";

/// Adds [`CONDITIONS`] to the proxies, and makes them report each client's true address.
pub const CONDITION_FILTER: Correction = Correction {
    code: "s3-condition-filter",
    summary: "the proxies refuse requests that override the conditions of a policy, such as anonymous reads of old versions",
    severity: Severity::Security,
    is_in: |rendered| rendered.files.iter().any(|file| file.content.contains("acl sets_condition ")),
    parts: &[
        Part::Text { path: "/muster/haproxy.cfg", old: "", new: CONDITIONS },
        Part::Text { path: "/muster/haproxy.cfg", old: "", new: forwarders::PROXY_RULES },
        Part::File(forwarders::GATEWAYS_FILE),
    ],
};

/// The child service of the proxies.
pub fn child(owner: &ServiceSpec, settings: &Settings) -> Child {
    let mut child = front::child(owner, &settings.network, settings.proxies, &settings.proxy_image);
    settings.defaults.pass_to(&mut child.spec.settings);
    if settings.console_network != settings.network {
        child.spec.settings.insert("entrance".to_owned(), json!(settings.console_network));
    }
    child
}

pub fn front(name: &Name, spec: &ServiceSpec, members: &[Peer]) -> Front {
    let settings = Settings::of(spec);
    let (objects, console) = (objects(name, settings, members), console(name, settings, members));
    let listeners = if defaults_1::lacks_request_limits(settings.defaults) {
        vec![objects, console]
    } else {
        let share = |requests: u32| (requests / settings.proxies.max(1)).max(1);
        let (uploads, others) = capacity::uploads_and_others(spec);
        let mut uploads = tracking(&objects, UPLOADS, "Uploads need more memory.", queue(share(uploads)));
        // The server may have completed an upload whose response was lost.
        uploads.options.extend([RETRY, "http-request disable-l7-retry if METH_POST"].map(str::to_owned));
        let unqueued = tracking(&objects, UNQUEUED, "Health checks do not wait.", Vec::new());
        let quorum = quorum(&objects);
        vec![uploads, unqueued, queued(objects, share(others)), console, quorum]
    };
    let vital = WriteCheck { listener: LISTENER, stands: "servers", fails: "no server" };
    Front {
        listeners,
        vital: Some(vital),
        holds: true,
        metrics: settings.metrics.is_some(),
        defaults: settings.defaults,
    }
}

/// The listener for objects from generation 2 on. A slow peer takes no other server out, and each server gets at most
/// `requests` other than uploads at once from this proxy.
fn queued(mut objects: Listener, requests: u32) -> Listener {
    objects.options.extend([
        format!("use_backend {UPLOADS} if {{ method PUT POST }}"),
        format!("use_backend {UNQUEUED} if {{ path /minio/health/live }}"),
    ]);
    objects.options.extend(queue(requests));
    let check = CHECK.map(|line| if line == CHECK[2] { LOCAL } else { line });
    Listener {
        note: "Servers that respond, have passed their canary and are not stopping.",
        check: Check::Lines(check.map(str::to_owned).to_vec()),
        vetoed_by: Some(QUORUM),
        ..objects
    }
}

/// MinIO does not queue: beyond its limits it answers 429 or runs out of memory.
fn queue(requests: u32) -> Vec<String> {
    vec![format!("default-server maxconn {requests}"), "timeout queue 5m".to_owned()]
}

/// A backend with the servers of `objects` and limits of its own.
fn tracking(
    objects: &Listener,
    name: &'static str,
    note: &'static str,
    mut options: Vec<String>,
) -> Listener {
    options.insert(0, "balance leastconn".to_owned());
    Listener { name, ports: Vec::new(), note, options, check: Check::As(LISTENER), ..objects.clone() }
}

fn quorum(objects: &Listener) -> Listener {
    Listener {
        name: QUORUM,
        ports: Vec::new(),
        note: "A server that says that it has no read quorum gets no new requests.",
        options: vec!["default-server inter 3s".to_owned()],
        check: Check::Lines(QUORUM_CHECK.map(str::to_owned).to_vec()),
        ..objects.clone()
    }
}

fn objects(name: &Name, settings: &Settings, members: &[Peer]) -> Listener {
    let erasure = settings.erasure;
    let holders = |quorum: u32| quorum.div_ceil(erasure.drives.max(1));
    let mut options: Vec<String> =
        FILTER.lines().chain(CONDITIONS.lines().map(str::trim_start)).map(str::to_owned).collect();
    options.extend([
        "balance leastconn".to_owned(),
        "timeout http-request 10s".to_owned(),
        RETRY.to_owned(),
        "acl reads method GET HEAD".to_owned(),
        // Hold requests while there is no quorum, because they would hang or fail on any server.
        hold(LISTENER, holders(erasure.read_quorum()), "reads"),
        hold(LISTENER, holders(erasure.write_quorum()), "!reads"),
    ]);
    // Metrics are available only through the relays.
    options.extend(settings.metrics.as_ref().map(|_| metrics::REFUSED.to_owned()));
    if settings.tls != Tls::None {
        // The servers see plain HTTP, so they redirect browsers to the console's plain port.
        let rewrite = format!("^http://(.*):{CONSOLE_PORT} https://\\1:{CONSOLE_TLS_PORT}");
        options.push(SCHEME.to_owned());
        options.push(format!("http-response replace-header Location {rewrite} if {{ ssl_fc }}"));
    }
    Listener {
        name: LISTENER,
        ports: ports(settings.tls, PORT, TLS_PORT),
        only: Some(settings.network.clone()),
        mode: Mode::Http,
        note: "Serves a read by itself, and its entrypoint says that a canary went through it and that it is not stopping.",
        options,
        check: Check::Lines(CHECK.map(str::to_owned).to_vec()),
        servers: servers(name, settings, members, PORT),
        role: Role::Member,
        fallbacks: &[],
        vetoed_by: None,
    }
}

fn console(name: &Name, settings: &Settings, members: &[Peer]) -> Listener {
    // All proxies send a client to the same server, and a failure moves only that server's clients.
    let mut options = vec!["balance source".to_owned(), "hash-type consistent".to_owned()];
    if settings.tls != Tls::None {
        options.push(SCHEME.to_owned());
    }
    Listener {
        name: "console",
        ports: ports(settings.tls, CONSOLE_PORT, CONSOLE_TLS_PORT),
        only: None,
        mode: Mode::Http,
        note: "The web console is a part of each server.",
        options,
        check: Check::As(LISTENER),
        servers: servers(name, settings, members, CONSOLE_PORT),
        role: Role::Member,
        fallbacks: &[],
        vetoed_by: None,
    }
}

fn ports(tls: Tls, plain: u16, secured: u16) -> Vec<Port> {
    match tls {
        Tls::None => vec![Port::Plain(plain)],
        Tls::Optional => vec![Port::Plain(plain), Port::Secured(secured)],
        Tls::Required => vec![Port::Secured(secured)],
    }
}

fn servers(name: &Name, settings: &Settings, members: &[Peer], port: u16) -> Vec<Server> {
    let server = |peer: &Peer| Server {
        name: format!("{name}-{}-{}", peer.slot, peer.member),
        address: parts::address(peer, &settings.network),
        port,
        check_port: None,
        options: "",
    };
    members.iter().map(server).collect()
}
