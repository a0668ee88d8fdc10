//! The updates whose old and new members the gateways compare, and the gateways' verdicts (ADR 67).

use muster_model::ids::Name;

use super::backends::is_routed;
use crate::kinds::gateway::rollout::{self, Verdict};
use crate::kinds::gateway::routes::is_gateway;
use crate::state::format::FORMAT_6;
use crate::state::{Member, Operation, OperationKind, State};

/// The key of an app's comparison, while its update to a new revision runs.
#[must_use]
pub fn key(state: &State, app: &Name) -> Option<String> {
    let (id, update) = state.holder(app).filter(|(_, it)| it.service == *app && is_compared(state, it))?;
    let is_outdated = |row: &Member| {
        row.pending.as_ref().zip(row.rendering.as_ref()).is_some_and(|(new, old)| new.revision > old.revision)
    };
    let brings_revision = !update.todo.is_empty() || state.members.of(app).any(|(_, row)| is_outdated(row));
    let revision = state.services.get(app)?.revision;
    (brings_revision && update.needs_operator.is_none()).then(|| format!("{id}-{revision}"))
}

fn is_compared(state: &State, operation: &Operation) -> bool {
    let is_app = state
        .services
        .get(&operation.service)
        .is_some_and(|row| row.spec.kind.as_str() == "app" && is_routed(row));
    state.format >= FORMAT_6
        && operation.kind == OperationKind::Update
        && operation.outcome.is_none()
        && is_app
}

/// Whether this is a gateway whose members all have the plugin. One without it could not load the routes.
#[must_use]
pub fn can_compare(state: &State, name: &Name) -> bool {
    let has_plugin = |row: &Member| {
        row.rendering.as_ref().is_none_or(|it| rollout::has_plugin(&it.rendered))
            && row.observed.as_ref().is_none_or(|seen| !seen.running || seen.container_hash == hash_of(row))
    };
    state.services.get(name).is_some_and(|row| is_gateway(&row.spec))
        && state.members.of(name).filter(|(_, row)| row.is_planned()).all(|(_, row)| has_plugin(row))
}

fn hash_of(member: &Member) -> &str {
    member.rendering.as_ref().map_or("", |it| &it.container_hash)
}

/// Whether a member reports verdicts. That continues while an update is paused, so that an old one does not outlast the pause.
#[must_use]
pub fn is_reporting(state: &State, member: &Member) -> bool {
    member.rendering.as_ref().is_some_and(|it| rollout::has_plugin(&it.rendered))
        && state.operations.values().any(|operation| is_compared(state, operation))
}

/// The worst verdict of the gateways. `None` if none has a response of the old members.
#[must_use]
pub fn verdict(state: &State, key: &str) -> Option<Verdict> {
    let gateways = state.services.iter().filter(|(_, row)| is_gateway(&row.spec));
    let members = gateways.flat_map(|(name, _)| state.members.of(name));
    members.filter_map(|(_, row)| rollout::verdict(row.seen()?, key)).max()
}
