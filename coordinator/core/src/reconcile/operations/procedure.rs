//! Starts and advances the procedures of kinds, as operations of their own or inside an operation that depends on them.

use muster_model::ids::{MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::retained_secret;
use muster_model::reason::{Reason, Signal};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::operation_name;

use super::overlap;
use super::reason::procedure as reason;
use super::reason::step::service_gone;
use super::step::Turn;
use crate::facts::{kind_of, service_facts, settings};
use crate::kind::{Kind, ProcedureStep, ServiceFacts, growth, rotate};
use crate::model::drill::DrillStep;
use crate::model::procedure::{OPERATOR_CONFIRMATION, Procedure, ProcedureProgress};
use crate::plan::secret_clients::Clients;
use crate::reconcile::members::retire::lost_with_data;
use crate::state::command::{Act, Advance, Command, CommandKind};
use crate::state::{FenceStage, Member, NeedsOperator, Operation, OperationKind, Outcome, State, Step};

/// Timeout of a procedure's wait step.
const WAIT_SPAN: Millis = Millis::seconds(900);
/// Time added to a task's timeout for the round trip to the agent.
const ANSWER_SPAN: Millis = Millis::seconds(30);
/// Minimum delay before a procedure runs again, because observations may not yet reflect its last run.
const COOLDOWN: Millis = Millis::seconds(5);
/// The delay after a failed or cancelled run.
const FAILURE_COOLDOWN: Millis = Millis::seconds(60);
/// Maximum number of task results stored per procedure.
const ANSWERS_KEPT: usize = 64;

/// Starts at most one procedure per service group that has no running operation.
pub fn due(state: &State, now: Timestamp) -> Vec<Command> {
    let roots = state.services.iter().filter(|(_, row)| row.parent.is_none() && row.internal.is_none());
    let free = roots.filter(|(name, row)| row.removing.is_none() && state.holder(name).is_none());
    free.filter_map(|(root, _)| {
        let retirement = || overlap::due(state, root).filter(|it| !just_ended(state, root, it, now));
        let (service, procedure) =
            due_in_group(state, root, now, |_| true).or_else(|| Some((root, retirement()?)))?;
        let kind = OperationKind::Procedure(procedure);
        let seen = Some(state.fence(service));
        Some(Command::internal(CommandKind::StartOperation { service: service.clone(), kind, seen }))
    })
    .collect()
}

/// The first due procedure in the service group that passes `fits` and is not in its cooldown.
fn due_in_group<'a>(
    state: &'a State,
    root: &'a Name,
    now: Timestamp,
    fits: impl Fn(&Procedure) -> bool,
) -> Option<(&'a Name, Procedure)> {
    state.family(root).find_map(|(name, service)| {
        let facts = service_facts(state, name, now)?;
        let procedure = kind_of(service)?.procedures()?.due(&facts).filter(&fits)?;
        // Growth gives a member the newest revision.
        let is_early = procedure.name == growth::PROCEDURE && settings::are_held(state, name);
        (!is_early && !just_ended(state, name, &procedure, now)).then_some((name, procedure))
    })
}

/// When a fence last allowed a failover of this service. That failover skips the cooldown after earlier steps.
fn fenced_at(state: &State, service: &Name) -> Option<Timestamp> {
    let fences = state.services.get(service)?.fences.values();
    fences.filter(|fence| fence.stage == FenceStage::Holding).map(|fence| fence.since).max()
}

fn just_ended(state: &State, service: &Name, procedure: &Procedure, now: Timestamp) -> bool {
    let same = |operation: &&Operation| {
        let kind = &operation.kind;
        operation.service == *service
            && matches!(kind, OperationKind::Procedure(other) if other.name == procedure.name)
    };
    state.operations.values().filter(same).filter_map(|operation| operation.outcome).any(|(at, outcome)| {
        let pause = match outcome {
            Outcome::Done => COOLDOWN,
            Outcome::Cancelled if procedure.can_wait => COOLDOWN,
            _ => FAILURE_COOLDOWN,
        };
        now.since(at) < pause && fenced_at(state, service).is_none_or(|fenced| at >= fenced)
    })
}

