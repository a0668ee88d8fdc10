//! Rollbacks: the revision that a service returns to, and when its kind refuses.

use super::families::{found, world_of};
use super::*;
use crate::facts::{layout_of, service_facts};
use crate::kind::versions::VERSION;
use crate::reconcile::{crossed, rollback_of, rollback_refusal};
use crate::state::{Member, OperationKind, SERVED_IMAGE};

#[test]
fn a_second_rollback_reverts_only_one_revision() {
    let web = |image: &str| serde_json::json!({ "web": { "kind": "app", "image": image } });
    let mut world = world_of(1, web("demo/web:1"));
    world.apply_spec(&spec(web("demo/web:2")));
    world.apply_spec(&spec(web("demo/web:3")));
    let back = |world: &World| rollback_of(&world.state, &name("web"));
    assert_eq!(
        back(&world),
        OperationKind::RollbackTo { revision: revision(1), scope: Default::default() },
        "only that one served"
    );
    let row = world.state.services.get_mut(&name("web")).expect("it is in the spec");
    row.rolled_back = Some(row.revision);
    assert_eq!(back(&world), OperationKind::Rollback);
}

#[test]
fn what_the_newest_revision_may_have_written_cannot_be_left_once_it_served() {
    let web = |user: u32| {
        let volumes = [serde_json::json!({ "name": "data", "path": "/data" })];
        let web = serde_json::json!({ "kind": "app", "image": "web:1", "user": user, "volumes": volumes });
        serde_json::json!({ "web": web })
    };
    let mut world = world_of(1, web(1_000));
    world.apply_spec(&spec(web(2_000)));
    let refusal = |world: &World, kind: &OperationKind| rollback_refusal(&world.state, &name("web"), kind);
    assert_eq!(refusal(&world, &OperationKind::Rollback), None, "the one before serves still");
    let member = world.state.members.values_mut().next().expect("there is one");
    member.rendering.as_mut().expect("it runs").revision = revision(2);
    for kind in [
        OperationKind::Rollback,
        OperationKind::RollbackTo { revision: revision(1), scope: Default::default() },
    ] {
        let why = refusal(&world, &kind).expect("its files belong to another user");
        assert!(why.starts_with("the volumes of `web` are owned by user 2000: "), "{why}");
    }
}

/// The rollback would lose the streams that only the added servers have.
#[test]
fn a_rollback_does_not_remove_servers_with_data_even_if_none_is_ready() {
    let bus = |members: u32| serde_json::json!({ "bus": { "kind": "nats", "members": members } });
    let mut world = world_of(5, bus(3));
    world.apply_spec(&spec(bus(5)));
    world.run_until("all five have data", |state| {
        let members = state.members_of(&name("bus"));
        members.len() == 5 && members.values().all(|(_, member)| member.has_data)
    });
    for member in world.state.members.values_mut() {
        member.observed.as_mut().expect("it runs").ready = false;
    }
    let why = rollback_refusal(&world.state, &name("bus"), &OperationKind::Rollback);
    let why = why.expect("two of them would leave");
    assert!(why.starts_with("`bus` cannot be scaled from 5 to 3 members: streams would be lost"), "{why}");
}

/// A database with these image tags and this `on_failure` policy.
fn database(version: &str, etcd: &str, on_failure: &str) -> serde_json::Value {
    serde_json::json!({ "pg-main": {
        "kind": "postgres",
        "image": format!("muster/postgres:{version}"),
        "etcd_image": format!("muster/etcd:{etcd}"),
        "update": { "on_failure": on_failure, "deadline": "20s" },
    } })
}

/// A ready database. Images with `broken` in their names never become ready.
fn serving(on_failure: &str) -> World {
    let mut world = world_of(3, database("15", "3.5.9", on_failure));
    world.run_for(Millis::seconds(5));
    world.bad_image = "broken".to_owned();
    world
}

