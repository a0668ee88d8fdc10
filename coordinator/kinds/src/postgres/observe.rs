//! Derives a Patroni member's role, readiness and lag from its probes. Values are quantized, so an unchanged condition
//! yields an unchanged observation.

use muster_model::observed::MemberStatus;
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::lower::BOUND;
use super::replication::Report;
use super::settings::Settings;
use super::{confirm, logical_state, slots};
use crate::kind::versions::VERSION;
use crate::kind::{MemberFacts, parts, progress};

/// The role of the primary, which holds the leader lock.
pub const LEADER: &str = "leader";
/// The role of a replica that commits wait for. With [`QUORUM_COMMIT`] there can be two, which together have every write.
pub const SYNC_STANDBY: &str = "sync_standby";
/// The role of any other replica.
pub const REPLICA: &str = "replica";
/// PostgreSQL's SQLSTATE `too_many_connections`.
const TOO_MANY_CONNECTIONS: &str = "53300";
/// In PostgreSQL's message with that SQLSTATE when only one role has reached its limit.
const ROLE_LIMIT: &str = "connections for role";
/// The fact that the server reports a pending restart. Its value is `yes`, [`RAISED`] or [`LOWERED`].
pub const ASKS_FOR_RESTART: &str = "asks-for-restart";
/// A parameter in [`BOUND`] was raised, so replicas must restart first.
pub const RAISED: &str = "raised";
/// A parameter in [`BOUND`] was lowered and none was raised, so the primary must restart first, in place.
pub const LOWERED: &str = "lowered";
/// The fact that the server refuses new connections because all are in use.
pub const FULL: &str = "connections-full";
/// The fact that the member runs `launcher/quorum.py`.
pub const QUORUM_COMMIT: &str = "quorum-commit";
/// The tag by which such a member shows that in Patroni.
const QUORUM_TAG: &str = "quorum_commit";
/// The fact that a replica receives WAL and does not replay it.
pub const REPLAY_PAUSED: &str = "replay-paused";
/// The fact that a member is cloning the primary.
const CLONING: &str = "takes-a-copy";
/// The fact with the replay position of a replica that does not stream, in units of [`REPLAYED`].
const POSITION: &str = "replayed";
/// The size of a WAL segment, in bytes.
const SEGMENT: u64 = 16 * parts::MIB;
/// The granularity of reported replay progress, in bytes.
const REPLAYED: u64 = 64 * parts::MIB;
/// The maximum receive lag of a replica that counts as caught up, in bytes.
const LAG_MAX: u64 = 16 * parts::MIB;
/// The same for replay, which a burst of writes delays more.
pub const REPLAY_LAG_MAX: u64 = 64 * parts::MIB;

