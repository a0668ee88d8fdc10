//! Replacement of an etcd that has one member.

use muster_model::time::Millis;
use muster_model::view::Scheduling;

use super::{World, all_ready, host_id, name, spec};
use crate::state::State;

/// A database of one member, its etcd on another host, and a spare one.
fn single() -> (World, usize) {
    let mut world = World::new(3);
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "mode": "single" } })));
    let (_, place) = crate::reconcile::ALL.iter().find(|(name, _)| *name == "place").unwrap();
    world.command(&place.look(&world.state, world.now)[0]).unwrap();
    let first = world.state.members_of(&name("pg-main"))[&1].1.host.clone();
    world.state.hosts.get_mut(&first).unwrap().scheduling = Scheduling::Cordoned;
    world.run_until("ready", |s| s.members.len() == 2 && all_ready(s));
    world.state.hosts.get_mut(&first).unwrap().scheduling = Scheduling::Open;
    world.run_for(Millis::seconds(5));
    let host = |service: &str| world.state.members_of(&name(service))[&1].1.host.clone();
    let (database, locks) = (host("pg-main"), host("pg-main-etcd"));
    assert_ne!(database, locks);
    let number = (1..=3).find(|n| host_id(*n) == locks).unwrap();
    (world, number)
}

fn is_idle(state: &State) -> bool {
    state.operations.values().all(|op| op.outcome.is_some())
}

#[test]
fn a_database_of_one_member_outlives_the_host_of_its_etcd() {
    let (mut world, locks) = single();
    world.down(locks);
    world.run_for(Millis::seconds(850));
    let there = |state: &State, service: &str| {
        let (_, row) = state.members_of(&name(service))[&1];
        row.started && row.seen().is_some_and(|seen| seen.ready)
    };
    assert_eq!(world.state.members_of(&name("pg-main-etcd"))[&1].1.host, host_id(locks));
    world.run_until("the database stops", |state| !state.members_of(&name("pg-main"))[&1].1.started);
    assert!(there(&world.state, "pg-main-etcd"), "it has somebody to ask by then");
    world.run_until("it is back", |state| there(state, "pg-main") && is_idle(state));
    world.run_for(Millis::seconds(30));
    assert_eq!(world.state.operations.len(), 1, "{:#?}", world.state.operations);
    // When the service grows to three, the others join the new member's cluster.
    let address = world.state.members_of(&name("pg-main-etcd"))[&1].1.addresses[0].address;
    world.locks = Default::default();
    world.locks.call("add", &serde_json::json!({ "peerURLs": [format!("http://{address}:2380")] }));
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres" } })));
    world.up(locks, "boot-2");
    world.run_until("three of each", |state| {
        let three = |service| state.members_of(&name(service)).len() == 3;
        three("pg-main") && three("pg-main-etcd") && is_idle(state) && all_ready(state)
    });
}

#[test]
fn one_that_serves_is_not_replaced_and_one_without_its_data_is() {
    let (mut world, _) = single();
    let refusal = |world: &World| {
        crate::reconcile::replace_refusal(&world.state, &name("pg-main-etcd"), 1, false, world.now)
    };
    assert!(refusal(&world).unwrap().to_string().contains("no other member"));
    let lost = world.state.members_of(&name("pg-main-etcd"))[&1].0;
    world.emptied.insert(lost);
    world.run_for(Millis::seconds(2));
    assert_eq!(refusal(&world), None);
}

#[test]
fn a_single_server_and_its_children_share_a_host_even_after_an_outage() {
    for (kind, members) in [("postgres", 3), ("mariadb", 1), ("redis", 1), ("s3", 1)] {
        let mut service = serde_json::json!({ "kind": kind, "mode": "single" });
        if kind == "postgres" {
            service["pool"] = true.into();
        }
        let mut world = World::new(3);
        world.apply_spec(&spec(serde_json::json!({ "db": service })));
        world.run_for(Millis::seconds(20));
        let hosts = |state: &State| Vec::from_iter(state.members.values().map(|row| row.host.clone()));
        assert_eq!(hosts(&world.state), vec![host_id(1); members], "{kind}");
        world.down(1);
        world.run_for(Millis::seconds(1_000));
        assert_eq!(hosts(&world.state), vec![host_id(1); members], "{kind}");
    }
}