/// The image tags of a service's members.
fn versions(world: &World, service: &str) -> BTreeSet<String> {
    let members = world.state.members_of(&name(service)).into_values();
    let images = members.map(|(_, row)| row.rendering.as_ref().expect("it runs").rendered.image.clone());
    images.filter_map(|image| Some(image.split_once(':')?.1.to_owned())).collect()
}

fn is_at_rest(state: &State) -> bool {
    all_ready(state) && state.operations.values().all(|operation| operation.outcome.is_some())
}

fn asks(state: &State) -> bool {
    state.operations.values().any(|operation| operation.needs_operator.is_some())
}

/// Completes a rollback: the automatic one, or a requested one if the update pauses on failure.
fn roll_back(world: &mut World, on_failure: &str) {
    let service = name("pg-main");
    if on_failure == "rollback" {
        let gave_up = |op: &Operation| op.state() == OperationState::RolledBack;
        world.run_until("it gives up", |state| state.operations.values().any(gave_up));
    } else {
        world.run_until("it failed, or is done", |state| asks(state) || is_at_rest(state));
        let kind = rollback_of(&world.state, &service);
        assert_eq!(rollback_refusal(&world.state, &service, &kind), None);
        world.must(CommandKind::StartOperation { service, kind, seen: None });
    }
    world.run_until("all serve", is_at_rest);
    // Allow any further operation to start.
    world.run_for(Millis::seconds(30));
    world.run_until("all serve still", is_at_rest);
}

/// etcd is updated first, so its data is already in the new format when the database's image fails.
#[test]
fn a_database_rollback_keeps_the_etcd_version_that_served() {
    for on_failure in ["pause", "rollback"] {
        let mut world = serving(on_failure);
        world.apply_spec(&spec(database("15-broken", "3.6.1", on_failure)));
        world.run_until("it is updated", |state| !is_at_rest(state));
        roll_back(&mut world, on_failure);
        assert_eq!(versions(&world, "pg-main"), ["15".to_owned()].into());
        assert_eq!(versions(&world, "pg-main-etcd"), ["3.6.1".to_owned()].into());
        let page = crate::status::detail::details(&world.state, &name("pg-main"), world.now);
        let told = "pg-main-etcd keeps image muster/etcd:3.6.1: 3.5.9 is older than 3.6.1";
        assert!(page.iter().any(|line| line.starts_with(told)), "{page:?}");
    }
}

/// An etcd that cannot be downgraded must not block the rollback.
#[test]
fn a_completed_database_update_rolls_back_without_its_etcd() {
    let mut world = serving("pause");
    world.apply_spec(&spec(database("15.1", "3.6.1", "pause")));
    let newest = |state: &State| state.members_of(&name("pg-main")).values().all(|(_, row)| is_new(row));
    world.run_until("updated", |state| newest(state) && is_at_rest(state));
    roll_back(&mut world, "pause");
    assert_eq!(versions(&world, "pg-main"), ["15".to_owned()].into());
    assert_eq!(versions(&world, "pg-main-etcd"), ["3.6.1".to_owned()].into());
}

fn is_new(row: &Member) -> bool {
    row.rendering.as_ref().is_some_and(|rendering| rendering.rendered.image.ends_with(":15.1"))
}

/// The database's members take the new revision without a restart, which must not block the rollback.
#[test]
fn an_etcd_version_that_never_served_is_rolled_back() {
    for on_failure in ["pause", "rollback"] {
        let mut world = serving(on_failure);
        world.apply_spec(&spec(database("15", "3.7.0-broken", on_failure)));
        world.run_until("it is updated", |state| !is_at_rest(state));
        roll_back(&mut world, on_failure);
        assert_eq!(versions(&world, "pg-main-etcd"), ["3.5.9".to_owned()].into());
    }
}

/// A ready single-member cache with this version.
fn cached(version: &str, on_failure: &str) -> World {
    let mut world = world_of(1, cache(version, on_failure));
    world.run_for(Millis::seconds(5));
    world
}

