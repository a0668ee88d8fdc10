//! Procedures that kinds request: when they start, what they interrupt, what they yield to, and what they wait for.

use super::*;
use crate::kind::rotate;
use crate::model::drill::DrillStep;
use crate::model::procedure::{Procedure, ProcedureProgress};
use crate::reconcile::Turn;
use crate::state::command::Advance;
use crate::state::{OperationKind, Outcome};

/// A single-member database with its etcd.
fn database() -> World {
    let mut world = World::new(3);
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "mode": "single" } })));
    world.run_until("ready", |state| state.members.len() == 2 && all_ready(state));
    world.run_for(Millis::seconds(5));
    world
}

/// Makes etcd's file full, which is urgent, or only fragmented, which can wait.
fn grow(world: &mut World, full: bool) {
    let (member, _) = world.state.members_of(&name("pg-main-etcd"))[&1];
    let row = world.state.members.get_mut(member).expect("it is placed");
    let fact = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    row.observed.as_mut().expect("it runs").facts = match full {
        true => BTreeMap::from([fact("alarm", "NOSPACE")]),
        false => BTreeMap::from([fact("on-disk", "512"), fact("in-use", "32")]),
    };
}

fn work(name: &str, can_wait: bool) -> OperationKind {
    let (name, why) = (name.to_owned(), String::new());
    OperationKind::Procedure(Procedure { name, why, can_wait, arguments: BTreeMap::new() })
}

fn start(world: &mut World, service: &str, kind: OperationKind) -> OperationId {
    let what = CommandKind::StartOperation { service: name(service), kind, seen: None };
    world.must(what).operation.expect("it starts one")
}

fn row(world: &mut World, id: OperationId) -> &mut Operation {
    world.state.operations.get_mut(&id).expect("it is kept")
}

fn asks() -> NeedsOperator {
    paused(test_reason("nobody leads"))
}

/// What one reconciler proposes at this time.
fn look(world: &World, which: &str, now: Timestamp) -> Vec<CommandKind> {
    let found = reconcile::ALL.iter().find(|(name, _)| *name == which);
    let (_, reconciler) = found.expect("it is one of them");
    reconciler.look(&world.state, now).into_iter().map(|command| command.what).collect()
}

/// The services for which a procedure would start.
fn begins(world: &World, now: Timestamp) -> Vec<Name> {
    let service = |what: CommandKind| match what {
        CommandKind::StartOperation { service, .. } => Some(service),
        _ => None,
    };
    look(world, "procedure", now).into_iter().filter_map(service).collect()
}

/// The next step of the operation that runs.
fn next(world: &World, now: Timestamp) -> Option<Advance> {
    match look(world, "operate", now).pop()? {
        CommandKind::Advance(next) => Some(*next),
        _ => None,
    }
}

fn is_interrupted(world: &World, now: Timestamp) -> bool {
    matches!(next(world, now).and_then(|next| next.step), Some(Step::Procedure { .. }))
}

#[test]
fn one_procedure_starts_per_service_group_and_none_during_an_operation() {
    let mut world = database();
    grow(&mut world, true);
    assert_eq!(begins(&world, world.now), [name("pg-main-etcd")]);
    start(&mut world, "pg-main", OperationKind::Restart { slot: None });
    assert!(begins(&world, world.now).is_empty());
}

#[test]
fn a_finished_procedure_restarts_only_after_a_delay() {
    let mut world = database();
    let id = start(&mut world, "pg-main-etcd", work("defragment", true));
    let ended = world.now;
    for (outcome, can_wait, seconds) in [
        (Outcome::Done, true, 5),
        (Outcome::Done, false, 5),
        (Outcome::Cancelled, true, 5),
        (Outcome::Cancelled, false, 60),
        (Outcome::Failed, true, 60),
    ] {
        grow(&mut world, !can_wait);
        row(&mut world, id).outcome = Some((ended, outcome));
        let again = ended.after(Millis::seconds(seconds));
        let case = format!("{outcome:?}, can wait: {can_wait}");
        assert!(begins(&world, Timestamp(again.0 - 1)).is_empty(), "{case}");
        assert_eq!(begins(&world, again), [name("pg-main-etcd")], "{case}");
    }
}

