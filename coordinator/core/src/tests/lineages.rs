//! Which lineages expire, and when a new one is opened.

use std::path::Path;
use std::sync::Arc;

use muster_model::time::Millis;
use muster_model::view::OperationState;
use muster_property::committed;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::backups::{APP, DB, app, backed_up, database, is_idle, last_id, row};
use super::{World, all_ready, name};
use crate::facts::backups::{expired_lineages, origin};
use crate::review::restore::discard_lineage;
use crate::state::BackupChange;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};

const DAY: u64 = 24 * 3600;

fn wiki(more: &Value) -> World {
    backed_up(APP, &app(more), &json!({}))
}

/// The positions of the lineages that have expired after this many days.
fn expired(world: &World, days: u64) -> Vec<usize> {
    let found = expired_lineages(&world.state, world.now.after(Millis::seconds(days * DAY)));
    let position = |(service, id): &(_, String)| {
        world.state.backups[service].lineages.iter().position(|it| it.id == *id)
    };
    found.iter().filter_map(position).collect()
}

fn await_verified(world: &mut World, service: &str, lineages: usize) {
    world.run_until("a verified backup in the new lineage", |state| {
        let row = row(state, service);
        let is_verified =
            row.last_verified().zip(row.open_lineage()).is_some_and(|(it, open)| it.lineage == open.id);
        row.lineages.len() == lineages
            && is_verified
            && is_idle(state, service)
            && state.holder(&name(service)).is_none()
    });
}

fn remove(world: &mut World, service: &str) {
    world.must(CommandKind::RemoveService { service: name(service), destroy: true });
    world.run_until("it is gone", |state| !state.services.contains_key(&name(service)));
    (world.leaders, world.locks) = Default::default();
}

/// An app that was removed, and created again after its retention had passed.
fn created_again() -> World {
    let mut world = wiki(&json!({}));
    remove(&mut world, APP);
    world.skip(15 * DAY);
    world.apply_with_backups(&app(&json!({})), &json!({}));
    await_verified(&mut world, APP, 2);
    world
}

#[test]
fn the_backups_of_a_removed_service_outlast_its_empty_successor() {
    let mut world = created_again();
    assert_eq!(expired(&world, 1000), [0; 0]);
    assert_eq!(world.shown(APP).backup.unwrap().retained, [row(&world.state, APP).lineages[0].id.as_str()]);
    world.ask_backups(APP, BackupChange::CloseLineage);
    await_verified(&mut world, APP, 3);
    assert_eq!(expired(&world, 1000), [1], "only the successor's own lineage expires");
}

#[test]
fn a_restored_lineage_expires_a_whole_retention_later_unless_the_restore_is_undone() {
    let mut world = created_again();
    let id = world.start_restore(APP, None);
    assert_eq!(world.await_end(id), OperationState::Done);
    await_verified(&mut world, APP, 3);
    assert_eq!((expired(&world, 13), expired(&world, 15)), (vec![], vec![0]));
    let back = world.start_recall(id);
    assert_eq!(world.await_end(back), OperationState::Done);
    await_verified(&mut world, APP, 4);
    assert_eq!(expired(&world, 1000), [1]);
}

#[test]
fn a_service_that_is_recovered_empty_keeps_its_backups() {
    let old = backed_up(DB, &database(), &json!({}));
    let mut world = World::for_apps(3);
    world.skip(15 * DAY);
    world.state.backups.insert(name(DB), row(&old.state, DB).for_recovery(old.now));
    world.must(CommandKind::HoldForRestore { services: [name(DB)].into() });
    world.apply_with_backups(&database(), &json!({}));
    world.save_backup_keys();
    world.must(CommandKind::StartEmpty { service: name(DB) });
    await_verified(&mut world, DB, 2);
    assert_eq!(expired(&world, 1000), [0; 0]);
}

#[test]
fn the_backups_of_a_volume_that_is_lost_renamed_or_scaled_away_are_kept() {
    let losses: [fn(&mut World); 3] = [
        |world| {
            let (service, before) = (name(APP), last_id(&world.state, APP));
            let member = world.state.members_of(&service)[&2].0;
            let acts = vec![Act::Retire { member, why: String::new(), destroy: true, lost: true }];
            world.must(CommandKind::Service { seen: world.state.fence(&service), service, acts });
            world.rounds(200);
            assert!(all_ready(&world.state));
            assert_eq!(last_id(&world.state, APP), before, "the newest backup still has the data");
        },
        |world| {
            world.apply_with_backups(&app(&json!({ "replicas": 2, "volumes": ["other:/data"] })), &json!({}));
        },
        |world| world.apply_with_backups(&app(&json!({ "replicas": 1 })), &json!({})),
    ];
    for lose in losses {
        let mut world = wiki(&json!({ "replicas": 2 }));
        let before = last_id(&world.state, APP);
        lose(&mut world);
        world.skip(DAY);
        world.run_until("the scheduled backup", |state| last_id(state, APP) != before);
        assert_eq!(row(&world.state, APP).lineages.len(), 2, "backups within one lineage expire");
        await_verified(&mut world, APP, 2);
        assert_eq!(expired(&world, 1000), [0; 0]);
    }
}

