//! Interprets a member's status probe: role, readiness, flags and detail. The same condition gives the same value.

use muster_model::observed::MemberStatus;
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use muster_state::model::observed::Observed;
use serde_json::Value;

use super::conditions;
use super::settings::{Mode, Settings};
use crate::kind::versions::VERSION;
use crate::kind::{MemberFacts, parts};

/// Role: the writer.
pub const LEADER: &str = "leader";
/// Role: synced, but not the writer.
pub const REPLICA: &str = "replica";
/// Role: sending a state transfer, or desynced.
pub const DONOR: &str = "donor";
/// Role: receiving a state transfer (SST or IST).
pub const JOINING: &str = "joining";
/// Role: running outside the primary component, and so not serving.
pub const APART: &str = "apart";
/// Fact: the number of votes in the member's view, if any is missing.
pub const VIEW_SIZE: &str = "sees";
/// The cluster UUID reported by a member that never had one or has lost it.
pub const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";
/// The `why` of the supervisor while its server runs and finds no cluster.
const WHY_AWAITS_BOOTSTRAP: &str = "waits for the others";
/// The detail of a member whose status probe, or whose server, gives no response.
const NOT_RESPONDING: &str = "not responding";
/// Fixed phrases in the `why` that supervisors of all releases report, and how each is displayed.
const WHY_PHRASES: [(&str, &str); 10] = [
    (WHY_AWAITS_BOOTSTRAP, "waiting for the other members"),
    (
        "waits until the others have noticed that it was gone",
        "waiting to be evicted from the old view before rejoining",
    ),
    (
        "its data is ahead of the others: waits until they have applied what they received",
        "ahead of the other members: waiting for them to apply their queued writes",
    ),
    ("does not answer", NOT_RESPONDING),
    (
        "not overwritten; replace this member if nothing of it is needed",
        "not overwritten; replace this member if its data is not needed",
    ),
    ("without the history of any cluster", "without a cluster UUID"),
    ("copies of the data failed: look at its log", "state transfers failed: check its log"),
    ("a copy needs", "a state transfer needs"),
    ("and some, there is room for", "plus a reserve, but the available space is"),
    ("its own was", "but previously belonged to"),
];
/// Tokens in Galera's `wsrep_local_state_comment` while a member receives a state transfer.
const TRANSFER_STATES: [&str; 3] = ["Joining", "SST", "IST"];
/// The maximum number of characters displayed of a member's `why`.
const WHY_MAX: usize = 240;
/// The longest receive queue with which a member counts as caught up.
pub const QUEUE_MAX: u64 = 20;
/// Fact: the member is a donor. This is separate from the role, because the writer can be a donor too.
const SENDS_TRANSFER: &str = "gives-a-copy";
/// Fact: the member is receiving or preparing a state transfer. It is absent while the member only waits for
/// one.
const RECEIVES_TRANSFER: &str = "takes-a-copy";
/// The steps, in hours, to which the time covered by the gcache is rounded down.
const GCACHE_HOURS: [u32; 6] = [48, 24, 12, 6, 3, 1];

pub fn interpret(spec: &ServiceSpec, status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let Some(report) = parts::answer_json(status, "status") else {
        NOT_RESPONDING.clone_into(&mut seen.detail);
        return seen;
    };
    let settings = Settings::of(spec);
    let (synced, writer) = (report["synced"] == true, report["writer"] == true);
    let uuid = report["uuid"].as_str().filter(|uuid| synced && *uuid != NIL_UUID);
    let has_uuid = uuid.is_some();
    if let Some(uuid) = uuid {
        seen.system_id = Some(uuid.to_owned());
    }
    seen.role = Some(role(&report, synced, writer).to_owned());
    seen.writes = writer.then(|| report["writes"] == true);
    seen.ready = synced && has_uuid && report["leaving"] != true && seen.writes != Some(false);
    seen.caught_up = seen.ready && report["queue"].as_u64().unwrap_or(0) <= QUEUE_MAX;
    seen.facts.extend(report["version"].as_str().map(|version| (VERSION.to_owned(), version.to_owned())));
    if let Some(size) = size(&report, settings, synced) {
        seen.facts.insert(VIEW_SIZE.to_owned(), size.to_string());
        seen.flag(MemberFlag::PartialView);
    }
    if !synced && report["why"] == WHY_AWAITS_BOOTSTRAP && report["leaving"] != true {
        seen.flag(MemberFlag::AwaitsBootstrap);
    }
    for (what, fact) in [("donor", SENDS_TRANSFER), ("copying", RECEIVES_TRANSFER)] {
        if report[what] == true {
            seen.facts.insert(fact.to_owned(), "yes".to_owned());
        }
    }
    let conditions = conditions::record(&mut seen, &report);
    seen.detail = [detail(&report, settings, synced, has_uuid), conditions].concat().join(", ");
    seen
}

/// Whether the member is a donor. Stopping it would abort the transfer, and it may have the only complete
/// data.
pub fn is_donor(member: &MemberFacts) -> bool {
    let sends = member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(SENDS_TRANSFER));
    sends || parts::has_role(member, DONOR)
}

/// Whether the member is receiving a state transfer, which would start over if the member were stopped.
pub fn is_receiving_transfer(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(RECEIVES_TRANSFER))
}

fn role(report: &Value, synced: bool, writer: bool) -> &'static str {
    match report["state"].as_str().unwrap_or_default() {
        _ if writer => LEADER,
        _ if synced => REPLICA,
        "Donor/Desynced" => DONOR,
        "Joining" | "Joined" => JOINING,
        state if TRANSFER_STATES.iter().any(|token| state.contains(token)) => JOINING,
        _ => APART,
    }
}

/// The number of votes in the member's view, if any is missing.
fn size(report: &Value, settings: &Settings, synced: bool) -> Option<u64> {
    let size = report["size"].as_u64().filter(|_| synced && settings.mode != Mode::Single);
    size.filter(|size| *size < u64::from(settings.votes()))
}

/// A member's `why`, shortened and in standard terms.
fn displayed(why: &str) -> String {
    let short: String = why.chars().take(WHY_MAX).collect();
    WHY_PHRASES.iter().fold(short, |text, (reported, shown)| text.replace(reported, shown))
}

fn detail(report: &Value, settings: &Settings, synced: bool, has_uuid: bool) -> Vec<String> {
    let mut detail = Vec::new();
    let why = report["why"].as_str().unwrap_or_default();
    if !synced && !why.is_empty() && report["transfer"].is_null() {
        detail.push(displayed(why));
    }
    if synced && !has_uuid {
        detail.push("has lost its cluster UUID (all zeros)".to_owned());
    }
    if synced && report["writer"] == true && report["writes"] != true {
        detail.push("write check is failing".to_owned());
    }
    if report["leaving"] == true {
        detail.push("stopping".to_owned());
    }
    if settings.mode == Mode::Single || !synced {
        return detail;
    }
    if let Some(size) = size(report, settings, synced) {
        let what = if settings.arbitrators() > 0 { "votes" } else { "members" };
        detail.push(format!("sees {size} of {} {what}", settings.votes()));
    }
    if report["queue"].as_u64().is_some_and(|queue| queue > QUEUE_MAX) {
        detail.push("lagging".to_owned());
    }
    if let Some(hours) = report["reach_hours"].as_f64() {
        let class = GCACHE_HOURS.into_iter().find(|class| hours >= f64::from(*class));
        detail.push(class.map_or_else(
            || "gcache covers less than 1 h".to_owned(),
            |class| format!("gcache covers {class} h or more"),
        ));
    }
    detail
}
