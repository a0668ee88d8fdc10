//! Entries about operations: what each of them changes, what it leaves alone, and how much is kept.

use super::*;
use crate::model::drill::DrillStep;
use crate::model::procedure::{OPERATOR_CONFIRMATION, Procedure};
use crate::reconcile::Turn;
use crate::state::command::{Act, Advance, TaskDraft, Verb};
use crate::state::{OPERATIONS_KEPT, OperationKind, Outcome};

const RESTART: OperationKind = OperationKind::Restart { slot: None };

/// Two converged services of one member each.
fn two_services() -> World {
    let mut world = World::new(1);
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1" });
    world.apply_spec(&spec(serde_json::json!({ "one": app, "two": app })));
    world.run_until("ready", |state| state.members.len() == 2 && all_ready(state));
    world
}

fn drill() -> OperationKind {
    let file = serde_json::json!({ "drill": 1, "name": "test", "service": "one", "fault": "kill-container" });
    OperationKind::Drill(Box::new(serde_json::from_value(file).expect("it is a drill file")))
}

fn start(world: &mut World, service: &str, kind: OperationKind) -> OperationId {
    let what = CommandKind::StartOperation { service: name(service), kind, seen: None };
    world.must(what).operation.expect("it starts one")
}

/// A step that changes nothing, decided on the present state.
fn same(world: &World, id: OperationId) -> Advance {
    let operation = &world.state.operations[&id];
    Turn { state: &world.state, id, operation, now: world.now }.same()
}

/// Applies an advance with only this change.
fn advance(world: &mut World, id: OperationId, change: impl FnOnce(Advance) -> Advance) {
    let next = change(same(world, id));
    world.must(CommandKind::Advance(Box::new(next)));
}

fn end(world: &mut World, id: OperationId) {
    advance(world, id, |next| Advance { outcome: Some(Outcome::Done), ..next });
}

#[test]
fn decisions_taken_before_an_operation_began_no_longer_hold() {
    let mut world = two_services();
    let service = name("one");
    let seen = world.state.fence(&service);
    start(&mut world, "one", RESTART);
    let late = CommandKind::Service { service, seen, acts: Vec::new() };
    assert!(matches!(world.propose(late), Err(Rejected::Stale { .. })));
}

#[test]
fn a_step_is_refused_once_its_operation_has_moved_on_or_ended() {
    let mut world = two_services();
    let id = start(&mut world, "one", RESTART);
    let refused = |world: &mut World, next: Advance| {
        let why = world.propose(CommandKind::Advance(Box::new(next))).expect_err("it is late");
        assert_eq!(why.to_string(), format!("operation {id} has already advanced"));
    };
    let before = same(&world, id);
    advance(&mut world, id, |next| next);
    // The service's fence is current; only the operation's epoch is stale.
    let late = Advance { seen: world.state.fence(&name("one")), ..before };
    refused(&mut world, late);
    end(&mut world, id);
    let late = same(&world, id);
    refused(&mut world, late);
}

#[test]
fn each_step_operator_command_and_end_increments_the_epoch() {
    let mut world = two_services();
    let id = start(&mut world, "one", RESTART);
    let epoch = |world: &World| world.state.operations[&id].epoch;
    assert_eq!(epoch(&world), 0);
    advance(&mut world, id, |next| next);
    assert_eq!(epoch(&world), 1);
    world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Cancel });
    assert_eq!(epoch(&world), 2);
    end(&mut world, id);
    assert_eq!(epoch(&world), 4, "the last step, and the end");
}

#[test]
fn a_continuing_step_is_not_restarted() {
    let mut world = two_services();
    let id = start(&mut world, "one", RESTART);
    let began = world.now;
    let since = |world: &World| world.state.operations[&id].step_since;
    world.now = began.after(Millis::seconds(5));
    advance(&mut world, id, |next| Advance { step: Some(Step::Choose), ..next });
    assert_eq!(since(&world), began);
    let other = Step::Switching { from: None, to: None };
    advance(&mut world, id, |next| Advance { step: Some(other), ..next });
    assert_eq!(since(&world), world.now);
}