/// Interrupts the current step to run a procedure without which the operation could wait forever.
pub fn start_nested(turn: &Turn<'_>) -> Option<Advance> {
    let operation = turn.operation;
    let fits = match (&operation.kind, &operation.step) {
        (OperationKind::Remove | OperationKind::Procedure(_), _) | (_, Step::Procedure { .. }) => false,
        (_, Step::Drill(step)) => *step == DrillStep::Observe,
        (_, Step::Swap(step)) => super::swap::allows_procedures(turn, step),
        (_, Step::Choose | Step::Settle { .. } | Step::Check { .. } | Step::Confirm { .. }) => true,
        (_, Step::Upgrade(step)) => step.is_serving(),
        // The switchover timed out, and its candidate may be lost.
        (_, Step::Switching { .. }) => operation.needs_operator.is_some(),
        (_, Step::Removing | Step::Surge { .. } | Step::Accounts { .. } | Step::Job { .. }) => false,
    };
    // Only once for each fence, so that a procedure that fails at once is not repeated without a pause.
    let is_urgent = fenced_at(turn.state, turn.root()).is_some_and(|fenced| {
        operation.step_since < fenced || operation.procedure.is_none() && turn.now.since(fenced) < COOLDOWN
    });
    if !fits || turn.now.since(operation.step_since) < COOLDOWN && !is_urgent {
        return None;
    }
    // Once its member is fenced off, a replacement depends on procedures that could otherwise wait.
    let member = |id| turn.state.members.get(id);
    let halfway = operation.todo.iter().filter_map(member).any(|member| member.shut_out.is_some());
    let takes_any = halfway || super::swap::awaits_housekeeping(turn);
    let (service, procedure) =
        due_in_group(turn.state, turn.root(), turn.now, |procedure| !procedure.can_wait || takes_any)?;
    let status = reason::started(operation_name(&procedure.name), &procedure.why);
    let then = Box::new(operation.step.clone());
    let (until, paused) = (operation.deadline, operation.needs_operator.clone());
    let step = Step::Procedure { service: service.clone(), procedure, then, until, paused };
    let next = turn.to(step, None, status);
    Some(Advance { procedure: Some(Box::default()), ..next })
}

/// The next step of the running procedure.
pub fn procedure(turn: &Turn<'_>) -> Option<Advance> {
    let Step::Procedure { service, procedure, .. } = &turn.operation.step else { return None };
    let row = turn.state.services.get(service);
    let known = service_facts(turn.state, service, turn.now).zip(row.and_then(kind_of));
    let Some((facts, kind)) = known else { return Some(finish(turn, Outcome::Failed, service_gone())) };
    let mut progress = turn.operation.procedure.as_deref().cloned().unwrap_or_default();
    if let Some(label) = progress.asked.take() {
        let Some(outcome) = answer(turn) else {
            return waits(turn, &turn.operation.status);
        };
        progress.answers.push((label, outcome));
        trim_answers(&mut progress.answers);
    }
    let step = next(turn.state, kind, &facts, procedure, &progress);
    let preempt = matches!(step, ProcedureStep::Wait(_)).then(|| preempt(turn, procedure));
    preempt.flatten().or_else(|| step_of(turn, step, progress))
}

/// Limits the stored results. Repeated polls are dropped first, since only the latest matters; operator confirmations
/// never count as repeats. Without repeats, the oldest result is dropped.
fn trim_answers(answers: &mut Vec<(String, TaskOutcome)>) {
    while answers.len() > ANSWERS_KEPT {
        let same = |two: &[(String, TaskOutcome)]| {
            two[0].0 != OPERATOR_CONFIRMATION && label_name(&two[0].0) == label_name(&two[1].0)
        };
        let again = answers.windows(2).position(same);
        answers.remove(again.unwrap_or(0));
    }
}

