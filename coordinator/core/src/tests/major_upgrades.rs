//! Major upgrades: refusals, the rehearsal, the order of the stop, and that a failure leaves the old service running.

use muster_model::backup::Work;
use muster_model::ids::{MemberId, OperationId};
use muster_model::spec::ServiceSpec;
use muster_model::view::OperationState;
use serde_json::{Value, json};

use super::{World, all_ready, name};
use crate::facts::backups::runners;
use crate::facts::upgrade;
use crate::kind::Problem;
use crate::review::major_upgrade::{explain, preview};
use crate::state::command::{CommandKind, Verb};
use crate::state::{OperationKind, State, UpgradeSpec, UpgradeStep};

const DB: &str = "pg-main";

fn service(settings: Value) -> ServiceSpec {
    serde_json::from_value(settings).unwrap()
}

fn backed_up() -> World {
    let mut world = World::for_apps(3);
    world.apply_with_backups(
        &json!({ DB: { "kind": "postgres", "backup": true } }),
        &json!({ "verify": "never" }),
    );
    world.save_backup_keys();
    world.run_until("the first backup", |state| {
        state.backups.get(&name(DB)).is_some_and(|row| row.last.is_some() && !row.is_pending())
            && is_at_rest(state)
    });
    world
}

fn is_at_rest(state: &State) -> bool {
    all_ready(state)
        && state.holder(&name(DB)).is_none()
        && !state.services.contains_key(&name("pg-main-restore"))
}

fn start(world: &mut World, rehearse: bool) -> OperationId {
    let kind = OperationKind::Upgrade(Box::new(UpgradeSpec { to: "17".to_owned(), rehearse }));
    world.must(CommandKind::StartOperation { service: name(DB), kind, seen: None }).operation.unwrap()
}

fn members(state: &State) -> Vec<MemberId> {
    state.members_of(&name(DB)).into_values().map(|(id, _)| id).collect()
}

fn primary(world: &World) -> MemberId {
    let slot = runners::primary(&world.state, &name(DB), world.now).unwrap();
    world.state.members_of(&name(DB))[&slot].0
}

fn is_converting(state: &State, id: OperationId) -> bool {
    matches!(upgrade::step(&state.operations[&id]), Some(UpgradeStep::Convert { .. }))
}

#[test]
fn only_a_newer_version_of_musters_own_images_is_a_path() {
    for (settings, to, expected) in [
        (json!({ "kind": "postgres" }), "18", Ok("15 18")),
        (json!({ "kind": "postgres", "image": "muster/postgres:15" }), "17", Ok("15 17")),
        (json!({ "kind": "mariadb" }), "11", Ok("10.11 11.8")),
        (json!({ "kind": "redis", "version": "7.0" }), "8", Ok("7.0 8.0")),
        (json!({ "kind": "postgres" }), "16", Err("upgrade-unknown-version")),
        (json!({ "kind": "postgres", "version": "17" }), "17", Err("upgrade-same-version")),
        (json!({ "kind": "postgres", "version": "17" }), "15", Err("upgrade-to-older-version")),
        (json!({ "kind": "postgres", "image": "acme/pg:15" }), "17", Err("upgrade-own-image")),
        (json!({ "kind": "postgres", "backup": { "image": "acme/backup" } }), "17", Err("upgrade-own-image")),
        (json!({ "kind": "app", "image": "a:1" }), "2", Err("upgrade-unsupported")),
    ] {
        let found = upgrade::path(&name(DB), &service(settings.clone()), to);
        assert!(found.as_ref().is_ok_and(|path| !path.spec.settings.contains_key("image")) || found.is_err());
        let found = found
            .map(|path| format!("{} {}", path.from.name, path.to.name))
            .map_err(|why| why.code().to_owned());
        assert_eq!(found, expected.map(str::to_owned).map_err(str::to_owned), "{settings}");
    }
}

#[test]
fn a_service_without_backups_is_refused() {
    let world = World::with_postgres();
    let refused =
        preview(&world.state, (&name(DB), &world.state.services[&name(DB)]), "17", world.now).unwrap_err();
    assert_eq!(refused.code(), "upgrade-without-backups");
}

