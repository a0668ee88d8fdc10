//! Heals of S3 during elections and updates.

use muster_model::time::Millis;
use serde_json::json;

use super::{World, all_ready, host_id, name, spec};
use crate::facts::service_facts;
use crate::kinds::kind;
use crate::observe::liveness::seen_since;
use crate::state::State;

/// A heal can take hours, so a Raft election must not trigger one.
#[test]
fn a_new_raft_leader_does_not_trigger_a_heal() {
    let mut world = World::new(3);
    world.apply_spec(&spec(json!({ "files": { "kind": "s3" } })));
    let files = name("files");
    let healed = |s: &State| s.services.get(&files).is_some_and(|row| row.records.contains_key("healed"));
    world.run_until("healed", healed);
    world.run_for(Millis::seconds(60));
    let led = world.now;
    let doubted = seen_since(&world.state, led).expect("they were seen before");
    let due = |state: &State| {
        let facts = service_facts(state, &files, led.after(Millis::seconds(30))).expect("it is there");
        kind("s3").unwrap().procedures().unwrap().due(&facts).map(|procedure| procedure.why)
    };
    assert_eq!([&world.state, &doubted].map(due), [None, None]);
}

#[test]
fn a_lost_member_is_replaced_although_an_update_waits_for_it() {
    let mut world = World::new(4);
    let files = |memory: &str, user: &str| {
        let files = json!({"kind": "s3", "resources": {"memory": memory}, "users": [{"name": user}]});
        spec(json!({ "files": files }))
    };
    world.apply_spec(&files("1GiB", "app"));
    world
        .run_until("ready", |s| s.services.get(&name("files")).is_some_and(|row| row.formed) && all_ready(s));
    world.run_for(Millis::seconds(60));
    let (lost, row) = world.state.members_of(&name("files"))[&3];
    let host = (1..=4).find(|number| host_id(*number) == row.host).unwrap();
    world.down(host);
    // The new user makes `declare` due too, which must not block the urgent heal.
    world.apply_spec(&files("2GiB", "web"));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let replaced = |s: &State| s.members_of(&name("files")).get(&3).is_some_and(|(id, _)| *id != lost);
    world.run_until("replaced", replaced);
    world.run_until("updated", |s| s.operations.values().all(|op| op.outcome.is_some()));
}
