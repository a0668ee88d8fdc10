//! Executes one step for one member, and repeats the checks that protect data immediately before it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use muster_model::ids::MemberId;
use muster_model::observed::Refusal;
use muster_model::plan::MemberPlan;
use muster_runtime::simulated;

use crate::container::runtime::EngineError;
use crate::container::{last_lines, profile};
use crate::network;
use crate::probes::action::{self, NotDone};
use crate::probes::request;
use crate::reconcile::diff::{Step, StepKind};
use crate::reconcile::provision;
use crate::state::host::Outcome;
use crate::state::shared::Shared;

/// Why a step stopped half-way.
pub(super) enum Stopped {
    Engine(EngineError),
    Refused(Refusal),
    /// The plan has moved on.
    Outdated,
}

impl From<EngineError> for Stopped {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

/// Carries out a step and says how it ended.
pub async fn carry_out(shared: &Shared, step: &Step) -> Outcome {
    let span = shared.trace_step(step);
    let outcome = outcome_of(step, attempt(shared, step).await);
    shared.traces.end_step(span, &outcome);
    outcome
}

fn outcome_of(step: &Step, attempted: Result<Outcome, Stopped>) -> Outcome {
    match attempted {
        Ok(outcome) => outcome,
        Err(Stopped::Engine(EngineError::NotAnswering(_)) | Stopped::Outdated) => Outcome::Unknown,
        // Somebody took it away under our hands: the next list tells, and it was no failed start.
        Err(Stopped::Engine(EngineError::Gone(_))) if !matches!(step.kind, StepKind::Create { .. }) => {
            Outcome::Unknown
        }
        Err(Stopped::Engine(EngineError::Refused(message) | EngineError::Gone(message))) => {
            tracing::warn!(member = %step.member, step = ?step.kind, message, "Docker rejected the request");
            Outcome::Failed(Refusal::Engine { message })
        }
        Err(Stopped::Refused(why)) => {
            tracing::warn!(member = %step.member, step = ?step.kind, ?why, "step failed");
            Outcome::Failed(why)
        }
    }
}

/// Says meanwhile that it starts: its name server and OTLP endpoint should be there before its program.
async fn start(shared: &Shared, member: MemberId, container: &str) -> Result<(), EngineError> {
    shared.state().starting.insert(container.to_owned(), member);
    shared.start_wake.notify_one();
    shared.traces.start_wake.notify_one();
    let started = shared.runtime.start(container).await;
    shared.state().starting.remove(container);
    started
}

async fn attempt(shared: &Shared, step: &Step) -> Result<Outcome, Stopped> {
    let runtime = shared.runtime.as_ref();
    let container = step.container.as_deref().unwrap_or_default();
    let planned = || shared.planned(step.member).ok_or(Stopped::Outdated);
    match &step.kind {
        StepKind::Create { first } => {
            let (plan, member) = planned()?;
            let wanted = Box::pin(provision::for_create(shared, &plan, &member, *first)).await?;
            let id = runtime.create(&wanted).await?;
            return Ok(Outcome::Made(profile::made(id, &member, wanted, *first)));
        }
        StepKind::Start => {
            let (plan, member) = planned()?;
            Box::pin(provision::for_start(shared, &plan, &member)).await?;
            answer_for(shared, &member, false).await;
            start(shared, step.member, container).await?;
        }
        StepKind::Stop { why } => {
            if let Some(guard) = guard_that_fails(shared, step).await {
                return Ok(Outcome::Guarded(guard));
            }
            tracing::info!(member = %step.member, why, "stopping");
            // A member that left the plan is stopped with the usual patience.
            let stop = planned().map(|(_, member)| member.rendered.stop).unwrap_or_else(|_| default_stop());
            runtime.stop(container, &stop).await?;
        }
        StepKind::Remove => {
            crate::telemetry::logs::keep_last_lines(shared, container).await;
            runtime.remove(container).await?;
        }
        StepKind::Attach { network, address } => runtime.attach(container, network, *address).await?,
        StepKind::Reload { actions } => {
            if !reload(shared, &planned()?.1, actions).await {
                return Ok(Outcome::Unknown);
            }
        }
        StepKind::Release { anyway } => {
            let (_, member) = planned()?;
            let Some(release) = &member.rendered.release else { return Ok(Outcome::Released(false)) };
            answer_for(shared, &member, true).await;
            let done = action::release(runtime, &shared.target(step.member), release, *anyway).await;
            tracing::info!(member = %step.member, anyway, ?done, "release action finished");
            return Ok(Outcome::Released(done.is_ok()));
        }
        StepKind::Quarantine => {
            let (now, volumes) = (shared.clock.now(), &shared.volumes);
            let discard =
                shared.state().host.ledger.plan.as_ref().is_some_and(|p| p.discard.contains(&step.member));
            // Millions of files take minutes, in which beats and restarts must go on.
            let gone = simulated::in_place(|| match discard {
                true => volumes.delete(step.member),
                false => volumes.put_aside(step.member, now),
            });
            gone.map_err(|message| Stopped::Refused(Refusal::Engine { message }))?;
        }
        StepKind::Wait { .. } => {}
    }
    Ok(Outcome::Done)
}

/// Runs the actions that changed files ask for. False if one failed.
async fn reload(shared: &Shared, member: &MemberPlan, actions: &BTreeSet<String>) -> bool {
    let (id, mut failed, mut first) = (member.member, BTreeSet::new(), None);
    for name in actions {
        let Some(action) = member.rendered.actions.get(name) else { continue };
        if let Err(why) = action::action(shared.runtime.as_ref(), &shared.target(id), action).await {
            tracing::warn!(member = %id, action = name, ?why, "reload failed");
            // The failure can be permanent, and does not concern the next container.
            failed.insert(name.clone());
            let (NotDone::Refused(output) | NotDone::Failed(output)) = why;
            first.get_or_insert_with(|| (name.clone(), output));
        }
    }
    shared.files.reloaded(id, &failed);
    let mut state = shared.state();
    let first = first.map(|(name, output)| (name, last_lines::select(&output, &state.secrets)));
    state.host.memory.entry(id).or_default().failures.reloaded(first);
    failed.is_empty()
}

/// The name of the member's guard, if it does not hold at this moment.
async fn guard_that_fails(shared: &Shared, step: &Step) -> Option<String> {
    let (_, member) = shared.planned(step.member)?;
    let guard = member.asked()?;
    match request::check(shared.runtime.as_ref(), &shared.target(step.member), guard).await {
        Ok(()) => {
            // From here on it is being stopped.
            shared.state().host.memory.entry(step.member).or_default().untouched = false;
            shared.changed.notify_one();
            None
        }
        Err(why) => {
            tracing::warn!(member = %step.member, why, "member not stopped because its guard failed");
            Some(guard.name.clone())
        }
    }
}

/// While a member that hands over is gone, its peers are refused at its address instead of waiting for an answer.
async fn answer_for(shared: &Shared, member: &MemberPlan, gone: bool) {
    if member.rendered.release.is_none() || !shared.refuse_gone.load(Ordering::Relaxed) {
        return;
    }
    let addresses: Vec<_> = member.addresses.iter().map(|place| place.address).collect();
    let done =
        if gone { network::gone::refuse(&addresses).await } else { network::gone::lift(&addresses).await };
    if let Err(error) = done {
        tracing::warn!(member = %member.member, %error, gone, "cannot update the reject rule for a stopped member");
    }
}

fn default_stop() -> muster_model::plan::StopSpec {
    muster_model::plan::StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: 30_000 }
}