#[test]
fn a_rehearsal_changes_nothing_and_becomes_the_basis_of_the_expected_pause() {
    let mut world = backed_up();
    let help = |world: &World| {
        let (written, problem) =
            (service(json!({ "kind": "postgres", "version": "17" })), Problem::new("version", "", ""));
        explain(&world.state, (&name(DB), &world.state.services[&name(DB)]), &written, problem).help
    };
    assert!(
        help(&world).ends_with("about 60s, estimated from the size of the last backup"),
        "{}",
        help(&world)
    );
    let before = (members(&world.state), world.state.spec().cloned());
    let id = start(&mut world, true);
    world.run_until("it ends", |state| {
        assert!(state.members_of(&name(DB)).values().all(|(_, member)| member.started));
        is_at_rest(state)
    });
    assert_eq!(world.operation(id.0).state(), OperationState::Done);
    assert_eq!((members(&world.state), world.state.spec().cloned()), before);
    let help = help(&world);
    assert!(
        help.starts_with("run `muster service upgrade pg-main --to 17`")
            && help.ends_with("from the last rehearsal"),
        "{help}"
    );
}

#[test]
fn a_failed_rehearsal_stops_nothing() {
    let mut world = backed_up();
    world.programs.backups.fail_stages = true;
    let id = start(&mut world, false);
    world.run_until("it ends", |state| {
        assert!(state.members.values().all(|member| !member.parked));
        is_at_rest(state)
    });
    assert_eq!(world.operation(id.0).state(), OperationState::Failed);
    assert!(world.operation(id.0).status.text().contains("an object is damaged"));
}

#[test]
fn the_primary_stops_last_and_its_host_gets_the_new_version() {
    let mut world = backed_up();
    let (primary, old) = (primary(&world), members(&world.state));
    let host = world.state.members[&primary].host.clone();
    let id = start(&mut world, false);
    world.run_until("the primary is told to stop", |state| !state.members[&primary].started);
    let others = ["pg-main-proxy", DB].map(name);
    let others =
        world.state.members.iter().filter(|(id, it)| **id != primary && others.contains(&it.slot.service));
    assert_eq!(others.map(|(_, member)| member.is_halted()).collect::<Vec<_>>(), [true; 4]);
    world.run_until("the upgrade is ordered", |state| {
        let is_ordered =
            upgrade::order(state, &name(DB)).is_some_and(|order| matches!(order.work, Work::Upgrade { .. }));
        assert!(!is_ordered || state.members[&primary].is_halted());
        is_ordered
    });
    assert_eq!(world.await_swap(id.0), OperationState::Done);
    let (new, first) = world.state.members_of(&name(DB))[&1];
    assert!(!old.contains(&new) && first.host == host && world.state.kept.contains_key(&id.0));
    assert_eq!(first.rendering.as_ref().unwrap().rendered.image, "muster/postgres:17");
    assert_eq!(world.state.spec().unwrap().services[&name(DB)].settings["version"], "17");
}

#[test]
fn a_cancelled_upgrade_starts_the_old_primary_first() {
    let mut world = backed_up();
    let (primary, old) = (primary(&world), members(&world.state));
    let id = start(&mut world, false);
    world.run_until("all have stopped", |state| is_converting(state, id));
    world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Cancel });
    world.run_until("it resumes", |state| !is_converting(state, id));
    let started = old.iter().filter(|id| world.state.members[id].started);
    assert_eq!(started.collect::<Vec<_>>(), [&primary]);
    assert_eq!(world.await_end(id.0), OperationState::Cancelled);
    world.run_until("it serves again", is_at_rest);
    assert!(members(&world.state) == old && world.state.kept.is_empty());
    assert!(!world.state.services[&name(DB)].spec.settings.contains_key("version"));
}

#[test]
fn the_preview_warns_of_dropped_slots_only_with_logical_replication() {
    let world = backed_up();
    let warnings = |row: &crate::state::Service| {
        preview(&world.state, (&name(DB), row), "17", world.now).unwrap().warnings
    };
    let mut row = world.state.services[&name(DB)].clone();
    assert!(warnings(&row).is_empty());
    let settings = &mut std::sync::Arc::make_mut(&mut row.spec).settings;
    settings.insert("defaults".to_owned(), json!(2));
    settings.insert("parameters".to_owned(), json!({ "wal_level": "logical" }));
    assert!(warnings(&row)[0].contains("slots are dropped"));
}
