//! Interprets a Redis member's probes: its role, readiness and view of the cluster. The same condition always gives the same
//! value, so that an unchanged member causes no write to the state.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::observed::MemberStatus;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::settings::{Mode, Settings};
use super::term::{NO_PRIMARY, PRIMARY_PENDING};
use super::{occupied, replicas};
use crate::kind::parts;
use crate::kind::versions::VERSION;

/// The role of a primary.
pub const MASTER: &str = "master";
/// The role of a replica.
pub const REPLICA: &str = "replica";
/// Fact: the ranges of hash slots that the node owns.
pub const SLOTS: &str = "slots";
/// Fact: the node ID of a replica's primary, or its address outside a cluster.
pub const FOLLOWS: &str = "follows";
/// Fact: the number of hash slots that the node owns.
pub const SLOT_COUNT: &str = "slot_count";
/// Fact: the IDs of all nodes that the node knows.
pub const KNOWS: &str = "knows";
/// Fact: the IDs of the other nodes that the node lists as primaries without hash slots. Absent if there are none.
pub const EMPTY_PRIMARIES: &str = "empty-primaries";
/// Fact: the migrating hash slots, separated by commas: `SLOT-<-ID` (importing) or `SLOT->-ID` (migrating). Absent if
/// there are none.
pub const OPEN: &str = "open";
/// The most migrations that are recorded. `redis-cli --cluster` moves one hash slot at a time.
const OPEN_MAX: usize = 4;
/// Fact: the node's `cluster_state`, `ok` or `fail`.
pub const STATE: &str = "state";
/// Fact: the address that the node announces.
pub const AT: &str = "at";
/// Fact: the server's uptime is at most [`votes_ms`].
pub const RECENTLY_STARTED: &str = "young";
/// Fact: the value of the term key. Empty if the key does not exist, absent if it could not be read.
pub const TERM: &str = "term";
/// Fact: the last rewrite of the append-only file failed, so the file keeps growing.
pub const AOF_REWRITE_FAILED: &str = "log-grows";
/// Fact: memory is full and no keys can be evicted. Reads succeed, writes are rejected.
pub const FULL: &str = "memory-full";
/// Fact: writes are rejected because fewer than `min_replicas` replicas are connected.
pub const LACKS_REPLICAS: &str = "lacks-replicas";
/// Fact: the server is loading its data.
pub const LOADING: &str = "loading";
/// Fact: at least 90% of the connections are in use.
pub const CONNECTIONS_LOW: &str = "crowded";
/// Fact: the server's `maxclients`, if it is lower than the spec's.
pub const LIMITED: &str = "max-clients";
/// Longest list of ranges that is kept.
const RANGES_LEN_MAX: usize = 400;
/// Longest text that can be a term.
const TERM_LEN_MAX: usize = 48;
/// Seconds without traffic from its primary after which a replica counts as lagging.
const SILENCE_MAX: u64 = 5;
/// The same limit where the primary confirms its replicas. A script blocks the primary for some seconds before it is
/// reported as occupied.
const SILENCE_CONFIRMED_MAX: u64 = 10;
/// Redis' error prefixes for a write that belongs on another node.
const ERRORS_WRONG_NODE: [&str; 3] = ["MOVED", "ASK", "READONLY"];
/// Redis' error prefix for a write above `maxmemory`.
const ERROR_OOM: &str = "OOM";
/// Redis' error prefix for a write with fewer replicas than `min-replicas-to-write`.
const ERROR_NO_REPLICAS: &str = "NOREPLICAS";

/// How long the votes of a won election remain valid, in milliseconds. If the winner is demoted and loses its primary
/// within that time, it promotes itself with a claim that the other nodes reject, and cannot stand for election for a
/// long time. Observed with Redis 7.0.15; see `auth_timeout` in `clusterHandleSlaveFailover`.
fn votes_ms(settings: &Settings) -> u64 {
    (settings.node_timeout.0 * 2).max(2_000)
}

