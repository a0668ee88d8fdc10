//! Renders a member's container: files, ports, probes and actions.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{
    Act, ActionSpec, Ask, FileSpec, Limits, OnChange, Probe, Rendered, StopSpec, TmpfsSpec, UserIds,
    VolumeSpec,
};
use muster_model::spec::{Detection, ServiceSpec};
use serde_json::{Map, Value, json};

use super::router::choice::Router;
use super::settings::{Mode, Settings};
use super::{CHECK_PORT, MONITOR, PORT, backup, defaults_1, supervisor, tuning};
use crate::kind::correction::{Correction, Part, Severity};
use crate::kind::defaults::Defaults;
use crate::kind::metrics::WHAT;
use crate::kind::tls::{self, Tls};
use crate::kind::{RenderContext, parts, publish};

const TEMPLATE: &str = include_str!("mariadb.cnf");
const CLUSTER: &str = include_str!("cluster.cnf");
/// The option file with the cluster's addresses. Only Galera members have it.
pub const PEERS_FILE: &str = "/muster/peers.cnf";
/// The port for full state transfers. The next two are for replication and for incremental transfers.
const SST_PORT: u16 = 4444;
pub const REPLICATION_PORT: u16 = 4567;
const IST_PORT: u16 = 4568;
/// User and group of the image.
pub const USER: UserIds = UserIds { uid: 3306, gid: 3306 };

/// The action, and the supervisor's subcommand, that reloads the certificate and the TLS requirement.
const TLS: &str = "tls";
/// TLS options for the `[mysqld]` section. The key and the certificate share one file. Options that can
/// change without a restart are in the included file.
const SERVER_TLS: &str = "
ssl-cert=/muster/tls.pem
ssl-key=/muster/tls.pem
!include /muster/tls.cnf";
const TLS_OPTIONS: &str = "/muster/tls.cnf";
/// Since 11.4, `mariadb-backup` verifies the server even on its Unix socket, and rejects the cross-signed chain that
/// follows a CA rotation.
const DONOR_TLS: &str = "[mariabackup]\nloose-skip-ssl-verify-server-cert\n";

/// Adds [`DONOR_TLS`]. Each state transfer reads the file, so nothing restarts.
pub const DONOR: Correction = Correction {
    code: "mariadb-donor-tls",
    summary: "state transfers of 11.8 work after a CA rotation",
    severity: Severity::Normal,
    is_in: |rendered| {
        rendered.files.iter().any(|file| file.path == TLS_OPTIONS && file.content.contains(DONOR_TLS))
    },
    parts: &[Part::Text { path: TLS_OPTIONS, old: "", new: DONOR_TLS }],
};

/// The timeout of each action.
pub const CONVERGE_MS: u64 = 30_000;

pub const LIMITS: Limits =
    Limits { memory_bytes: 512 * parts::MIB, cpu_millis: 0, pids: 1_000, shm_bytes: 16 * parts::MIB };

/// The allowance for threads that do not serve a client.
const OWN_THREADS: u32 = 200;

/// The container's limits. Every connection has a thread, which counts against the PID limit.
pub fn limits(spec: &ServiceSpec, settings: &Settings) -> Limits {
    let own = parts::limits(spec, &LIMITS);
    let pids = parts::pids(spec, &own, settings.parameters.get("max_connections"), OWN_THREADS);
    Limits { pids, ..own }
}

/// A member's only volume.
pub fn volume() -> VolumeSpec {
    VolumeSpec { name: parts::known_name("data"), path: "/data".to_owned(), may_be_empty: false }
}

/// Name of one of the service's secrets.
pub fn secret(service: &Name, what: &str) -> String {
    format!("{service}/{what}")
}

