//! Renders a proxy's container, with the listeners that its owner's kind defines.

use crate::Kind;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use muster_model::network::Audience;
use muster_model::plan::{Act, ActionSpec, Ask, Limits, OnChange, PortSpec, Rendered, StopSpec, UserIds};
use muster_model::spec::ServiceSpec;

use super::defaults_1;
use super::{Settings, sessions};
use crate::kind;
use crate::kind::front::{CONNECTIONS_MIN, Check, Front, Listener, Mode, Port, Server, WriteCheck};
use crate::kind::{RenderContext, forwarders, parts, publish, tls};

const TEMPLATE: &str = include_str!("haproxy-2.cfg");
const HOLD: &str = include_str!("hold.lua");
const HOLD_AT: &str = "/muster/hold.lua";
/// The port of the health and metrics endpoints.
pub const HEALTH_PORT: u16 = 8404;
const METRICS: &str = "    http-request use-service prometheus-exporter if { path /metrics }\n";
/// User and group of the image.
const USER: UserIds = UserIds { uid: 5000, gid: 5000 };

const LIMITS: Limits =
    Limits { memory_bytes: 128 * parts::MIB, cpu_millis: 0, pids: 100, shm_bytes: 16 * parts::MIB };

/// Memory for each connection above [`CONNECTIONS_MIN`]: an idle one on the write port and on the read port, and a share
/// of the buffers that only busy connections hold.
const CONNECTION_BYTES: u64 = 16 << 10;
/// The memory limit grows in these steps, because a change restarts the proxy.
const MEMORY_STEP: u64 = 32 * parts::MIB;
/// Connections that the health port accepts.
const HEALTH_CONNECTIONS: u64 = 100;

pub fn limits(spec: &ServiceSpec, settings: &Settings) -> Limits {
    let each = defaults_1::connection_bytes(settings.defaults).unwrap_or(CONNECTION_BYTES);
    let more = settings.connections.saturating_sub(CONNECTIONS_MIN) * each;
    let memory_bytes = LIMITS.memory_bytes + more.next_multiple_of(MEMORY_STEP);
    parts::limits(spec, &Limits { memory_bytes, ..LIMITS })
}

pub fn render(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    let mut front = front(context);
    let is_http = |listener: &&mut Listener| listener.mode == Mode::Http && !listener.ports.is_empty();
    for listener in front.listeners.iter_mut().filter(is_http).filter(|_| context.forwarders.is_some()) {
        listener.options.extend(forwarders::PROXY_RULES.lines().map(|line| line.trim_start().to_owned()));
    }
    let ask = |path: &str| Ask::Http(parts::http("GET", HEALTH_PORT, path));
    // The first process is HAProxy's master, which keeps the old workers if the new configuration is invalid.
    let reload =
        ActionSpec { guard: None, run: Act::Signal { signal: "SIGUSR2".to_owned() }, timeout_ms: 5_000 };
    let reloaded =
        |path: &str, text: String| parts::file(path, text, 0o444, OnChange::Reload("reload".to_owned()));
    let mut files = vec![reloaded("/muster/haproxy.cfg", config(&front, settings.connections))];
    files.extend(context.forwarders.map(|it| reloaded(forwarders::GATEWAYS_FILE, it.gateway_list())));
    let owner = context.owner.filter(|_| front.terminates_tls());
    files.extend(owner.map(|(name, ..)| tls::file(name, "reload")));
    files.extend(front.holds.then(|| reloaded(HOLD_AT, HOLD.to_owned())));
    if !defaults_1::lacks_session_script(front.defaults) {
        files.push(reloaded(sessions::PATH, sessions::SCRIPT.to_owned()));
    }
    let ports =
        front.listeners.iter().flat_map(|listener| listener.ports.iter().map(|port| open(*port, listener)));
    let ports = ports.chain([parts::port(HEALTH_PORT, Audience::Members)]);
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: ["/usr/sbin/haproxy", "-W", "-db", "-f", "/muster/haproxy.cfg"].map(str::to_owned).to_vec(),
        first_command: None,
        env: BTreeMap::new(),
        user: USER,
        files,
        volumes: Vec::new(),
        tmpfs: Vec::new(),
        limits: limits(context.spec, settings),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 10_000 },
        ports: publish::opened(settings.publish.as_ref(), ports.collect()),
        probes: vec![
            parts::probe("alive", 1_000, 1_000, ask("/alive")),
            parts::probe("write", 2_000, 1_000, ask("/write")),
        ],
        actions: BTreeMap::from([("reload".to_owned(), reload)]),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

fn open(port: Port, listener: &Listener) -> PortSpec {
    PortSpec { only: listener.only.clone(), ..parts::port(port.number(), Audience::Network) }
}