pub fn interpret(settings: &Settings, status: &MemberStatus) -> Observed {
    let mode = settings.mode;
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let body: Option<Value> =
        parts::answer(status, "redis").and_then(|answer| serde_json::from_str(&answer.body).ok());
    if body.as_ref().is_some_and(|body| occupied::observe(&mut seen, &body["info"])) {
        return seen;
    }
    let Some(body) = body.filter(|body| body["info"]["role"].is_string()) else {
        seen.detail = format!("Redis is not responding; see `muster logs {}`", status.slot);
        return seen;
    };
    let info = |field: &str| body["info"][field].as_str().unwrap_or_default();
    // Valkey also reports a `redis_version`, for compatibility only.
    let version = [info("valkey_version"), info("redis_version")].into_iter().find(|text| !text.is_empty());
    seen.facts.extend(version.map(|version| (VERSION.to_owned(), version.to_owned())));
    let master = info("role") == "master";
    seen.role = Some(if master { MASTER } else { REPLICA }.to_owned());
    let uptime: u64 = info("uptime_in_seconds").parse().unwrap_or_default();
    if mode == Mode::Cluster && uptime.saturating_mul(1_000) <= votes_ms(settings) {
        seen.facts.insert(RECENTLY_STARTED.to_owned(), "yes".to_owned());
    }
    if info("aof_last_bgrewrite_status") == "err" {
        seen.facts.insert(AOF_REWRITE_FAILED.to_owned(), "yes".to_owned());
    }
    connections(&mut seen, settings, &body["info"]);
    let slots = match mode {
        Mode::Cluster => cluster(&mut seen, &body),
        Mode::Replicated => replicated(&mut seen, &body),
        Mode::Single => 1,
    };
    if info("loading") == "1" {
        if mode == Mode::Replicated {
            seen.facts.insert(LOADING.to_owned(), "yes".to_owned());
        }
        seen.detail = "loading data".to_owned();
        replicas::observe_loading(&mut seen, &body["info"]);
    } else if info("aof_last_write_status") == "err" {
        seen.detail = "cannot write to its append-only file".to_owned();
        if master && mode != Mode::Single {
            replicas::observe_primary(&mut seen, &body["info"]);
        }
    } else if master {
        if mode != Mode::Single {
            replicas::observe_primary(&mut seen, &body["info"]);
        }
        seen.writes = if slots > 0 { writes(&mut seen.facts, status) } else { None };
        let state = mode != Mode::Cluster || seen.facts.get(STATE).is_some_and(|state| state == "ok");
        // A primary with too few replicas counts as ready: it behaves as configured, and a replica is replaced only
        // while its primary is ready.
        let lacks = seen.facts.contains_key(LACKS_REPLICAS);
        seen.ready = slots > 0 && state && (lacks || seen.writes != Some(false));
        seen.caught_up = seen.ready;
        seen.detail = match (slots, state, seen.writes) {
            (0, ..) => "no hash slots assigned".to_owned(),
            (_, false, _) => "reports the cluster state as `fail`".to_owned(),
            (_, _, Some(false)) if lacks => "rejecting writes: too few replicas are connected".to_owned(),
            (_, _, Some(false)) => "test writes are failing".to_owned(),
            (_, _, None) => "no test write yet".to_owned(),
            _ => seen.facts.get(SLOTS).map(|slots| format!("hash slots {slots}")).unwrap_or_default(),
        };
    } else {
        replica(&mut seen, &body["info"]);
    }
    seen
}

fn replica(seen: &mut Observed, answer: &Value) {
    let info = |field: &str| answer[field].as_str().unwrap_or_default();
    let silence_max = if info("master_repl_offset").is_empty() { SILENCE_MAX } else { SILENCE_CONFIRMED_MAX };
    let silent = info("master_last_io_seconds_ago").parse::<u64>().is_ok_and(|s| s > silence_max);
    seen.ready = info("master_link_status") == "up" && info("master_sync_in_progress") == "0";
    seen.caught_up = seen.ready && !silent;
    seen.detail = match (seen.ready, info("master_sync_in_progress")) {
        (true, _) => String::new(),
        (false, "1") => "running a full sync from its primary".to_owned(),
        (false, _)
            if [NO_PRIMARY, PRIMARY_PENDING].iter().any(|at| info("master_host") == at.to_string()) =>
        {
            "waiting to be assigned a primary".to_owned()
        }
        (false, _) => "not connected to its primary".to_owned(),
    };
    if info("master_sync_in_progress") == "1" {
        replicas::observe_receiving(seen, answer);
    }
}

/// Records whether its connections are running out. The links of a cluster count against the same limit.
fn connections(seen: &mut Observed, settings: &Settings, info: &Value) {
    let number = |field: &str| info[field].as_str()?.parse::<u64>().ok();
    let Some(limit) = number("maxclients") else { return };
    let used = ["connected_clients", "cluster_connections"].into_iter().filter_map(number);
    if used.fold(0, u64::saturating_add) >= limit - limit / 10 {
        seen.facts.insert(CONNECTIONS_LOW.to_owned(), "yes".to_owned());
    }
    if settings.parameters.number("maxclients").is_some_and(|wanted| limit < wanted) {
        seen.facts.insert(LIMITED.to_owned(), limit.to_string());
    }
}

