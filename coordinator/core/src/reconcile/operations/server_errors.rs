//! Fails an app's update if the gateways see its new members respond with server errors (ADR 67).

use std::ops::ControlFlow;

use muster_model::time::Millis;

use super::reason::update as reason;
use super::step::Turn;
use super::surge;
use crate::facts::comparisons;
use crate::kinds::gateway::rollout::Verdict;
use crate::state::Step;
use crate::state::command::Advance;

/// How long an update that stops an old member first waits for the gateways to get a response from it.
const BASELINE_WITHIN: Millis = Millis::seconds(3);
/// How long an update waits for a verdict after a new member's soak.
const VERDICT_WITHIN: Millis = Millis::seconds(6);
/// How long a member that replaced the old one in place may respond with errors. It had no time to warm up beside it.
const WARM_UP: Millis = Millis::seconds(30);

/// Holds or fails the update. A member that is still starting or in its soak is judged afterwards.
pub fn check(turn: &Turn<'_>) -> ControlFlow<Option<Advance>> {
    let (state, operation) = (turn.state, turn.operation);
    let verdict =
        comparisons::key(state, &operation.service).and_then(|key| comparisons::verdict(state, &key));
    let waited = turn.now.since(operation.step_since);
    let is_in_place =
        || operation.todo.iter().any(|id| state.members.contains_key(id) && !surge::starts_first(state, *id));
    match (verdict, &operation.step) {
        (Some(Verdict::Failing), Step::Choose) if waited < WARM_UP && is_in_place() => {
            ControlFlow::Break(turn.show(&reason::warming_up(WARM_UP)))
        }
        (Some(Verdict::Failing), Step::Choose | Step::Surge { .. }) => {
            ControlFlow::Break(Some(turn.fail(&reason::server_errors())))
        }
        (Some(Verdict::Undecided), Step::Choose) if waited < VERDICT_WITHIN && !operation.todo.is_empty() => {
            ControlFlow::Break(None)
        }
        _ => ControlFlow::Continue(()),
    }
}

pub fn awaits_baseline(turn: &Turn<'_>) -> bool {
    let state = turn.state;
    let key = || comparisons::key(state, &turn.operation.service);
    turn.now.since(turn.operation.started) < BASELINE_WITHIN
        && state.services.keys().any(|name| comparisons::can_compare(state, name))
        && key().is_some_and(|key| comparisons::verdict(state, &key).is_none())
}