/// Ends a secret rotation or paused housekeeping if an urgent procedure is due, such as a failover or the repair of the
/// member that the rotation is waiting for.
fn preempt(turn: &Turn<'_>, procedure: &Procedure) -> Option<Advance> {
    let (outcome, status): (_, fn(&str, &str) -> Reason) = match procedure.name == rotate::NAME {
        true => (Outcome::Failed, reason::rotation_preempted),
        false if procedure.can_wait && turn.operation.needs_operator.is_some() => {
            (Outcome::Cancelled, reason::preempted)
        }
        false => return None,
    };
    let (_, urgent) = due_in_group(turn.state, turn.root(), turn.now, |other| !other.can_wait)?;
    Some(finish(turn, outcome, status(operation_name(&urgent.name), &urgent.why)))
}

/// Ends a procedure that is paused or can wait, so that a lost member with data is replaced. One that is still due starts again.
pub fn yield_to_replacement(turn: &Turn<'_>) -> Option<Advance> {
    let Step::Procedure { procedure, .. } = &turn.operation.step else { return None };
    let is_rotation = procedure.name == rotate::NAME;
    if !(turn.operation.needs_operator.is_some()
        || procedure.can_wait
        || is_rotation && turn.answer().is_none())
    {
        return None;
    }
    let (service, act) = lost_with_data(turn.state, turn.operation, turn.now)?;
    let why = format!("{service} lost a member with its host");
    let end = match is_rotation {
        true => finish(turn, Outcome::Failed, reason::rotation_preempted("replace", &why)),
        false => finish(turn, Outcome::Cancelled, reason::preempted("replace", &why)),
    };
    Some(end.with_acts(service, vec![act]))
}

/// The next step, from the shared rotation logic or from the kind.
fn next(
    state: &State,
    kind: &dyn Kind,
    facts: &ServiceFacts<'_>,
    procedure: &Procedure,
    progress: &ProcedureProgress,
) -> ProcedureStep {
    let step = if [rotate::NAME, overlap::RETIRE].contains(&procedure.name.as_str()) {
        let answers = &progress.answers;
        kind.secret_rotation()
            .map(|kind| overlap::Run { state, kind, service: facts, procedure, answers }.next())
    } else {
        kind.procedures().map(|kind| kind.proceed(facts, procedure, &progress.answers))
    };
    step.unwrap_or_else(|| ProcedureStep::Done(reason::unsupported(&procedure.name)))
}

/// Resumes a paused procedure if its kind reports that the cause has changed.
///
/// While the cause is the same, the pause stays and only its text is updated, so an operator is alerted once. This
/// includes copies that take hours: few kinds report progress, so a slow copy looks like a stalled one. The pause ends
/// automatically when the copy completes.
pub fn changed(turn: &Turn<'_>) -> Option<Advance> {
    let Step::Procedure { service, procedure, .. } = &turn.operation.step else { return None };
    let asked = turn.operation.needs_operator.as_ref()?;
    let facts = service_facts(turn.state, service, turn.now)?;
    if let Some(finish) = preempt(turn, procedure) {
        return Some(finish);
    }
    let kind = kind_of(turn.state.services.get(service)?)?;
    let progress = turn.operation.procedure.as_deref().cloned().unwrap_or_default();
    // Distinguishes a timeout from a pause that the kind requested for an operator's decision.
    let late = asked.signal(turn.id) == Some(Signal::StepFailed);
    // Do not resume merely to keep waiting for the same thing.
    let proceeds =
        |next: &Advance| next.step.is_some() || next.outcome.is_some() || !asked.reason.is_same(&next.status);
    // Format 2 may append a phrase to the stored text, which hides the subject of a reason without details.
    let same_subject = |why: &Reason| asked.reason.has_same_subject(why) || asked.reason.is_same(why);
    match next(turn.state, kind, &facts, procedure, &progress) {
        ProcedureStep::Wait(why) if late && same_subject(&why) => refresh_pause(turn, asked, why),
        ProcedureStep::Wait(why) if overlap::awaits_apps(&asked.reason) => {
            Some(turn.to(turn.operation.step.clone(), Some(WAIT_SPAN), why))
        }
        step if overlap::awaits_apps(&asked.reason) => step_of(turn, step, progress),
        _ if !kind.procedures()?.resumes_automatically(&facts, procedure) => None,
        // The rotation has already used up its waiting time.
        ProcedureStep::Wait(_) if procedure.name == rotate::NAME => None,
        ProcedureStep::NeedsOperator { .. } if !late => None,
        ProcedureStep::Wait(why) => Some(turn.to(turn.operation.step.clone(), Some(WAIT_SPAN), why)),
        step => step_of(turn, step, progress).filter(proceeds),
    }
}