pub fn render(context: &RenderContext<'_>) -> Rendered {
    let settings = Settings::of(context.spec);
    let get = |path: &str| Ask::Http(parts::http("GET", CHECK_PORT, path));
    // Only the member in the lowest slot of a cluster that was never formed may bootstrap, and only at its
    // first start.
    let first = context.peers.iter().map(|peer| peer.slot).min() == Some(context.me.slot);
    let bootstraps = settings.mode == Mode::Ha && first && !context.joins_existing;
    let mut ports = vec![parts::port(PORT, Audience::Network), parts::port(CHECK_PORT, Audience::Members)];
    if settings.mode == Mode::Ha {
        let replication = [SST_PORT, REPLICATION_PORT, IST_PORT];
        ports.extend(replication.map(|port| parts::port(port, Audience::Members)));
    }
    let mut rendered = Rendered {
        image: settings.engine.image.clone(),
        content: None,
        command: supervisor::command(&["run"]),
        first_command: bootstraps.then(|| supervisor::command(&["run", "--form"])),
        env: supervisor::env(),
        user: USER,
        files: files(context, settings),
        volumes: vec![volume()],
        tmpfs: vec![TmpfsSpec { path: "/run/mysqld".to_owned(), bytes: parts::MIB }],
        limits: limits(context.spec, settings),
        capabilities: Vec::new(),
        // This allows time to hand over the writer role and to flush to disk.
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 120_000 },
        ports: publish::opened(settings.own_publish(), ports),
        probes: vec![parts::probe("status", 1_000, 1_500, get("/status"))],
        actions: actions(settings),
        release: None,
        system_id: Some(Probe { timeout_ms: 2_000, ask: get("/uuid") }),
        options: Default::default(),
    };
    if defaults_1::runs_image_supervisor(settings.defaults) {
        defaults_1::use_image_supervisor(&mut rendered, context.spec);
    }
    rendered
}

fn actions(settings: &Settings) -> BTreeMap<String, ActionSpec> {
    let action = |verb| ActionSpec {
        guard: None,
        run: Act::Exec { argv: supervisor::command(&[verb]) },
        timeout_ms: CONVERGE_MS,
    };
    let words = ["converge", TLS];
    let all = if settings.tls == Tls::None { &words[..1] } else { &words[..] };
    all.iter().map(|verb| ((*verb).to_owned(), action(*verb))).collect()
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let me = parts::member_name(context.service, context.me.slot, context.me.member);
    let ha = settings.mode == Mode::Ha;
    let mut peers = Map::new();
    for peer in context.peers.iter().filter(|_| ha) {
        let name = parts::member_name(context.service, peer.slot, peer.member);
        peers.insert(name, json!(parts::address(peer, &settings.network)));
    }
    let mut member = json!({
        "name": me,
        "cluster": ha,
        "check_port": CHECK_PORT,
        "gcache_bytes": settings.gcache,
        "peers": peers,
        "users": backup::users(context.spec).collect::<Vec<_>>(),
        "databases": settings.databases,
    });
    if settings.router != Router::Haproxy {
        // MaxScale reads client accounts from the server; ProxySQL has them in its configuration.
        member["monitor"] = json!({ "user": MONITOR, "reads_accounts": settings.router == Router::Maxscale });
    }
    if settings.metrics.is_some() {
        member["metrics"] = json!(true);
    }
    if !defaults_1::runs_image_supervisor(settings.defaults) {
        supervisor::configure(&mut member, settings);
        backup::grant(&mut member, context.spec);
    }
    let converge = || OnChange::Reload("converge".to_owned());
    let mut files = vec![
        parts::file("/muster/mariadb.cnf", config(context, settings, &me), 0o444, OnChange::Restart),
        parts::file("/muster/member.json", format!("{member:#}\n"), 0o444, converge()),
    ];
    if !defaults_1::runs_image_supervisor(settings.defaults) {
        files.extend(supervisor::files());
    }
    if ha {
        files.push(parts::file(PEERS_FILE, addresses(&peers), 0o444, OnChange::None));
    }
    if settings.tls != Tls::None {
        files.push(parts::file(TLS_OPTIONS, tls_options(settings), 0o444, OnChange::Reload(TLS.to_owned())));
        files.push(tls::file(context.service, TLS));
        files.push(tls::own_ca_file());
    }
    let monitor = (settings.router != Router::Haproxy).then(|| "monitor".to_owned());
    let metrics = settings.metrics.as_ref().map(|_| WHAT.to_owned());
    let users = backup::users(context.spec).map(|user| format!("user-{user}"));
    for what in users.chain(monitor).chain(metrics) {
        let content = format!("${{secret:{}}}", secret(context.service, &what));
        files.push(parts::file(&format!("/muster/secrets/{what}"), content, 0o400, converge()));
    }
    files
}

