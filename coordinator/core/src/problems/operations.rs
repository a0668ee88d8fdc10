//! The operations that wait for an operator.

use muster_model::reason::Signal;
use muster_model::view::{OperationState, ProblemType, operation_name};

use super::check::{Found, Platform, checks};
use super::hosts;
use crate::reconcile::held_updates;

checks!(
    fn operation(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        for operation in view.operations.iter().filter(|it| it.state == OperationState::NeedsOperator) {
            let (id, service) = (operation.id, &operation.service);
            let summary =
                format!("operation {id} ({} of {service}) is paused", operation_name(&operation.kind));
            // A question is new even if the operation was already paused.
            let group = if operation.has(Signal::NeedsConfirmation) { "question" } else { "operation" };
            found
                .problem(ProblemType::OperationPaused, id, summary, format!("muster op watch {id}"))
                .id(format!("{group}/{id}"))
                .urgent(!operation.has(Signal::HostUnavailable))
                .since(operation.log.last().map(|(at, _)| *at))
                .details([&operation.step])
                .details(&operation.remedy)
                .cause(hosts::lost_by(state, state.root(service)).map(hosts::id));
        }
    }

    fn update_stopped(platform: &Platform<'_>, found: &mut Found) {
        for name in held_updates(platform.state) {
            let summary = format!("the update of {name} was stopped before all members were updated");
            found.advice(name, summary, format!("muster service update {name}"));
        }
    }
);
