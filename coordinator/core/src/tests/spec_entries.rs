//! Entries that change the platform's spec: which are accepted, and which earlier revisions are kept.

use super::*;

fn web(tag: u64) -> Arc<PlatformSpec> {
    spec(serde_json::json!({ "web": { "kind": "app", "image": format!("demo/web:{tag}") } }))
}

#[test]
fn a_spec_planned_on_the_one_in_force_is_accepted() {
    let mut world = World::new(1);
    let planned = world.apply_spec(&web(1)).index;
    world.must(CommandKind::ApplySpec { spec: web(2), yaml: "".into(), at: Some(planned) });
    assert_eq!(world.state.services[&name("web")].revision, revision(2));
}

#[test]
fn a_spec_with_a_service_that_is_being_removed_or_belongs_to_another_one_is_refused() {
    let mut world = World::with_postgres();
    let refused = |world: &mut World, services: serde_json::Value, service: &str| {
        let what = CommandKind::ApplySpec { spec: spec(services), yaml: "".into(), at: None };
        let why = world.propose(what).expect_err("that name is taken").to_string();
        assert!(why.contains(&format!("service `{service}` is being removed, or is part of")), "{why}");
    };
    let mut services = postgres();
    services["pg-main-etcd"] = serde_json::json!({ "kind": "redis" });
    refused(&mut world, services, "pg-main-etcd");
    world.must(CommandKind::RemoveService { service: name("pg-main"), destroy: false });
    refused(&mut world, postgres(), "pg-main");
}

#[test]
fn the_ten_revisions_before_the_present_one_are_kept() {
    let mut world = World::new(1);
    for tag in 1..=13 {
        world.apply_spec(&web(tag));
    }
    let kept: Vec<Revision> = world.state.services[&name("web")].previous.keys().copied().collect();
    assert_eq!(kept, (3..=12).map(revision).collect::<Vec<_>>());
}
