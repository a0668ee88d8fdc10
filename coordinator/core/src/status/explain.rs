//! Explains the state of a service, slot or host: placement, safety gates and recent events.

use muster_model::ids::{HostId, Name, Slot};
use muster_model::time::Timestamp;
use muster_model::view::{EventView, ExplainSection, ExplainView, HostMember};

use crate::facts::{kind_of, mass_failure_hold, per_host, placed_layout, service_facts};
use crate::kind::{Layout, MemberFacts, ServiceFacts, UpdateStep, why_not_ready};
use crate::placement::scheduler;
use crate::reconcile::{maintenance_waits, may_start, replace_refusal, rests, surplus_status};
use crate::state::{State, Step};

/// The number of events shown.
const EVENTS: usize = 12;

/// Explains the service or the host with this name, or both if they share it.
#[must_use]
pub fn named(state: &State, name: &Name, now: Timestamp) -> Option<ExplainView> {
    let host = state.host_named(name).and_then(|(id, _)| host(state, id, now));
    match (service(state, name, now), host) {
        (Some(service), Some(host)) => Some(ExplainView {
            sections: [service.sections, host.sections].concat(),
            events: service.events,
            ..host
        }),
        (service, host) => service.or(host),
    }
}

/// Explains a service and its children. `None` if it does not exist.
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
    Some(ExplainView {
        about: name.to_string(),
        sections,
        events: events(state, about),
        members: Vec::new(),
        maintenance: Vec::new(),
    })
}

/// Explains one slot. `None` if it does not exist.
#[must_use]
pub fn slot(state: &State, slot: &Slot, now: Timestamp) -> Option<ExplainView> {
    let (service, facts) = (&slot.service, service_facts(state, &slot.service, now)?);
    let member = facts.members.iter().find(|member| member.slot == slot.index);
    let layout = placed_layout(state, service)?;
    if member.is_none() && !layout.indexes().contains(&slot.index) {
        return None;
    }
    let mut sections = Vec::new();
    section(&mut sections, "Operation", operation(state, state.root(service)));
    section(&mut sections, "Placement", place(state, service, &layout, slot.index));
    if let Some(member) = member {
        let ready = member.seen.as_ref().is_some_and(|seen| seen.ready);
        let why = (!ready).then(|| why_not_ready(&facts, member).to_string());
        let gates = why.into_iter().chain([member_gates(state, &facts, member, now)]);
        section(&mut sections, "Gates", gates.collect());
    }
    let events = events(state, |about| about == slot.to_string());
    Some(ExplainView {
        about: slot.to_string(),
        sections,
        events,
        members: Vec::new(),
        maintenance: Vec::new(),
    })
}

/// Explains a host: its members, and whether they could be moved.
#[must_use]
pub fn host(state: &State, id: &HostId, now: Timestamp) -> Option<ExplainView> {
    let row = state.hosts.get(id)?;
    let mut sections = Vec::new();
    let cause = row.impaired.as_ref().map_or("no heartbeat", |it| it.cause.text());
    let up = if row.is_up() { "up".to_owned() } else { format!("down ({cause})") };
    let mut lines = vec![
        format!("{up} for {}", now.since(row.since)),
        format!("scheduling: {}", format!("{:?}", row.scheduling).to_lowercase()),
    ];
    lines.extend(mass_failure_hold(state));
    lines.extend(row.conditions.iter().map(|c| format!("{}: {}", c.code, c.text)));
    section(&mut sections, "Host", lines);
    let maintenance = if row.is_in_maintenance() { prepared(state, id, now) } else { Vec::new() };
    section(&mut sections, "Maintenance", maintenance.clone());
    let members = on_host(state, id, now);
    let bound = state.members_on(id).filter(|(_, member)| per_host::is_per_host(state, &member.slot.service));
    let bound =
        bound.map(|(_, member)| format!("{} stays until the host is removed (`per_host`)", member.slot));
    section(
        &mut sections,
        "Members",
        members.iter().map(|member| member.text.clone()).chain(bound).collect(),
    );
    let events = events(state, |about| about == row.name.as_str());
    Some(ExplainView { about: row.name.to_string(), sections, events, members, maintenance })
}

/// The progress of a host that is entering maintenance.
fn prepared(state: &State, id: &HostId, now: Timestamp) -> Vec<String> {
    let Some(row) = state.hosts.get(id) else { return Vec::new() };
    if !row.resting {
        let waits = maintenance_waits(state, id, row.accepts_outage(), now);
        return waits.into_iter().map(|why| format!("waiting: {why}")).collect();
    }
    if rests(state, id) {
        return vec!["in maintenance: all members are stopped".to_owned()];
    }
    let left = state.members_on(id).filter(|(_, member)| !member.is_at_rest());
    left.map(|(_, member)| match member.refused() {
        Some(guard) => format!("waiting: {} is not stopped: guard failed: {guard}", member.slot),
        None => format!("stopping {}", member.slot),
    })
    .collect()
}

