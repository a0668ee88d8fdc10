//! Executes one step for one member, and repeats the checks that protect data immediately before it.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use muster_model::ids::MemberId;
use muster_model::observed::Refusal;
use muster_model::plan::MemberPlan;
use muster_runtime::simulated;

use crate::container::runtime::EngineError;
use crate::container::{last_lines, profile};
use crate::decide::diff::{Step, StepKind};
use crate::decide::host::Outcome;
use crate::network;
use crate::probes::action::{self, ActionError};
use crate::probes::request;
use crate::reconcile::step_error::StepError;
use crate::reconcile::{provision, renewal};
use crate::shared::Shared;

/// Executes a step and returns its outcome.
pub async fn execute(shared: &Shared, step: &Step) -> Outcome {
    let span = shared.trace_step(step);
    let outcome = outcome_of(step, attempt(shared, step).await);
    shared.traces.end_step(span, &outcome);
    outcome
}

fn outcome_of(step: &Step, attempted: Result<Outcome, StepError>) -> Outcome {
    match attempted {
        Ok(outcome) => outcome,
        Err(StepError::Engine(EngineError::NotAnswering(_)) | StepError::Outdated) => Outcome::Unknown,
        // The container was removed concurrently. That is not a failed start, and the next listing shows it.
        Err(StepError::Engine(EngineError::Gone(_))) if !matches!(step.kind, StepKind::Create { .. }) => {
            Outcome::Unknown
        }
        Err(StepError::Engine(EngineError::Refused(message) | EngineError::Gone(message))) => {
            tracing::warn!(member = %step.member, step = ?step.kind, message, "Docker rejected the request");
            Outcome::Failed(Refusal::Engine { message })
        }
        Err(StepError::Refused(why)) => {
            tracing::warn!(member = %step.member, step = ?step.kind, ?why, "step failed");
            Outcome::Failed(why)
        }
    }
}

/// Starts a container, and announces that first so that its DNS server and OTLP endpoint can be ready before its process.
async fn start(shared: &Shared, member: MemberId, container: &str) -> Result<(), EngineError> {
    shared.state().starting.insert(container.to_owned(), member);
    shared.start_wake.notify_one();
    shared.traces.start_wake.notify_one();
    let started = shared.runtime.start(container).await;
    shared.state().starting.remove(container);
    started
}

async fn attempt(shared: &Shared, step: &Step) -> Result<Outcome, StepError> {
    let runtime = shared.runtime.as_ref();
    let container = step.container.as_deref().unwrap_or_default();
    let planned = || shared.planned(step.member).ok_or(StepError::Outdated);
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
            set_reject_rule(shared, &member, false).await;
            start(shared, step.member, container).await?;
        }
        StepKind::Stop { why } => {
            if let Some(guard) = failing_guard(shared, step).await {
                return Ok(Outcome::Guarded(guard));
            }
            tracing::info!(member = %step.member, why, "stopping");
            let stop = planned().ok().map(|(_, member)| member.rendered.stop);
            runtime.stop(container, stop.as_ref()).await?;
        }
        StepKind::Remove => {
            crate::telemetry::logs::keep_last_lines(shared, container).await;
            keep_image_volumes(shared, step.member, container).await?;
            runtime.remove(container).await?;
        }
        StepKind::Renew => return renewal::renew(shared, step.member, container).await,
        StepKind::Attach { network, address } => runtime.attach(container, network, *address).await?,
        StepKind::Reload { actions } => {
            if !reload(shared, &planned()?.1, actions).await {
                return Ok(Outcome::Unknown);
            }
        }
        StepKind::Release { anyway } => {
            let (_, member) = planned()?;
            let Some(release) = &member.rendered.release else { return Ok(Outcome::Released(false)) };
            set_reject_rule(shared, &member, true).await;
            let done = action::release(runtime, &shared.target(step.member), release, *anyway).await;
            tracing::info!(member = %step.member, anyway, ?done, "release action finished");
            return Ok(Outcome::Released(done.is_ok()));
        }
        StepKind::Quarantine => {
            let (now, volumes) = (shared.clock.now(), &shared.volumes);
            let discard =
                shared.state().host.ledger.plan.as_ref().is_some_and(|p| p.discard.contains(&step.member));
            // Millions of files take minutes, during which heartbeats and restarts must continue.
            let gone = simulated::in_place(|| match discard {
                true => volumes.delete(step.member),
                false => volumes.move_to_quarantine(step.member, now),
            });
            gone.map_err(|message| StepError::Refused(Refusal::Engine { message }))?;
        }
        StepKind::Wait { .. } => {}
    }
    Ok(Outcome::Done)
}

/// Quarantines what a container wrote to its image's `VOLUME` paths, unless it is a job's, or its data is to be deleted.
async fn keep_image_volumes(shared: &Shared, member: MemberId, container: &str) -> Result<(), StepError> {
    let is_job = shared.planned(member).is_some_and(|(_, planned)| planned.rendered.options.run_once);
    let (is_discarded, slot) = {
        let state = shared.state();
        let slot = state.seen.iter().find(|seen| seen.id == container).map(|seen| seen.slot.clone());
        (state.host.ledger.plan.as_ref().is_some_and(|plan| plan.discard.contains(&member)), slot)
    };
    if is_job || is_discarded {
        return Ok(());
    }
    let found = shared.runtime.image_volumes(container).await?;
    if found.is_empty() {
        return Ok(());
    }
    let (volumes, now) = (shared.volumes.clone(), shared.clock.now());
    let kept =
        simulated::blocking(move || volumes.keep_image_volumes(member, slot.as_ref(), &found, now)).await;
    kept.unwrap_or_else(|error| Err(std::io::Error::other(error))).map_err(|error| {
        let problem =
            format!("cannot keep the files in its image's VOLUME, so its old container stays: {error}");
        StepError::Refused(Refusal::Setup { problem })
    })
}

/// Runs the reload actions of changed files. Returns false if one failed.
async fn reload(shared: &Shared, member: &MemberPlan, actions: &BTreeSet<String>) -> bool {
    let (id, mut failed, mut first) = (member.member, BTreeSet::new(), None);
    for name in actions {
        let Some(action) = member.rendered.actions.get(name) else { continue };
        if let Err(why) = action::action(shared.runtime.as_ref(), &shared.target(id), action).await {
            tracing::warn!(member = %id, action = name, ?why, "reload failed");
            // The failure can be permanent, and does not concern the next container.
            failed.insert(name.clone());
            let (ActionError::Refused(output) | ActionError::Failed(output)) = why;
            first.get_or_insert_with(|| (name.clone(), output));
        }
    }
    shared.files.reloaded(id, &failed);
    let mut state = shared.state();
    let first = first.map(|(name, output)| (name, last_lines::select(&output, &state.secrets)));
    state.host.memory.entry(id).or_default().failures.reloaded(first);
    failed.is_empty()
}

/// Evaluates the member's guard, and returns its name if it fails.
async fn failing_guard(shared: &Shared, step: &Step) -> Option<String> {
    let (_, member) = shared.planned(step.member)?;
    let guard = member.asked()?;
    match request::check(shared.runtime.as_ref(), &shared.target(step.member), guard).await {
        Ok(()) => {
            // From here on, the member must not be reported as running.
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

/// Adds or removes the rule that rejects connections to a stopped member with a release action, so that its peers fail
/// immediately instead of timing out.
async fn set_reject_rule(shared: &Shared, member: &MemberPlan, gone: bool) {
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
