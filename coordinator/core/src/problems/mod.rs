//! What is broken, since when and why. The console shows this list, and notifications report its changes.

pub(crate) mod clones;
pub(crate) mod encryption;
pub(crate) mod holds;
mod hosts;
mod left_behind;
mod recovery;
mod services;

use muster_model::reason::Signal;
use muster_model::view::{
    OperationState, OperationView, PlatformView, ProblemType, ProblemView, operation_name,
};

use crate::describe::certificates::Outside;
use crate::state::State;
use crate::state::format::FORMAT_5;

/// The problems in `view`, which was built from `state`.
#[must_use]
pub fn all(state: &State, view: &PlatformView, outside: &Outside) -> Vec<ProblemView> {
    let mut problems = hosts::all(state, view);
    problems.extend(services::all(state, view));
    let operations =
        view.operations.iter().filter(|operation| operation.state == OperationState::NeedsOperator);
    problems.extend(operations.map(|operation| paused(state, operation)));
    problems.extend(recovery::all(state, view, outside));
    problems.extend(clones::all(state, view.at));
    problems.extend(left_behind::all(state));
    problems.extend(crate::report::notifications::problems(state));
    // An earlier coordinator would store their types as `other`.
    if state.format >= FORMAT_5 {
        problems.extend(view.updates.iter().filter_map(crate::updates::problem));
        problems.extend(crate::updates::patching::problems(state, view.at));
    }
    // For a crash loop or a full disk, only its notification records a start.
    for problem in &mut problems {
        let announced = state.notifications.open.get(&problem.id).and_then(|open| open.problem.since);
        problem.since = problem.since.or(announced);
    }
    problems
}

fn paused(state: &State, operation: &OperationView) -> ProblemView {
    let OperationView { id, service, .. } = operation;
    let summary = format!("operation {id} ({} of {service}) is paused", operation_name(&operation.kind));
    ProblemView {
        // A question is new even if the operation was already paused.
        id: format!(
            "{}/{id}",
            if operation.has(Signal::NeedsConfirmation) { "question" } else { "operation" }
        ),
        urgent: !operation.has(Signal::HostUnavailable),
        since: operation.log.last().map(|(at, _)| *at),
        details: [operation.step.clone()].into_iter().chain(operation.remedy.clone()).collect(),
        cause: hosts::lost_by(state, state.root(service)).map(hosts::id),
        ..ProblemView::new(
            ProblemType::OperationPaused,
            "operation",
            &id.to_string(),
            summary,
            format!("muster op watch {id}"),
        )
    }
}
