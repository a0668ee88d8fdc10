//! A server that answers, but refuses Muster's health checks: it runs a long script, or all its connections are in use.
//! It still has its role, so this is no reason for a failover, unless the script does not end.

use muster_model::time::Millis;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::observe::{MASTER, TERM};
use super::replicas::{CONFIRMED, COPY};
use crate::kind::{MemberFacts, ServiceFacts};

/// The fact, with one of the following values.
const OCCUPIED: &str = "occupied";
const SCRIPT: &str = "script";
const CONNECTIONS: &str = "connections";
/// The prefix of Redis' error while a script or a function runs.
const ERROR_BUSY: &str = "BUSY ";
/// Part of Redis' error for a connection above `maxclients`.
const ERROR_MAX_CLIENTS: &str = "ERR max number of clients";
/// A primary whose script has run for this long counts as down.
const DOWN_AFTER: Millis = Millis::seconds(15);
/// After this time it counts as hung.
const HUNG_AFTER: Millis = Millis::seconds(120);

fn cause(reply: &Value) -> Option<&'static str> {
    let error = reply["error"].as_str()?;
    if error.starts_with(ERROR_BUSY) {
        return Some(SCRIPT);
    }
    error.contains(ERROR_MAX_CLIENTS).then_some(CONNECTIONS)
}

/// Whether this is the reply of an occupied server.
pub fn is_refusal(reply: &Value) -> bool {
    cause(reply).is_some()
}

/// Records the condition if the reply to `INFO` shows it, and returns whether it does.
pub fn observe(seen: &mut Observed, reply: &Value) -> bool {
    let Some(cause) = cause(reply) else { return false };
    seen.facts.insert(OCCUPIED.to_owned(), cause.to_owned());
    let detail = if cause == SCRIPT { "running a long script" } else { "all connections are in use" };
    detail.clone_into(&mut seen.detail);
    true
}

/// Keeps the last known state of an occupied server, provided that it has not restarted.
///
/// Safety: a replica's data advances meanwhile, so its term is unknown and it is no candidate for a switchover.
pub fn carry_over(last: &Observed, new: Observed) -> Observed {
    if !new.facts.contains_key(OCCUPIED) || !last.running || last.started_at != new.started_at {
        return new;
    }
    let is_master = last.role.as_deref() == Some(MASTER);
    let mut facts = last.facts.clone();
    facts.retain(|key, _| key != CONFIRMED && key != COPY && (is_master || key != TERM));
    facts.extend(new.facts.clone());
    Observed {
        role: last.role.clone(),
        ready: last.ready,
        caught_up: last.caught_up && is_master,
        writes: last.writes,
        system_id: last.system_id.clone(),
        facts,
        ..new
    }
}

fn of(member: &MemberFacts) -> Option<&str> {
    member.seen.as_ref()?.facts.get(OCCUPIED).map(String::as_str)
}

/// Whether the member runs a long script or has no free connections.
pub fn is_occupied(member: &MemberFacts) -> bool {
    of(member).is_some()
}

pub fn runs_script(member: &MemberFacts) -> bool {
    of(member) == Some(SCRIPT)
}

pub fn lacks_connections(member: &MemberFacts) -> bool {
    of(member) == Some(CONNECTIONS)
}

/// Whether a script has blocked clients for long enough to count as an outage.
pub fn is_blocked(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    runs_script(member) && service.now.since(member.seen_since) >= DOWN_AFTER
}

/// Whether a script has run for so long that it is not expected to end.
pub fn is_hung(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    runs_script(member) && service.now.since(member.seen_since) >= HUNG_AFTER
}