fn cache(version: &str, on_failure: &str) -> serde_json::Value {
    serde_json::json!({ "cache": {
        "kind": "redis",
        "mode": "single",
        "image": format!("muster/redis:{version}"),
        "update": { "on_failure": on_failure, "deadline": "20s" },
    } })
}

/// The data stays in the newer format even if no member is ready.
#[test]
fn a_version_that_served_is_not_downgraded_even_if_no_member_is_ready() {
    let mut world = cached("7.0.15", "pause");
    world.apply_spec(&spec(cache("7.2.4", "pause")));
    world.run_until("it is updated", |state| !is_at_rest(state));
    world.run_until("it serves", is_at_rest);
    world.run_for(Millis::seconds(5));
    assert_eq!(versions(&world, "cache"), ["7.2.4".to_owned()].into());
    first(&mut world, "cache").observed.as_mut().expect("it runs").ready = false;
    let why = rollback_refusal(&world.state, &name("cache"), &OperationKind::Rollback);
    let why = why.expect("its files are newer");
    assert!(why.starts_with("7.0.15 is older than 7.2.4 and "), "{why}");
}

#[test]
fn a_newer_version_that_never_served_is_rolled_back() {
    let mut world = cached("7.0.15", "rollback");
    world.bad_image = "broken".to_owned();
    world.apply_spec(&spec(cache("7.2.4-broken", "rollback")));
    let gave_up = |op: &Operation| op.state() == OperationState::RolledBack;
    world.run_until("it gives up", |state| state.operations.values().any(gave_up));
    world.run_until("it serves", is_at_rest);
    assert_eq!(versions(&world, "cache"), ["7.0.15".to_owned()].into());
}

/// The downgrade check compares with the last image that served, not with the current spec.
#[test]
fn the_version_that_served_can_be_written_again_after_one_that_never_did() {
    let mut world = cached("7.0.15", "pause");
    world.bad_image = "broken".to_owned();
    world.apply_spec(&spec(cache("7.2.4-broken", "pause")));
    world.run_until("it asks", asks);
    let refused = |version: &str| -> Vec<String> {
        let (written, places) = (spec(cache(version, "pause")), muster_spec::Places::default());
        let plan = crate::review::dry_run::plan(&world.state, &written, &places, world.now, &[]);
        plan.refusals.into_iter().map(|one| one.message).collect()
    };
    let older = refused("7.0.14");
    assert!(older.len() == 1 && older[0].starts_with("7.0.14 is older than 7.0.15 and "), "{older:?}");
    assert_eq!(refused("7.0.15"), [""; 0]);
    world.apply_spec(&spec(cache("7.0.15", "pause")));
    world.run_until("it serves", is_at_rest);
    assert_eq!(versions(&world, "cache"), ["7.0.15".to_owned()].into());
}

/// The new version served briefly, so it has written data in its format.
#[test]
fn no_rollback_is_recommended_that_would_be_refused() {
    let mut world = cached("7.0.15", "pause");
    world.apply_spec(&spec(cache("7.2.4", "pause")));
    let served = |state: &State| state.services[&name("cache")].records[SERVED_IMAGE].ends_with("7.2.4");
    world.run_until("the newer one served", served);
    world.bad_image = "7.2.4".to_owned();
    world.run_until("it asks", asks);
    let asked = world.state.operations.values().find_map(|operation| operation.needs_operator.as_ref());
    let remedy = &asked.expect("it asks").remedy;
    assert!(remedy.contains("muster op continue") && !remedy.contains("rollback"), "{remedy}");
}

