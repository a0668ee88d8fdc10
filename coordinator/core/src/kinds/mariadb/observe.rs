//! Interprets a member's status probe: role, readiness, flags and detail. The same condition gives the same value.

use muster_model::observed::MemberStatus;
use muster_model::reason::MemberFlag;
use muster_model::spec::ServiceSpec;
use serde_json::Value;

use super::conditions;
use super::settings::{Mode, Settings};
use crate::kind::versions::VERSION;
use crate::kind::{MemberFacts, parts};
use crate::model::observed::Observed;

/// Clients write here.
pub const LEADER: &str = "leader";
/// In step with the others.
pub const REPLICA: &str = "replica";
/// Gives a copy of its data to another.
pub const DONOR: &str = "donor";
/// Takes a copy, or what it missed.
pub const JOINING: &str = "joining";
/// Runs without the others: serves nothing.
pub const APART: &str = "apart";
/// How many votes its view has, while some are missing.
pub const SEES: &str = "sees";
/// The history of a member that has none, or has lost track of it.
pub const NO_HISTORY: &str = "00000000-0000-0000-0000-000000000000";
/// The `why` of `muster-mariadb` while its server runs and finds no cluster.
const WHY_AWAITS_BOOTSTRAP: &str = "waits for the others";
/// The detail of a member whose status probe, or whose server, gives no response.
const NOT_RESPONDING: &str = "not responding";
/// Fixed phrases in the `why` of `muster-mariadb`, which released images report, and how each is displayed.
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
/// Longest of a member's own words that are shown.
const WHY_MAX: usize = 240;
/// A longer queue of foreign writes is not caught up.
pub const QUEUE_MAX: u64 = 20;
/// The fact that a member gives a copy; the one that takes the writes can be it, too.
const GIVES: &str = "gives-a-copy";
/// The fact that a copy comes to a member, or has come and is made ready. One that only waits for a copy says nothing of it.
const TAKES: &str = "takes-a-copy";
/// Classes in which the reach of the write cache is told, hours.
const REACHES: [u32; 6] = [48, 24, 12, 6, 3, 1];

pub fn interpret(spec: &ServiceSpec, status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    if !seen.running {
        return seen;
    }
    let Some(said) = parts::answer_json(status, "status") else {
        NOT_RESPONDING.clone_into(&mut seen.detail);
        return seen;
    };
    let settings = Settings::of(spec);
    let (synced, writer) = (said["synced"] == true, said["writer"] == true);
    let uuid = said["uuid"].as_str().filter(|uuid| synced && *uuid != NO_HISTORY);
    let has_history = uuid.is_some();
    if let Some(uuid) = uuid {
        seen.system_id = Some(uuid.to_owned());
    }
    seen.role = Some(role(&said, synced, writer).to_owned());
    seen.writes = writer.then(|| said["writes"] == true);
    seen.ready = synced && has_history && said["leaving"] != true && seen.writes != Some(false);
    seen.caught_up = seen.ready && said["queue"].as_u64().unwrap_or(0) <= QUEUE_MAX;
    seen.facts.extend(said["version"].as_str().map(|version| (VERSION.to_owned(), version.to_owned())));
    if let Some(size) = size(&said, settings, synced) {
        seen.facts.insert(SEES.to_owned(), size.to_string());
        seen.flag(MemberFlag::PartialView);
    }
    if !synced && said["why"] == WHY_AWAITS_BOOTSTRAP && said["leaving"] != true {
        seen.flag(MemberFlag::AwaitsBootstrap);
    }
    for (what, fact) in [("donor", GIVES), ("copying", TAKES)] {
        if said[what] == true {
            seen.facts.insert(fact.to_owned(), "yes".to_owned());
        }
    }
    let conditions = conditions::record(&mut seen, &said);
    seen.detail = [detail(&said, settings, synced, has_history), conditions].concat().join(", ");
    seen
}

/// Its copy would be lost with it, and perhaps the only whole data.
pub fn gives_a_copy(member: &MemberFacts) -> bool {
    let gives = member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(GIVES));
    gives || parts::has_role(member, DONOR)
}

/// Ended now, it would need another one from the beginning.
pub fn takes_a_copy(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(TAKES))
}

fn role(said: &Value, synced: bool, writer: bool) -> &'static str {
    match said["state"].as_str().unwrap_or_default() {
        _ if writer => LEADER,
        _ if synced => REPLICA,
        "Donor/Desynced" => DONOR,
        "Joining" | "Joined" => JOINING,
        state if TRANSFER_STATES.iter().any(|token| state.contains(token)) => JOINING,
        _ => APART,
    }
}

/// Votes in its view, if any is missing.
fn size(said: &Value, settings: &Settings, synced: bool) -> Option<u64> {
    let size = said["size"].as_u64().filter(|_| synced && settings.mode != Mode::Single);
    size.filter(|size| *size < u64::from(settings.votes()))
}

/// A member's `why`, shortened and in standard terms.
fn displayed(why: &str) -> String {
    let short: String = why.chars().take(WHY_MAX).collect();
    WHY_PHRASES.iter().fold(short, |text, (reported, shown)| text.replace(reported, shown))
}

fn detail(said: &Value, settings: &Settings, synced: bool, has_history: bool) -> Vec<String> {
    let mut detail = Vec::new();
    let why = said["why"].as_str().unwrap_or_default();
    if !synced && !why.is_empty() && said["transfer"].is_null() {
        detail.push(displayed(why));
    }
    if synced && !has_history {
        detail.push("has lost its cluster UUID (all zeros)".to_owned());
    }
    if synced && said["writer"] == true && said["writes"] != true {
        detail.push("write check is failing".to_owned());
    }
    if said["leaving"] == true {
        detail.push("stopping".to_owned());
    }
    if settings.mode == Mode::Single || !synced {
        return detail;
    }
    if let Some(size) = size(said, settings, synced) {
        let what = if settings.arbitrators() > 0 { "votes" } else { "members" };
        detail.push(format!("sees {size} of {} {what}", settings.votes()));
    }
    if said["queue"].as_u64().is_some_and(|queue| queue > QUEUE_MAX) {
        detail.push("lagging".to_owned());
    }
    if let Some(hours) = said["reach_hours"].as_f64() {
        let class = REACHES.into_iter().find(|class| hours >= f64::from(*class));
        detail.push(class.map_or_else(
            || "gcache covers less than 1 h".to_owned(),
            |class| format!("gcache covers {class} h or more"),
        ));
    }
    detail
}
