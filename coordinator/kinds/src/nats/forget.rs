//! Removes a replaced server from the JetStream cluster. Until then it counts towards the quorum and its streams get no new
//! replica, so a second replacement would leave a three-replica stream with one, and stop it.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use super::reason;
use super::render::{CLIENT_PORT, CONFIG};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};

const NAME: &str = "forget-server";
/// Fact key: the meta leader's peers, separated by commas. A responsive peer is `NAME`, and a silent one `ID=NAME`.
pub const COUNTED: &str = "counted";
/// The silence after which a peer counts as gone, in nanoseconds. Peers exchange heartbeats every second.
const SILENCE_NS: u64 = 30_000_000_000;
/// Record key: the IDs of the peers that could not be removed, separated by commas.
const LEFT: &str = "left";
/// The procedure's argument with the peer ID.
const ID: &str = "id";
const SCRIPT: &str = include_str!("forget.sh");
/// Attempts before the removal is left to an operator, as with an image that has no shell.
const TRIES_MAX: usize = 5;
/// Part of NATS' error for a peer that was already removed, which the script prints.
const ERROR_NOT_A_MEMBER: &str = "not a member";
/// The stored label of the task. Its wording must not change.
const LABEL: &str = "a server that was replaced is taken off the list";

/// The value of [`COUNTED`], which only the meta leader has. NATS reports a sentence in place of a name that it does not
/// know.
pub fn counted(streams: &Value) -> Option<String> {
    let one = |server: &Value| {
        let id = server["peer"].as_str().filter(|id| id.chars().all(|c| c.is_ascii_alphanumeric()))?;
        let name = server["name"].as_str().filter(|name| !name.contains(' ')).unwrap_or_default();
        let silent = server["offline"] == true || server["active"].as_u64()? > SILENCE_NS;
        Some(if silent { format!("{id}={name}") } else { name.to_owned() })
    };
    let servers = streams.pointer("/meta_cluster/replicas")?.as_array()?;
    let all: BTreeSet<String> = servers.iter().filter_map(one).collect();
    Some(all.into_iter().collect::<Vec<_>>().join(","))
}

/// The ids and names of silent peers that are not members. Every slot must have a member that responds to the leader, so
/// that none of them is removed and one can take the streams. Readiness is not required: it can depend on the removal.
fn stale_peers<'a>(service: &'a ServiceFacts<'_>) -> Vec<(&'a str, &'a str)> {
    if service.members.len() < service.slots as usize || !service.members.iter().all(responds) {
        return Vec::new();
    }
    let counts = |member: &'a MemberFacts| Some((member.member, member.seen.as_ref()?.facts.get(COUNTED)?));
    let Some((leader, counted)) = service.members.iter().find_map(counts) else { return Vec::new() };
    let answers = |other: &MemberFacts| {
        let name = parts::member_name(service.name, other.slot, other.member);
        other.member == leader || counted.split(',').any(|one| one == name)
    };
    match service.members.iter().all(answers) {
        true => counted.split(',').filter_map(|one| one.split_once('=')).collect(),
        false => Vec::new(),
    }
}

fn responds(member: &MemberFacts) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.ready || seen.facts.contains_key(super::WAITS))
}

/// Whether the peer's removal was abandoned.
fn is_abandoned(service: &ServiceFacts<'_>, id: &str) -> bool {
    service.records.get(LEFT).is_some_and(|left| left.split(',').any(|one| one == id))
}

/// Instructions for removing such a peer manually.
pub fn left(service: &ServiceFacts<'_>) -> Option<String> {
    let (id, name) = stale_peers(service).into_iter().find(|(id, _)| is_abandoned(service, id))?;
    let who = if name.is_empty() { id } else { name };
    let slot = service.members.first()?.slot;
    Some(format!(
        "replaced server {who} is still a JetStream peer, so its streams lack a replica; remove it with the NATS CLI as user \
         `system`: `nats server raft peer-remove {who}`; the password is in the output of `muster exec {}/{slot} -- cat \
         {CONFIG}`",
        service.name
    ))
}

pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let (id, name) = stale_peers(service).into_iter().find(|(id, _)| !is_abandoned(service, id))?;
    Some(Procedure {
        name: NAME.to_owned(),
        why: format!(
            "server {} was replaced, and its streams need new replicas",
            if name.is_empty() { id } else { name }
        ),
        can_wait: true,
        arguments: BTreeMap::from([(ID.to_owned(), id.to_owned())]),
    })
}

pub fn proceed(
    service: &ServiceFacts<'_>,
    procedure: &Procedure,
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let Some(id) = procedure.arguments.get(ID) else {
        return ProcedureStep::Failed(reason::peer_not_specified());
    };
    let error = match answers.last().map(|(_, outcome)| outcome) {
        Some(TaskOutcome::Done { .. }) => return ProcedureStep::Done(reason::peer_removed(id)),
        Some(TaskOutcome::Failed { why } | TaskOutcome::Refused { why }) => {
            if why.contains(ERROR_NOT_A_MEMBER) {
                return ProcedureStep::Done(reason::peer_removed(id));
            }
            why.trim()
        }
        Some(TaskOutcome::Interrupted) => "the task was interrupted",
        None => "",
    };
    if answers.len() >= TRIES_MAX {
        if is_abandoned(service, id) {
            return ProcedureStep::Failed(reason::peer_removal_failed(id, error));
        }
        let before = service.records.get(LEFT).map(|left| format!("{left},")).unwrap_or_default();
        return ProcedureStep::Record { key: LEFT.to_owned(), value: format!("{before}{id}") };
    }
    let ready: Vec<_> = service.members.iter().filter(|member| responds(member)).collect();
    let Some(through) = ready.get(answers.len() % ready.len().max(1)) else {
        return ProcedureStep::Wait(reason::no_ready_member());
    };
    let port = CLIENT_PORT.to_string();
    let argv = ["/bin/bash", "-c", SCRIPT, NAME, id, CONFIG, &port].map(str::to_owned).to_vec();
    let task =
        TaskDraft { member: through.member, guard: None, what: TaskKind::Exec { argv }, timeout_ms: 10_000 };
    ProcedureStep::Task { label: LABEL.to_owned(), status: reason::removing_peer(id), task: Box::new(task) }
}
