//! Renders a Patroni member's container: its files, ports, probes and actions.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{
    Act, ActionSpec, Ask, ContainerOptions, FileSpec, HttpAsk, Limits, OnChange, Probe, Rendered, SqlAsk,
    SqlEngine, StopSpec, TmpfsSpec, UserIds, VolumeSpec,
};
use muster_model::spec::{Detection, ServiceSpec};
use serde_json::{Value, json};

use super::settings::{Mode, Settings};
use super::{PORT, REST_PORT, backup, declared, memory, release, scripts, slots};
use crate::etcd;
use crate::kind::tls::{self, Tls};
use crate::kind::{Peer, RenderContext, metrics, parts, publish};

const TEMPLATE: &str = include_str!("patroni.yml");
/// User and group of the image.
pub const USER: UserIds = UserIds { uid: 5432, gid: 5432 };

pub const LIMITS: Limits =
    Limits { memory_bytes: 512 * parts::MIB, cpu_millis: 0, pids: 1_000, shm_bytes: 128 * parts::MIB };

/// The allowance for processes other than client backends.
const OWN_PROCESSES: u32 = 200;

/// The container's limits. Shared memory and the process limit grow with the settings.
pub fn limits(spec: &ServiceSpec, settings: &Settings) -> Limits {
    let own = parts::limits(spec, &LIMITS);
    let pids = parts::pids(spec, &own, parameters(spec, settings).get("max_connections"), OWN_PROCESSES);
    Limits { shm_bytes: memory::shm_bytes(spec, settings), pids, ..own }
}

/// Timeouts of the actions.
pub const CONVERGE_MS: u64 = 30_000;
pub const RELOAD_MS: u64 = 10_000;

/// The user of the probes.
pub const PROBE_USER: &str = "muster_probe";

/// Commits a heartbeat on the primary, and returns `replica` on a replica.
const HEARTBEAT: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN 'replica' ELSE muster.beat()::text END";
const SYSTEM_ID: &str = "SELECT system_identifier::text FROM pg_control_system()";
/// Succeeds while a starting server is waiting for unavailable WAL. Only the process title shows this, since the server
/// accepts no connections yet. The brackets prevent `grep` from matching itself.
const RECOVERY: [&str; 3] = ["/bin/sh", "-c", "grep -aqs 'startup waitin[g] for' /proc/[0-9]*/cmdline"];

/// Name of one of the service's secrets.
pub fn secret(service: &Name, what: &str) -> String {
    format!("{service}/{what}")
}

/// An authenticated POST request to Patroni.
pub fn patroni_post(service: &Name, path: &str, body: Option<String>) -> HttpAsk {
    HttpAsk {
        body,
        basic_auth: Some(("muster".to_owned(), secret(service, "restapi"))),
        ..parts::http("POST", REST_PORT, path)
    }
}

/// A statement that runs as the probe user.
pub fn sql(service: &Name, statement: &str) -> SqlAsk {
    SqlAsk {
        engine: SqlEngine::Postgres,
        port: PORT,
        user: PROBE_USER.to_owned(),
        secret: secret(service, "probe"),
        database: "postgres".to_owned(),
        statement: statement.to_owned(),
    }
}

pub fn render(context: &RenderContext<'_>) -> Rendered {
    super::replication::with_monitor(
        context,
        Settings::of(context.spec),
        backup::with_spool(context.spec, member(context)),
    )
}

fn member(context: &RenderContext<'_>) -> Rendered {
    let settings = Settings::of(context.spec);
    let service = context.service;
    let get = |path: &str| Ask::Http(parts::http("GET", REST_PORT, path));
    let sql = |statement: &str| Ask::Sql(sql(service, statement));
    Rendered {
        image: settings.engine.image.clone(),
        content: None,
        // The image's first process is tini, Patroni its only child: when Patroni dies the container dies, and the
        // server with it. Never a supervisor in between.
        command: ["/opt/patroni/bin/patroni", "/muster/patroni.yml"].map(str::to_owned).to_vec(),
        first_command: None,
        env: BTreeMap::new(),
        user: USER,
        files: files(context, settings),
        volumes: vec![VolumeSpec {
            name: parts::known_name("data"),
            path: "/data".to_owned(),
            may_be_empty: false,
        }],
        tmpfs: vec![TmpfsSpec { path: "/run/postgresql".to_owned(), bytes: parts::MIB }],
        limits: limits(context.spec, settings),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 60_000 },
        ports: publish::opened(
            settings.own_publish(),
            vec![parts::port(PORT, Audience::Network), parts::port(REST_PORT, Audience::Members)],
        ),
        probes: [
            parts::probe("patroni", 1_000, 2_000, get("/patroni")),
            parts::probe("cluster", 2_000, 2_000, get("/cluster")),
            parts::probe("write", 1_000, 2_000, sql(HEARTBEAT)),
            parts::probe(slots::FILLING, 10_000, 2_000, sql(slots::ASK)),
            parts::probe("recovery", 30_000, 5_000, Ask::Exec { argv: RECOVERY.map(str::to_owned).to_vec() }),
        ]
        .into_iter()
        .chain(declared::probe(service, settings))
        .collect(),
        actions: actions(service),
        release: Some(release::release(context, settings)),
        system_id: Some(Probe { timeout_ms: 2_000, ask: sql(SYSTEM_ID) }),
        options: ContainerOptions { egress: settings.egress, ..ContainerOptions::default() },
    }
}

