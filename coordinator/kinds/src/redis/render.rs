//! Renders a Redis member's container: files, ports, probes and actions.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{
    Act, ActionSpec, Ask, FileSpec, Limits, OnChange, PortSpec, ProbeSpec, Rendered, RespAsk, RespCall,
    RespKeep, StopSpec, UserIds, VolumeSpec,
};
use muster_model::spec::ServiceSpec;

use super::config::tuning::{self, Memory};
use super::defaults_1;
use super::release::release;
use super::settings::{Mode, Settings};
use super::{BUS_PORT, PORT, TLS_PORT, master, metrics, replicas};
use crate::kind::correction::{Part, Severity};
use crate::kind::metrics::WHAT;
use crate::kind::tls::{self, Tls};
use crate::kind::{Correction, RenderContext, parts, publish};

const CONFIG: &str = include_str!("redis.conf");
const CLUSTER: &str = include_str!("cluster.conf");
const UNFINISHED: &str = include_str!("unfinished.sh");
const PADDING: &str = include_str!("padding.sh");
const START: &str = include_str!("start.sh");
const REPLICATED: &str = include_str!("replicated.conf");
const START_REPLICA: &str = include_str!("replica.sh");
const USERS: &str = include_str!("users.sh");
const TLS: &str = include_str!("tls.sh");
const CLI: &str = include_str!("cli.sh");
const LOAD: &str = include_str!("load.sh");
const PARAMETERS: &str = include_str!("config/parameters.sh");
/// The action that applies changed parameters to a running server.
const PARAMETERS_ACTION: &str = "parameters";
const PARAMETERS_MS: u64 = 10_000;
const START_FILE: &str = "/muster/start.sh";
pub const CONFIG_FILE: &str = "/muster/redis.conf";
/// The TLS settings, in a separate file so that they can be applied to a running server.
const TLS_CONFIG: &str = "/muster/tls.conf";
/// The action that applies the TLS settings.
const TLS_ACTION: &str = "tls";
/// User and group of the image.
const USER: UserIds = UserIds { uid: 6379, gid: 6379 };
/// Muster's admin user.
pub const ADMIN: &str = "muster-admin";
/// The replication user.
pub const REPLICA: &str = "muster-replica";
/// The user of the proxies' health checks. It has no password and may run only `INFO`.
pub const CHECK: &str = "muster-check";
/// The timeout of the action that applies the users.
pub const USERS_MS: u64 = 10_000;
const TLS_MS: u64 = 10_000;

pub const LIMITS: Limits =
    Limits { memory_bytes: 256 * parts::MIB, cpu_millis: 0, pids: 100, shm_bytes: 16 * parts::MIB };

/// One hash tag from the middle of each sixteenth of the hash slots, so that heartbeats reach every shard.
pub const TAGS: [&str; 16] =
    ["18", "249", "72", "223", "19", "2", "64", "222", "265", "34", "404", "155", "264", "22", "219", "48"];

pub const AOF_REPAIR: Correction = Correction {
    code: "redis-aof-repair",
    summary: "a member starts although a power loss or disk error has left zeros at the end of its append-only file",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.content.contains(PADDING)),
    parts: &[Part::Text { path: START_FILE, old: "", new: PADDING }],
};

/// See [`DEFAULT_DISABLED`]. It needs only a reload and prevents data loss, so no part is withheld.
pub const AOF_REPLAY: Correction = Correction {
    code: "redis-aof-replay",
    summary: "a member that restarts no longer loses the writes of transactions and scripts",
    severity: Severity::DataLoss,
    is_in: |rendered| !rendered.files.iter().any(|file| file.content.starts_with("user default off\n")),
    parts: &[],
};

/// Name of one of the service's secrets.
pub fn secret(service: &Name, what: &str) -> String {
    format!("{service}/{what}")
}

/// A request that runs commands as the admin user.
pub fn admin(service: &Name, calls: Vec<RespCall>) -> RespAsk {
    RespAsk { port: PORT, user: ADMIN.to_owned(), secret: secret(service, "admin"), calls }
}

