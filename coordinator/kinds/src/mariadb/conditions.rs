//! Conditions of a serving cluster: exhausted connections, flow control, the writer's view, and objects that differ from the spec.

use muster_model::reason::Reason;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::settings::Settings;
use super::{decide, reason};
use crate::kind::{MemberFacts, ServiceFacts, parts, progress};

/// Fact: the value of `max_connections`, while all connections are in use.
const FULL: &str = "connections-exhausted";
/// Flow control pauses the writer for at least half of the time.
const THROTTLED: &str = "throttled";
/// The names of the members in the writer's view.
const VIEW: &str = "view";
/// This fact and the next two are lists formatted for display.
const UNKNOWN_COLLATIONS: &str = "unknown-collations";
const OTHER_COLLATIONS: &str = "other-collations";
const KEYLESS: &str = "keyless-tables";
const ENTRIES_MAX: usize = 5;
/// A state transfer counts as advancing with every step of this size, or with every percent if that is more.
const TRANSFER_STEP: u64 = 64 * parts::MIB;

/// A name that the server reported, fit for display.
fn name(value: &Value) -> String {
    value.as_str().unwrap_or_default().chars().filter(|c| !c.is_control()).take(80).collect()
}

/// Records the conditions in a member's status, and returns those that its detail shows.
pub fn record(seen: &mut Observed, status: &Value) -> Vec<String> {
    let mut detail = Vec::new();
    if let Some(limit) = status["max_connections"].as_u64().filter(|_| status["full"] == true) {
        seen.facts.insert(FULL.to_owned(), limit.to_string());
        detail.push(format!("all {limit} connections are in use"));
    }
    detail.extend(transfer(seen, &status["transfer"]));
    if status["writer"] != true {
        return detail;
    }
    if status["throttled"] == true {
        seen.facts.insert(THROTTLED.to_owned(), "yes".to_owned());
    }
    let mut list = |fact: &str, key: &str, most: usize, entry: fn(&Value) -> String| {
        let entries: Vec<String> =
            status[key].as_array().into_iter().flatten().take(most).map(entry).collect();
        if !entries.is_empty() {
            seen.facts.insert(fact.to_owned(), entries.join(", "));
        }
    };
    list(VIEW, "members", 16, name);
    list(KEYLESS, "keyless", ENTRIES_MAX, name);
    list(UNKNOWN_COLLATIONS, "unknown_collations", ENTRIES_MAX, |it| {
        format!("{} ({})", name(&it[0]), name(&it[1]))
    });
    list(OTHER_COLLATIONS, "other_collations", ENTRIES_MAX, |it| {
        format!("{} has {} instead of {}", name(&it[0]), name(&it[1]), name(&it[2]))
    });
    detail
}

/// The progress of a state transfer. The total is the size of the donor's directory, which includes files that are not copied.
fn transfer(seen: &mut Observed, transfer: &Value) -> Option<String> {
    let (done, total) = (transfer["done"].as_u64()?, transfer["total"].as_u64().filter(|total| *total > 0)?);
    progress::record(seen, done / TRANSFER_STEP.max(total / 100));
    let percent = (done.saturating_mul(20) / total).min(19) * 5;
    if percent == 0 {
        return Some("state transfer started".to_owned());
    }
    let left = transfer["seconds"].as_u64()?.saturating_mul(total.saturating_sub(done)) / done;
    Some(format!("state transfer {percent}%, about {} min left", left.div_ceil(60).max(1)))
}

fn fact<'a>(member: &'a MemberFacts, key: &str) -> Option<&'a str> {
    member.seen.as_ref()?.facts.get(key).map(String::as_str)
}

/// Whether the writer has `member` in its view, if the writer reports one.
pub fn is_confirmed(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let own = parts::member_name(service.name, member.slot, member.member);
    let view = decide::leader(service).and_then(|writer| fact(writer, VIEW));
    view.is_none_or(|view| view.split(", ").any(|name| name == own))
}

/// The conditions that make a service at least degraded.
pub fn degrading(service: &ServiceFacts<'_>) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for member in &service.members {
        let title = parts::title(service, member);
        if parts::is_ready(member) && !is_confirmed(service, member) {
            reasons.push(reason::not_in_writers_view(&title));
        }
        reasons.extend(fact(member, FULL).map(|limit| reason::connections_exhausted(&title, limit)));
    }
    if let Some(writer) = decide::leader(service) {
        reasons.extend(fact(writer, THROTTLED).map(|_| reason::flow_control()));
        reasons.extend(fact(writer, UNKNOWN_COLLATIONS).map(reason::unknown_collations));
    }
    reasons
}

/// Lines for `muster status NAME` about objects that Muster does not change.
pub fn notes(service: &ServiceFacts<'_>) -> Vec<String> {
    let Some(writer) = decide::leader(service) else { return Vec::new() };
    let collations = fact(writer, OTHER_COLLATIONS).map(|databases| {
        format!(
            "collation: {databases}; convert it with ALTER DATABASE and ALTER TABLE, or declare its `collation` in `databases`"
        )
    });
    let keyless = fact(writer, KEYLESS)
        .map(|tables| format!("no primary key: {tables}; a large change to such a table stalls all writes"));
    // The server's message for this error does not mention the key.
    let required = Settings::of(service.spec).require_primary_key.then(|| {
        "primary keys: required; CREATE TABLE without one fails with error 4165 (see `require_primary_key`)".to_owned()
    });
    required.into_iter().chain(keyless).chain(collations).collect()
}
