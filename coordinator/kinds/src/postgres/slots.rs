//! Warns when the WAL retained for a replication slot nears `max_slot_wal_keep_size`. Past that limit the slot's
//! consumer cannot continue, and a replica must be re-cloned.

use muster_model::observed::MemberStatus;
use muster_model::reason::Reason;

use super::{decide, reason};
use crate::kind::{ServiceFacts, parts};

/// The name of the probe, and of the fact that lists the replication slots above three quarters of their WAL limit,
/// separated by spaces.
pub const FILLING: &str = "slots-filling";

/// Lists the slots near the limit. Replicas are excluded, because their slots for other members have no consumer.
pub const ASK: &str = "SELECT coalesce(string_agg(slot_name, ' ' ORDER BY slot_name), '') FROM pg_replication_slots \
                       WHERE NOT pg_is_in_recovery() AND safe_wal_size * 4 < greatest(\
                       pg_size_bytes(current_setting('max_slot_wal_keep_size')), \
                       pg_size_bytes(current_setting('wal_keep_size')))";

/// The fact, if there is any such slot.
pub fn seen(status: &MemberStatus) -> Option<(String, String)> {
    let row = parts::answer_json(status, FILLING)?;
    let names = row[0].as_str().filter(|names| !names.is_empty())?;
    Some((FILLING.to_owned(), names.to_owned()))
}

/// One warning for each such slot.
pub fn warnings(service: &ServiceFacts<'_>) -> Vec<Reason> {
    let leader = decide::leader(service).and_then(|leader| leader.seen.as_ref());
    let names = leader.and_then(|seen| seen.facts.get(FILLING)).map(String::as_str).unwrap_or_default();
    names.split_whitespace().map(|slot| warning(service, slot)).collect()
}

fn warning(service: &ServiceFacts<'_>, slot: &str) -> Reason {
    // Patroni names a slot after its member, replacing characters that slot names do not allow.
    let own = |name: String| name.replace('-', "_") == slot;
    let member = service.members.iter().find(|m| own(parts::member_name(service.name, m.slot, m.member)));
    match member {
        Some(member) => reason::replica_wal_near_limit(service.name, member.slot),
        None => reason::slot_wal_near_limit(slot),
    }
}
