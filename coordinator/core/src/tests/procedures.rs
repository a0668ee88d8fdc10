//! Running procedures: stored progress, task results by label, parked members, and resuming the interrupted operation.

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, OperationId};
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::Signal;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::OperationState;

use super::{World, name, paused, spec, test_reason};
use crate::kind::ProcedureStep;
use crate::model::drill::DrillStep;
use crate::model::procedure::{Procedure, ProcedureProgress};
use crate::reconcile::{Turn, step_of};
use crate::state::command::{Advance, Command, CommandKind, TaskDraft, Verb};
use crate::state::{Operation, OperationKind, Phase, State, Step};

fn procedure() -> Procedure {
    Procedure {
        name: "cold-start".to_owned(),
        why: "it is down".to_owned(),
        can_wait: false,
        arguments: BTreeMap::new(),
    }
}

fn cache() -> serde_json::Value {
    serde_json::json!({ "cache": { "kind": "app", "image": "cache:1", "replicas": 2 } })
}

/// A two-member app with a running procedure. The tests supply its steps, because apps have no procedures.
fn with_procedure() -> (World, OperationId) {
    let mut world = World::new(3);
    world.apply_spec(&spec(cache()));
    world.run_until("all ready", |state| state.members.len() == 2 && super::all_ready(state));
    let kind = OperationKind::Procedure(procedure());
    let id = world
        .must(CommandKind::StartOperation { service: name("cache"), kind, seen: None })
        .operation
        .unwrap();
    (world, id)
}

/// The operation's advance for this procedure step.
fn next(world: &World, id: OperationId, step: ProcedureStep) -> Option<Advance> {
    let operation = &world.state.operations[&id];
    let turn = Turn { state: &world.state, id, operation, now: world.now };
    step_of(&turn, step, operation.procedure.as_deref().cloned().unwrap_or_default())
}

/// Applies that advance, and returns whether there was one.
fn play(world: &mut World, id: OperationId, step: ProcedureStep) -> bool {
    let Some(advance) = next(world, id, step) else { return false };
    world.must(CommandKind::Advance(Box::new(advance)));
    true
}

/// A task for the first member.
fn look(world: &World, label: &str) -> ProcedureStep {
    let member = *world.state.members.keys().next().expect("there are two");
    let task = TaskDraft { member, guard: None, what: TaskKind::FreeSpace, timeout_ms: 1_000 };
    ProcedureStep::Task { label: label.to_owned(), status: test_reason("checking"), task: Box::new(task) }
}

fn wait() -> ProcedureStep {
    ProcedureStep::Wait(test_reason("a copy is under way"))
}

fn question() -> ProcedureStep {
    ProcedureStep::NeedsOperator {
        reason: test_reason("two uuids"),
        remedy: "look".to_owned(),
        confirms: false,
    }
}

fn operation(state: &State, id: OperationId) -> &Operation {
    &state.operations[&id]
}

#[test]
fn members_that_it_stops_stay_stopped_until_it_starts_them() {
    let (mut world, id) = with_procedure();
    let members: Vec<MemberId> = world.state.members.keys().copied().collect();
    assert!(play(&mut world, id, ProcedureStep::Stop(members.clone())));
    assert!(world.state.members.values().all(|m| m.parked && !m.started));
    // The `start` reconciler leaves parked members stopped.
    let starts = crate::reconcile::run(&world.state, world.now)
        .iter()
        .any(|command| format!("{:?}", command.what).contains("Start {"));
    assert!(!starts);
    assert!(play(&mut world, id, ProcedureStep::Start(vec![members[0]])));
    assert!(world.state.members[&members[0]].started && !world.state.members[&members[0]].parked);
    assert!(!world.state.members[&members[1]].started);
    assert!(play(&mut world, id, ProcedureStep::Done(test_reason("up"))));
    assert_eq!(operation(&world.state, id).state(), OperationState::Done);
    // The end of the procedure unparks its members.
    assert!(world.state.members.values().all(|m| !m.parked));
    world.run_until("both run", |state| state.members.values().all(|m| m.started));
}

