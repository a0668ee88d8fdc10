//! Automatic operations: one per service group, and none while another is running.

use muster_model::view::Scheduling;

use super::*;
use crate::state::ChildOrder;
use crate::state::{OperationKind, ServiceParent};

/// A platform with these services, all ready.
pub fn world_of(hosts: usize, services: serde_json::Value) -> World {
    let mut world = World::new(hosts);
    world.apply_spec(&spec(services));
    world.run_until("ready", |state| !state.members.is_empty() && all_ready(state));
    world
}

/// The commands that one reconciler proposes now.
pub fn found(world: &World, which: &str) -> Vec<Command> {
    let known = reconcile::ALL.iter().find(|(name, _)| *name == which);
    let (_, reconciler) = known.expect("it is one of them");
    reconciler.look(&world.state, world.now)
}

/// The operations that one reconciler would start.
pub fn begins(world: &World, which: &str) -> Vec<String> {
    let begun = found(world, which).into_iter().map(|command| match command.what {
        CommandKind::StartOperation { service, kind, .. } => format!("{service}: {}", kind.name()),
        other => panic!("{other:?}"),
    });
    begun.collect()
}

/// Makes one service a child of another.
pub fn make_part(world: &mut World, owner: &str, part: &str) {
    let parent = ServiceParent { owner: name(owner), role: name(part), order: ChildOrder::AfterOwner };
    world.state.services.get_mut(&name(part)).expect("it is in the spec").parent = Some(parent);
}

/// `one` and its child `two`, each with a member on host 1, which is being vacated. Host 2 is empty.
pub fn leaving(scheduling: Scheduling) -> World {
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1" });
    let mut world = world_of(1, serde_json::json!({ "one": app, "two": app }));
    make_part(&mut world, "one", "two");
    world.join(2);
    world.must(CommandKind::SetScheduling { host: host_id(1), scheduling, outage: false });
    world
}

#[test]
fn a_vacated_host_moves_one_member_per_service_group_at_a_time() {
    for (scheduling, which) in [(Scheduling::Draining, "drain"), (Scheduling::Maintenance, "maintenance")] {
        let mut world = leaving(scheduling);
        assert_eq!(begins(&world, which), ["one: replace"]);
        let kind = OperationKind::Replace { slot: 1, confirm_lost: false };
        world.must(CommandKind::StartOperation { service: name("one"), kind, seen: None });
        assert_eq!(begins(&world, which), [""; 0]);
    }
}

#[test]
fn a_pending_restart_starts_once_and_not_during_an_operation() {
    let mut world = world_of(2, serde_json::json!({ "pg-main": { "kind": "postgres", "mode": "single" } }));
    world.run_for(Millis::seconds(5));
    world.asks_for_restart = true;
    world.agents();
    assert_eq!(begins(&world, "asked"), ["pg-main: restart"]);
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    assert_eq!(begins(&world, "asked"), [""; 0]);
}
