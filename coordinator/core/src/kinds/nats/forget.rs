//! A server that was replaced is taken off the list that the others keep. Until then they count its vote, and streams that it
//! had get no new copy: after the second replacement a stream with three of them has one, and stops. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use serde_json::Value;

use super::render::{CLIENT_PORT, CONFIG};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, parts};
use crate::model::procedure::Procedure;
use crate::state::command::TaskDraft;

/// The procedure's name.
const NAME: &str = "forget-server";
/// Fact of the server that leads: whom it counts beside itself, with commas between them. `NAME` answers, `ID=NAME` does not.
pub const COUNTED: &str = "counted";
/// Silence after which a server counts as gone, in nanoseconds: they speak to each other every second.
const SILENCE_NS: u64 = 30_000_000_000;
/// Record: the ids of those that could not be taken off, with commas between them.
const LEFT: &str = "left";
/// Argument: the id.
const ID: &str = "id";
const SCRIPT: &str = include_str!("forget.sh");
/// Tries before it is left to an operator. An image may have no shell.
const TRIES_MAX: usize = 5;
/// What is said of one that is off the list already.
const OFF: &str = "not a member";

/// Whom the server counts, if it leads. One that was away since then has no name there, but a sentence.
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

/// Those that are counted, silent and no members, by id and name. Only while every member serves and answers the one that leads:
/// then it is none of them, and one is there that can have its streams.
fn strangers<'a>(service: &'a ServiceFacts<'_>) -> Vec<(&'a str, &'a str)> {
    if parts::all_serve(service).is_err() {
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

/// It was tried often enough.
fn is_left(service: &ServiceFacts<'_>, id: &str) -> bool {
    service.records.get(LEFT).is_some_and(|left| left.split(',').any(|one| one == id))
}

/// What an operator has to do by hand.
pub fn left(service: &ServiceFacts<'_>) -> Option<String> {
    let (id, name) = strangers(service).into_iter().find(|(id, _)| is_left(service, id))?;
    let who = if name.is_empty() { id } else { name };
    let slot = service.members.first()?.slot;
    Some(format!(
        "its servers still count {who}, which was replaced, and streams that it had lack a copy: take it off with NATS' own \
         program and the login `system`, `nats server raft peer-remove {who}`; the password is in what `muster exec \
         {}/{slot} -- cat {CONFIG}` prints",
        service.name
    ))
}

pub fn due(service: &ServiceFacts<'_>) -> Option<Procedure> {
    let (id, name) = strangers(service).into_iter().find(|(id, _)| !is_left(service, id))?;
    Some(Procedure {
        name: NAME.to_owned(),
        why: format!(
            "{} was replaced: streams that it had get a new copy",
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
        return ProcedureStep::Failed("no server is named".to_owned());
    };
    let why = match answers.last().map(|(_, outcome)| outcome) {
        Some(TaskOutcome::Done { .. }) => OFF,
        Some(TaskOutcome::Failed { why } | TaskOutcome::Refused { why }) => why.trim(),
        Some(TaskOutcome::Interrupted) => "the agent went away",
        None => "",
    };
    if why.contains(OFF) {
        return ProcedureStep::Done("the others count it no more".to_owned());
    }
    if answers.len() >= TRIES_MAX {
        if is_left(service, id) {
            return ProcedureStep::Failed(format!("it has to be taken off by hand: {why}"));
        }
        let before = service.records.get(LEFT).map(|left| format!("{left},")).unwrap_or_default();
        return ProcedureStep::Record { key: LEFT.to_owned(), value: format!("{before}{id}") };
    }
    let ready: Vec<_> = service.members.iter().filter(|member| parts::is_ready(member)).collect();
    let Some(through) = ready.get(answers.len() % ready.len().max(1)) else {
        return ProcedureStep::Wait("no member serves".to_owned());
    };
    let port = CLIENT_PORT.to_string();
    let argv = ["/bin/bash", "-c", SCRIPT, NAME, id, CONFIG, &port].map(str::to_owned).to_vec();
    let task =
        TaskDraft { member: through.member, guard: None, what: TaskKind::Exec { argv }, timeout_ms: 10_000 };
    ProcedureStep::Task {
        label: "a server that was replaced is taken off the list".to_owned(),
        task: Box::new(task),
    }
}