#[test]
fn a_member_that_serves_nothing_is_stopped_and_renewed_without_waiting_for_its_turn() {
    let (mut world, id) = with_procedure();
    let member = *world.state.members.keys().next().unwrap();
    assert!(play(&mut world, id, ProcedureStep::Renew(member)));
    assert_eq!(operation(&world.state, id).status.code(), "procedure-awaits-revision");
    let newer = serde_json::json!({ "cache": { "kind": "app", "image": "cache:2", "replicas": 2 } });
    world.apply_spec(&spec(newer));
    for command in crate::reconcile::run(&world.state, world.now) {
        if format!("{:?}", command.what).contains("Pend") {
            world.command(&command).unwrap();
        }
    }
    assert!(world.state.members[&member].pending.is_some());
    assert!(play(&mut world, id, ProcedureStep::Renew(member)));
    let row = &world.state.members[&member];
    assert!(row.parked && !row.started && row.pending.is_none());
    assert_eq!(row.rendering.as_ref().unwrap().rendered.image, "cache:2");
}

#[test]
fn what_it_stopped_is_free_when_it_gives_way_to_the_operation_that_it_interrupted() {
    let (mut world, id) = with_procedure();
    let members: Vec<MemberId> = world.state.members.keys().copied().collect();
    assert!(play(&mut world, id, ProcedureStep::Stop(members)));
    // Simulate a procedure that interrupted an update.
    let mut interrupted = operation(&world.state, id).clone();
    interrupted.kind = OperationKind::Update;
    world.state.operations.insert(id, interrupted);
    assert!(play(&mut world, id, ProcedureStep::Done(test_reason("up"))));
    assert!(operation(&world.state, id).outcome.is_none(), "the update goes on");
    assert!(world.state.members.values().all(|m| !m.parked));
}

#[test]
fn a_record_stays_and_is_bounded() {
    let (mut world, id) = with_procedure();
    let record = |value: &str| ProcedureStep::Record { key: "uuid".to_owned(), value: value.to_owned() };
    assert!(play(&mut world, id, record("7301")));
    assert_eq!(world.state.services[&name("cache")].records["uuid"], "7301");
    let long = "x".repeat(crate::state::RECORD_LEN_MAX + 1);
    let operation = operation(&world.state, id);
    let turn = Turn { state: &world.state, id, operation, now: world.now };
    let advance = step_of(&turn, record(&long), Default::default()).unwrap();
    assert!(world.propose(CommandKind::Advance(Box::new(advance))).is_err());
    assert_eq!(world.state.services[&name("cache")].records["uuid"], "7301");
}

#[test]
fn an_answer_comes_back_under_its_label_and_one_that_never_comes_is_not_known() {
    let (mut world, id) = with_procedure();
    let asked = look(&world, "space");
    assert!(play(&mut world, id, asked));
    assert_eq!(operation(&world.state, id).procedure.as_ref().unwrap().asked.as_deref(), Some("space"));
    assert_eq!(world.state.tasks.len(), 1);
    // Without a result, the task times out with an unknown outcome. The app's kind then ends the procedure.
    world.lead();
    assert!(operation(&world.state, id).outcome.is_none());
    assert_eq!(operation(&world.state, id).status, test_reason("checking"), "the label is not shown");
    world.now = world.now.after(Millis::seconds(60));
    world.lead();
    assert_eq!(operation(&world.state, id).state(), OperationState::Done);
    assert!(world.state.tasks.is_empty());
}

#[test]
fn a_paused_procedure_is_reevaluated_when_resumed() {
    let (mut world, id) = with_procedure();
    assert!(play(&mut world, id, question()));
    let needs = operation(&world.state, id).needs_operator.clone().unwrap();
    assert_eq!(needs.signal(id), None);
    assert!(
        needs.reason == test_reason("two uuids") && needs.remedy.contains("muster op continue"),
        "{needs:?}"
    );
    world.lead();
    assert_eq!(operation(&world.state, id).state(), OperationState::NeedsOperator);
    world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Continue });
    let kept = operation(&world.state, id).procedure.clone().unwrap_or_default();
    assert_eq!(kept.asked, None);
    let labels: Vec<&str> = kept.answers.iter().map(|(label, _)| label.as_str()).collect();
    assert_eq!(
        labels,
        [crate::model::procedure::OPERATOR_CONFIRMATION],
        "only the operator's confirmation remains"
    );
    let is_word = |reason: &str, confirms: bool| {
        let (reason, remedy) = (test_reason(reason), "look".to_owned());
        ProcedureStep::NeedsOperator { reason, remedy, confirms }.is_answered(&kept.answers)
    };
    assert!(is_word("two uuids", true), "{kept:?}");
    assert!(!is_word("another one", true) && !is_word("two uuids", false), "{kept:?}");
    assert_eq!(world.await_end(id.0), OperationState::Done);
}

