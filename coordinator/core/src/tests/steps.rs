//! What the steps of all operations have in common: how they wait, fail, are tried again, and end.

use super::*;
use crate::reconcile::{Turn, since_led};
use crate::state::{OperationKind, Outcome};

/// A restart that has failed three times, and whose step has ten more seconds.
fn restart() -> World {
    let mut world = World::new(1);
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1" });
    world.apply_spec(&spec(serde_json::json!({ "web": app })));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("web"), kind, seen: None });
    let deadline = world.now.after(Millis::seconds(10));
    let operation = operation(&mut world);
    (operation.attempts, operation.deadline) = (3, Some(deadline));
    world
}

fn operation(world: &mut World) -> &mut Operation {
    world.state.operations.values_mut().next().expect("it was started")
}

fn turn(world: &World) -> Turn<'_> {
    let (id, operation) = world.state.holder(&name("web")).expect("it runs");
    Turn { state: &world.state, id, operation, now: world.now }
}

#[test]
fn a_new_leader_gives_more_time_to_operations_that_run_and_to_no_others() {
    let mut world = restart();
    let gives = |world: &World| since_led(&world.state, world.now).is_some();
    assert!(gives(&world));
    let asked = paused(test_reason("test"));
    operation(&mut world).needs_operator = Some(asked);
    assert!(!gives(&world), "it waits for an operator");
    let ended = (world.now, Outcome::Done);
    let operation = operation(&mut world);
    (operation.needs_operator, operation.outcome) = (None, Some(ended));
    assert!(!gives(&world), "it has ended");
}

#[test]
fn the_tries_of_a_step_are_not_held_against_the_next_one() {
    let world = restart();
    assert_eq!(turn(&world).to(Step::Choose, None, test_reason("resumed")).attempts, 0);
}

#[test]
fn a_wait_reason_is_reported_once() {
    let mut world = restart();
    let waits = turn(&world).wait(Millis::seconds(60), &test_reason("a host is away")).expect("it is news");
    assert_eq!(waits.status.text(), "a host is away");
    operation(&mut world).status = waits.status;
    assert_eq!(turn(&world).wait(Millis::seconds(60), &test_reason("a host is away")), None);
}

/// A leader checks deadlines several times a second, except during a soak, which lasts two seconds here.
#[test]
fn a_deadline_that_passed_without_a_leader_is_reset() {
    let world = restart();
    let deadline = turn(&world).operation.deadline.expect("the step has one");
    let fails = |ago: u64| {
        let later = Turn { now: deadline.after(Millis(ago)), ..turn(&world) };
        later
            .wait(Millis::seconds(60), &test_reason("a host is away"))
            .expect("it goes on")
            .needs_operator
            .is_some()
    };
    assert!(fails(17_000));
    assert!(!fails(17_001));
}

#[test]
fn whatever_has_ended_or_waits_for_an_operator_has_no_deadline() {
    let world = restart();
    assert_eq!(turn(&world).end(Outcome::Done, test_reason("restarted")).deadline, None);
    assert_eq!(turn(&world).fail(&test_reason("it does not serve")).deadline, None);
}

#[test]
fn a_failed_step_is_reported_and_leaves_no_task() {
    let world = restart();
    let failed = turn(&world).fail(&test_reason("it does not serve"));
    assert_eq!(failed.status.text(), "it does not serve");
    assert_eq!(failed.note.as_ref().map(Reason::text), Some("paused: it does not serve"));
    assert!(failed.clear_tasks);
    assert_eq!(failed.needs_operator.and_then(|asked| asked.signal), Some(Signal::StepFailed));
}

#[test]
fn a_failed_update_rolls_back_only_if_there_is_an_earlier_spec() {
    let web = |image: &str| {
        let update = serde_json::json!({ "on_failure": "rollback" });
        spec(serde_json::json!({ "web": { "kind": "app", "image": image, "update": update } }))
    };
    let mut world = World::new(1);
    world.apply_spec(&web("demo/web:1"));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    world.must(CommandKind::StartOperation { service: name("web"), kind: OperationKind::Update, seen: None });
    let (member, _) = world.state.members_of(&name("web"))[&1];
    operation(&mut world).todo = vec![member];
    let outcome = |world: &World| turn(world).fail(&test_reason("it does not serve")).outcome;
    assert_eq!(outcome(&world), None);
    world.apply_spec(&web("demo/web:2"));
    assert_eq!(outcome(&world), Some(Outcome::RolledBack));
}

muster_model::reasons! {
    "test-removal-guard" fn removal_guard() [RemovalGuardFailed] => "any wording";
    "test-stop-guard" fn stop_guard() [StopGuardFailed] => "any wording";
}

#[test]
fn only_a_failed_removal_guard_can_resume_an_operation_after_its_last_attempt() {
    let mut world = restart();
    operation(&mut world).attempts = crate::state::ATTEMPTS_MAX - 1;
    let signals = |why| turn(&world).retry(Step::Choose, &why).needs_operator.unwrap().reason.signals();
    assert_eq!(signals(removal_guard()), [Signal::RemovalGuardFailed]);
    assert_eq!(signals(stop_guard()), []);
    assert_eq!(signals(crate::kind::reason::host_down()), []);
}
