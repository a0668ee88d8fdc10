//! Renders an etcd member's container: its files, ports and probes.

use std::collections::BTreeMap;

use muster_model::network::Audience;
use muster_model::plan::{Ask, Limits, OnChange, Rendered, StopSpec, UserIds, VolumeSpec};
use muster_model::spec::{Detection, ServiceSpec};

use super::defaults_1;
use super::{CLIENT_PORT, Settings};
use crate::kind::correction::{Part, Severity};
use crate::kind::{Correction, Peer, RenderContext, parts};

pub const SERVER: &str = "/usr/local/bin/etcd";
pub const CONFIG: &str = "/muster/etcd.yaml";
const TEMPLATE: &str = include_str!("etcd.yaml");
pub const PEER_PORT: u16 = 2380;
/// The health check. It needs a quorum, but passes during a NOSPACE alarm.
pub const HEALTH: &str = "/health?exclude=NOSPACE";
/// The quota of [`LARGE_SIZES`], which is assumed for a member that reports none.
pub const LARGE_QUOTA: u64 = 512 * parts::MIB;
/// User and group of the image.
const USER: UserIds = UserIds { uid: 2379, gid: 2379 };

/// The timers for `wan`, and those of generation 1.
const SLOW_TIMERS: &str = "\
    # Between rented servers: slower than the defaults (100/1000 ms), so that a busy neighbour causes no election.\n\
    heartbeat-interval: 250\n\
    election-timeout: 2500";
/// With these, an election ends before Patroni's retries do. Otherwise a healthy primary can demote itself.
const FAST_TIMERS: &str = "heartbeat-interval: 100\nelection-timeout: 1000";

/// A defragmentation copies the live data in memory, and Raft keeps the last entries there. The quota is therefore a quarter of
/// the memory limit. Patroni's history takes about 1 MiB.
const SIZES: &str = "\
    auto-compaction-retention: 10m\n\
    quota-backend-bytes: 33554432\n\
    snapshot-count: 1000\n\
    snapshot-catchup-entries: 500";
/// Those of generation 1, and of members without [`SIZE_CORRECTION`].
const LARGE_SIZES: &str = "auto-compaction-retention: 1h\nquota-backend-bytes: 536870912";

pub fn limits(spec: &ServiceSpec, settings: &Settings) -> Limits {
    let mib = if defaults_1::has_large_quota(settings.defaults) { 256 } else { 128 };
    let own = Limits { memory_bytes: mib * parts::MIB, cpu_millis: 0, pids: 200, shm_bytes: 16 * parts::MIB };
    parts::limits(spec, &own)
}

/// Go's garbage collector does not know the container's limit, and lets the heap grow to twice its live data.
const HEAP_LIMIT: &str = "GOMEMLIMIT";

pub const CORRECTION: Correction = Correction {
    code: "etcd-heap-limit",
    summary: "etcd collects garbage before it reaches its memory limit, for example during a defragmentation",
    severity: Severity::Normal,
    is_in: |rendered| rendered.env.contains_key(HEAP_LIMIT),
    parts: &[Part::Env(HEAP_LIMIT)],
};

pub const SIZE_CORRECTION: Correction = Correction {
    code: "etcd-size",
    summary: "etcd has a memory limit of 128 MiB, and a quota of 32 MiB that fits into it",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == CONFIG && file.content.contains(SIZES)),
    parts: &[
        Part::MemoryLimit,
        Part::Env(HEAP_LIMIT),
        Part::Text { path: CONFIG, old: LARGE_SIZES, new: SIZES },
    ],
};

pub fn render(context: &RenderContext<'_>, settings: &Settings) -> Rendered {
    let post = |path: &str, body: &str| {
        Ask::Http(muster_model::plan::HttpAsk {
            body: Some(body.to_owned()),
            ..parts::http("POST", CLIENT_PORT, path)
        })
    };
    // The file also lists the peers, so a change of it restarts no member. This variable does.
    let is_lan = has_fast_timers(context, settings) && context.platform.detection == Detection::Lan;
    let marker = is_lan.then(|| ("MUSTER_TIMERS".to_owned(), "lan".to_owned()));
    let limits = limits(context.spec, settings);
    // The rest is for the database's pages and for `etcdctl`.
    let heap = (!defaults_1::lacks_heap_limit(settings.defaults))
        .then(|| (HEAP_LIMIT.to_owned(), (limits.memory_bytes / 8 * 5).to_string()));
    Rendered {
        image: settings.image.clone(),
        content: None,
        command: [SERVER, "--config-file", CONFIG].map(str::to_owned).to_vec(),
        first_command: None,
        env: marker.into_iter().chain(heap).collect(),
        user: USER,
        files: vec![parts::file(CONFIG, config(context, settings), 0o444, OnChange::None)],
        volumes: vec![VolumeSpec {
            name: parts::known_name("data"),
            path: "/data".to_owned(),
            may_be_empty: false,
        }],
        tmpfs: Vec::new(),
        limits,
        capabilities: Vec::new(),
        stop: StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 20_000 },
        ports: vec![parts::port(CLIENT_PORT, Audience::Members), parts::port(PEER_PORT, Audience::Members)],
        probes: vec![
            parts::probe("health", 1_000, 2_000, Ask::Http(parts::http("GET", CLIENT_PORT, HEALTH))),
            parts::probe("status", 2_000, 2_000, post("/v3/maintenance/status", "{}")),
            parts::probe("alarm", 10_000, 2_000, post("/v3/maintenance/alarm", r#"{"action":"GET"}"#)),
        ],
        actions: BTreeMap::new(),
        release: None,
        system_id: None,
        options: Default::default(),
    }
}

fn has_fast_timers(context: &RenderContext<'_>, settings: &Settings) -> bool {
    !defaults_1::ignores_detection(settings.defaults) && context.platform.detection != Detection::Wan
}

fn config(context: &RenderContext<'_>, settings: &Settings) -> String {
    let name = |peer: &Peer| parts::member_name(context.service, peer.slot, peer.member);
    let address = |peer: &Peer| parts::address(peer, &settings.network);
    let cluster: Vec<String> = context
        .peers
        .iter()
        .map(|peer| format!("{}=http://{}:{PEER_PORT}", name(peer), address(peer)))
        .collect();
    TEMPLATE
        .replace("@NAME@", &name(context.me))
        .replace("@ADDRESS@", &address(context.me).to_string())
        .replace("@CLUSTER@", &cluster.join(","))
        // A unique token keeps the clusters of different services or platforms apart, even if addresses are reused.
        .replace("@TOKEN@", &format!("{}-{}", context.platform_id, context.service))
        .replace("@TIMERS@", if has_fast_timers(context, settings) { FAST_TIMERS } else { SLOW_TIMERS })
        .replace("@SIZES@", if defaults_1::has_large_quota(settings.defaults) { LARGE_SIZES } else { SIZES })
        // The replacement of the only member has no cluster to join.
        .replace("@STATE@", if context.joins_existing && cluster.len() > 1 { "existing" } else { "new" })
}