/// A command with space-separated arguments, whose entire reply is kept.
pub fn call(name: &str, words: &str) -> RespCall {
    let words = words.split(' ').map(str::to_owned).collect();
    RespCall { name: name.to_owned(), words, address: None, keep: RespKeep::Whole }
}

/// `INFO`, reduced to the fields needed for a single server or a cluster node.
pub fn info() -> RespCall {
    let fields = [
        "redis_version",
        "valkey_version",
        "role",
        "uptime_in_seconds",
        "loading",
        "master_link_status",
        "master_sync_in_progress",
        "master_last_io_seconds_ago",
        "connected_slaves",
        "aof_last_write_status",
        "aof_last_bgrewrite_status",
    ];
    RespCall { keep: RespKeep::Fields(fields.map(str::to_owned).to_vec()), ..call("info", "INFO") }
}

/// `INFO`, with the address of the primary and the replication offset.
pub fn replication() -> RespCall {
    let fields = [
        "redis_version",
        "valkey_version",
        "role",
        "loading",
        "master_host",
        "master_link_status",
        "master_sync_in_progress",
        "master_last_io_seconds_ago",
        "slave_repl_offset",
        "aof_last_write_status",
        "aof_last_bgrewrite_status",
    ];
    RespCall { keep: RespKeep::Fields(fields.map(str::to_owned).to_vec()), ..call("info", "INFO") }
}

/// `CLUSTER INFO`, reduced to the fields that Muster needs.
pub fn cluster_info() -> RespCall {
    let fields = ["cluster_state", "cluster_known_nodes", "cluster_slots_assigned"];
    RespCall { keep: RespKeep::Fields(fields.map(str::to_owned).to_vec()), ..call("cluster", "CLUSTER INFO") }
}

/// `CLUSTER NODES`, reduced to ID, address, flags, primary, link state and hash slots.
pub fn table() -> RespCall {
    RespCall {
        keep: RespKeep::Columns { places: vec![0, 1, 2, 3, 7], rest: 8 },
        ..call("nodes", "CLUSTER NODES")
    }
}

fn heartbeats(mode: Mode) -> Vec<RespCall> {
    match mode {
        Mode::Single => vec![call("beat", "SET muster:beat 1")],
        // The counter shows which replica is most advanced after a power loss, which resets the replication offsets.
        Mode::Replicated => vec![call("beat", "INCR muster:beat")],
        Mode::Cluster => TAGS.map(|tag| call(tag, &format!("SET muster:beat:{{{tag}}} 1"))).to_vec(),
    }
}

fn without_position(mut call: RespCall) -> RespCall {
    if let RespKeep::Fields(fields) = &mut call.keep {
        fields.retain(|field| field != "slave_repl_offset");
    }
    call
}

/// Adds what `defaults: 2` reads of `INFO`: connections, replicas and progress.
fn in_detail(mut call: RespCall) -> RespCall {
    if let RespKeep::Fields(fields) = &mut call.keep {
        fields.extend(["connected_clients", "cluster_connections", "maxclients"].map(str::to_owned));
        fields.extend(replicas::fields());
    }
    call
}

fn probes(service: &Name, settings: &Settings) -> Vec<ProbeSpec> {
    // The replication offset changes with every write, so it is read only for a failover.
    let (info, others) = match settings.mode {
        Mode::Single => (info(), Vec::new()),
        Mode::Replicated => (without_position(replication()), vec![master::get_term(None)]),
        Mode::Cluster => (info(), vec![cluster_info(), table()]),
    };
    // A script keeps the server silent until it answers `BUSY`. The first check fails only after two timeouts in a row.
    let (timeout_ms, write_timeout_ms) =
        defaults_1::probe_timeouts_ms(settings.defaults).unwrap_or((3_000, 6_000));
    let info = if defaults_1::lacks_replica_report(settings.defaults) { info } else { in_detail(info) };
    let calls = std::iter::once(info).chain(others).collect();
    vec![
        parts::probe("redis", 1_000, timeout_ms, Ask::Resp(admin(service, calls))),
        parts::probe("write", 2_000, write_timeout_ms, Ask::Resp(admin(service, heartbeats(settings.mode)))),
    ]
}

