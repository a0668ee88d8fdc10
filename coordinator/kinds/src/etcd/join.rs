//! Adds a member to an existing cluster: removes lost members from the member list, adds the new one as a learner, starts
//! it, and promotes it once it has caught up. Each change needs a quorum of the old members but no free space in their
//! databases, because a full one is defragmented only when all members are available.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{Act, Ask, Guard, Predicate, Probe, TaskKind};
use muster_model::reason::Reason;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde::Deserialize;
use serde_json::{Value, json};

use super::observe::is_synced;
use super::render::{HEALTH, PEER_PORT};
use super::{CLIENT_PORT, LEARNER, quorum_recovery, reason};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

pub const JOIN: &str = "etcd-join";
/// The label of the task that reads the member list.
const LIST: &str = "list of members";
/// The ends of the labels of membership changes, after the member's name.
const REMOVE: &str = " is taken off the list";
const ADD: &str = " is put on the list";
const PROMOTE: &str = " gets its vote";
/// Failed tasks before the operation pauses for an operator. etcd rejects changes while its members are still connecting.
const TRIES_MAX: usize = 20;
const TIMEOUT_MS: u64 = 5_000;

/// An entry of etcd's member list.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    /// Empty until the member's first start.
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    learner: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct List {
    members: Vec<Row>,
}

/// The key of the record that holds the ID of the last member of this slot that was added to the member list.
fn listed_key(slot: u32) -> String {
    format!("slot-{slot}")
}

/// Whether the member was placed into an existing cluster and is not yet recorded as being on its member list.
pub fn is_unlisted(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    member.joins_existing && service.records.get(&listed_key(member.slot)) != Some(&member.member.to_string())
}

/// Records that the member is on the member list.
pub fn record_listed(member: &MemberFacts) -> ProcedureStep {
    ProcedureStep::Record { key: listed_key(member.slot), value: member.member.to_string() }
}

fn is_learner(member: &MemberFacts) -> bool {
    parts::has_role(member, LEARNER)
}

/// Whether the member counts towards the quorum. One that joins does so only after its first start and its promotion.
pub fn has_vote(service: &ServiceFacts<'_>, member: &MemberFacts) -> bool {
    let ran = !member.joins_existing || member.had_data;
    ran && !is_learner(member) && !is_unlisted(service, member)
}

/// Due if a new member has to be added to the member list, or a learner has to be promoted.
pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    if !service.formed {
        return None;
    }
    let new = service.members.iter().find(|m| m.host_up && (is_unlisted(service, m) || is_learner(m)))?;
    // Membership changes need a leader.
    contact(service, new.member)?;
    Some(Procedure {
        name: JOIN.to_owned(),
        can_wait: false,
        why: format!(
            "adding the new member {}/{} on {} to the cluster",
            service.name, new.slot, new.host_name
        ),
        arguments: BTreeMap::from([("member".to_owned(), new.member.to_string())]),
    })
}

/// The synced voter that receives membership requests. The leader is preferred, so that they need no forwarding.
fn contact<'a>(service: &'a ServiceFacts<'_>, new: MemberId) -> Option<&'a MemberFacts> {
    let good = service
        .members
        .iter()
        .filter(|m| m.member != new && is_synced(m) && !is_unlisted(service, m) && !is_learner(m));
    good.min_by_key(|m| !parts::has_role(m, "leader"))
}

/// Allows one new member at a time, even if its host is down: at its first start, etcd requires the configured peers to
/// match the member list.
pub fn may_place(service: &ServiceFacts<'_>) -> Result<(), Reason> {
    if service.formed && !service.members.is_empty() && !service.members.iter().any(is_synced) {
        return Err(reason::no_leader_to_join(service.name));
    }
    let unsettled = |m: &&MemberFacts| m.host_up && !is_synced(m) || !has_vote(service, m);
    match service.members.iter().find(unsettled) {
        Some(other) if service.formed => Err(parts::why_not_ready(service, other)),
        _ => Ok(()),
    }
}

/// The member that the procedure adds.
fn joining_member<'a>(service: &'a ServiceFacts<'_>, procedure: &Procedure) -> Option<&'a MemberFacts> {
    let wanted = procedure.arguments.get("member");
    service.members.iter().find(|m| Some(&m.member.to_string()) == wanted)
}

/// Whether a paused join can resume: it can now make progress, or must end because the new member or the quorum is lost.
pub fn can_resume(service: &ServiceFacts<'_>, procedure: &Procedure) -> bool {
    let Some(new) = joining_member(service, procedure).filter(|new| new.host_up) else { return true };
    match contact(service, new.member) {
        Some(_) => is_unlisted(service, new) || is_learner(new) || is_synced(new),
        None => needs_recovery(service),
    }
}

/// Whether another procedure must restore the quorum: that of etcd, or that of its database if no member with data is left.
fn needs_recovery(service: &ServiceFacts<'_>) -> bool {
    let mut with_data = service.members.iter().filter(|member| member.had_data);
    quorum_recovery::due(service).is_some() || with_data.all(|member| !member.host_up || member.lost)
}