#[test]
fn a_pause_keeps_the_task_results_that_it_depends_on() {
    let (mut world, id) = with_procedure();
    let answer = ("read 2".to_owned(), TaskOutcome::Done { answer: "7".to_owned() });
    let progress = ProcedureProgress { asked: None, answers: vec![answer.clone()] };
    let turn = Turn { state: &world.state, id, operation: &world.state.operations[&id], now: world.now };
    let stuck = ProcedureStep::NeedsOperator {
        reason: test_reason("one unread"),
        remedy: "look".to_owned(),
        confirms: true,
    };
    let advance = step_of(&turn, stuck, progress).unwrap();
    let asked = advance.needs_operator.as_ref().unwrap();
    assert_eq!(asked.signal(id), Some(Signal::NeedsConfirmation));
    let remedy = &asked.remedy;
    assert!(remedy.contains(&format!("confirm with `muster op continue {id}`")), "{remedy}");
    world.must(CommandKind::Advance(Box::new(advance)));
    let kept = operation(&world.state, id).procedure.clone().unwrap_or_default();
    assert_eq!((kept.asked, kept.answers), (None, vec![answer]));
}

#[test]
fn an_answered_task_is_kept_with_its_outcome() {
    let (mut world, id) = with_procedure();
    let member = *world.state.members.keys().next().unwrap();
    let task = TaskDraft { member, guard: None, what: TaskKind::Kill { hold_ms: 0 }, timeout_ms: 1_000 };
    let task = Box::new(task);
    assert!(play(
        &mut world,
        id,
        ProcedureStep::Task { label: "kill".to_owned(), status: test_reason("killing"), task }
    ));
    world.round();
    world.round();
    let turn_done = operation(&world.state, id)
        .answers
        .iter()
        .any(|(_, outcome)| matches!(outcome, TaskOutcome::Done { .. }));
    assert!(turn_done);
}

#[test]
fn a_deferrable_procedure_yields_only_to_an_operator() {
    let (mut world, id) = with_procedure();
    let restart = CommandKind::StartOperation {
        service: name("cache"),
        kind: OperationKind::Restart { slot: None },
        seen: None,
    };
    let by_operator = Command { actor: Some("admin".to_owned()), ..Command::internal(restart.clone()) };
    assert!(world.command(&by_operator).is_err(), "a cold start does not give way");
    assert_eq!(world.await_end(id.0), OperationState::Done);
    let kind = OperationKind::Procedure(Procedure { can_wait: true, ..procedure() });
    let id = world
        .must(CommandKind::StartOperation { service: name("cache"), kind, seen: None })
        .operation
        .unwrap();
    assert!(world.propose(restart).is_err());
    let taken = world.command(&by_operator).unwrap().operation.unwrap();
    assert_eq!(operation(&world.state, id).state(), OperationState::Cancelled);
    assert_eq!(world.await_end(taken.0), OperationState::Done);
}

#[test]
fn members_that_run_already_are_not_started_again() {
    let (world, id) = with_procedure();
    let members = world.state.members.keys().copied().collect();
    let waits = next(&world, id, ProcedureStep::Start(members)).expect("it says what it waits for");
    assert_eq!((waits.status.code(), waits.acts), ("procedure-awaits-start", Vec::new()));
}

#[test]
fn abandoned_members_free_their_slots_without_a_confirmed_stop() {
    let (mut world, id) = with_procedure();
    let members = world.state.members.keys().copied().collect();
    assert!(play(&mut world, id, ProcedureStep::GiveUp(members)));
    let is_lost = |phase: &Phase| matches!(phase, Phase::Retiring { lost: true, destroy: false, .. });
    assert!(world.state.members.values().all(|member| is_lost(&member.phase)));
}

#[test]
fn what_is_waited_for_still_gets_no_more_time() {
    let (mut world, id) = with_procedure();
    assert!(play(&mut world, id, wait()));
    world.now = world.now.after(Millis::seconds(10));
    assert_eq!(next(&world, id, wait()), None);
}

#[test]
fn an_answer_that_came_is_kept_while_the_next_thing_is_waited_for() {
    let (mut world, id) = with_procedure();
    assert!(play(&mut world, id, wait()));
    let answers = vec![("space".to_owned(), TaskOutcome::Done { answer: "7".to_owned() })];
    let progress = ProcedureProgress { asked: None, answers };
    let turn = Turn { state: &world.state, id, operation: operation(&world.state, id), now: world.now };
    let waits = step_of(&turn, wait(), progress.clone()).expect("an answer came");
    assert_eq!(waits.procedure.as_deref(), Some(&progress));
}

