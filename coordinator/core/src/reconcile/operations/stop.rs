//! Stops a service until an operator starts it again, and checks operators' requests against stopped services and jobs.

use muster_model::ids::Name;
use muster_model::reason::Reason;

use super::reason::update as reason;
use super::step::Turn;
use crate::facts::{jobs, policy_of};
use crate::reconcile::jobs::abort;
use crate::reconcile::members::reason::service_stopped;
use crate::state::command::{Act, Advance};
use crate::state::{Host, OperationKind, Outcome, RunEnd, State, Step};

/// The operation `stop`: cancels running jobs, and waits until the members have stopped. A host that is down stops its
/// members when it returns.
pub fn stop(turn: &Turn<'_>) -> Option<Advance> {
    let (state, name) = (turn.state, &turn.operation.service);
    let cancel =
        |job: &Name| Some((job.clone(), vec![abort(&state.services.get(job)?.job, RunEnd::Cancelled)?]));
    let acts: Vec<(Name, Vec<Act>)> = state.children(name).filter_map(|(job, _)| cancel(job)).collect();
    if !acts.is_empty() {
        return Some(Advance { acts, ..turn.to(Step::Choose, None, reason::cancelling_jobs()) });
    }
    let family = crate::facts::serving_family(state, name);
    let members = family.flat_map(|(name, _)| state.members.of(name)).map(|(_, member)| member);
    let (reachable, away): (Vec<_>, Vec<_>) = members
        .filter(|member| member.is_planned() && member.rendering.is_some() && !member.is_halted())
        .partition(|member| state.hosts.get(&member.host).is_some_and(Host::is_up));
    match (reachable.first(), away.first()) {
        (Some(member), _) => turn.wait(turn.policy().deadline.0, &reason::stopping(&member.slot)),
        (None, Some(member)) => Some(
            turn.end(Outcome::Done, reason::stopped_except(&member.slot, &state.host_name(&member.host))),
        ),
        (None, None) => Some(turn.end(Outcome::Done, reason::stopped())),
    }
}

/// Why an operator cannot request this operation for this service.
#[must_use]
pub fn refusal(state: &State, name: &Name, kind: &OperationKind) -> Option<Reason> {
    let service = state.services.get(name)?;
    if jobs::policy(service).is_some() {
        return Some(reason::not_for_jobs(name, state.root(name)));
    }
    match kind {
        OperationKind::Stop | OperationKind::Start if !state.pins_images() => {
            Some(reason::stop_needs_upgrade())
        }
        OperationKind::Start if super::disk_stop::resumable(state, name).next().is_some() => None,
        OperationKind::Stop | OperationKind::Start => {
            let root = state.root(name);
            let owner = state.services.get(root)?;
            (root != name || !policy_of(owner).independent_members)
                .then(|| reason::stop_unsupported(root, &owner.spec.kind))
        }
        OperationKind::Restart { .. } | OperationKind::Drill(_) if service.stopped => {
            Some(service_stopped(name))
        }
        _ => None,
    }
}