/// Records the member's primary and term. Returns 1 in place of a hash slot count.
fn replicated(seen: &mut Observed, body: &Value) -> usize {
    let master = body["info"]["master_host"].as_str().unwrap_or_default();
    if !master.is_empty() {
        seen.facts.insert(FOLLOWS.to_owned(), master.to_owned());
    }
    let term = match &body["term"] {
        Value::Null => Some(""),
        Value::String(term) if term.len() <= TERM_LEN_MAX => Some(term.as_str()),
        // An error, or a value that an application wrote: the term is unknown.
        _ => None,
    };
    seen.facts.extend(term.map(|term| (TERM.to_owned(), term.to_owned())));
    1
}

/// Records the node's view of the cluster, and returns the number of its hash slots.
fn cluster(seen: &mut Observed, body: &Value) -> usize {
    let mut knows = BTreeSet::new();
    let mut empty = BTreeSet::new();
    let mut open = Vec::new();
    let mut ranges = Vec::new();
    let lines = body["nodes"].as_array().into_iter().flatten();
    for line in lines {
        let words: Vec<&str> = line.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let [id, address, flags, follows, _link, slots @ ..] = words.as_slice() else { continue };
        let has = |flag: &str| flags.split(',').any(|other| other == flag);
        if has("myself") {
            seen.system_id = Some((*id).to_owned());
            let address = address.split(':').next().unwrap_or_default();
            seen.facts.insert(AT.to_owned(), address.to_owned());
            if *follows != "-" {
                seen.facts.insert(FOLLOWS.to_owned(), (*follows).to_owned());
            }
            ranges = slots.iter().filter(|range| !range.starts_with('[')).copied().collect();
            open = slots.iter().filter_map(|range| range.strip_prefix('[')?.strip_suffix(']')).collect();
        } else if has("master") && slots.is_empty() {
            empty.insert(*id);
        }
        // A node in handshake has only a temporary ID.
        if !has("handshake") {
            knows.insert(*id);
        }
    }
    let count: usize = ranges.iter().map(|range| range_len(range)).sum();
    let mut text = ranges.join(" ");
    if text.len() > RANGES_LEN_MAX {
        text = format!("{count} in {} ranges", ranges.len());
    }
    let state = body["cluster"]["cluster_state"].as_str().unwrap_or("fail");
    let facts = [
        (SLOTS, text),
        (SLOT_COUNT, count.to_string()),
        (KNOWS, knows.into_iter().collect::<Vec<_>>().join(",")),
        (STATE, state.to_owned()),
    ];
    seen.facts.extend(facts.map(|(key, value)| (key.to_owned(), value)));
    if !empty.is_empty() {
        seen.facts.insert(EMPTY_PRIMARIES.to_owned(), Vec::from_iter(empty).join(","));
    }
    open.truncate(OPEN_MAX);
    if !open.is_empty() {
        seen.facts.insert(OPEN.to_owned(), open.join(","));
    }
    count
}

/// Hash slots in `N` or `FROM-TO`.
fn range_len(range: &str) -> usize {
    let (from, to) = range.split_once('-').unwrap_or((range, range));
    match (from.parse::<usize>(), to.parse::<usize>()) {
        (Ok(from), Ok(to)) if to >= from => to - from + 1,
        _ => 0,
    }
}

/// Whether the heartbeat write succeeded, or `None` if this member owns none of the keys. An out-of-memory error counts
/// as success: the fix is an update, which would wait for a member that is not ready.
fn writes(facts: &mut BTreeMap<String, String>, status: &MemberStatus) -> Option<bool> {
    let answer = parts::answer(status, "write")?;
    let Ok(Value::Object(heartbeats)) = serde_json::from_str(&answer.body) else { return Some(false) };
    let fails = |beat: &Value, words: &[&str]| {
        let error = beat["error"].as_str().unwrap_or_default();
        words.iter().any(|word| error.starts_with(word))
    };
    // An error for another shard's key, or from a replica, says nothing about writability.
    let own: Vec<&Value> = heartbeats.values().filter(|beat| !fails(beat, &ERRORS_WRONG_NODE)).collect();
    for (word, fact) in [(ERROR_OOM, FULL), (ERROR_NO_REPLICAS, LACKS_REPLICAS)] {
        if own.iter().any(|beat| fails(beat, &[word])) {
            facts.insert(fact.to_owned(), "yes".to_owned());
        }
    }
    // The other health check reports an occupied server, and sees sooner when that has ended.
    let good = |beat: &&Value| {
        **beat == "OK" || beat.is_u64() || fails(beat, &[ERROR_OOM]) || occupied::is_refusal(beat)
    };
    (!own.is_empty()).then(|| own.iter().all(good))
}