#[test]
fn an_update_of_an_app_continues_its_lineage() {
    let services = |image: &str| {
        let mut all =
            app(&json!({ "image": image, "routes": [{ "host": "wiki.example.com", "port": 3000 }] }));
        all["edge"] = json!({ "kind": "gateway" });
        all
    };
    let mut world = backed_up(APP, &services("wiki:1"), &json!({}));
    world.apply_with_backups(&services("wiki:2"), &json!({}));
    world.run_until("it is updated", |state| super::runs::is_at(state, APP, "wiki:2", 1));
    world.ask_backups(APP, BackupChange::Request { full: false });
    world.finish_backup(APP);
    assert_eq!(row(&world.state, APP).lineages.len(), 1);
}

#[test]
fn a_plan_names_the_backups_of_a_service_that_is_created_again() {
    let mut world = wiki(&json!({}));
    let spec = Arc::clone(world.state.spec().unwrap());
    let command = format!("muster restore wiki --lineage {}", row(&world.state, APP).lineages[0].id);
    let names_them = |world: &World| plan_of(world, &spec).warnings.iter().any(|it| it.contains(&command));
    assert!(!names_them(&world));
    remove(&mut world, APP);
    assert!(names_them(&world));
}

#[test]
fn damage_is_followed_by_a_backup_that_shares_nothing_with_the_damaged_one() {
    for (service, services, lineages) in [(APP, app(&json!({})), 2), (DB, database(), 1)] {
        for by_restore in [false, true] {
            let mut world = backed_up(service, &services, &json!({ "verify": "never" }));
            let before = last_id(&world.state, service);
            (world.programs.backups.fail_stages, world.programs.backups.code) =
                (true, Some("backup-damaged"));
            match by_restore {
                true => _ = world.start_restore(service, None),
                false => world
                    .ask_backups(service, BackupChange::RequestVerification { backup: None, awaited: true }),
            }
            world.run_until("another backup", |state| last_id(state, service) != before);
            let row = row(&world.state, service);
            assert_eq!((row.lineages.len(), row.last.as_ref().unwrap().kind.as_str()), (lineages, "full"));
        }
    }
}

#[test]
fn persistent_damage_does_not_open_one_lineage_after_another() {
    for fails_backups in [false, true] {
        let mut world = wiki(&json!({}));
        let containers = &mut world.programs.backups;
        (containers.fail_stages, containers.fail_backups) = (true, fails_backups);
        containers.code = Some("backup-damaged");
        world.ask_backups(
            APP,
            match fails_backups {
                true => BackupChange::Request { full: false },
                false => BackupChange::RequestVerification { backup: None, awaited: true },
            },
        );
        world.run_for(Millis::seconds(600));
        assert_eq!(row(&world.state, APP).lineages.len(), 2);
    }
}

#[test]
fn an_admin_can_delete_a_closed_lineage_and_all_of_that_is_stored() {
    let mut world = created_again();
    world.programs.backups.warnings = vec!["1 socket was not saved".to_owned()];
    world.ask_backups(APP, BackupChange::CloseLineage);
    await_verified(&mut world, APP, 3);
    let discard =
        |at: usize| discard_lineage(&world.state, name(APP), &row(&world.state, APP).lineages[at].id);
    assert_eq!(discard(2).unwrap_err().code(), "lineage-open");
    let command = discard(0).unwrap();
    world.must(command.clone());
    assert_eq!(expired(&world, 0), [0]);

    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let bytes = committed(&fixture("state-4-lineages.json"), || encode_state(&world.state));
    world.state = decode_state(&bytes).unwrap();
    assert!(encode_state(&world.state) == bytes);
    assert_eq!(expired(&world, 1000), [0, 1]);
    assert_eq!(
        origin::present(&world.state, &name(APP)).as_ref(),
        Some(&row(&world.state, APP).lineages[1].id)
    );
    let line = committed(&fixture("commands-4-lineages.jsonl"), || {
        encode_command(&Command::internal(command.clone()))
    });
    assert_eq!(encode_command(&decode_command(&line).unwrap()), line);
}