fn section(sections: &mut Vec<ExplainSection>, title: &str, lines: Vec<String>) {
    if !lines.is_empty() {
        sections.push(ExplainSection { title: title.to_owned(), lines });
    }
}

fn operation(state: &State, root: &Name) -> Vec<String> {
    let Some((id, operation)) = state.holder(root) else { return vec!["none in progress".to_owned()] };
    let mut lines =
        vec![format!("{} {id} of {}: {}", operation.kind.title(), operation.service, operation.status)];
    if let Step::Procedure { procedure, .. } = &operation.step {
        lines.push(format!(
            "running procedure {}: {}",
            muster_model::view::operation_name(&procedure.name),
            procedure.why
        ));
    }
    if let Some(needs) = &operation.needs_operator {
        lines.push(format!("paused: {}; {}", needs.reason, needs.remedy));
    }
    lines
}

/// For each slot, the score of every host or the reason why it is excluded.
fn placement(state: &State, name: &Name) -> Vec<String> {
    let Some(layout) = placed_layout(state, name) else { return Vec::new() };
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
    let health = super::writes::health(state, kind, facts);
    let reasons = health.reasons.iter().map(|reason| format!(": {reason}"));
    match state.services.get(facts.name).is_some_and(|service| service.stopped) {
        true => lines.push("stopped by an operator".to_owned()),
        false => lines.push(format!("{}{}", health.word, reasons.collect::<String>())),
    }
    if kind.is_made_once(facts.name, facts.spec) {
        let formed = if facts.formed {
            "bootstrapped; it will not be initialized again"
        } else {
            "not bootstrapped yet"
        };
        lines.push(formed.to_owned());
    }
    if let Err(why) = kind.may_place(facts) {
        lines.push(format!("empty slots cannot be filled yet: {why}"));
    }
    for member in &facts.members {
        lines.push(member_gates(state, facts, member, now));
    }
    if let Some(procedure) = kind.procedures().and_then(|kind| kind.due(facts)) {
        lines.push(format!(
            "pending procedure {}: {}",
            muster_model::view::operation_name(&procedure.name),
            procedure.why
        ));
    }
    match kind.next_update(facts) {
        UpdateStep::Wait(why) | UpdateStep::Fail(why) => lines.push(format!("updates are blocked: {why}")),
        UpdateStep::Done | UpdateStep::Recreate(_) | UpdateStep::Switch { .. } => {}
    }
    lines.extend(surplus_status(state, facts.name, now));
    lines
}

fn member_gates(state: &State, facts: &ServiceFacts<'_>, member: &MemberFacts, now: Timestamp) -> String {
    let title = format!("{}/{}", facts.name, member.slot);
    let row = state.members.get(&member.member);
    let kind = state.services.get(facts.name).and_then(kind_of);
    let start = row.filter(|row| !row.started).map(|row| may_start(state, facts.name, row, now));
    if let Some(Err(why)) = start {
        return format!("{title} cannot start yet: {why}");
    }
    let stop = kind.map_or(Ok(()), |kind| kind.may_stop(facts, member.member));
    let stop =
        stop.err().map_or_else(|| "can be stopped".to_owned(), |why| format!("cannot be stopped: {why}"));
    let replace = replace_refusal(state, facts.name, member.slot, false, now);
    let replace =
        replace.map_or_else(|| "can be replaced".to_owned(), |why| format!("cannot be replaced: {why}"));
    format!("{title} {stop}; {replace}")
}

fn on_host(state: &State, id: &HostId, now: Timestamp) -> Vec<HostMember> {
    let here = state.members.on(id).filter(|(_, member)| !per_host::is_per_host(state, &member.slot.service));
    let queued = crate::reconcile::queued_moves(state, id, now);
    here.map(|(member_id, member)| {
        let (service, slot) = (&member.slot.service, member.slot.index);
        if state.members_of(service).get(&slot).is_none_or(|(active, _)| *active != member_id) {
            return HostMember {
                text: format!("{} is being removed", member.title(member_id)),
                stays: false,
            };
        }
        match crate::reconcile::stays(state, service, slot, id, now) {
            Some(why) => HostMember { text: format!("{} cannot be moved: {why}", member.slot), stays: true },
            None => {
                let wait = queued.iter().find(|(name, _)| name == service).map(|(_, why)| format!("; {why}"));
                let text =
                    format!("{} can be moved to another host{}", member.slot, wait.unwrap_or_default());
                HostMember { text, stays: false }
            }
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
