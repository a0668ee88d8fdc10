//! What the primary confirms about its replicas. A replica's own report can be stale or wrong.

use muster_model::reason::Reason;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::observe::{LEADER, SYNC_STANDBY};
use super::{decide, reason};
use crate::kind::{MemberFacts, ServiceFacts, parts};

/// The primary's fact: `NAME=STATE` for each replica in `pg_stat_replication`, separated by blanks.
const STANDBYS: &str = "standbys";
/// It streams, and commits wait for it.
const SYNC: &str = "sync";
/// It streams.
const ASYNC: &str = "async";
/// It is connected, and has not yet received all WAL.
const CATCHUP: &str = "catchup";

/// The fact, from the primary's `/patroni`; absent if Patroni could not query the server.
pub fn seen(body: &Value) -> Option<(String, String)> {
    body["xlog"]["location"].as_u64()?;
    let senders = body["replication"].as_array().into_iter().flatten();
    let standby = |sender: &Value| {
        let state = match sender["state"].as_str()? {
            "streaming" if sender["sync_state"] == "sync" || sender["sync_state"] == "quorum" => SYNC,
            "streaming" => ASYNC,
            "catchup" => CATCHUP,
            _ => return None,
        };
        let name = sender["application_name"].as_str().filter(|name| *name != "pg_basebackup")?;
        Some(format!("{name}={state}"))
    };
    let mut standbys: Vec<String> =
        senders.filter(|sender| sender["usename"] == "muster_replication").filter_map(standby).collect();
    standbys.sort_unstable();
    Some((STANDBYS.to_owned(), standbys.join(" ")))
}

/// Whether the primary lists the member in one of these states. True while the primary's list is unknown.
fn is_listed(service: &ServiceFacts<'_>, member: &MemberFacts, states: &[&str]) -> bool {
    let list = decide::leader(service).and_then(|leader| leader.seen.as_ref()?.facts.get(STANDBYS));
    let name = parts::member_name(service.name, member.slot, member.member);
    list.is_none_or(|list| {
        let mut entries = list.split(' ').filter_map(|entry| entry.split_once('='));
        entries.any(|(listed, state)| listed == name && states.contains(&state))
    })
}

/// Whether a primary's commits waited for the member of this name.
pub fn was_synchronous(primary: &Observed, name: &str) -> bool {
    let mut entries = primary.facts.get(STANDBYS).into_iter().flat_map(|list| list.split(' '));
    entries.any(|entry| entry.split_once('=') == Some((name, SYNC)))
}

/// A replica that is ready, and that the primary streams to.
pub fn streams(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    parts::is_ready(member) && !parts::has_role(member, LEADER) && is_listed(service, member, &[SYNC, ASYNC])
}

/// A replica that reports itself ready, although the primary has no connection from it.
pub fn is_disconnected(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    parts::is_ready(member)
        && !parts::has_role(member, LEADER)
        && !is_listed(service, member, &[SYNC, ASYNC, CATCHUP])
}

/// The synchronous standby, according to both itself and the primary.
pub fn is_sync_standby(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    parts::has_role(member, SYNC_STANDBY) && is_listed(service, member, &[SYNC])
}

/// Why a replica that reports itself ready does not count.
pub fn doubt(service: &ServiceFacts<'_>, member: &MemberFacts) -> Option<Reason> {
    if !parts::is_ready(member) || parts::has_role(member, LEADER) || streams(service, member) {
        return None;
    }
    Some(match is_listed(service, member, &[CATCHUP]) {
        true => reason::replica_catching_up(service.name, member.slot),
        false => reason::replica_unconfirmed(service.name, member.slot),
    })
}