/// Updates the reason of a pause without resuming the operation.
fn refresh_pause(turn: &Turn<'_>, asked: &NeedsOperator, why: Reason) -> Option<Advance> {
    (!asked.reason.is_same(&why)).then(|| Advance {
        status: why.clone(),
        needs_operator: Some(NeedsOperator {
            reason: why,
            remedy: asked.remedy.clone(),
            signal: asked.signal(turn.id),
        }),
        ..turn.same()
    })
}

/// Converts a kind's procedure step into an advance of the operation.
pub fn step_of(turn: &Turn<'_>, step: ProcedureStep, progress: ProcedureProgress) -> Option<Advance> {
    let Step::Procedure { service, .. } = &turn.operation.step else { return None };
    let same = turn.operation.procedure.as_deref() == Some(&progress);
    let go = |status: Reason| {
        let next = turn.to(turn.operation.step.clone(), Some(WAIT_SPAN), status);
        Advance { procedure: Some(Box::new(progress.clone())), ..next }
    };
    // A wait that follows a completed task gets a new deadline instead of inheriting the task's.
    let wait = |why: Reason| if same { waits(turn, &why) } else { Some(go(why)) };
    match step {
        ProcedureStep::Task { label, status, task } => {
            let span = Millis(task.timeout_ms + ANSWER_SPAN.0);
            let next = turn.to(turn.operation.step.clone(), Some(span), status).with_task(*task);
            let note = next.note.clone().filter(|_| should_log(&progress.answers, &label));
            let progress = ProcedureProgress { asked: Some(label), ..progress };
            Some(Advance { note, procedure: Some(Box::new(progress)), ..next })
        }
        ProcedureStep::Stop(members) => {
            let acts = acts(turn.state, &members, |row| row.started, |member| Act::Stop { member });
            if acts.is_empty() {
                return wait(reason::awaiting_stop());
            }
            Some(Advance { acts, ..go(reason::stopping()) })
        }
        ProcedureStep::Start(members) => {
            let acts = acts(turn.state, &members, |row| !row.started, |member| Act::Start { member });
            if acts.is_empty() {
                return wait(reason::awaiting_start());
            }
            Some(Advance { acts, ..go(reason::starting()) })
        }
        ProcedureStep::GiveUp(members) => {
            let why = "an operator confirmed that its host is permanently lost".to_owned();
            let retire =
                |member: MemberId| Act::Retire { member, why: why.clone(), destroy: false, lost: true };
            let acts = acts(turn.state, &members, Member::is_planned, retire);
            Some(Advance { acts, ..go(reason::retiring()) })
        }
        ProcedureStep::Renew(member) => {
            let owner = turn.state.services.get(service)?;
            let is_usable = |row: &&Member| {
                row.pending.as_ref().is_some_and(|it| !settings::is_rejected(owner, it.revision))
            };
            let Some(row) = turn.state.members.get(&member).filter(is_usable) else {
                return wait(reason::awaiting_revision());
            };
            let acts = vec![Act::Stop { member }, Act::Adopt { member }];
            Some(go(reason::updating()).with_acts(&row.slot.service, acts))
        }
        ProcedureStep::Record { key, value } => {
            let row = turn.state.services.get(service)?;
            if row.records.get(&key) == Some(&value) {
                return wait(reason::already_recorded(&key));
            }
            let status = reason::recorded(&key, &value);
            Some(go(status).with_acts(service, vec![Act::Record { key, value }]))
        }
        ProcedureStep::Promote(names) => {
            let status = reason::secrets_changed(&names.join(", "));
            // A member whose host was lost before it stopped may still be running with the old value.
            let members = turn.state.members_of(service).into_values();
            let unsure = members.filter(|(_, row)| !row.started && !row.is_halted());
            let mut acts = Vec::from_iter(overlap::retention(turn.state, &names));
            acts.push(Act::PromoteSecrets { names });
            acts.extend(unsure.map(|(member, _)| Act::Restart { member }));
            Some(go(status).with_acts(service, acts))
        }
        ProcedureStep::Retain(names) => Some(
            go(reason::secrets_retained(&names.join(", ")))
                .with_acts(service, vec![Act::RetainSecrets { names }]),
        ),
        ProcedureStep::ForgetPrevious(names) => {
            let next = with_client_updates(turn.state, go(reason::old_secrets_deleted()), &names);
            Some(next.with_acts(service, vec![Act::ForgetPrevious { names }]))
        }
        ProcedureStep::ForgetRetained(names) => {
            let next = with_client_updates(turn.state, go(reason::old_secrets_deleted()), &names);
            Some(next.with_acts(service, vec![Act::ForgetRetained { names }]))
        }
        ProcedureStep::Wait(why) => wait(why),
        ProcedureStep::Done(text) => Some(finish(turn, Outcome::Done, text)),
        ProcedureStep::Failed(why) => Some(finish(turn, Outcome::Failed, why)),
        ProcedureStep::NeedsOperator { reason, remedy, confirms } => {
            Some(pause_for_operator(turn, reason, &remedy, confirms, progress))
        }
    }
}