#[test]
fn an_operation_is_interrupted_only_once_its_step_has_lasted_for_a_while() {
    let mut world = database();
    grow(&mut world, true);
    start(&mut world, "pg-main", OperationKind::Restart { slot: None });
    let later = world.now.after(Millis::seconds(5));
    assert!(!is_interrupted(&world, Timestamp(later.0 - 1)));
    assert!(is_interrupted(&world, later));
}

#[test]
fn a_drill_is_interrupted_only_while_it_waits_for_its_service_to_recover() {
    let mut world = database();
    grow(&mut world, true);
    let file = serde_json::json!({ "drill": 1, "name": "test", "service": "pg-main", "fault": "freeze" });
    let drill = OperationKind::Drill(Box::new(serde_json::from_value(file).expect("it is a drill file")));
    let id = start(&mut world, "pg-main", drill);
    let later = world.now.after(Millis::seconds(5));
    for (step, interrupted) in [(DrillStep::Fault, false), (DrillStep::Observe, true)] {
        row(&mut world, id).step = Step::Drill(step);
        assert_eq!(is_interrupted(&world, later), interrupted, "{step:?}");
    }
}

/// A switchover whose target is lost must not block an urgent procedure once it has paused.
#[test]
fn a_switchover_is_interrupted_only_once_it_has_paused() {
    let mut world = database();
    grow(&mut world, true);
    let id = start(&mut world, "pg-main", OperationKind::Restart { slot: None });
    row(&mut world, id).step = Step::Switching { from: None, to: None };
    let later = world.now.after(Millis::seconds(5));
    assert!(!is_interrupted(&world, later));
    row(&mut world, id).needs_operator = Some(asks());
    assert!(is_interrupted(&world, later));
}

#[test]
fn work_gives_way_to_what_is_urgent_if_it_can_wait_and_waits_for_an_operator() {
    let mut world = database();
    grow(&mut world, true);
    // The procedure waits until the database serves.
    let (member, _) = world.state.members_of(&name("pg-main"))[&1];
    let seen = &mut world.state.members.get_mut(member).expect("it is placed").observed;
    seen.as_mut().expect("it runs").ready = false;
    let id = start(&mut world, "pg-main", work("lower-parameters", true));
    for (can_wait, waits, gives_way) in [(true, true, true), (true, false, false), (false, true, false)] {
        let operation = row(&mut world, id);
        operation.needs_operator = waits.then(asks);
        let Step::Procedure { procedure, .. } = &mut operation.step else { panic!("it is a procedure") };
        procedure.can_wait = can_wait;
        let ends = next(&world, world.now).is_some_and(|next| next.outcome == Some(Outcome::Cancelled));
        assert_eq!(ends, gives_way, "can wait: {can_wait}, waits for an operator: {waits}");
    }
}

#[test]
fn new_passwords_that_waited_for_a_member_in_vain_are_an_operators_matter() {
    let mut world = World::new(0);
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb", "mode": "single" } })));
    let id = start(&mut world, "shop", work(rotate::NAME, false));
    let waits = next(&world, world.now).expect("it says what it waits for");
    assert_eq!(waits.status.code(), "slots-unfilled");
    row(&mut world, id).needs_operator = Some(asks());
    assert_eq!(next(&world, world.now), None);
}

#[test]
fn a_paused_procedure_resumes_waiting_once_its_cause_is_gone() {
    let mut world = World::new(0);
    world.apply_spec(&spec(postgres()));
    let id = start(&mut world, "pg-main", work("takeover", false));
    let operation = row(&mut world, id);
    operation.needs_operator = Some(asks());
    let led = ("is told to lead @1".to_owned(), TaskOutcome::Done { answer: String::new() });
    operation.procedure = Some(Box::new(ProcedureProgress { asked: None, answers: vec![led] }));
    let goes_on = next(&world, world.now).expect("it goes on");
    assert_eq!(
        (goes_on.status.text(), goes_on.needs_operator),
        ("waiting for the promoted replica to become the primary", None)
    );
}

