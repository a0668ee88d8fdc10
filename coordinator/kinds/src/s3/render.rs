//! Renders a member's container. All members share one command, environment and image; addresses appear only
//! in the hosts file.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::network::Audience;
use muster_model::plan::{
    Ask, FileSpec, Guard, HttpAsk, Limits, OnChange, Predicate, Probe, Rendered, S3Ask, S3Operation,
    StopSpec, UserIds, VolumeSpec,
};
use muster_model::spec::ServiceSpec;

use super::defaults_1;
use super::settings::{Mode, Settings};
use super::{CONSOLE_PORT, GATE_PORT, PORT, capacity};
use crate::kind::tls::Tls;
use crate::kind::{RenderContext, forwarders, parts};

/// User and group of the image.
const USER: UserIds = UserIds { uid: 9000, gid: 9000 };
/// The root user, with which the servers also authenticate to each other.
pub const ROOT: &str = "muster";
/// MinIO's default user, which applies if no credentials are configured.
const DEFAULT_USER: &str = "minioadmin";
/// The timeout of a status request. A server first queries all peers, and times out on a lost one after a
/// measured 6 to 9 s.
const INFO_MS: u64 = 15_000;
/// The endpoint that reports whether the server can be stopped without losing quorum.
const MAINTENANCE_CHECK: &str = "/minio/health/cluster?maintenance=true";
/// The bucket for the objects of the write checks.
pub const BUCKET: &str = "muster-canary";

pub const LIMITS: Limits =
    Limits { memory_bytes: 1024 * parts::MIB, cpu_millis: 0, pids: 500, shm_bytes: 16 * parts::MIB };

/// Name of one of the service's secrets.
pub fn secret(service: &Name, what: &str) -> String {
    format!("{service}/{what}")
}

/// A request signed with the root credentials.
pub fn signed(service: &Name, what: S3Operation) -> S3Ask {
    S3Ask { port: PORT, user: ROOT.to_owned(), secret: Some(secret(service, "root")), what }
}

pub fn render(context: &RenderContext<'_>) -> Rendered {
    let settings = Settings::of(context.spec);
    let service = context.service;
    let path = |index: u32| format!("/data{index}");
    let volume = |index: u32| VolumeSpec {
        name: parts::known_name(&format!("data{index}")),
        path: path(index),
        may_be_empty: false,
    };
    let mut volumes: Vec<VolumeSpec> = (1..=settings.erasure.drives).map(volume).collect();
    volumes.push(VolumeSpec {
        name: parts::known_name("state"),
        path: "/state".to_owned(),
        may_be_empty: false,
    });
    let ask = |what| Ask::S3(signed(service, what));
    // Clients must not bypass the proxies if TLS is required, because the servers speak plain HTTP, or if
    // metrics are enabled, because those are unauthenticated. A single server has no proxy, so it stays
    // reachable.
    let hides_metrics = settings.metrics.is_some() && settings.mode == Mode::Distributed;
    let direct =
        if settings.tls == Tls::Required || hides_metrics { Audience::Members } else { Audience::Network };
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: command(service, settings),
        first_command: None,
        env: environment(context.spec, settings),
        user: USER,
        files: files(context, settings),
        volumes,
        tmpfs: Vec::new(),
        limits: parts::limits(context.spec, &LIMITS),
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 30_000 },
        ports: vec![
            parts::port(PORT, direct),
            parts::port(CONSOLE_PORT, direct),
            parts::port(GATE_PORT, Audience::Members),
        ],
        probes: vec![
            parts::probe("live", 1_000, 1_000, get(PORT, "/minio/health/live")),
            parts::probe("gate", 1_000, 1_000, get(GATE_PORT, "/ready")),
            parts::probe("canary", 2_000, 4_000, ask(S3Operation::Canary { bucket: BUCKET.to_owned() })),
            parts::probe("spare", 2_000, 3_000, get(PORT, MAINTENANCE_CHECK)),
            parts::probe("status", 3_000, INFO_MS, ask(S3Operation::Status)),
            parts::probe("known", 60_000, 3_000, default_login()),
        ],
        actions: BTreeMap::new(),
        release: None,
        system_id: Some(Probe { timeout_ms: INFO_MS, ask: ask(S3Operation::DeploymentId) }),
        options: Default::default(),
    }
}

