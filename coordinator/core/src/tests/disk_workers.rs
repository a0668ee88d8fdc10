//! Backups, restore tests and refreshes whose containers are stopped for disk space.

use std::sync::Arc;

use muster_model::backup::OrderState;
use muster_model::observed::{DiskReport, DiskStop, DiskStopCause};
use muster_model::plan::{CLASSES_FEATURE, Class};
use muster_model::time::Millis;
use muster_model::view::OperationState;
use serde_json::json;

use super::World;
use super::backups::{app, backed_up, database, row};
use super::disk_space::{member, report, usage};
use super::restores::ids;
use crate::facts::backups::planned_stop;
use crate::plan;
use crate::state::command::CommandKind;
use crate::state::format::FORMAT_6;
use crate::state::{BackupChange, PauseStep};

fn stop(world: &mut World, service: &str, slot: u32) {
    let (member, host) = member(world, service, slot);
    let stop = DiskStop { member, cause: DiskStopCause::Space, at: world.now, bytes: 1 << 30, rate: 1 << 20 };
    report(world, &host, DiskReport { stopped: vec![stop], ..usage(member, 1 << 30) });
}

fn disk_class(world: &World, service: &str) -> Option<Class> {
    let (id, host) = member(world, service, 1);
    plan::published(&world.state, &host).unwrap().members.iter().find(|it| it.member == id)?.disk_class()
}

#[test]
fn a_refresh_fails_and_its_workers_are_removed() {
    let (mut services, settings) = (database(), json!({ "verify": "never" }));
    let mut world = backed_up("pg-main", &services, &settings);
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    for host in world.state.hosts.values_mut() {
        Arc::make_mut(&mut host.facts).features.push(CLASSES_FEATURE.to_owned());
    }
    services["auth-db"] = json!({ "kind": "postgres", "copy_of": "pg-main" });
    services["muster-backup"] = json!({ "kind": "backup", "image": "muster/backup:3" });
    world.apply_with_backups(&services, &settings);
    world.run_for(Millis::seconds(60));
    let before = ids(&world.state, "auth-db");
    world.programs.backups.hang_at = Some(OrderState::Running);
    let id = world.start_restore("pg-main", Some("auth-db"));
    world.run_for(Millis::seconds(20));
    let classes =
        ["pg-main", "auth-db", "auth-db-restore", "pg-main-backup"].map(|it| disk_class(&world, it));
    assert_eq!(classes, [Class::Engine, Class::App, Class::Background, Class::Background].map(Some));
    stop(&mut world, "auth-db-restore", 1);
    assert_eq!((world.await_end(id), ids(&world.state, "auth-db")), (OperationState::Failed, before));
    world.run_until("no workers", |state| ids(state, "auth-db-restore").is_empty());
}

#[test]
fn a_backup_and_a_restore_test_fail_at_once() {
    let mut world = backed_up("pg-main", &database(), &json!({ "verify": "never" }));
    world.programs.backups.hang_at = Some(OrderState::Running);
    for (worker, request) in [
        ("pg-main-verify", BackupChange::RequestVerification { backup: None, awaited: false }),
        ("pg-main-backup", BackupChange::Request { full: false }),
    ] {
        world.ask_backups("pg-main", request);
        world.run_for(Millis::seconds(20));
        let slot = row(&world.state, "pg-main").run.as_ref().map_or(1, |run| run.runner.slot);
        stop(&mut world, worker, slot);
        world.run_for(Millis::seconds(10));
        let backups = row(&world.state, "pg-main");
        assert!(backups.run.is_none() && backups.verify_run.is_none(), "{backups:?}");
    }
    let stored = json!(row(&world.state, "pg-main")).to_string();
    assert_eq!(stored.matches("backup-disk-full").count(), 2, "{stored}");
}

#[test]
fn a_backup_does_not_wait_for_the_start_of_a_stopped_app() {
    let mut world = backed_up("wiki", &app(&json!({})), &json!({ "verify": "never" }));
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    world.ask_backups("wiki", BackupChange::Request { full: false });
    world.run_until("the final pass has ended", |state| {
        row(state, "wiki")
            .run
            .as_ref()
            .and_then(|run| run.pause)
            .is_some_and(|it| it.step == PauseStep::Resumed)
    });
    let planned = |world: &World| planned_stop(&world.state, &super::name("wiki"), world.now);
    assert!(planned(&world).is_some());
    stop(&mut world, "wiki", 1);
    assert_eq!(planned(&world), None);
}