/// With a single slot, a lost etcd member would not be replaced.
#[test]
fn etcd_keeps_its_members_when_its_database_returns_to_single_mode() {
    let mut world = World::with_postgres();
    let etcd = name("pg-main-etcd");
    let slots = |world: &mut World| {
        for _ in 0..4 {
            world.lead();
        }
        layout_of(&etcd, &world.state.services[&etcd]).map(|layout| layout.slots)
    };
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "mode": "single" } })));
    assert_eq!(slots(&mut world), Some(3));
    // Simulate the state that an earlier coordinator version left.
    let row = world.state.services.get_mut(&etcd).expect("it belongs to the database");
    Arc::make_mut(&mut row.spec).settings.insert("members".to_owned(), serde_json::json!(1));
    world.settled = None;
    assert_eq!(slots(&mut world), Some(3));
}

fn first<'a>(world: &'a mut World, service: &str) -> &'a mut Member {
    let mut members = world.state.members.values_mut();
    members.find(|row| row.slot.service.as_str() == service).expect("it is placed")
}

/// Sets the image of the service's first member.
fn made_of<'a>(world: &'a mut World, service: &str, image: &str) -> &'a mut Member {
    let row = first(world, service);
    Arc::make_mut(&mut row.rendering.as_mut().expect("it runs").rendered).image = image.to_owned();
    row
}

/// Sets the image of the service's first member, and marks it ready.
fn serves_with(world: &mut World, service: &str, image: &str) {
    made_of(world, service, image).observed.as_mut().expect("it runs").ready = true;
}

/// Runs the `bootstrap` reconciler, and returns the image recorded as having served.
fn recorded(world: &mut World, service: &str) -> String {
    for command in found(world, "bootstrap") {
        world.command(&command).expect("it was decided on this state");
    }
    assert!(found(world, "bootstrap").is_empty(), "nothing is left to record");
    world.state.services[&name(service)].records[SERVED_IMAGE].clone()
}

#[test]
fn one_member_is_enough_to_write_newer_files_until_another_one_has_its_place() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    let (old, new) = (recorded(&mut world, "cache"), "muster/redis:7.99");
    serves_with(&mut world, "cache", new);
    assert_eq!(recorded(&mut world, "cache"), new);
    first(&mut world, "cache").observed.as_mut().expect("it runs").ready = false;
    assert_eq!(recorded(&mut world, "cache"), new, "its files are there");
    serves_with(&mut world, "cache", &old);
    assert_eq!(recorded(&mut world, "cache"), old);
}

#[test]
fn one_member_of_etcd_alone_writes_nothing_that_the_others_do_not_read() {
    let mut world = World::with_postgres();
    let old = recorded(&mut world, "pg-main-etcd");
    serves_with(&mut world, "pg-main-etcd", "muster/etcd:3.99.0");
    assert_eq!(recorded(&mut world, "pg-main-etcd"), old);
}

/// The version check must not stop an update back to the last image that served.
#[test]
fn returning_to_the_image_that_served_passes_the_version_check() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    recorded(&mut world, "cache");
    let runs = |row: &mut Member, version: &str| {
        let seen = row.observed.as_mut().expect("it runs");
        seen.facts.insert(VERSION.to_owned(), version.to_owned());
    };
    for row in world.state.members.values_mut().filter(|row| row.slot.service.as_str() == "cache") {
        row.pending = None;
        runs(row, "7.0.15");
    }
    let row = first(&mut world, "cache");
    row.pending = row.rendering.clone();
    runs(row, "7.99.0");
    let crosses = |world: &World| {
        let (service, kind) = (name("cache"), crate::kinds::kind("redis").expect("it is known"));
        let facts = service_facts(&world.state, &service, world.now).expect("it is in the spec");
        crossed(&world.state, &facts, kind).is_some()
    };
    assert!(crosses(&world), "the name of the image is the same, and what it holds is not");
    made_of(&mut world, "cache", "muster/redis:7.99-broken");
    assert!(!crosses(&world));
}

#[test]
fn one_member_with_an_image_that_has_a_way_back_is_not_recorded() {
    let mut world = World::with_postgres();
    let old = recorded(&mut world, "pg-main");
    serves_with(&mut world, "pg-main", &format!("{old}.99"));
    assert_eq!(recorded(&mut world, "pg-main"), old);
}