/// Adds the acts that update the apps which have one of these passwords from before its change.
fn with_client_updates(state: &State, mut next: Advance, secrets: &[String]) -> Advance {
    let version = |name: &str| state.secrets.get(name).map(|row| row.version);
    for secret in secrets.iter().filter(|it| version(&retained_secret(it)) != version(it)) {
        next.acts.extend(Clients::of(state, secret).updates());
    }
    next
}

/// A label without the data that its kind keeps after ` @`. Labels are stored identifiers and are never shown.
fn label_name(label: &str) -> &str {
    label.split_once(" @").map_or(label, |(label_name, _)| label_name)
}

/// Whether a task gets a log entry. The repetition of a successful poll does not.
fn should_log(answers: &[(String, TaskOutcome)], label: &str) -> bool {
    let proceeds = |(last, outcome): &(String, TaskOutcome)| {
        label_name(last) == label_name(label) && matches!(outcome, TaskOutcome::Done { .. })
    };
    !answers.last().is_some_and(proceeds)
}

/// The result of the current task. A missing or overdue result counts as interrupted, since its effect is unknown.
fn answer(turn: &Turn<'_>) -> Option<TaskOutcome> {
    match turn.answer() {
        Some(Some(outcome)) => Some(outcome.clone()),
        Some(None) if turn.operation.deadline.is_none_or(|deadline| turn.now < deadline) => None,
        Some(None) | None => Some(TaskOutcome::Interrupted),
    }
}

fn acts(
    state: &State,
    members: &[MemberId],
    wanted: fn(&Member) -> bool,
    act: impl Fn(MemberId) -> Act,
) -> Vec<(Name, Vec<Act>)> {
    let known = members.iter().filter_map(|id| Some((*id, state.members.get(id)?)));
    let fit = known.filter(|(_, row)| wanted(row) && row.rendering.is_some());
    fit.map(|(id, row)| (row.slot.service.clone(), vec![act(id)])).collect()
}

/// Waits. After a timeout, a drill continues without the procedure, and other operations fail the step.
fn waits(turn: &Turn<'_>, why: &Reason) -> Option<Advance> {
    let late = turn.operation.deadline.is_some_and(|deadline| turn.now >= deadline);
    match &turn.operation.kind {
        OperationKind::Drill(_) if late => Some(finish(turn, Outcome::Failed, why.clone())),
        _ => turn.wait(WAIT_SPAN, why),
    }
}