#[test]
fn the_newest_sixteen_answers_of_an_operations_tasks_are_kept() {
    let mut world = two_services();
    let id = start(&mut world, "one", RESTART);
    let (member, _) = world.state.members_of(&name("one"))[&1];
    let task = TaskDraft { member, guard: None, what: TaskKind::FreeSpace, timeout_ms: 1_000 };
    let more_tasks = vec![task.clone(); 19];
    advance(&mut world, id, |next| Advance { task: Some(task), more_tasks, ..next });
    let given: Vec<_> = world.state.tasks.keys().copied().collect();
    let answer = |id| TaskAnswer { id, at: Timestamp(1), outcome: TaskOutcome::Interrupted };
    world.must(CommandKind::Observe(Observation {
        host: host_id(1),
        boot: BootId("boot-1".to_owned()),
        generation: generation(1),
        members: Vec::new(),
        gone: Vec::new(),
        answers: given.iter().copied().map(answer).collect(),
    }));
    advance(&mut world, id, |next| Advance { clear_tasks: true, ..next });
    let kept: Vec<_> = world.state.operations[&id].answers.iter().map(|(task, _)| *task).collect();
    assert_eq!(kept, given[4..]);
}

#[test]
fn a_host_answers_only_tasks_of_its_own_members() {
    let mut world = two_services();
    world.join(2);
    let id = start(&mut world, "one", RESTART);
    let (member, _) = world.state.members_of(&name("one"))[&1];
    let task = TaskDraft { member, guard: None, what: TaskKind::FreeSpace, timeout_ms: 1_000 };
    advance(&mut world, id, |next| Advance { task: Some(task), ..next });
    let given = *world.state.tasks.keys().next().expect("there is one");
    for (host, counts) in [(2, false), (1, true)] {
        world.must(CommandKind::Observe(Observation {
            host: host_id(host),
            boot: BootId("boot-1".to_owned()),
            generation: generation(1),
            members: Vec::new(),
            gone: Vec::new(),
            answers: vec![TaskAnswer { id: given, at: Timestamp(1), outcome: TaskOutcome::Interrupted }],
        }));
        let answered = world.state.tasks.get(&given).is_some_and(|task| task.answer.is_some());
        assert_eq!(answered, counts, "host {host}");
    }
}

#[test]
fn a_running_procedure_keeps_its_last_eight_confirmations() {
    let mut world = two_services();
    let procedure =
        Procedure { name: "heal".to_owned(), why: String::new(), can_wait: true, arguments: BTreeMap::new() };
    let id = start(&mut world, "one", OperationKind::Procedure(procedure));
    for at in 1..=12 {
        let asked = paused(test_reason(&format!("question {at}")));
        let mut progress = world.state.operations[&id].procedure.clone().unwrap_or_default();
        progress.answers.push(("looks".to_owned(), TaskOutcome::Interrupted));
        let (needs_operator, procedure) = (Some(asked), Some(progress));
        advance(&mut world, id, |next| Advance { needs_operator, procedure, ..next });
        world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Continue });
    }
    let word = |at: u32| {
        let answer = test_reason(&format!("question {at}")).identity();
        (OPERATOR_CONFIRMATION.to_owned(), TaskOutcome::Done { answer })
    };
    let kept = world.state.operations[&id].procedure.clone().unwrap_or_default();
    assert_eq!(kept.answers, (5..=12).map(word).collect::<Vec<_>>());
}

#[test]
fn an_answer_counts_for_the_question_that_was_read_only() {
    let mut world = two_services();
    let id = start(&mut world, "one", RESTART);
    let asks = |world: &mut World, reason: &str| {
        let asked = paused(test_reason(reason));
        advance(world, id, |next| Advance { needs_operator: Some(asked), ..next });
    };
    let answer =
        |question: &str| CommandKind::AnswerOperation { operation: id, question: question.to_owned() };
    asks(&mut world, "is h1 off?");
    asks(&mut world, "is h2 off?");
    let why = world.propose(answer("is h1 off?")).expect_err("nobody read the second one");
    assert_eq!(why.to_string(), "the question changed; see `muster op ls`");
    assert!(world.state.operations[&id].needs_operator.is_some());
    world.must(answer("is h2 off?"));
    assert_eq!(world.state.operations[&id].needs_operator, None);
    let why = world.propose(answer("is h2 off?")).expect_err("it was answered");
    assert!(why.to_string().contains("is not paused"), "{why}");
}

