//! Why a service or a host is as it is: what the scheduler says, what is waited for, what happened last. Decides nothing.

use muster_model::ids::{HostId, Name, Slot};
use muster_model::time::Timestamp;
use muster_model::view::{EventView, ExplainSection, ExplainView};

use crate::facts::{brake, kind_of, layout_of, service_facts};
use crate::kind::{Layout, MemberFacts, ServiceFacts, UpdateStep, why_not_ready};
use crate::placement::scheduler;
use crate::reconcile::{maintenance_waits, may_start, replace_refusal, rests, surplus_waits};
use crate::state::{State, Step};
use muster_model::reason::Reason;

/// Events that are shown.
const EVENTS: usize = 12;

/// A service with its parts; absent if there is none of this name.
#[must_use]
pub fn service(state: &State, name: &Name, now: Timestamp) -> Option<ExplainView> {
    state.services.get(name)?;
    let family: Vec<&Name> = state.family(name).map(|(name, _)| name).collect();
    let mut sections = Vec::new();
    let root = state.root(name);
    section(&mut sections, "Operation", operation(state, root));
    for name in family.iter().filter(|part| **part == name || root == name) {
        let Some(facts) = service_facts(state, name, now) else { continue };
        section(&mut sections, &format!("Placement of {name}"), placement(state, name));
        section(&mut sections, &format!("Gates of {name}"), gates(state, &facts, now));
    }
    let about = |about: &str| {
        let service = about.split('/').next().unwrap_or_default();
        family.iter().any(|name| name.as_str() == service)
    };
    Some(ExplainView { about: name.to_string(), sections, events: events(state, about) })
}

/// One slot of a service; absent if it has none of this number.
#[must_use]
pub fn slot(state: &State, slot: &Slot, now: Timestamp) -> Option<ExplainView> {
    let (service, facts) = (&slot.service, service_facts(state, &slot.service, now)?);
    let member = facts.members.iter().find(|member| member.slot == slot.index);
    let layout = layout_of(service, state.services.get(service)?)?;
    if member.is_none() && !layout.indexes().contains(&slot.index) {
        return None;
    }
    let mut sections = Vec::new();
    section(&mut sections, "Operation", operation(state, state.root(service)));
    section(&mut sections, "Placement", place(state, service, &layout, slot.index));
    if let Some(member) = member {
        let ready = member.seen.as_ref().is_some_and(|seen| seen.ready);
        let why = (!ready).then(|| why_not_ready(&facts, member));
        let gates = why.into_iter().chain([member_gates(state, &facts, member, now)]);
        section(&mut sections, "Gates", gates.collect());
    }
    let events = events(state, |about| about == slot.to_string());
    Some(ExplainView { about: slot.to_string(), sections, events })
}

/// A host: what is on it, and whether that could leave it.
#[must_use]
pub fn host(state: &State, id: &HostId, now: Timestamp) -> Option<ExplainView> {
    let row = state.hosts.get(id)?;
    let mut sections = Vec::new();
    let up = if row.is_up() { "its agent beats" } else { "its agent is silent" };
    let mut lines = vec![
        format!("{up} for {}", now.since(row.since)),
        format!("scheduling: {}", format!("{:?}", row.scheduling).to_lowercase()),
    ];
    lines.extend(brake(state));
    lines.extend(row.conditions.iter().map(|c| format!("{}: {}", c.code, c.text)));
    section(&mut sections, "Host", lines);
    if row.is_in_maintenance() {
        section(&mut sections, "Maintenance", prepared(state, id, now));
    }
    section(&mut sections, "Members", on_host(state, id, now));
    let events = events(state, |about| about == row.name.as_str());
    Some(ExplainView { about: row.name.to_string(), sections, events })
}

/// How far a host in maintenance is.
fn prepared(state: &State, id: &HostId, now: Timestamp) -> Vec<String> {
    let Some(row) = state.hosts.get(id) else { return Vec::new() };
    if !row.resting {
        let waits = maintenance_waits(state, id, row.outage_accepted, now);
        return waits.into_iter().map(|why| format!("waits: {why}")).collect();
    }
    if rests(state, id) {
        return vec!["rests: nothing of the platform runs on it".to_owned()];
    }
    let left = state.members_on(id).filter(|(_, member)| !member.is_at_rest());
    left.map(|(_, member)| match member.refused() {
        Some(why) => format!("waits: {} is {why}", member.slot),
        None => format!("stops: {}", member.slot),
    })
    .collect()
}

fn section(sections: &mut Vec<ExplainSection>, title: &str, lines: Vec<String>) {
    if !lines.is_empty() {
        sections.push(ExplainSection { title: title.to_owned(), lines });
    }
}