/// Ends the procedure. A nested one restores the interrupted step and its pause; a standalone one ends the operation.
fn finish(turn: &Turn<'_>, outcome: Outcome, text: Reason) -> Advance {
    let Step::Procedure { then, until, paused, .. } = &turn.operation.step else {
        return turn.end(outcome, text);
    };
    if matches!(turn.operation.kind, OperationKind::Procedure(_)) {
        return turn.end(outcome, text);
    }
    let then = match then.as_ref() {
        Step::Settle { member, .. } => Step::Settle { member: *member, good_since: None },
        other => other.clone(),
    };
    let status = paused.as_ref().map_or_else(|| text.clone(), |paused| paused.reason.clone());
    // Time spent in the procedure does not count against the interrupted step.
    let took = turn.now.since(turn.operation.step_since);
    let deadline = until.map(|until| until.after(took));
    Advance { deadline, status, needs_operator: paused.clone(), ..turn.to(then, None, text) }
}

/// Pauses the procedure, or fails it inside a drill, which must end by its own deadline. The results that led to the
/// pause are stored: without them, the procedure would repeat its tasks and withdraw the pause.
fn pause_for_operator(
    turn: &Turn<'_>,
    why: Reason,
    remedy: &str,
    confirms: bool,
    progress: ProcedureProgress,
) -> Advance {
    if matches!(turn.operation.kind, OperationKind::Drill(_)) {
        return finish(turn, Outcome::Failed, why);
    }
    let id = turn.id;
    let continues = if confirms { "confirm" } else { "retry" };
    let remedy = format!(
        "{remedy}; {continues} with `muster op continue {id}`, or cancel with `muster op cancel {id}`"
    );
    let signal = confirms.then_some(Signal::NeedsConfirmation);
    Advance {
        deadline: None,
        note: Some(reason::needs_operator(&why)),
        status: why.clone(),
        needs_operator: Some(NeedsOperator { reason: why, remedy, signal }),
        clear_tasks: true,
        procedure: Some(Box::new(progress)),
        ..turn.same()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{World, name};

    #[test]
    fn repeated_polls_do_not_evict_other_results() {
        let done = || TaskOutcome::Done { answer: String::new() };
        let mut answers = vec![(OPERATOR_CONFIRMATION.to_owned(), done()), ("begins @1".to_owned(), done())];
        for at in 0..500 {
            answers.push((format!("looks @{at}"), done()));
            trim_answers(&mut answers);
        }
        assert_eq!(answers.len(), ANSWERS_KEPT);
        let labels: Vec<&str> = answers.iter().map(|(label, _)| label.as_str()).collect();
        assert_eq!(
            (labels[0], labels[1], labels[ANSWERS_KEPT - 1]),
            (OPERATOR_CONFIRMATION, "begins @1", "looks @499")
        );
    }

    #[test]
    fn a_nested_procedure_extends_the_deadline_of_the_step() {
        let mut world = World::with_postgres();
        let (service, kind) = (name("pg-main"), OperationKind::Restart { slot: None });
        let id =
            world.must(CommandKind::StartOperation { service: service.clone(), kind, seen: None }).operation;
        let mut operation = world.operation(id.unwrap().0).clone();
        let procedure = Procedure {
            name: "any".to_owned(),
            why: String::new(),
            can_wait: false,
            arguments: Default::default(),
        };
        let until = Some(world.now.after(Millis::seconds(10)));
        operation.step =
            Step::Procedure { service, procedure, then: Box::new(Step::Choose), until, paused: None };
        let now = world.now.after(Millis::seconds(600));
        let turn = Turn { state: &world.state, id: id.unwrap(), operation: &operation, now };
        let next = finish(&turn, Outcome::Done, reason::starting());
        assert_eq!((next.step, next.deadline), (Some(Step::Choose), Some(now.after(Millis::seconds(10)))));
    }

    #[test]
    fn a_poll_is_logged_once_and_every_retry_is_logged() {
        let done = TaskOutcome::Done { answer: String::new() };
        let answers = |outcome| vec![("compares all objects @17 token".to_owned(), outcome)];
        assert_eq!(label_name("compares all objects @17 token"), "compares all objects");
        assert!(!should_log(&answers(done.clone()), "compares all objects @18 token"));
        assert!(should_log(&answers(done), "hash slots are handed out @18"));
        assert!(should_log(&answers(TaskOutcome::Interrupted), "compares all objects @18 token"));
        assert!(should_log(&[], "compares all objects @17 token"));
    }
}