/// The owner's proxy configuration. Empty if there is no owner or it defines none.
fn front(context: &RenderContext<'_>) -> Front {
    let Some((name, spec, members)) = context.owner else { return Front::default() };
    kind(spec.kind.as_str())
        .and_then(Kind::provider)
        .map(|kind| kind.front(name, spec, members))
        .unwrap_or_default()
}

fn config(front: &Front, connections: u64) -> String {
    let supervised = !defaults_1::lacks_session_script(front.defaults);
    let listeners: String = front.listeners.iter().map(|one| listener(one, supervised)).collect();
    let scripts = [front.holds.then_some(HOLD_AT), supervised.then_some(sessions::PATH)];
    let scripts: String = scripts.iter().flatten().map(|path| format!("    lua-load {path}\n")).collect();
    let open = front.listeners.iter().filter(|listener| !listener.ports.is_empty()).count() as u64;
    let template = defaults_1::template(front.defaults).unwrap_or(TEMPLATE);
    template
        .replace("@ALL_CONNECTIONS@", &(open * connections + HEALTH_CONNECTIONS).to_string())
        .replace("@HEALTH_CONNECTIONS@", &HEALTH_CONNECTIONS.to_string())
        .replace("@CONNECTIONS@", &connections.to_string())
        .replace("@BACKENDS@", &sessions::backends(front))
        .replace("@SCRIPTS@", &scripts)
        .replace("@VITAL@", &front.vital.map(|it| vital(it, supervised)).unwrap_or_default())
        .replace("@METRICS@", if front.metrics { METRICS } else { "" })
        .replace("@LISTENERS@", &listeners)
}

fn vital(vital: WriteCheck, supervised: bool) -> String {
    let WriteCheck { listener, stands, fails } = vital;
    let answer = "    http-request return";
    let text = "content-type text/plain string";
    let wait = if supervised {
        format!("    {} {{ path /write }}\n", sessions::wait_for_checks(listener))
    } else {
        String::new()
    };
    format!(
        "{wait}{answer} status 200 {text} \"{stands}\" if {{ path /write }} {{ nbsrv({listener}) gt 0 }}\n\
         {answer} status 503 {text} \"{fails}\" if {{ path /write }}\n"
    )
}

fn listener(listener: &Listener, supervised: bool) -> String {
    let section = if listener.ports.is_empty() { "backend" } else { "listen" };
    let mut text = format!("\n# {}\n{section} {}\n", listener.note, listener.name);
    let mut lines: Vec<String> = listener.ports.iter().map(|port| bind(*port)).collect();
    if listener.mode == Mode::Http {
        lines.push("mode http".to_owned());
    }
    if supervised && !listener.ports.is_empty() {
        lines.extend(sessions::waits(listener));
    }
    lines.extend(fallbacks(listener));
    lines.extend(listener.options.iter().cloned());
    match &listener.check {
        Check::Http { method, uri } => lines.extend([
            "option httpchk".to_owned(),
            format!("http-check send meth {method} uri {uri}"),
            "http-check expect status 200".to_owned(),
        ]),
        Check::Lines(check) => lines.extend(check.iter().cloned()),
        Check::As(_) => {}
    }
    lines.extend(listener.servers.iter().map(|one| server(one, &listener.check)));
    for line in lines {
        let _ = writeln!(text, "    {line}");
    }
    text
}

/// The first fallback that has a server gets the session, and otherwise the last.
fn fallbacks(listener: &Listener) -> impl Iterator<Item = String> {
    listener.fallbacks.iter().map(move |fallback| {
        let line = format!("use_backend {fallback} if {{ nbsrv({}) eq 0 }}", listener.name);
        let is_last = listener.fallbacks.last() == Some(fallback);
        if is_last { line } else { format!("{line} {{ nbsrv({fallback}) gt 0 }}") }
    })
}

fn bind(port: Port) -> String {
    match port {
        Port::Plain(number) => format!("bind *:{number}"),
        Port::Secured(number) => format!("bind *:{number} ssl crt {} ssl-min-ver TLSv1.2", tls::FILE),
    }
}

fn server(server: &Server, check: &Check) -> String {
    let how = match check {
        Check::As(other) => format!("track {other}/{}", server.name),
        Check::Http { .. } | Check::Lines(_) => "check".to_owned(),
    };
    let mut line = format!("server {} {}:{} {how}", server.name, server.address, server.port);
    if let Some(port) = server.check_port {
        let _ = write!(line, " port {port}");
    }
    if !server.options.is_empty() {
        let _ = write!(line, " {}", server.options);
    }
    line
}