/// A stop that inherited the previous task's deadline would pause the operation too early.
#[test]
fn members_that_are_to_stop_have_more_time_than_the_answer_before() {
    let (mut world, id) = with_procedure();
    let members: Vec<MemberId> = world.state.members.keys().copied().collect();
    assert!(play(&mut world, id, ProcedureStep::Stop(members.clone())));
    let asked = look(&world, "space");
    assert!(play(&mut world, id, asked));
    let answered_by = operation(&world.state, id).deadline.expect("a task has one");
    let answers = vec![("space".to_owned(), TaskOutcome::Done { answer: "7".to_owned() })];
    let progress = ProcedureProgress { asked: None, answers };
    let turn = Turn { state: &world.state, id, operation: operation(&world.state, id), now: world.now };
    let waits = step_of(&turn, ProcedureStep::Stop(members), progress).expect("an answer came");
    assert_eq!(waits.status.code(), "procedure-awaits-stop");
    assert!(waits.deadline > Some(answered_by.after(Millis::seconds(600))), "{waits:?}");
}

#[test]
fn a_repeated_task_is_logged_once() {
    let (world, id) = with_procedure();
    let turn = Turn { state: &world.state, id, operation: operation(&world.state, id), now: world.now };
    let note = |answers| {
        let progress = ProcedureProgress { asked: None, answers };
        step_of(&turn, look(&world, "compares @2"), progress).expect("it looks").note
    };
    assert_eq!(note(Vec::new()), Some(test_reason("checking")));
    assert_eq!(note(vec![("compares @1".to_owned(), TaskOutcome::Done { answer: String::new() })]), None);
}

#[test]
fn an_answer_that_is_not_there_at_the_deadline_is_waited_for_no_longer() {
    let (mut world, id) = with_procedure();
    let asked = look(&world, "space");
    assert!(play(&mut world, id, asked));
    world.now = operation(&world.state, id).deadline.expect("a task has one");
    world.lead();
    assert_eq!(operation(&world.state, id).state(), OperationState::Done);
}

#[test]
fn a_question_to_an_operator_takes_the_place_of_what_was_under_way() {
    let (mut world, id) = with_procedure();
    let asked = look(&world, "space");
    assert!(play(&mut world, id, asked));
    assert!(play(&mut world, id, question()));
    let asks = operation(&world.state, id);
    assert_eq!((asks.status.text(), asks.deadline), ("two uuids", None));
    let told = asks.log.last().map(|(_, line)| line.as_str());
    assert_eq!(told, Some("needs an operator: two uuids"));
    assert!(world.state.tasks.is_empty());
}

#[test]
fn an_operation_that_waited_for_an_operator_does_so_again_after_what_was_done_in_its_middle() {
    let (mut world, id) = with_procedure();
    let asked = paused(test_reason("no room"));
    let interrupted = world.state.operations.get_mut(&id).expect("it runs");
    interrupted.kind = OperationKind::Update;
    let Step::Procedure { paused, .. } = &mut interrupted.step else { panic!("it is a procedure") };
    *paused = Some(asked.clone());
    assert!(play(&mut world, id, ProcedureStep::Done(test_reason("up"))));
    let after = operation(&world.state, id);
    assert_eq!((after.status.text(), &after.needs_operator), ("no room", &Some(asked)));
}

#[test]
fn a_drill_continues_after_a_nested_procedure_times_out() {
    let (mut world, id) = with_procedure();
    assert!(play(&mut world, id, wait()));
    let file = serde_json::json!({ "drill": 1, "name": "test", "service": "cache", "fault": "freeze" });
    let drill = world.state.operations.get_mut(&id).expect("it runs");
    drill.kind = OperationKind::Drill(Box::new(serde_json::from_value(file).expect("it is a drill file")));
    let Step::Procedure { then, .. } = &mut drill.step else { panic!("it is a procedure") };
    **then = Step::Drill(DrillStep::Observe);
    let deadline = drill.deadline.expect("whatever is waited for has one");
    world.now = Timestamp(deadline.0 - 1);
    assert_eq!(next(&world, id, wait()), None);
    world.now = deadline;
    let goes_on = next(&world, id, wait()).expect("it took too long");
    assert_eq!(goes_on.step, Some(Step::Drill(DrillStep::Observe)));
}