/// Lets the step's deadline pass, so that the operation pauses.
fn wait_in_vain(world: &mut World, id: OperationId) {
    let waits = next(world, world.now).expect("it says what it waits for");
    world.must(CommandKind::Advance(Box::new(waits)));
    world.now = row(world, id).deadline.expect("nothing is waited for for ever");
    let asks = next(world, world.now).expect("that was long enough");
    world.must(CommandKind::Advance(Box::new(asks)));
    assert!(row(world, id).needs_operator.is_some());
}

/// A healthy MariaDB cluster on which a cold start has been forced.
fn cold_start() -> (World, OperationId) {
    let mut world = World::new(3);
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb" } })));
    world.run_until("ready", |state| state.members_of(&name("shop")).len() == 3 && all_ready(state));
    world.run_for(Millis::seconds(20));
    let id = start(&mut world, "shop", work("cold-start", false));
    (world, id)
}

fn observed(world: &mut World, slot: u32) -> &mut Observed {
    let (member, _) = world.state.members_of(&name("shop"))[&slot];
    let row = world.state.members.get_mut(member).expect("it is placed");
    row.observed.as_mut().expect("it runs")
}

#[test]
fn a_procedure_stays_paused_until_it_has_another_step() {
    let mut world = World::new(0);
    world.apply_spec(&spec(postgres()));
    let id = start(&mut world, "pg-main", work("takeover", false));
    let led = ("is told to lead @1".to_owned(), TaskOutcome::Done { answer: String::new() });
    row(&mut world, id).procedure = Some(Box::new(ProcedureProgress { asked: None, answers: vec![led] }));
    wait_in_vain(&mut world, id);
    for seconds in [0, 1, 3_600] {
        assert_eq!(next(&world, world.now.after(Millis::seconds(seconds))), None, "after {seconds} s");
    }
    row(&mut world, id).procedure = None;
    assert_eq!(next(&world, world.now).and_then(|next| next.outcome), Some(Outcome::Done));
}

/// The detail changes with each crash of a server, or as a state transfer progresses.
#[test]
fn a_paused_procedure_updates_its_detail() {
    let (mut world, id) = cold_start();
    let (first, _) = world.state.members_of(&name("shop"))[&1];
    let marked = (format!("mark {first}"), TaskOutcome::Done { answer: String::new() });
    row(&mut world, id).procedure = Some(Box::new(ProcedureProgress { asked: None, answers: vec![marked] }));
    observed(&mut world, 1).ready = false;
    wait_in_vain(&mut world, id);
    observed(&mut world, 1).detail = "reads its log".to_owned();
    let told = next(&world, world.now).expect("that is news");
    world.must(CommandKind::Advance(Box::new(told)));
    let asked = row(&mut world, id).needs_operator.clone().expect("it is not ready yet");
    assert!(asked.reason.text().ends_with(": reads its log"), "{}", asked.reason);
    assert_eq!(next(&world, world.now), None);
    observed(&mut world, 1).ready = true;
    assert_eq!(next(&world, world.now).and_then(|next| next.outcome), Some(Outcome::Done));
}

#[test]
fn a_question_of_its_kind_takes_the_place_of_a_wait_in_vain_and_of_no_other_question() {
    let mut world = World::new(0);
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb" } })));
    let id = start(&mut world, "shop", work("cold-start", false));
    let turn = Turn { state: &world.state, id, operation: world.operation(id.0), now: world.now };
    let late = turn.fail(&test_reason("waiting for the members to stop"));
    world.must(CommandKind::Advance(Box::new(late)));
    let question = next(&world, world.now).and_then(|next| next.needs_operator).expect("it has one");
    assert!(question.reason.text().starts_with("no volume has a position"), "{}", question.reason);
    row(&mut world, id).needs_operator = Some(asks());
    assert_eq!(next(&world, world.now), None);
}

#[test]
fn a_procedure_stays_paused_while_members_do_not_stop() {
    let (mut world, id) = cold_start();
    for slot in 1..=3 {
        observed(&mut world, slot).ready = false;
    }
    let stops = next(&world, world.now).expect("nothing is read before that");
    assert!(!stops.acts.is_empty());
    world.must(CommandKind::Advance(Box::new(stops)));
    wait_in_vain(&mut world, id);
    assert_eq!(next(&world, world.now), None);
}
