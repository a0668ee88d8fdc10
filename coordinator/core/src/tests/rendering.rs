//! Renderings: when they are stored, and which changes reach a member that awaits its update.

use super::families::{found, world_of};
use super::*;

/// Applies the commands that one reconciler proposes.
fn carry_out(world: &mut World, which: &str) {
    for command in found(world, which) {
        world.command(&command).expect("it was decided on this state");
    }
}

#[test]
fn no_member_is_rendered_before_its_secrets_exist() {
    let mut world = World::new(1);
    world.apply_spec(&spec(serde_json::json!({ "cache": { "kind": "redis", "mode": "single" } })));
    carry_out(&mut world, "place");
    assert_eq!(world.state.members.len(), 1);
    assert!(found(&world, "render").is_empty());
    for name in needed_secrets(&world.state) {
        let sealed = format!("value of {name}");
        world.must(CommandKind::PutSecret { sealed, name, replaces: 0, certificate: None });
    }
    assert_eq!(found(&world, "render").len(), 1);
}

#[test]
fn a_member_awaiting_its_update_keeps_its_revision_but_gets_new_peers() {
    let services = |image: &str| {
        let web = serde_json::json!({ "kind": "app", "image": image, "uses": [{ "service": "db" }] });
        serde_json::json!({ "db": { "kind": "app", "image": "demo/db:1" }, "web": web })
    };
    let mut world = world_of(1, services("demo/web:1"));
    let knows = |world: &World| {
        let (_, row) = world.state.members_of(&name("web"))[&1];
        let present = row.rendering.as_ref().expect("it runs");
        let names = present.rendered.files.iter().find(|file| file.path == "/etc/hosts");
        let knows = names.expect("it uses another service").content.contains(" db\n");
        (row.pending.is_some(), present.revision, knows)
    };
    world.apply_spec(&spec(services("demo/web:2")));
    carry_out(&mut world, "render");
    assert_eq!(knows(&world), (true, revision(1), true));
    let (used, _) = world.state.members_of(&name("db"))[&1];
    world.state.members.remove(used);
    carry_out(&mut world, "render");
    assert_eq!(knows(&world), (true, revision(1), false));
}

#[test]
fn secrets_that_one_service_lacks_keep_no_other_from_being_rendered() {
    let mut world = World::new(1);
    let cache = serde_json::json!({ "kind": "redis", "mode": "single" });
    world.apply_spec(&spec(serde_json::json!({ "cache": cache, "web": { "kind": "app", "image": "a:1" } })));
    carry_out(&mut world, "place");
    carry_out(&mut world, "place");
    carry_out(&mut world, "render");
    let rendered =
        world.state.members.values().map(|row| (row.slot.service.as_str(), row.rendering.is_some()));
    assert_eq!(rendered.collect::<BTreeMap<_, _>>(), [("cache", false), ("web", true)].into());
}