/// The next step. The member list is read again after every change.
pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let Some(new) = joining_member(service, procedure) else {
        return ProcedureStep::Done(reason::new_member_removed());
    };
    if !new.host_up {
        // Waiting would block replacements in the service group, including that of this member.
        return ProcedureStep::Failed(reason::join_postponed(&new.host_name));
    }
    let Some(contact) = contact(service, new.member) else {
        let why = reason::no_leader(service.name);
        // Waiting would block the recovery.
        return if needs_recovery(service) { ProcedureStep::Failed(why) } else { ProcedureStep::Wait(why) };
    };
    let list = match answers.last() {
        Some((label, TaskOutcome::Done { answer })) if label == LIST => {
            serde_json::from_str::<List>(answer).ok().filter(|list| !list.members.is_empty())
        }
        _ => None,
    };
    let Some(list) = list else { return list_members(service, contact, answers) };
    let Some(url) = peer_url(new) else {
        let reason = reason::no_address(service.name, new.slot);
        return ProcedureStep::stuck(service, new.slot, reason);
    };
    if let Some(gone) = list.members.iter().find(|row| !is_current_member(service, row)) {
        let what = if gone.name.is_empty() { gone.peer_urls.join(", ") } else { gone.name.clone() };
        return task(service, contact, format!("{what}{REMOVE}"), "remove", &json!({ "ID": gone.id }));
    }
    let Some(row) = list.members.iter().find(|row| row.peer_urls.contains(&url)) else {
        let label = format!("{}{ADD}", title(service, new));
        return task(service, contact, label, "add", &json!({ "peerURLs": [url], "isLearner": true }));
    };
    if is_unlisted(service, new) {
        return record_listed(new);
    }
    if !row.learner {
        return if is_synced(new) {
            ProcedureStep::Done(reason::joined(&title(service, new)))
        } else {
            ProcedureStep::Wait(parts::why_not_ready(service, new))
        };
    }
    if is_learner(new) {
        let label = format!("{}{PROMOTE}", title(service, new));
        return task(service, contact, label, "promote", &json!({ "ID": row.id }));
    }
    ProcedureStep::Wait(parts::why_not_ready(service, new))
}

fn title(service: &ServiceFacts<'_>, member: &MemberFacts) -> String {
    parts::member_name(service.name, member.slot, member.member)
}

fn peer_url(member: &MemberFacts) -> Option<String> {
    let address = member.addresses.values().next()?;
    Some(format!("http://{address}:{PEER_PORT}"))
}

/// Whether the entry is a current member of the service. It is matched by name, or by address before its first start.
fn is_current_member(service: &ServiceFacts<'_>, row: &Row) -> bool {
    service.members.iter().any(|member| {
        let here = peer_url(member).is_some_and(|url| row.peer_urls.contains(&url));
        if row.name.is_empty() { here } else { row.name == title(service, member) }
    })
}

fn list_members(
    service: &ServiceFacts<'_>,
    contact: &MemberFacts,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let failed = |(_, outcome): &&(String, TaskOutcome)| !matches!(outcome, TaskOutcome::Done { .. });
    let failures: Vec<_> = answers.iter().filter(failed).collect();
    match failures.last() {
        Some((label, outcome)) if failures.len() >= TRIES_MAX => {
            let why = reason::join_failed(service.name, status(service, label).text(), &outcome.to_string());
            ProcedureStep::stuck(service, contact.slot, why)
        }
        _ => task(service, contact, LIST.to_owned(), "list", &json!({})),
    }
}

/// Describes the task with this label.
fn status(service: &ServiceFacts<'_>, label: &str) -> Reason {
    let change = (label.strip_suffix(REMOVE).map(reason::removing_member))
        .or_else(|| label.strip_suffix(ADD).map(reason::adding_learner))
        .or_else(|| label.strip_suffix(PROMOTE).map(reason::promoting_learner));
    change.unwrap_or_else(|| reason::listing_members(service.name))
}

/// A request to etcd's membership API, guarded by a health check of the member that receives it.
fn task(
    service: &ServiceFacts<'_>,
    contact: &MemberFacts,
    label: String,
    verb: &str,
    body: &Value,
) -> ProcedureStep {
    let health = Probe { timeout_ms: 2_000, ask: Ask::Http(parts::http("GET", CLIENT_PORT, HEALTH)) };
    let http = muster_model::plan::HttpAsk {
        body: Some(body.to_string()),
        ..parts::http("POST", CLIENT_PORT, &format!("/v3/cluster/member/{verb}"))
    };
    let guard = Guard { name: "it has a leader".to_owned(), probe: health, accept: Predicate::Ok };
    let task = TaskDraft {
        member: contact.member,
        guard: Some(guard),
        what: TaskKind::Act { act: Act::Http(http) },
        timeout_ms: TIMEOUT_MS,
    };
    ProcedureStep::Task { status: status(service, &label), label, task: Box::new(task) }
}