fn actions(settings: &Settings) -> BTreeMap<String, ActionSpec> {
    let mut actions = BTreeMap::from([
        ("users".to_owned(), script_action("/muster/users.sh", USERS_MS)),
        (TLS_ACTION.to_owned(), script_action("/muster/tls.sh", TLS_MS)),
    ]);
    if !defaults_1::lacks_tuning(settings.defaults) {
        actions.insert(PARAMETERS_ACTION.to_owned(), script_action("/muster/parameters.sh", PARAMETERS_MS));
    }
    actions
}

pub fn render(context: &RenderContext<'_>) -> Rendered {
    let settings = Settings::of(context.spec);
    let mut ports = client_ports(settings.tls);
    if settings.mode == Mode::Cluster {
        ports.push(parts::port(BUS_PORT, Audience::Members));
    }
    Rendered {
        image: settings.engine.image.clone(),
        content: None,
        // The script ends with `exec`, so the server is the container's first process.
        command: ["/bin/sh", START_FILE].map(str::to_owned).to_vec(),
        first_command: None,
        env: BTreeMap::new(),
        user: USER,
        files: files(context, settings),
        volumes: vec![VolumeSpec {
            name: parts::known_name("data"),
            path: "/data".to_owned(),
            may_be_empty: false,
        }],
        tmpfs: Vec::new(),
        limits: parts::limits(context.spec, &LIMITS),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 30_000 },
        ports: publish::opened(settings.own_publish(), ports),
        probes: probes(context.service, settings),
        actions: actions(settings),
        release: match settings.mode {
            Mode::Cluster => release(context, settings),
            // In these modes only the coordinators choose the primary.
            Mode::Single | Mode::Replicated => None,
        },
        system_id: None,
        options: Default::default(),
    }
}

fn script_action(path: &str, timeout_ms: u64) -> ActionSpec {
    let argv = ["/bin/sh", path].map(str::to_owned).to_vec();
    ActionSpec { guard: None, run: Act::Exec { argv }, timeout_ms }
}

/// With `tls: required`, only members, their proxies and Muster can reach the plaintext port.
fn client_ports(tls: Tls) -> Vec<PortSpec> {
    let plain = if tls == Tls::Required { Audience::Members } else { Audience::Network };
    let secured = (tls != Tls::None).then(|| parts::port(TLS_PORT, Audience::Network));
    std::iter::once(parts::port(PORT, plain)).chain(secured).collect()
}