fn actions(service: &Name) -> BTreeMap<String, ActionSpec> {
    let action = |run, timeout_ms| ActionSpec { guard: None, run, timeout_ms };
    let converge = scripts::COMMAND.map(str::to_owned).to_vec();
    BTreeMap::from([
        ("reload".to_owned(), action(Act::Http(patroni_post(service, "/reload", None)), RELOAD_MS)),
        ("converge".to_owned(), action(Act::Exec { argv: converge }, CONVERGE_MS)),
    ])
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let mut wanted = scripts::wanted(settings);
    wanted["settings"] = dynamic(context, settings);
    let reload = OnChange::Reload("reload".to_owned());
    let converge = OnChange::Reload("converge".to_owned());
    let mut files = vec![parts::file("/muster/patroni.yml", config(context, settings), 0o400, reload)];
    files.extend(super::defaults_1::script(settings.defaults));
    files.push(parts::file("/muster/converge.json", format!("{wanted:#}\n"), 0o444, converge.clone()));
    if settings.tls != Tls::None {
        // Patroni's reload makes the server reread the certificate even if nothing else changed.
        files.push(tls::file(context.service, "reload"));
        files.push(tls::own_ca_file());
    }
    let users = settings.users.iter().map(|user| format!("user-{user}"));
    let own = ["superuser", "replication", "rewind", "probe", "restapi"];
    let own = own.into_iter().chain(settings.metrics.as_ref().map(|_| metrics::WHAT)).map(str::to_owned);
    for what in own.chain(users) {
        let content = format!("${{secret:{}}}", secret(context.service, &what));
        files.push(parts::file(&format!("/muster/secrets/{what}"), content, 0o400, converge.clone()));
    }
    files
}

/// Patroni's dynamic configuration. It comes from `patroni.yml` at bootstrap, and `converge.py` maintains it
/// afterwards.
fn dynamic(context: &RenderContext<'_>, settings: &Settings) -> Value {
    // ttl >= loop_wait + 2 * retry_timeout, and Patroni accepts no ttl below 20.
    let (ttl, loop_wait, retry_timeout) = match context.platform.detection {
        Detection::Lan | Detection::Vps => (20, 5, 5),
        Detection::Wan => (30, 10, 10),
    };
    let dynamic = json!({
        "ttl": ttl,
        "loop_wait": loop_wait,
        "retry_timeout": retry_timeout,
        // Patroni counts unacknowledged WAL as lag. In synchronous mode it promotes only a member that has every
        // acknowledged commit, so a limit could only prevent a safe failover.
        "maximum_lag_on_failover": if settings.synchronous { i64::MAX.unsigned_abs() } else { parts::MIB },
        // With a synchronous standby it is faster, and loses nothing, to let that one take over.
        "primary_start_timeout": if settings.synchronous { 0 } else { 30 },
        "synchronous_mode": settings.synchronous,
        "synchronous_mode_strict": settings.strict,
        "failsafe_mode": true,
        "check_timeline": true,
        "member_slots_ttl": "30min",
        // The history shares the leader lock's prefix. Without a limit, it would outgrow the response that the release
        // guard reads.
        "max_timelines_history": 5,
        "postgresql": {
            "use_pg_rewind": true,
            "use_slots": true,
            "parameters": parameters(context.spec, settings),
        },
    });
    super::replication::with_ignored_slots(settings, dynamic)
}

