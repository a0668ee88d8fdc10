//! The proxies' listeners: the S3 API, and the web console, which is also reachable from a second network.

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;
use serde_json::json;

use super::settings::Settings;
use super::{CONSOLE_PORT, CONSOLE_TLS_PORT, PORT, TLS_PORT, metrics};
use crate::kind::front::{self, Check, Front, Listener, Mode, Port, Server, Vital, hold};
use crate::kind::tls::Tls;
use crate::kind::{Child, Peer, parts};

/// The listener for objects.
const LISTENER: &str = "s3";
/// Says what of the health of a server is worth asking; never `/ready`, which is 200 also while it serves nothing.
const CHECK: [&str; 7] = [
    "option httpchk",
    "http-check connect",
    "http-check send meth GET uri /minio/health/cluster/read ver HTTP/1.1 hdr Host minio",
    "http-check expect status 200",
    "http-check connect port 9002",
    "http-check send meth GET uri /ready ver HTTP/1.1 hdr Host minio",
    "http-check expect status 200",
];
/// The servers name it in what they answer of themselves.
const SCHEME: &str = "http-request set-header X-Forwarded-Proto https if { ssl_fc }";

/// The proxies.
pub fn child(owner: &ServiceSpec, settings: &Settings) -> Child {
    let mut child = front::child(owner, &settings.network, settings.proxies, &settings.proxy_image);
    if settings.console_network != settings.network {
        child.spec.settings.insert("entrance".to_owned(), json!(settings.console_network));
    }
    child
}

pub fn front(name: &Name, settings: &Settings, members: &[Peer]) -> Front {
    let vital = Vital { listener: LISTENER, stands: "servers", fails: "no server" };
    Front {
        listeners: vec![objects(name, settings, members), console(name, settings, members)],
        vital: Some(vital),
        holds: true,
        metrics: settings.metrics.is_some(),
    }
}

fn objects(name: &Name, settings: &Settings, members: &[Peer]) -> Listener {
    let erasure = settings.erasure;
    let holders = |quorum: u32| quorum.div_ceil(erasure.drives.max(1));
    let mut options = vec![
        "balance leastconn".to_owned(),
        "timeout http-request 10s".to_owned(),
        // What fits the buffer is given to another server; larger bodies are for the client to send again.
        "retry-on conn-failure empty-response 503".to_owned(),
        "acl reads method GET HEAD".to_owned(),
        // Fewer than these cannot serve it: it would hang or fail at whichever it went to.
        hold(LISTENER, holders(erasure.read_quorum()), "reads"),
        hold(LISTENER, holders(erasure.write_quorum()), "!reads"),
    ];
    // They are for the relays' readers.
    options.extend(settings.metrics.as_ref().map(|_| metrics::REFUSED.to_owned()));
    if settings.tls != Tls::None {
        // The servers, which are asked without TLS, send browsers to the console's port without it.
        let there = format!("^http://(.*):{CONSOLE_PORT} https://\\1:{CONSOLE_TLS_PORT}");
        options.push(SCHEME.to_owned());
        options.push(format!("http-response replace-header Location {there} if {{ ssl_fc }}"));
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
    }
}

fn console(name: &Name, settings: &Settings, members: &[Peer]) -> Listener {
    // Each proxy sends a person to the same server, and only those of a lost one to another.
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