fn addresses(peers: &Map<String, Value>) -> String {
    let all: Vec<&str> = peers.values().filter_map(Value::as_str).collect();
    format!("[mysqld]\nwsrep-cluster-address=gcomm://{}\n", all.join(","))
}

/// The option file that sets whether clients must use TLS. The supervisor and state transfers are exempt,
/// because they use the Unix socket.
fn tls_options(settings: &Settings) -> String {
    let on = if settings.tls == Tls::Required { "ON" } else { "OFF" };
    let donor = if settings.mode == Mode::Ha { DONOR_TLS } else { "" };
    format!("{donor}[mysqld]\nrequire-secure-transport={on}\n")
}

fn config(context: &RenderContext<'_>, settings: &Settings, me: &str) -> String {
    let memory_bytes = parts::limits(context.spec, &LIMITS).memory_bytes;
    let cluster =
        if settings.mode == Mode::Ha { cluster(context, settings, me) } else { "wsrep-on=OFF".to_owned() };
    let template = TEMPLATE.replace("@CLUSTER@", cluster.trim_end());
    let (template, mut all) = match defaults_1::lacks_tuning(settings.defaults) {
        true => (defaults_1::with_fixed_options(&template), defaults_1::variables(settings, memory_bytes)),
        false => (template, tuning::variables(settings, memory_bytes)),
    };
    all.extend(backup::variables(context.spec));
    all.extend(tuning::statistics(settings));
    let line = |(name, value): (&String, &Value)| match value {
        Value::String(text) => format!("{name}={text}"),
        Value::Bool(on) => format!("{name}={}", if *on { "ON" } else { "OFF" }),
        other => format!("{name}={other}"),
    };
    let lines: Vec<String> = all.iter().map(line).collect();
    let tls = if settings.tls == Tls::None { "" } else { SERVER_TLS };
    // Parameters are substituted last, so that a value that looks like a placeholder stays literal.
    template.replace("@PARAMETERS@", &format!("{}{tls}", lines.join("\n")))
}

/// The Galera cluster name. It includes the platform id, so that clusters that meet by accident reject each
/// other.
pub fn group(platform_id: &str, service: &Name) -> String {
    format!("{platform_id}-{service}")
}

/// Galera's own periods add up to 1.5 s to a view change. It refuses to start with a keepalive period above a third of the
/// suspect timeout, or a check period above half of it.
const SHORT_PERIODS: &str =
    ";evs.keepalive_period=PT0.25S;evs.inactive_check_period=PT0.2S;evs.join_retrans_period=PT0.2S";

/// Galera's timers. A member is evicted after the suspect timeout, and writes stall until then.
pub fn timeouts(detection: Detection, defaults: Defaults) -> String {
    if defaults_1::lacks_tuning(defaults) {
        return defaults_1::timeouts(detection);
    }
    let (suspect, inactive) = match detection {
        Detection::Lan => ("2.5", 10),
        Detection::Vps => ("5", 15),
        Detection::Wan => ("10", 30),
    };
    format!("evs.suspect_timeout=PT{suspect}S;evs.inactive_timeout=PT{inactive}S{SHORT_PERIODS}")
}

fn cluster(context: &RenderContext<'_>, settings: &Settings, me: &str) -> String {
    CLUSTER
        .replace("@CLUSTER_NAME@", &group(context.platform_id, context.service))
        .replace("@NAME@", me)
        .replace("@ADDRESS@", &parts::address(context.me, &settings.network).to_string())
        .replace("@GCACHE@", &(settings.gcache / parts::MIB).to_string())
        .replace("@TIMEOUTS@", &timeouts(context.platform.detection, settings.defaults))
}