fn operation(state: &State, root: &Name) -> Vec<String> {
    let Some((id, operation)) = state.holder(root) else { return vec!["none runs".to_owned()] };
    let mut lines =
        vec![format!("{} {id} of {}: {}", operation.kind.name(), operation.service, operation.status)];
    if let Step::Procedure { procedure, .. } = &operation.step {
        lines.push(format!("in it {}: {}", procedure.name, procedure.why));
    }
    if let Some(needs) = &operation.needs_operator {
        lines.push(format!("waits for you: {}; {}", needs.reason, needs.remedy));
    }
    lines
}

/// Each slot with every host: why it is there, or why it cannot be there.
fn placement(state: &State, name: &Name) -> Vec<String> {
    let row = state.services.get(name);
    let Some(layout) = row.and_then(|row| layout_of(name, row)) else { return Vec::new() };
    layout.indexes().into_iter().flat_map(|slot| place(state, name, &layout, slot)).collect()
}

fn place(state: &State, name: &Name, layout: &Layout, slot: u32) -> Vec<String> {
    let members = state.members_of(name);
    let at = members.get(&slot).map(|(id, m)| format!("member {id} on {}", state.host_name(&m.host)));
    let first = format!("{name}/{slot}: {}", at.unwrap_or_else(|| "not placed".to_owned()));
    let verdicts = scheduler::verdicts(state, name, layout, slot).into_iter();
    std::iter::once(first).chain(verdicts.map(|(host, verdict)| format!("  {host}: {verdict}"))).collect()
}

fn gates(state: &State, facts: &ServiceFacts<'_>, now: Timestamp) -> Vec<String> {
    let Some(kind) = state.services.get(facts.name).and_then(kind_of) else { return Vec::new() };
    let mut lines = Vec::new();
    let health = kind.health(facts);
    let reasons = health.reasons.iter().map(|reason| format!(": {reason}"));
    lines.push(format!("{}{}", health.word, reasons.collect::<String>()));
    if kind.is_made_once(facts.name, facts.spec) {
        let formed =
            if facts.formed { "formed once, nothing will initialise it again" } else { "not formed yet" };
        lines.push(formed.to_owned());
    }
    if let Err(why) = kind.may_place(facts) {
        lines.push(format!("empty slots wait: {why}"));
    }
    for member in &facts.members {
        lines.push(member_gates(state, facts, member, now));
    }
    if let Some(procedure) = kind.procedures().and_then(|kind| kind.due(facts)) {
        lines.push(format!("due: {}: {}", procedure.name, procedure.why));
    }
    match kind.next_update(facts) {
        UpdateStep::Wait(why) | UpdateStep::Fail(why) => lines.push(format!("updates wait: {why}")),
        UpdateStep::Done | UpdateStep::Recreate(_) | UpdateStep::Switch { .. } => {}
    }
    lines.extend(surplus_waits(state, facts.name, now));
    lines
}

fn member_gates(state: &State, facts: &ServiceFacts<'_>, member: &MemberFacts, now: Timestamp) -> String {
    let title = format!("{}/{}", facts.name, member.slot);
    let row = state.members.get(&member.member);
    let kind = state.services.get(facts.name).and_then(kind_of);
    let start = row.filter(|row| !row.started).map(|row| may_start(state, facts.name, row, now));
    if let Some(Err(why)) = start {
        return format!("{title} does not start: {why}");
    }
    let stop = kind.map_or(Ok(()), |kind| kind.may_stop(facts, member.member));
    let stop = stop
        .err()
        .map_or_else(|| "may be stopped".to_owned(), |wait| format!("may not be stopped: {}", wait.0));
    let replace = replace_refusal(state, facts.name, member.slot, false, now);
    let replace =
        replace.map_or_else(|| "may be replaced".to_owned(), |why| format!("may not be replaced: {why}"));
    format!("{title} {stop}; {replace}")
}

fn on_host(state: &State, id: &HostId, now: Timestamp) -> Vec<String> {
    let here = state.members.on(id);
    here.map(|(member_id, member)| {
        let (service, slot) = (&member.slot.service, member.slot.index);
        if state.members_of(service).get(&slot).is_none_or(|(active, _)| *active != member_id) {
            return format!("{} leaves", member.title(member_id));
        }
        match crate::reconcile::stays(state, service, slot, id, now) {
            Some(why) => format!("{} stays: {why}", member.slot),
            None => format!("{} can go to another host", member.slot),
        }
    })
    .collect()
}

fn events(state: &State, about: impl Fn(&str) -> bool) -> Vec<EventView> {
    let ours = state.events.iter().rev().filter(|event| about(&event.about)).take(EVENTS);
    let mut found: Vec<EventView> = ours.map(|event| EventView::clone(event)).collect();
    found.reverse();
    found
}