/// TLS is for clients only: the mesh encrypts the members' traffic between hosts.
fn tls_config(tls: Tls) -> String {
    match tls {
        Tls::None => "tls-port 0\n".to_owned(),
        Tls::Optional | Tls::Required => {
            let file = tls::FILE;
            format!("tls-cert-file {file}\ntls-key-file {file}\ntls-auth-clients no\ntls-port {TLS_PORT}\n")
        }
    }
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let peers: Vec<String> = context
        .peers
        .iter()
        .filter(|peer| peer.member != context.me.member)
        .map(|peer| format!("{}\n", parts::address(peer, &settings.network)))
        .collect();
    let script = |text: &str| {
        text.replace("@MEMBER@", &context.me.member.to_string())
            .replace("@ADDRESS@", &parts::address(context.me, &settings.network).to_string())
            .replace("@SERVER@", settings.flavour.server())
            .replace("@CLIENT@", settings.flavour.client())
            .replace("@PORT@", &PORT.to_string())
    };
    let start = match settings.mode {
        Mode::Replicated => START_REPLICA,
        Mode::Single | Mode::Cluster => START,
    };
    let padding = if defaults_1::lacks_aof_repair(settings.defaults) { "" } else { PADDING };
    let admin = format!("${{secret:{}}}", secret(context.service, "admin"));
    let again = OnChange::Reload(TLS_ACTION.to_owned());
    let mut files = vec![
        parts::file(CONFIG_FILE, config(context, settings), 0o400, OnChange::Restart),
        parts::file(START_FILE, script(&format!("{UNFINISHED}{padding}{start}")), 0o444, OnChange::Restart),
        parts::file("/muster/users.sh", script(USERS), 0o444, OnChange::None),
        parts::file(USERS_FILE, users(context, settings), 0o400, OnChange::Reload("users".to_owned())),
        parts::file("/muster/secrets/admin", admin, 0o400, OnChange::None),
        parts::file("/muster/peers", peers.concat(), 0o444, OnChange::None),
        parts::file(TLS_CONFIG, tls_config(settings.tls), 0o444, again),
        parts::file("/muster/tls.sh", script(TLS), 0o444, OnChange::None),
    ];
    files.extend(super::lease::file(settings));
    if settings.tls != Tls::None {
        files.push(tls::file(context.service, TLS_ACTION));
    }
    if !defaults_1::lacks_tuning(settings.defaults) {
        let limit = parts::limits(context.spec, &LIMITS).memory_bytes;
        let live = tuning::live(settings, Memory { limit, data: memory(context.spec, settings) });
        files.extend([
            parts::file(
                "/muster/parameters.conf",
                live,
                0o444,
                OnChange::Reload(PARAMETERS_ACTION.to_owned()),
            ),
            parts::file("/muster/parameters.sh", PARAMETERS.to_owned(), 0o444, OnChange::None),
            parts::file("/muster/cli.sh", script(CLI), 0o444, OnChange::None),
            parts::file("/muster/load.sh", script(LOAD), 0o444, OnChange::None),
        ]);
    }
    files
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let mut text = CONFIG.to_owned();
    text.push_str(match settings.mode {
        Mode::Single => "",
        Mode::Replicated => REPLICATED,
        Mode::Cluster => CLUSTER,
    });
    let memory = memory(context.spec, settings);
    let address = parts::address(context.me, &settings.network);
    let text = text
        .replace("@PORT@", &PORT.to_string())
        .replace("@REPLICA_SECRET@", &secret(context.service, "replica"))
        .replace("@MAXMEMORY@", &memory.to_string())
        // The backlog covers a short disconnection. After a longer one, the replica needs a full sync.
        .replace("@BACKLOG@", &(memory / 16).max(parts::MIB).to_string())
        .replace("@COPYING@", &(memory / 4).max(64 * parts::MIB).to_string())
        .replace("@EVICTION@", settings.eviction.name())
        .replace("@MIN_REPLICAS@", &settings.min_replicas.to_string())
        .replace("@NODE_TIMEOUT@", &settings.node_timeout.0.to_string())
        .replace("@ADDRESS@", &address.to_string());
    if defaults_1::lacks_tuning(settings.defaults) {
        text
    } else {
        text + &tuning::at_start(settings, address)
    }
}

/// `maxmemory` in bytes. The rest of the limit is for buffers, and for copy-on-write during a rewrite of the
/// append-only file.
pub fn memory(spec: &ServiceSpec, settings: &Settings) -> u64 {
    settings.maxmemory.map_or_else(|| parts::limits(spec, &LIMITS).memory_bytes / 100 * 60, |size| size.0)
}

/// The server replays the transactions in its append-only file with the rights of `default`, even if that user is
/// disabled, and skips the commands that it may not run.
const DEFAULT_DISABLED: &str = "user default off ~* +@write +select";

pub const USERS_FILE: &str = "/muster/users.acl";

/// The ACL file. The `default` user is disabled unless the spec declares it.
fn users(context: &RenderContext<'_>, settings: &Settings) -> String {
    let password = |what: &str| format!(">${{secret:{}}}", secret(context.service, what));
    let mut lines = vec![
        format!("user {ADMIN} on {} ~* &* +@all", password("admin")),
        format!("user {REPLICA} on {} +psync +replconf +ping", password("replica")),
    ];
    if !settings.users.iter().any(|user| user == "default") {
        lines.insert(0, DEFAULT_DISABLED.to_owned());
    }
    if settings.mode == Mode::Replicated {
        lines.push(format!("user {CHECK} on nopass -@all +info"));
    }
    if settings.metrics.is_some() {
        lines.push(format!("user {} on {} {}", metrics::USER, password(WHAT), metrics::RIGHTS));
    }
    for user in &settings.users {
        let rules = settings.rights.get(user).cloned().unwrap_or_default().rules(settings.defaults);
        lines.push(format!("user {user} on {} {rules}", password(&format!("user-{user}"))));
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}
