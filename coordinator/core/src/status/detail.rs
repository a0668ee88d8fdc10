//! The details on a service's status page: versions, quorum, failover candidates and recent events.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::reason::Signal;
use muster_model::time::Timestamp;

use crate::apply::PLATFORM;
use crate::facts::{kind_of, service_facts};
use crate::kind::versions::VERSION;
use crate::kind::{Child, ServiceFacts};
use crate::reconcile::kept_image;
use crate::state::{Operation, OperationKind, Outcome, Service, State};

/// The detail lines of a service's status. Empty for a child service.
#[must_use]
pub fn details(state: &State, name: &Name, now: Timestamp) -> Vec<String> {
    let Some(row) = state.services.get(name).filter(|row| row.parent.is_none()) else { return Vec::new() };
    let (Some(facts), Some(kind)) = (service_facts(state, name, now), kind_of(row)) else {
        return Vec::new();
    };
    let mut lines = Vec::new();
    let service_lines = kind.detail(&facts);
    lines.extend(versions(&facts));
    lines.extend(crate::describe::engine_review::details(&row.spec));
    lines.extend(service_lines);
    lines.extend(crate::describe::standby::details(state, name, now));
    lines.extend(crate::describe::entry::details(state, name));
    lines.extend(crate::describe::routes::details(state, name, now));
    let written = kind.children(name, &row.spec);
    for (child, row) in state.children(name) {
        let facts = service_facts(state, child, now);
        lines.extend(facts.zip(kind_of(row)).map(|(facts, kind)| kind.detail(&facts)).unwrap_or_default());
        lines.extend(keeps(child, row, &written));
    }
    if kind.layout(name, &row.spec).has_data {
        lines.extend(moved(state, name, now));
        lines.extend((!row.spec.is_backed_up() && row.parent.is_none()).then(|| "backup: none".to_owned()));
    }
    lines.extend(undone(state, name, now));
    lines
}

/// Reports a child service that kept its newer image when its owner was rolled back.
fn keeps(name: &Name, part: &Service, written: &[Child]) -> Option<String> {
    let role = &part.parent.as_ref()?.role;
    let child = written.iter().find(|child| child.role == *role)?;
    let (image, why) = kept_image(part, &child.spec)?;
    Some(format!("{name} keeps image {image}: {why}"))
}

/// `version 15.20`, or which member runs which.
fn versions(facts: &ServiceFacts<'_>) -> Option<String> {
    let mut slots: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in &facts.members {
        if let Some(version) = member.seen.as_ref().and_then(|seen| seen.facts.get(VERSION)) {
            slots.entry(version).or_default().push(member.slot.to_string());
        }
    }
    match slots.len() {
        0 => None,
        1 => slots.keys().next().map(|version| format!("version {version}")),
        _ => {
            let each = slots.iter().map(|(version, slots)| format!("{version} in slot {}", slots.join(", ")));
            Some(format!("versions: {}", each.collect::<Vec<_>>().join("; ")))
        }
    }
}

/// Reports the last change of primary, if it is still in the event history.
fn moved(state: &State, name: &Name, now: Timestamp) -> Option<String> {
    let prefix = format!("{name}/");
    let last = state
        .events
        .iter()
        .rev()
        .find(|event| event.about.starts_with(&prefix) && event.has(Signal::BecamePrimary))?;
    Some(format!("{} has been the primary for {}", last.about, now.since(last.at)))
}

/// Reports an automatic rollback, unless the service has changed since.
fn undone(state: &State, name: &Name, now: Timestamp) -> Option<String> {
    let mut of_family = state.operations.values().filter(|op| state.root(&op.service) == name);
    let is_automatic = |op: &Operation| op.outcome.is_some_and(|(_, outcome)| outcome == Outcome::RolledBack);
    let is_requested = |op: &Operation| {
        let back = matches!(op.kind, OperationKind::Rollback | OperationKind::RollbackTo { .. });
        back && op.actor != PLATFORM
    };
    let last = of_family.rfind(|op| is_automatic(op) || is_requested(op)).filter(|op| is_automatic(op))?;
    let row = state.services.get(name)?;
    let (at, _) = last.outcome?;
    let still = row.rolled_back == Some(row.revision);
    still.then(|| format!("rolled back automatically {} ago: {}", now.since(at), last.status))
}
