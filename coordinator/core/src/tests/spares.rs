//! What an operation waits for before it stops a member: the rest of its service, and other services.

use super::*;
use crate::state::{OperationKind, Outcome};

const REPLACE: OperationKind = OperationKind::Replace { slot: 1, confirm_lost: false };

fn start(world: &mut World, service: &str, kind: OperationKind) {
    world.must(CommandKind::StartOperation { service: name(service), kind, seen: None });
}

/// Two services of so many members each. The first member of `one` is about to be restarted.
fn services(members: usize) -> World {
    let mut world = World::new(3);
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1", "replicas": members });
    world.apply_spec(&spec(serde_json::json!({ "one": app, "two": app })));
    world.run_until("ready", |state| state.members.len() == 2 * members && all_ready(state));
    start(&mut world, "one", OperationKind::Restart { slot: Some(1) });
    world
}

/// Starts a restart of `two` that has stopped its first member.
fn take_other(world: &mut World) {
    start(world, "two", OperationKind::Restart { slot: None });
    let (member, _) = world.state.members_of(&name("two"))[&1];
    other(world).step = Step::Settle { member, good_since: None };
}

/// The operation on the other service.
fn other(world: &mut World) -> &mut Operation {
    world.state.operations.values_mut().next_back().expect("it was started")
}

fn seen<'a>(world: &'a mut World, service: &str, slot: u32) -> &'a mut Observed {
    let (member, _) = world.state.members_of(&name(service))[&slot];
    let row = world.state.members.get_mut(member).expect("it is placed");
    row.observed.as_mut().expect("it runs")
}

/// What the restart of `one/1` waits for; `None` if it proceeds.
fn waits(world: &World) -> Option<String> {
    let (id, _) = world.state.holder(&name("one")).expect("it is about to be restarted");
    let found = reconcile::run(&world.state, world.now).into_iter().find_map(|command| match command.what {
        CommandKind::Advance(next) if next.operation == id => Some(*next),
        _ => None,
    });
    let next = found.expect("it begins, or says why not");
    next.step.is_none().then(|| next.status.to_string())
}

#[test]
fn no_member_stops_while_another_has_a_pending_stop() {
    let mut world = services(2);
    seen(&mut world, "one", 2).refused = "it is needed".to_owned();
    let why = "one/2 cannot be stopped: guard `it is needed` failed";
    assert_eq!(waits(&world).as_deref(), Some(why));
}

#[test]
fn another_services_last_spare_is_awaited_while_its_operation_runs() {
    let mut world = services(2);
    take_other(&mut world);
    let why = waits(&world).unwrap_or_default();
    assert!(why.ends_with("(restart), which has left two without redundancy"), "{why}");
    let asked = paused(test_reason("test"));
    other(&mut world).needs_operator = Some(asked);
    assert_eq!(waits(&world), None, "an operator may take days");
    let ended = (world.now, Outcome::Done);
    let other = other(&mut world);
    (other.needs_operator, other.outcome) = (None, Some(ended));
    assert_eq!(waits(&world), None, "it has ended");
}

#[test]
fn a_wait_for_another_service_does_not_use_up_the_deadline() {
    let mut world = services(2);
    take_other(&mut world);
    let (id, _) = world.state.holder(&name("one")).unwrap();
    world.state.operations.get_mut(&id).unwrap().deadline = Some(world.now);
    for command in reconcile::run(&world.state, world.now) {
        world.must(command.what);
    }
    let waiting = world.operation(id.0);
    assert_eq!(waiting.status.code(), "redundancy-in-use");
    assert_eq!((&waiting.needs_operator, waiting.deadline), (&None, None));
}

#[test]
fn services_with_another_spare_or_with_none_at_all_do_not_wait_for_each_other() {
    for members in [1, 3] {
        let mut world = services(members);
        take_other(&mut world);
        assert_eq!(waits(&world), None, "{members} members each");
    }
}

#[test]
fn an_operation_that_has_stopped_no_member_is_not_awaited() {
    let mut world = services(2);
    start(&mut world, "two", REPLACE);
    seen(&mut world, "two", 2).ready = false;
    assert_eq!(waits(&world), None);
}

#[test]
fn a_slot_that_is_empty_until_it_has_its_new_member_is_a_spare_that_was_taken() {
    let mut world = services(2);
    start(&mut world, "two", REPLACE);
    let (member, _) = world.state.members_of(&name("two"))[&1];
    world.state.members.remove(member);
    let why = waits(&world).unwrap_or_default();
    assert!(why.ends_with("(replace), which has left two without redundancy"), "{why}");
}
