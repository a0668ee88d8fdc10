//! Heals of S3 during elections, drills and updates.

use muster_model::reason::Signal;
use muster_model::time::Millis;
use serde_json::json;

use super::{World, all_ready, host_id, name, spec};
use crate::facts::service_facts;
use crate::kinds::kind;
use crate::observe::liveness::seen_since;
use crate::state::command::{CommandKind, Verb};
use crate::state::{OperationKind, State};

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

/// The heal cannot start while the drill holds the service.
#[test]
fn a_drill_passes_without_the_heal_that_follows_it() {
    let (mut world, files) = (World::new(3), name("files"));
    let users = json!([{ "name": "app", "buckets": ["photos"] }]);
    world.apply_spec(&spec(
        json!({ "files": { "kind": "s3", "buckets": [{ "name": "photos" }], "users": users } }),
    ));
    let healed = |s: &State| s.services.get(&files)?.records.get("healed").cloned();
    world.run_until("healed", |s| healed(s).is_some());
    world.run_for(Millis::seconds(60));
    let before = healed(&world.state);

    let drill = json!({ "drill": 1, "name": "test", "service": "files", "fault": "kill-host", "by": "outside", "target": "replica" });
    let kind = OperationKind::Drill(Box::new(serde_json::from_value(drill).unwrap()));
    let operation = world
        .must(CommandKind::StartOperation { service: files.clone(), kind, seen: None })
        .operation
        .unwrap();
    world.run_until("the fault is due", |s| s.operations[&operation].status.has(Signal::AwaitsFault));
    let target = world.state.operations[&operation].drill.as_ref().unwrap().target_host.clone().unwrap();
    let host = (1..=3).find(|number| host_id(*number) == target).unwrap();
    world.down(host);
    world.must(CommandKind::SteerOperation { operation, verb: Verb::FaultDone });
    world.run_for(Millis::seconds(10));
    world.up(host, "boot-2");
    world.await_end(operation.0);

    let report = &world.state.drills[0].report;
    assert_eq!(report["passed"], true, "{report:#}");
    assert_eq!(healed(&world.state), before);
    world.run_until("healed again", |s| healed(s) != before);
}
