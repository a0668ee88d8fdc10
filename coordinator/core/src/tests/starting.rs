//! The order of starts and updates within a service group, with one operation at a time.

use super::*;
use crate::reconcile::may_start;
use crate::state::command::Act;
use crate::state::{OperationKind, Phase};

/// A service of one member.
fn web() -> World {
    let mut world = World::new(1);
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1" });
    world.apply_spec(&spec(serde_json::json!({ "web": app })));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    world
}

/// A single-member database with its etcd.
fn database() -> World {
    let mut world = World::new(3);
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "mode": "single" } })));
    world.run_until("formed", |state| {
        state.members.len() == 2 && all_ready(state) && state.services.values().all(|row| row.formed)
    });
    world.run_for(Millis::seconds(5));
    world
}

/// Why the first member of a service is not started.
fn waits(world: &World, service: &str) -> Result<(), Reason> {
    let service = name(service);
    let (_, row) = world.state.members_of(&service)[&1];
    may_start(&world.state, &service, row, world.now)
}

/// Gives every member a pending rendering.
fn renew(world: &mut World) {
    for row in world.state.members.values_mut() {
        row.pending = row.rendering.clone();
    }
}

/// The services whose updates would start now.
fn updates(world: &World) -> Vec<Name> {
    let commands = reconcile::run(&world.state, world.now).into_iter();
    let begin = commands.filter_map(|command| match command.what {
        CommandKind::StartOperation { service, kind: OperationKind::Update, .. } => Some(service),
        _ => None,
    });
    begin.collect()
}

#[test]
fn a_member_that_was_stopped_is_started_again_if_it_is_to_run_until_the_new_one_serves() {
    let mut world = web();
    let (member, _) = world.state.members_of(&name("web"))[&1];
    let row = world.state.members.get_mut(member).expect("it is placed");
    (row.phase, row.started) = (Phase::Outgoing, false);
    let starts = |command: &Command| match &command.what {
        CommandKind::Service { acts, .. } => acts.contains(&Act::Start { member }),
        _ => false,
    };
    assert!(reconcile::run(&world.state, world.now).iter().any(starts));
}

#[test]
fn no_member_starts_on_a_host_that_is_down() {
    let mut world = web();
    assert_eq!(waits(&world, "web"), Ok(()));
    world.down(1);
    assert_eq!(waits(&world, "web").unwrap_err().text(), "host vps-1 is down");
}

#[test]
fn a_database_is_started_after_what_it_needs() {
    let mut world = database();
    assert_eq!(waits(&world, "pg-main"), Ok(()));
    let (lock, _) = world.state.members_of(&name("pg-main-etcd"))[&1];
    world.state.members.get_mut(lock).expect("it is placed").started = false;
    assert_eq!(waits(&world, "pg-main").unwrap_err().text(), "waiting for pg-main-etcd to start");
}

#[test]
fn a_service_group_is_updated_one_service_at_a_time() {
    let mut world = database();
    renew(&mut world);
    assert_eq!(updates(&world), [name("pg-main-etcd")]);
}

#[test]
fn no_update_starts_while_another_operation_locks_the_service() {
    let mut world = web();
    renew(&mut world);
    assert_eq!(updates(&world), [name("web")]);
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("web"), kind, seen: None });
    assert!(updates(&world).is_empty());
}

#[test]
fn a_cancelled_update_does_not_restart_before_the_next_revision() {
    let mut world = web();
    renew(&mut world);
    let row = world.state.services.get_mut(&name("web")).expect("it is there");
    row.held = Some(row.revision);
    assert!(updates(&world).is_empty());
    world.state.services.get_mut(&name("web")).expect("it is there").held = Some(revision(0));
    assert_eq!(updates(&world), [name("web")]);
}