pub fn parameters(spec: &ServiceSpec, settings: &Settings) -> BTreeMap<String, Value> {
    let memory_mib = parts::limits(spec, &LIMITS).memory_bytes / parts::MIB;
    let ours = [
        ("max_connections", json!(100)),
        ("max_wal_senders", json!(10)),
        ("max_replication_slots", json!(10)),
        ("wal_log_hints", json!("on")),
        // WAL retained for an unavailable member must not fill the primary's disk.
        ("max_slot_wal_keep_size", json!("2GB")),
        ("wal_keep_size", json!("128MB")),
        ("shared_buffers", json!(format!("{}MB", memory_mib / 4))),
        ("effective_cache_size", json!(format!("{}MB", memory_mib / 2))),
        ("password_encryption", json!("scram-sha-256")),
        // An unreachable standby blocks every commit until the server detects it.
        ("wal_sender_timeout", json!("5s")),
        ("wal_receiver_timeout", json!("5s")),
        ("wal_retrieve_retry_interval", json!("1s")),
        ("tcp_keepalives_idle", json!(5)),
        ("tcp_keepalives_interval", json!(2)),
        ("tcp_keepalives_count", json!(3)),
        ("log_line_prefix", json!("%m [%p] %q%u@%d ")),
        ("log_timezone", json!("UTC")),
        ("timezone", json!("UTC")),
    ];
    let mut all: BTreeMap<String, Value> =
        ours.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    super::replication::adjust_parameters(settings, &mut all);
    all.extend(settings.parameters.clone());
    super::extensions::preload(settings, &mut all);
    all
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let etcd: Vec<String> = etcd_peers(context)
        .map(|peer| format!("    - {}:{}", parts::address(peer, &settings.network), etcd::CLIENT_PORT))
        .collect();
    let (me, memory) = (context.me, memory::local_parameters(context.spec, settings));
    TEMPLATE
        .replace("@NAME@", &parts::member_name(context.service, me.slot, me.member))
        .replace("@SERVICE@", context.service.as_str())
        .replace("@PLATFORM@", context.platform_id)
        .replace("@ADDRESS@", &parts::address(me, &settings.network).to_string())
        .replace("@ETCD@", &etcd.join("\n"))
        // A single member has the only copy of the data.
        .replace("@RECLONE@", if settings.mode == Mode::Ha { "true" } else { "false" })
        .replace("@TAGS@", if context.newcomer { "\ntags:\n  nofailover: true" } else { "" })
        .replace("@ARCHIVE@", &backup::local_parameters(context.spec))
        .replace("@TLS@", &(server_tls(settings) + &memory + super::package::wal_compression(settings)))
        .replace("@HBA@", &hba(context, settings))
        // Substituted last, because it contains user-supplied text that may look like a placeholder.
        .replace("@BOOTSTRAP@", &bootstrap(context, settings))
}

/// The TLS lines to append to the member's local parameters.
fn server_tls(settings: &Settings) -> String {
    match settings.tls {
        Tls::None => String::new(),
        Tls::Optional | Tls::Required => {
            let file = tls::FILE;
            format!("\n    ssl: 'on'\n    ssl_cert_file: {file}\n    ssl_key_file: {file}")
        }
    }
}

/// Only a member of a cluster that was never formed may initialise one.
fn bootstrap(context: &RenderContext<'_>, settings: &Settings) -> String {
    let method = if context.joins_existing {
        "  # The cluster exists: this member copies it, and never initialises another one.\n  \
           method: never\n  never:\n    command: /bin/false"
    } else {
        "  initdb:\n    - data-checksums\n    - encoding: UTF8\n    - locale: C.UTF-8"
    };
    format!("  dcs: {}\n{method}", dynamic(context, settings))
}

/// Etcd members of the service.
pub fn etcd_peers<'a>(context: &RenderContext<'a>) -> impl Iterator<Item = &'a Peer> {
    context.children.get(&parts::known_name("etcd")).into_iter().flatten()
}

/// The rules of `pg_hba.conf`. The first matching line applies.
fn hba(context: &RenderContext<'_>, settings: &Settings) -> String {
    let anywhere = context
        .platform
        .network(&settings.network)
        .map_or_else(|| "0.0.0.0/0".to_owned(), |network| network.subnet.to_string());
    let mut lines = vec![
        "local all postgres peer".to_owned(),
        "local replication muster_replication scram-sha-256".to_owned(),
        "host all postgres 127.0.0.1/32 scram-sha-256".to_owned(),
        "host replication muster_replication 127.0.0.1/32 scram-sha-256".to_owned(),
    ];
    for peer in context.peers {
        let address = parts::address(peer, &settings.network);
        lines.push(format!("host replication muster_replication {address}/32 scram-sha-256"));
        lines.push(format!("host postgres muster_rewind {address}/32 scram-sha-256"));
    }
    lines.push(format!("host postgres muster_probe {anywhere} scram-sha-256"));
    let mut own = "postgres,muster_replication,muster_rewind,muster_probe".to_owned();
    if settings.metrics.is_some() {
        let user = metrics::USER;
        lines.push(format!("host postgres {user} {anywhere} scram-sha-256"));
        own = format!("{own},{user}");
    }
    lines.push(format!("host all {own} all reject"));
    lines.push("host replication all all reject".to_owned());
    let clients = if settings.tls == Tls::Required { "hostssl" } else { "host" };
    lines.push(format!("{clients} all all {anywhere} scram-sha-256"));
    // Without proxies, the server sees the addresses of clients outside the platform.
    let outside = settings.own_publish().into_iter().flat_map(|publish| &publish.allow);
    lines.extend(outside.map(|source| format!("hostssl all all {source} scram-sha-256")));
    lines.iter().map(|line| format!("    - {line}")).collect::<Vec<_>>().join("\n")
}