#[test]
fn a_removal_watches_the_members_go_and_cannot_be_cancelled() {
    let mut world = two_services();
    let removal = world.must(CommandKind::RemoveService { service: name("one"), destroy: false });
    let operation = removal.operation.expect("an operation watches it");
    assert_eq!(world.state.operations[&operation].step, Step::Removing);
    let cancel = CommandKind::SteerOperation { operation, verb: Verb::Cancel };
    let why = world.propose(cancel).expect_err("its members are going");
    assert!(why.to_string().contains("a removal cannot be cancelled"), "{why}");
    assert!(!world.state.operations[&operation].cancel);
}

#[test]
fn a_fault_is_done_only_for_a_drill_that_waits_for_it() {
    let mut world = two_services();
    let id = start(&mut world, "one", drill());
    let done = || CommandKind::SteerOperation { operation: id, verb: Verb::FaultDone };
    let said = |world: &World| world.state.operations[&id].drill.as_ref().and_then(|drill| drill.fault_said);
    assert!(world.propose(done()).is_err(), "it has no writer yet");
    assert_eq!(said(&world), None);
    advance(&mut world, id, |next| Advance { step: Some(Step::Drill(DrillStep::AwaitFault)), ..next });
    world.must(done());
    assert_eq!(said(&world), Some(world.now));
}

#[test]
fn the_end_of_an_operation_leaves_tasks_and_stopped_members_of_other_services_alone() {
    let mut world = two_services();
    let [one, two] = ["one", "two"].map(|service| start(&mut world, service, RESTART));
    for (id, service) in [(one, name("one")), (two, name("two"))] {
        let (member, _) = world.state.members_of(&service)[&1];
        let task = TaskDraft { member, guard: None, what: TaskKind::FreeSpace, timeout_ms: 1_000 };
        let acts = vec![(service, vec![Act::Stop { member }])];
        advance(&mut world, id, |next| Advance { task: Some(task), acts, ..next });
    }
    end(&mut world, two);
    let owners: Vec<OperationId> = world.state.tasks.values().filter_map(|row| row.operation).collect();
    assert_eq!(owners, [one]);
    let parked = world.state.members.values().filter(|member| member.parked);
    assert_eq!(parked.map(|member| member.slot.to_string()).collect::<Vec<_>>(), ["one/1"]);
}

#[test]
fn the_reports_of_the_newest_two_hundred_drills_are_kept() {
    let mut world = two_services();
    let mut drills = Vec::new();
    for at in 1..=203 {
        let id = start(&mut world, "one", drill());
        let (outcome, result) = (Some(Outcome::Done), Some(serde_json::json!({ "run": at })));
        advance(&mut world, id, |next| Advance { outcome, result, ..next });
        drills.push(id);
    }
    let kept: Vec<OperationId> = world.state.drills.iter().map(|report| report.operation).collect();
    assert_eq!(kept, drills[3..]);
}

#[test]
fn the_oldest_operations_are_forgotten_but_never_one_that_runs() {
    let mut world = two_services();
    let runs = start(&mut world, "one", RESTART);
    let mut ended = Vec::new();
    for _ in 0..OPERATIONS_KEPT + 5 {
        let id = start(&mut world, "two", RESTART);
        end(&mut world, id);
        ended.push(id);
    }
    let kept: Vec<OperationId> = world.state.operations.keys().copied().collect();
    assert_eq!((kept.len(), kept[0]), (OPERATIONS_KEPT, runs));
    assert_eq!(kept[1..], ended[6..]);
}

#[test]
fn a_child_rolls_back_only_after_its_owner() {
    let mut world = World::with_postgres();
    let back = || CommandKind::StartOperation {
        service: name("pg-main-etcd"),
        kind: OperationKind::Rollback,
        seen: None,
    };
    let why = world.propose(back()).expect_err("its owner did not go back");
    assert!(why.to_string().contains("is part of `pg-main`; roll back `pg-main`"), "{why}");
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "replace_after": "1h" } })));
    let owner = name("pg-main");
    let seen = world.state.fence(&owner);
    world.must(CommandKind::Service { service: owner, seen, acts: vec![Act::GoBack] });
    world.must(back());
}
