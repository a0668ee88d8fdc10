//! Stops that an agent refuses because a guard fails: they are reported and retried, and do not block a repair.

use muster_model::view::{OperationState, Scheduling};

use super::*;
use crate::reconcile::rests;
use crate::state::OperationKind;
use crate::state::command::Verb;
use crate::status::explain;

const REFUSED: &str = "cannot be stopped: guard `another member leads` failed";

fn image(tag: &str) -> Arc<PlatformSpec> {
    spec(serde_json::json!({ "pg-main": { "kind": "postgres", "image": format!("muster/postgres:{tag}") } }))
}

fn start(world: &mut World, service: &str, kind: OperationKind) -> u64 {
    world.must(CommandKind::StartOperation { service: name(service), kind, seen: None }).operation.unwrap().0
}

fn steer(world: &mut World, operation: u64, verb: Verb) {
    world.must(CommandKind::SteerOperation { operation: OperationId(operation), verb });
}

#[test]
fn a_refused_stop_is_reported_and_completes_once_its_guard_holds() {
    let mut world = World::with_postgres();
    let since = world.restarts.len();
    world.refusing = true;
    world.apply_spec(&image("15-next"));
    world.run_until("told", |s| s.operations.values().any(|op| op.status.text().contains(REFUSED)));
    world.run_for(Millis::seconds(60));
    assert_eq!(world.restarts.len(), since, "it serves: nothing is stopped, however long that takes");
    world.refusing = false;
    assert_eq!(world.await_end(1), OperationState::Done);
    assert_eq!(world.restarts.len() - since, 3, "each once");
}

#[test]
fn a_member_long_out_of_service_restarts_despite_a_failing_guard() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&image("broken"));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let since = world.restarts.len();
    world.refusing = true;
    let id = start(&mut world, "pg-main", OperationKind::Rollback);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(world.restarts.len() - since, 1);
    assert!(all_ready(&world.state));
}

#[test]
fn one_that_hangs_once_it_is_to_be_stopped_is_not_left_alone_for_ever() {
    let mut world = World::with_postgres();
    let since = world.restarts.len();
    world.refusing = true;
    world.apply_spec(&image("15-next"));
    world.run_until("refused", |s| s.members.values().any(|member| member.refused().is_some()));
    world.hangs = true;
    world.run_for(Millis::seconds(25));
    assert_eq!(world.restarts.len(), since, "an election may explain it");
    world.run_until("restarted", |s| s.members.values().any(|member| member.unguarded));
    world.run_for(Millis::seconds(2));
    assert_eq!(world.restarts.len() - since, 1);
    (world.refusing, world.hangs) = (false, false);
    assert_eq!(world.await_end(1), OperationState::Done);
}

#[test]
fn maintenance_requires_passing_guards_or_an_accepted_outage() {
    let maintain = |world: &mut World, scheduling, outage| {
        world.must(CommandKind::SetScheduling { host: host_id(1), scheduling, outage });
    };
    let mut world = World::with_postgres();
    world.refusing = true;
    maintain(&mut world, Scheduling::Maintenance, false);
    world.run_until("stops", |s| s.hosts[&host_id(1)].resting);
    world.run_for(Millis::seconds(30));
    assert!(!rests(&world.state, &host_id(1)));
    let told = explain::host(&world.state, &host_id(1), world.now).unwrap();
    let not_stopped = "is not stopped: guard failed: another member leads";
    let lines: Vec<String> = told.sections.into_iter().flat_map(|section| section.lines).collect();
    assert!(
        lines.iter().any(|line| line.contains("waiting: pg-main/") && line.contains(not_stopped)),
        "{lines:?}"
    );
    world.refusing = false;
    world.run_until("at rest", |s| rests(s, &host_id(1)));
    maintain(&mut world, Scheduling::Open, false);
    world.run_until("as before", all_ready);
    world.refusing = true;
    maintain(&mut world, Scheduling::Maintenance, true);
    world.run_until("at rest all the same", |s| rests(s, &host_id(1)));
}

#[test]
fn a_member_is_retired_only_while_its_guard_holds() {
    let mut world = World::with_postgres();
    world.join(4);
    let old = world.state.members_of(&name("pg-main"))[&2].0;
    world.refusing = true;
    let id = start(&mut world, "pg-main", OperationKind::Replace { slot: 2, confirm_lost: false });
    world.run_until("asks the operator", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let why = &world.operation(id).needs_operator.as_ref().unwrap().reason;
    assert_eq!(why.text(), "pg-main/2 cannot be removed: another member leads: does not hold (5 attempts)");
    assert_eq!(why.signals(), [Signal::RemovalGuardFailed]);
    assert_eq!(world.state.members_of(&name("pg-main"))[&2].0, old);
    world.refusing = false;
    steer(&mut world, id, Verb::Continue);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_ne!(world.state.members_of(&name("pg-main"))[&2].0, old);
}

#[test]
fn a_replacement_pauses_once_and_resumes_when_the_guard_holds() {
    let mut world = World::with_postgres();
    world.join(4);
    world.refusing = true;
    let id = start(&mut world, "pg-main", OperationKind::Replace { slot: 2, confirm_lost: false });
    world.run_until("asks the operator", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let question = |world: &World| {
        let operation = world.operation(id);
        (operation.needs_operator.clone(), operation.log.len())
    };
    let (asked, answers) = (question(&world), world.operation(id).answers.len());
    world.run_for(Millis::seconds(200));
    assert_eq!(question(&world), asked, "the guard does not hold yet");
    let looks = world.operation(id).answers.len() - answers;
    assert!((2..=4).contains(&looks), "{looks} in 200 s");
    world.refusing = false;
    assert_eq!(world.await_end(id), OperationState::Done);
}

#[test]
fn a_paused_operation_resumes_when_its_refused_stop_completes() {
    let mut world = World::with_postgres();
    world.refusing = true;
    world.apply_spec(&image("15-next"));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    world.run_for(Millis::seconds(5));
    assert!(world.operation(1).needs_operator.is_some(), "its guard does not hold yet");
    world.refusing = false;
    assert_eq!(world.await_end(1), OperationState::Done);
}

#[test]
fn a_paused_operation_resumes_when_another_members_stop_completes() {
    let mut world = World::with_postgres();
    let since = world.restarts.len();
    let restart = |slot| OperationKind::Restart { slot: Some(slot) };
    world.refusing = true;
    let first = start(&mut world, "pg-main", restart(2));
    world.run_until("refused", |s| s.members.values().any(|member| member.refused().is_some()));
    steer(&mut world, first, Verb::Cancel);
    assert_eq!(world.await_end(first), OperationState::Cancelled);
    let second = start(&mut world, "pg-main", restart(3));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    world.run_for(Millis::seconds(5));
    assert!(world.operation(second).needs_operator.is_some(), "the guard does not hold yet");
    world.refusing = false;
    assert_eq!(world.await_end(second), OperationState::Done);
    assert_eq!(world.restarts.len() - since, 2, "each once");
}

#[test]
fn a_refused_member_is_checked_again_with_backoff() {
    let mut world = World::with_postgres();
    world.join(4);
    world.refusing = true;
    let begun = world.now;
    start(&mut world, "pg-main", OperationKind::Replace { slot: 2, confirm_lost: false });
    world.run_until("asks the operator", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    assert!(world.now.since(begun) >= Millis::seconds(2 + 4 + 6 + 8), "{}", world.now.since(begun));
}