pub fn interpret(spec: &ServiceSpec, status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    // Patroni returns 503 for some live members, so only the body is used.
    let body: Option<Value> =
        parts::answer(status, "patroni").and_then(|answer| serde_json::from_str(&answer.body).ok());
    let Some(body) = body else {
        seen.detail = "Patroni is not responding".to_owned();
        return seen;
    };
    // 150020 is 15.20.
    let version = body["server_version"].as_u64().map(|n| format!("{}.{}", n / 10_000, n % 10_000));
    seen.facts.extend(version.map(|version| (VERSION.to_owned(), version)));
    let text = |pointer: &str| body.pointer(pointer).and_then(Value::as_str);
    if seen.system_id.is_none() {
        seen.system_id = text("/database_system_identifier").map(str::to_owned);
    }
    let state = text("/state").unwrap_or("unknown");
    let role = match text("/role") {
        Some("primary" | "master") => LEADER,
        _ if body["sync_standby"] == true => SYNC_STANDBY,
        _ => REPLICA,
    };
    if body["tags"][QUORUM_TAG] == true {
        seen.facts.insert(QUORUM_COMMIT.to_owned(), "yes".to_owned());
    }
    let mut detail = Vec::new();
    let report = Report::of(status);
    logical_state::record(&mut seen, &report);
    let full = parts::answer(status, "write").is_some_and(has_no_connection_left);
    if full {
        seen.facts.insert(FULL.to_owned(), "yes".to_owned());
        detail.push("too many connections: increase max_connections".to_owned());
    }
    if role == LEADER {
        // A full server still serves its sessions. If it did not count as ready, the restart that raises
        // `max_connections` would wait forever.
        seen.writes = parts::answer(status, "write").map(|answer| heartbeat_committed(answer) || full);
        seen.ready = state == "running" && seen.writes == Some(true);
        seen.caught_up = seen.ready;
        if state == "running" && seen.writes == Some(false) {
            detail.push("write check failed".to_owned());
        }
        seen.facts.extend(slots::seen(status));
        seen.facts.extend(confirm::seen(&body));
    } else {
        detail.extend(replica(spec, status, &body, &mut seen).map(str::to_owned));
        if let Some(current) = report.progress.filter(|_| !seen.caught_up) {
            detail.push(current.to_string());
            if current.advancing {
                progress::record(&mut seen, current.left);
            }
        }
    }
    seen.facts.extend(super::check::seen(state));
    if state != "running" {
        detail.push(state.to_owned());
    } else if let Some(timeline) = body["timeline"].as_u64() {
        detail.push(format!("timeline {timeline}"));
    }
    if body["pending_restart"] == true {
        detail.push("pending restart".to_owned());
        seen.facts.insert(ASKS_FOR_RESTART.to_owned(), restart_cause(&body).to_owned());
    }
    if body["pause"] == true {
        seen.flag(MemberFlag::FailoverPaused);
        detail.push("failover paused".to_owned());
    }
    seen.role = Some(role.to_owned());
    seen.detail = detail.join(", ");
    seen
}

/// Fills in a replica's readiness, and returns what is wrong with it.
fn replica(
    spec: &ServiceSpec,
    status: &MemberStatus,
    body: &Value,
    seen: &mut Observed,
) -> Option<&'static str> {
    let (state, streaming) = (&body["state"], body["replication_state"] == "streaming");
    let paused = body["xlog"]["paused"] == true;
    seen.ready = state == "running" && streaming;
    let close = is_close(status, body);
    seen.caught_up = seen.ready && !paused && close == Some(true);
    let [received, replayed] =
        ["received_location", "replayed_location"].map(|key| body["xlog"][key].as_u64().unwrap_or_default());
    let waits_for_wal = close == Some(false) && received.saturating_sub(replayed) <= LAG_MAX;
    if state == "running" && (!streaming || waits_for_wal) {
        // A replica that is still replaying local WAL is making progress, however long that takes.
        seen.facts.insert(POSITION.to_owned(), (replayed / REPLAYED).to_string());
    }
    if state == "creating replica" {
        seen.facts.insert(CLONING.to_owned(), "yes".to_owned());
    }
    if paused {
        seen.facts.insert(REPLAY_PAUSED.to_owned(), "yes".to_owned());
    }
    if !streaming && !has_streamed(body) && Settings::of(spec).holds_newcomers() {
        seen.system_id = None;
    }
    // A rewound or cloned server that lacks the WAL to reach consistency never leaves `starting`.
    let waits = state == "starting" && parts::answer(status, "recovery").is_some_and(|answer| answer.ok);
    if waits || (state == "running" && !streaming) {
        seen.flag(MemberFlag::NotStreaming);
        return Some("not streaming");
    }
    let lags = if paused { "replay is paused" } else { "high replication lag" };
    (state == "running" && !seen.caught_up).then_some(lags)
}

/// A replica that is far behind streams again only once its position advances. PostgreSQL reports `streaming` during
/// every connection attempt, even if the primary no longer has the WAL, which would reset the timer for a re-clone.
pub fn carry_over(last: &Observed, mut new: Observed) -> Observed {
    let position = new.ready.then(|| new.facts.remove(POSITION)).flatten();
    if position.is_none() || last.ready || last.facts.get(POSITION) != position.as_ref() {
        return new;
    }
    let Observed { ready, system_id, facts, detail, flags, .. } = last.clone();
    Observed { ready, system_id, facts, detail, flags, ..new }
}

