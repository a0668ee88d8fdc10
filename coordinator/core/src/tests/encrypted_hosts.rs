//! `place.encrypted`: where members go, and what happens when a host stops reporting encryption.

use std::sync::Arc;

use muster_model::observed::{Encryption, HostFacts};
use muster_model::time::Millis;
use serde_json::json;

use super::{World, all_ready, host_id, name, spec};
use crate::facts::layout_of;
use crate::placement::scheduler::choose;
use crate::state::command::CommandKind;

fn report(world: &mut World, number: usize, encryption: Encryption) {
    let host = host_id(number);
    let row = &world.state.hosts[&host];
    let facts = Arc::new(HostFacts { encryption, ..(*row.facts).clone() });
    let (boot, engine) = (row.boot.clone().unwrap(), row.engine);
    world.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
}

#[test]
fn a_service_and_its_children_go_to_encrypted_hosts_and_stay_there() {
    let mut world = World::new(3);
    report(&mut world, 1, Encryption::NotEncrypted);
    report(&mut world, 3, Encryption::Encrypted);
    let place = json!({ "encrypted": true });
    world.apply_spec(&spec(json!({ "db": { "kind": "postgres", "mode": "single", "place": place } })));
    world.run_until("ready", |state| !state.members_of(&name("db")).is_empty() && all_ready(state));
    world.run_for(Millis::seconds(5));
    assert!(world.state.members.values().all(|member| member.host == host_id(3)));

    let placed =
        |world: &World| world.state.members.iter().map(|(id, it)| (*id, it.is_planned())).collect::<Vec<_>>();
    let before = placed(&world);
    report(&mut world, 3, Encryption::NotEncrypted);
    world.run_for(Millis::seconds(60));
    assert_eq!(placed(&world), before);
    let notices = world.shown_notices();
    assert!(
        notices.iter().any(|it| it.starts_with("db requires encrypted hosts, but host vps-3 with db/1")),
        "{notices:?}"
    );
}

#[test]
fn the_scheduler_says_why_no_host_fits() {
    let mut world = World::new(2);
    report(&mut world, 1, Encryption::NotEncrypted);
    world
        .apply_spec(&spec(json!({ "a": { "kind": "app", "image": "a:1", "place": { "encrypted": true } } })));
    let layout = layout_of(&name("a"), &world.state.services[&name("a")]).unwrap();
    let refused = choose(&world.state, &name("a"), &layout, 1).unwrap_err();
    assert_eq!(refused.to_string(), "no host fits: vps-1 not encrypted; vps-2 not known to be encrypted");
    assert_eq!(refused.field(), Some("place.encrypted"));
}
