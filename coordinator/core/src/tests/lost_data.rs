//! Members that have lost their data: operations that wait for one yield to its replacement.

use muster_model::view::{OperationState, Scheduling};

use super::*;
use crate::facts::service_facts;
use crate::reconcile::replace_refusal;
use crate::state::OperationKind;
use crate::state::command::Act;

fn replace(service: &str) -> CommandKind {
    let kind = OperationKind::Replace { slot: 1, confirm_lost: false };
    CommandKind::StartOperation { service: name(service), kind, seen: None }
}

fn update(world: &mut World) -> u64 {
    world.apply_spec(&spec(serde_json::json!({
        "pg-main": { "kind": "postgres", "image": "muster/postgres:15-next" } })));
    world.run_until("an operator is asked", |state| {
        state.operations.values().any(|op| op.needs_operator.is_some())
    });
    let waits = |(_, op): &(&muster_model::ids::OperationId, &Operation)| op.needs_operator.is_some();
    world.state.operations.iter().find(waits).unwrap().0.0
}

#[test]
fn an_update_that_waits_for_a_lost_member_makes_way_for_its_replacement() {
    let mut world = World::with_postgres();
    world.join(4);
    let lost = world.state.members_of(&name("pg-main-etcd"))[&1].0;
    world.emptied.insert(lost);
    let waits = update(&mut world);
    let another = CommandKind::StartOperation {
        service: name("pg-main"),
        kind: OperationKind::Restart { slot: None },
        seen: None,
    };
    assert!(matches!(world.propose(another), Err(Rejected::Held { .. })));
    let id = world.must(replace("pg-main-etcd")).operation.unwrap().0;
    assert_eq!(world.operation(waits).state(), OperationState::Cancelled);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_ne!(world.state.members_of(&name("pg-main-etcd"))[&1].0, lost);
    world.run_until("the update resumed automatically", |state| {
        let new = |m: &crate::state::Member| {
            m.rendering.as_ref().is_some_and(|r| r.rendered.image.ends_with("15-next"))
        };
        all_ready(state) && state.members_of(&name("pg-main")).values().all(|(_, m)| new(m))
    });
}

#[test]
fn others_that_do_not_serve_may_be_waiting_for_the_new_one() {
    let mut world = World::with_postgres();
    world.join(4);
    let service = name("pg-main");
    let leader = world.leaders[&service];
    let members = world.state.members_of(&service).into_iter().map(|(slot, (id, _))| (slot, id));
    let replicas: Vec<(u32, MemberId)> = members.filter(|(_, id)| *id != leader).collect();
    let [(slot, lost), (_, other)] = replicas[..] else { panic!("{replicas:?}") };
    let refusal = |world: &World| replace_refusal(&world.state, &service, slot, false, world.now);
    world.emptied.insert(other);
    world.run_for(Millis::seconds(2));
    assert_eq!(refusal(&world).unwrap().code(), "replace-peer-not-ready");
    world.emptied.insert(lost);
    world.run_for(Millis::seconds(2));
    assert_eq!(refusal(&world), None);
}

/// A cold start waits until the stops of outgoing members are confirmed too.
#[test]
fn a_member_that_runs_on_until_a_new_one_serves_is_stopped_and_started_like_others() {
    let mut world = World::new(4);
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb" } })));
    world.run_until("ready", |s| s.members_of(&name("shop")).len() == 3 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let service = name("shop");
    let (member, _) = world.state.members_of(&service)[&3];
    let act = |world: &mut World, act: Act| {
        let seen = muster_model::ids::LogIndex(u64::MAX);
        world.must(CommandKind::Service { service: name("shop"), seen, acts: vec![act] })
    };
    act(&mut world, Act::Relieve { member });
    act(&mut world, Act::Stop { member });
    let leaves = |world: &World| {
        service_facts(&world.state, &service, world.now).unwrap().outgoing.iter().any(|old| old.stopped)
    };
    for _ in 0..4 {
        world.round();
    }
    assert!(leaves(&world));
}

#[test]
fn a_lost_only_copy_is_replaced_only_after_confirmation() {
    let mut world = World::new(2);
    world.apply_spec(&spec(serde_json::json!({
        "web": { "kind": "app", "image": "demo/web:1", "volumes": [{ "name": "data", "path": "/data" }] },
        "cache": { "kind": "redis", "mode": "single" } })));
    world.run_until("ready", |s| s.members.len() == 2 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let member = |world: &World, service| world.state.members_of(&name(service))[&1].0;
    let (web, cache) = (member(&world, "web"), member(&world, "cache"));
    world.emptied.extend([web, cache]);
    for host in [host_id(1), host_id(2)] {
        for scheduling in [Scheduling::Draining, Scheduling::Open] {
            world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
            world.run_for(Millis::seconds(60));
        }
    }
    assert_eq!((member(&world, "web"), member(&world, "cache")), (web, cache), "their disks may come back");
    let refusal = |service| replace_refusal(&world.state, &name(service), 1, false, world.now);
    assert_eq!(refusal("web"), None);
    assert_eq!(refusal("cache").unwrap().code(), "replace-only-copy-lost");
    let id = world.must(replace("web")).operation.unwrap().0;
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_ne!(member(&world, "web"), web);
}