/// Holds if the server reports that the others keep quorum without it, or that it is not serving (503:
/// waiting for peers of its variant). A single server has no guard.
pub fn stop_guard(settings: &Settings) -> Option<Guard> {
    (settings.erasure.hosts > 1).then(|| Guard {
        name: "the other drives are enough to write, and none heals".to_owned(),
        probe: Probe { timeout_ms: 3_000, ask: get(PORT, MAINTENANCE_CHECK) },
        accept: Predicate::Any(vec![Predicate::Ok, Predicate::Code(503)]),
    })
}

fn get(port: u16, path: &str) -> Ask {
    Ask::Http(HttpAsk { ..parts::http("GET", port, path) })
}

/// A request with the default credentials, which must fail. A server that cannot find its credential files
/// would accept it.
fn default_login() -> Ask {
    let what = S3Operation::Request {
        method: "GET".to_owned(),
        path: "/minio/admin/v3/info".to_owned(),
        body: String::new(),
    };
    Ask::S3(S3Ask { port: PORT, user: DEFAULT_USER.to_owned(), secret: None, what })
}

/// The server's command line. It must be identical on all servers, so it names slots instead of hosts or
/// addresses.
fn command(service: &Name, settings: &Settings) -> Vec<String> {
    let drives = match settings.erasure.drives {
        1 => "/data1".to_owned(),
        count => format!("/data{{1...{count}}}"),
    };
    let what = match settings.mode {
        Mode::Single => drives,
        Mode::Distributed => format!("http://{service}-{{1...{}}}:{PORT}{drives}", settings.erasure.hosts),
    };
    let (address, console) = (format!(":{PORT}"), format!(":{CONSOLE_PORT}"));
    ["minio", "server", "--address", &address, "--console-address", &console, &what]
        .map(str::to_owned)
        .to_vec()
}

/// The environment. The `MINIO_` variables must be identical on all servers; the others configure the
/// entrypoint.
fn environment(spec: &ServiceSpec, settings: &Settings) -> BTreeMap<String, String> {
    let mut environment = BTreeMap::from(
        [
            ("MINIO_ROOT_USER_FILE", "/muster/secrets/root-user"),
            ("MINIO_ROOT_PASSWORD_FILE", "/muster/secrets/root-password"),
            // A short TTL lets a peer move to another address.
            ("MINIO_DNS_CACHE_TTL", "2s"),
            ("MINIO_UPDATE", "off"),
            ("MUSTER_SERVER", "127.0.0.1:9000"),
            ("MUSTER_READY", ":9002"),
            ("MUSTER_STATE", "/state"),
            // Longer than the proxies need to notice that the server is stopping.
            ("MUSTER_DRAIN", "1500ms"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned())),
    );
    if settings.metrics.is_some() {
        // The alternative is a token derived from the root credentials. Port audiences and the proxies
        // restrict access instead.
        environment.insert("MINIO_PROMETHEUS_AUTH_TYPE".to_owned(), "public".to_owned());
    }
    if !defaults_1::lacks_request_limits(settings.defaults) && settings.mode == Mode::Single {
        // No proxy limits the requests of a single server.
        environment.insert("MINIO_API_REQUESTS_MAX".to_owned(), capacity::requests(spec).to_string());
    }
    if settings.custom_parity {
        let class = format!("EC:{}", settings.erasure.parity);
        environment.insert("MINIO_STORAGE_CLASS_STANDARD".to_owned(), class);
    }
    environment
}

fn files(context: &RenderContext<'_>, settings: &Settings) -> Vec<FileSpec> {
    let password = format!("${{secret:{}}}", secret(context.service, "root"));
    let mut hosts = "127.0.0.1 localhost\n".to_owned();
    for peer in context.peers {
        let address = parts::address(peer, &settings.network);
        hosts.push_str(&format!("{address} {}-{}\n", context.service, peer.slot));
    }
    let mut files = vec![
        parts::file("/muster/secrets/root-user", ROOT.to_owned(), 0o400, OnChange::Restart),
        parts::file("/muster/secrets/root-password", password, 0o400, OnChange::Restart),
        // Rewritten in place, because a running server resolves its peers again.
        parts::file("/etc/hosts", hosts, 0o444, OnChange::None),
    ];
    // Needs no correction: a running server gets the file without a restart, and an older image ignores it.
    let table = context.forwarders.map(forwarders::Forwarders::table);
    files.extend(table.map(|text| parts::file(forwarders::TABLE_FILE, text, 0o444, OnChange::None)));
    files
}