/// Whether a member is cloning the primary, which it would have to repeat if stopped. A member whose clones fail
/// reports `stopped` between attempts.
pub fn is_cloning(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(CLONING))
}

/// Whether a member is a synchronous standby that needs no other one to have every acknowledged write.
pub fn is_sole_standby(member: &MemberFacts) -> bool {
    let shares = member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(QUORUM_COMMIT));
    parts::has_role(member, SYNC_STANDBY) && !shares
}

/// Classifies a pending restart by comparing the old and new parameter values.
fn restart_cause(body: &Value) -> &'static str {
    let number = |value: &Value| value.as_str().and_then(|text| text.parse::<u64>().ok());
    let changes: Vec<(u64, u64)> = BOUND
        .iter()
        .map(|(name, _)| &body["pending_restart_reason"][name])
        .filter_map(|change| number(&change["old_value"]).zip(number(&change["new_value"])))
        .collect();
    if changes.iter().any(|(old, new)| new > old) {
        RAISED
    } else if changes.iter().any(|(old, new)| new < old) {
        LOWERED
    } else {
        "yes"
    }
}

/// Whether a replica has received WAL since it started. One that has only requested WAL reports the start of a segment.
fn has_streamed(body: &Value) -> bool {
    body["xlog"]["received_location"].as_u64().is_some_and(|at| !at.is_multiple_of(SEGMENT))
}

/// Whether the write probe committed a heartbeat, in which case it returns a number.
fn heartbeat_committed(answer: &muster_model::observed::Answer) -> bool {
    let row: Option<Vec<String>> = serde_json::from_str(&answer.body).ok();
    answer.ok && row.is_some_and(|row| row.first().is_some_and(|beats| beats.parse::<u64>().is_ok()))
}

/// Whether the server refuses all new connections, not just this user's.
fn has_no_connection_left(answer: &muster_model::observed::Answer) -> bool {
    !answer.ok && answer.body.contains(TOO_MANY_CONNECTIONS) && !answer.body.contains(ROLE_LIMIT)
}

/// Whether a replica is close to the primary; absent if that is unknown.
fn is_close(status: &MemberStatus, body: &Value) -> Option<bool> {
    lag(status, body).map(|(to_receive, to_replay)| to_receive <= LAG_MAX && to_replay <= REPLAY_LAG_MAX)
}

/// The bytes of WAL that a replica has not replayed.
pub fn lag_bytes(status: &MemberStatus) -> Option<u64> {
    lag(status, &parts::answer_json(status, "patroni")?).map(|(to_receive, to_replay)| to_receive + to_replay)
}

/// The bytes of WAL that a replica has not received, and those that it has received but not replayed.
///
/// The lag in Patroni's `/cluster` compares two positions that were taken up to a loop apart, so under load it reports
/// seconds of WAL for a replica that has everything. Only the primary's position is taken from it.
fn lag(status: &MemberStatus, body: &Value) -> Option<(u64, u64)> {
    let me = parts::member_name(&status.slot.service, status.slot.index, status.member);
    let cluster = parts::answer_json(status, "cluster")?;
    let listed = cluster["members"].as_array()?.iter().find(|member| member["name"] == me.as_str())?;
    let lag = listed["lag"].as_u64()?;
    let own = |position: &str| body["xlog"][position].as_u64();
    let positions =
        listed["lsn"].as_str().and_then(lsn).zip(own("received_location").zip(own("replayed_location")));
    let Some((then, (received, replayed))) = positions else { return Some((lag, 0)) };
    let (primary, received) = (then.saturating_add(lag), received.max(replayed));
    Some((primary.saturating_sub(received), received - replayed))
}

/// A WAL position such as `1/A0000028`.
fn lsn(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    Some(u64::from(u32::from_str_radix(high, 16).ok()?) << 32 | u64::from(u32::from_str_radix(low, 16).ok()?))
}
