//! Refreshes of clones, and rehearsals.

use muster_model::backup::OrderState;
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::time::Millis;
use muster_model::view::OperationState;
use muster_property::committed;
use serde_json::{Value, json};

use super::health::status;
use super::outages::fixture;
use super::restores::{backed_up, ids};
use super::runs::with;
use super::{World, name};
use crate::facts::clones::last_refresh;
use crate::kind::clone;
use crate::kinds::Rehearsal;
use crate::reconcile::{rehearsal, rollback_refusal};
use crate::review::restore::{Request, restore};
use crate::state::OperationKind;
use crate::state::format::{decode_state, encode_state};

fn services(more: &Value) -> Value {
    let backups = json!({ "kind": "backup", "image": "muster/backup:3" });
    with(json!({ "pg-main": { "kind": "postgres", "backup": true }, "muster-backup": backups }), more)
}

/// The fake engines know only these two names.
fn with_clone(settings: &Value) -> Value {
    services(&json!({ "auth-db": with(json!({ "kind": "postgres" }), settings) }))
}

fn running(services: &Value) -> World {
    let mut world = backed_up("pg-main", &json!({ "pg-main": services["pg-main"] }));
    world.apply_with_backups(services, &json!({ "verify": "never" }));
    world.run_for(Millis::seconds(60));
    world
}

fn refreshes(world: &World) -> usize {
    world.state.operations.values().filter(|it| it.kind.swaps_data()).count()
}

#[test]
fn a_service_that_stops_being_a_clone_keeps_its_data() {
    let mut world = running(&with_clone(&json!({ "copy_of": "pg-main" })));
    let before = ids(&world.state, "auth-db");
    world.programs.backups.hang_at = Some(OrderState::Running);
    let id = world.start_restore("pg-main", Some("auth-db"));
    world.run_until("a worker", |state| !ids(state, "auth-db-restore").is_empty());
    world.apply_with_backups(&with_clone(&json!({})), &json!({ "verify": "never" }));
    world.programs.backups.hang_at = None;
    assert_eq!((world.await_end(id), ids(&world.state, "auth-db")), (OperationState::Failed, before));
    let in_place = Request { service: name("auth-db"), ..world.restore_request("pg-main", None) };
    let code = |request| restore(&world.state, request, world.now).unwrap_err().code().to_owned();
    assert_eq!(
        [in_place, world.restore_request("pg-main", Some("auth-db"))].map(code),
        ["not-a-clone", "restore-name-taken"]
    );
}

#[test]
fn a_rollback_does_not_make_a_service_a_clone_again() {
    let mut world = running(&with_clone(&json!({ "copy_of": "pg-main" })));
    world.apply_with_backups(&with_clone(&json!({})), &json!({ "verify": "never" }));
    // At once, while no member serves at the new revision, and after the update.
    for _ in 0..2 {
        let refusal = rollback_refusal(&world.state, &name("auth-db"), &OperationKind::Rollback);
        assert!(refusal.as_ref().is_some_and(|it| it.contains("cannot become a clone")), "{refusal:?}");
        world.run_for(Millis::seconds(60));
    }
}

#[test]
fn kept_data_returns_as_a_clone_only_if_the_service_was_and_is_one() {
    let recalled = |kept: &Value, present: &Value| {
        let spec = |settings: &Value| {
            serde_json::from_value(with(json!({ "kind": "postgres" }), settings)).expect("a literal spec")
        };
        clone::carried_over(spec(kept), &spec(present)).settings
    };
    let daily = json!({ "copy_of": "pg-main", "refresh": "daily" });
    let masked = json!({ "copy_of": "pg-main", "mask": { "app": "TRUNCATE people" } });
    assert_eq!(json!(recalled(&daily, &masked)), masked);
    assert_eq!([recalled(&daily, &json!({})), recalled(&json!({}), &daily)].map(|it| it.len()), [0, 0]);
}

/// Runs until the next hourly refresh has started. Returns its operation.
fn next_refresh(world: &mut World) -> u64 {
    world.now = world.now.after(Millis::seconds(3_600));
    world.run_until("a refresh", |state| {
        last_refresh(state, &name("auth-db")).is_some_and(|(_, it)| it.outcome.is_none())
    });
    last_refresh(&world.state, &name("auth-db")).unwrap().0.0
}

pub(super) fn with_failed_refresh() -> World {
    let mut world = running(&with_clone(&json!({ "copy_of": "pg-main", "refresh": "hourly" })));
    world.programs.backups.fail_stages = true;
    next_refresh(&mut world);
    world.run_for(Millis::seconds(60));
    world
}

#[test]
fn a_failed_refresh_is_a_problem_until_the_next_one() {
    let mut world = with_failed_refresh();
    let is_reported =
        |world: &World| status(&world.state).problems.iter().any(|it| it.id == "refresh/auth-db");
    assert!(refreshes(&world) == 1 && is_reported(&world));
    world.programs.backups.fail_stages = false;
    let id = next_refresh(&mut world);
    assert_eq!(world.await_swap(id), OperationState::Done);
    world.run_for(Millis::seconds(60));
    assert!(refreshes(&world) == 2 && !is_reported(&world) && world.state.kept.is_empty());
}

#[test]
fn a_rehearsal_has_nothing_of_production_and_ends_without_its_leader() {
    let web = json!({
        "kind": "app", "image": "web:1", "networks": ["dbnet"], "uses": ["pg-main"], "egress": true, "volumes": ["data:/data"],
        "jobs": { "migrate": { "command": ["migrate"], "run": "before-rollout" } },
    });
    let mut world = running(&services(&json!({})));
    world.apply_with_backups(&services(&json!({ "web": web })), &json!({ "verify": "never" }));
    let content = Content::Local { fingerprint: "sha256:a".to_owned(), architecture: "amd64".to_owned() };
    let (_, jobs) =
        rehearsal::plan(&world.state, &name("web"), Pin { image: "web:2".to_owned(), content }, 7, world.now)
            .unwrap();
    world.must(jobs[0].create.clone());
    world.run_until("a clone", |state| !ids(state, "pg-main-rehearsal").is_empty());
    let mut stored = world.state.clone();
    stored.members.retain(|_, _| false);
    let stored =
        decode_state(&committed(&fixture("state-5-rehearsal.json"), || encode_state(&stored))).unwrap();
    let job = &stored.services[&jobs[0].service].spec;
    assert!(Rehearsal::of(job).is_some_and(|it| it.sources.len() == 1));
    let settings = &world.state.services[&jobs[0].service].spec.settings;
    assert!(
        settings["networks"] == json!(["muster-backup"])
            && ["egress", "volumes"].iter().all(|key| !settings.contains_key(*key))
    );
    world.run_for(rehearsal::LEASE);
    world.run_until("the removal", |state| {
        state.services.keys().all(|name| !name.as_str().contains("rehearsal"))
    });
}

#[test]
fn an_app_that_uses_a_clone_is_not_rehearsed() {
    let web = json!({
        "kind": "app", "image": "web:1", "networks": ["dbnet"], "uses": ["auth-db"],
        "jobs": { "migrate": { "command": ["migrate"], "run": "before-rollout" } },
    });
    let world = running(&with(with_clone(&json!({ "copy_of": "pg-main" })), &json!({ "web": web })));
    let content = Content::Local { fingerprint: "sha256:a".to_owned(), architecture: "amd64".to_owned() };
    let plan =
        rehearsal::plan(&world.state, &name("web"), Pin { image: "web:2".to_owned(), content }, 7, world.now);
    assert_eq!(plan.err(), Some(rehearsal::not_applicable(&name("web"))));
}
