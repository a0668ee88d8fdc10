//! `muster service stop` and `start`.

use muster_model::view::{HealthWord, OperationState, Scheduling};
use serde_json::{Value, json};

use super::runs::{images, is_at, members, with};
use super::{World, host_id, name};
use crate::reconcile::{maintenance_refusal, request_refusal, rests};
use crate::state::command::CommandKind;
use crate::state::{OperationKind, RunEnd};

fn services(image: &str, more: &Value) -> Value {
    json!({ "web": with(json!({ "kind": "app", "image": image, "replicas": 2 }), more) })
}

fn stop(world: &mut World) {
    let id = world.request("web", OperationKind::Stop);
    assert_eq!(world.await_end(id.0), OperationState::Done);
    assert!(images(&world.state, "web").is_empty());
}

fn stopped(more: &Value) -> World {
    let mut world = World::for_apps(3);
    world.apply_services(services("web:1", more));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 2));
    stop(&mut world);
    world
}

#[test]
fn a_stopped_service_keeps_its_members_through_an_apply_and_a_host_loss() {
    let mut world = stopped(&json!({}));
    let before: Vec<_> = world.state.members.keys().copied().collect();
    world.apply_services(services("web:2", &json!({})));
    let host = world.host_of_first("web");
    world.down(host);
    world.rounds(100);
    assert!(images(&world.state, "web").is_empty() && world.state.holder(&name("web")).is_none());
    let shown = world.shown("web");
    assert_eq!((shown.stopped, shown.health.word, shown.health.reasons), (true, HealthWord::Healthy, vec![]));
    assert_eq!(shown.members[1].state, "stopped");
    world.up(host, "boot-2");
    world.request("web", OperationKind::Start);
    world.run_until("it runs the new image", |state| is_at(state, "web", "web:2", 2));
    assert_eq!(world.state.members.keys().copied().collect::<Vec<_>>(), before);
}

#[test]
fn a_stop_ends_an_update_and_the_start_has_the_newest_revision() {
    let mut world = stopped(&json!({}));
    world.request("web", OperationKind::Start);
    world.run_until("ready", |state| is_at(state, "web", "web:1", 2));
    world.apply_services(services("web:2", &json!({})));
    world.run_until("half way", |state| images(state, "web") == ["web:2", "web:1"]);
    stop(&mut world);
    world.request("web", OperationKind::Start);
    world.run_until("ready", |state| {
        assert!(!images(state, "web").contains(&"web:1".to_owned()));
        is_at(state, "web", "web:2", 2)
    });
}

#[test]
fn jobs_are_suspended_and_a_new_revision_is_migrated_at_the_start() {
    let jobs = json!({ "jobs": {
        "migrate": { "command": ["migrate"], "run": "before-rollout" },
        "tidy": { "command": ["tidy"], "schedule": "* * * * *" },
    } });
    let mut world = stopped(&jobs);
    world.request("web", OperationKind::Start);
    world.programs.exit = None;
    world.run_until("tidy runs", |state| !images(state, "web-tidy").is_empty());
    world.rounds(4);
    stop(&mut world);
    world.apply_services(services("web:2", &jobs));
    world.rounds(400);
    assert_eq!(world.state.services[&name("web-tidy")].job.last.as_ref().unwrap().end, RunEnd::Cancelled);
    assert_eq!(world.programs.runs.len(), 2, "one migration and the cancelled run");
    world.request("web", OperationKind::Start);
    world.rounds(10);
    assert_eq!(
        (images(&world.state, "web-migrate"), images(&world.state, "web")),
        (vec!["web:2".to_owned()], vec![])
    );
    world.programs.exit = Some(0);
    world.run_until("ready", |state| is_at(state, "web", "web:2", 2));
}

#[test]
fn a_stopped_service_holds_up_neither_maintenance_nor_a_drain_nor_a_scale_down() {
    let mut world = stopped(&json!({}));
    world.apply_services(services("web:1", &json!({ "replicas": 1 })));
    world.run_until("scaled", |state| state.members.len() == 1);
    let host = host_id(world.host_of_first("web"));
    assert_eq!(maintenance_refusal(&world.state, &host, false, &[], world.now), None);
    for scheduling in [Scheduling::Maintenance, Scheduling::Open, Scheduling::Draining] {
        world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
        world.rounds(20);
        assert_eq!(world.state.hosts[&host].resting, scheduling == Scheduling::Maintenance);
    }
    assert!(!rests(&world.state, &host) && members(&world.state, "web")[0].host != host);
    assert!(images(&world.state, "web").is_empty() && world.state.holder(&name("web")).is_none());
}

#[test]
fn databases_older_formats_and_restarts_of_a_stopped_service_are_refused() {
    let code = |world: &World, service: &str, kind| {
        request_refusal(&world.state, &name(service), &kind).map(|why| why.code().to_owned())
    };
    let mut world = World::with_postgres();
    assert_eq!(code(&world, "pg-main", OperationKind::Stop).unwrap(), "stop-needs-upgrade");
    world.must(CommandKind::RaiseFormat { to: 3 });
    for service in ["pg-main", "pg-main-proxy"] {
        assert_eq!(code(&world, service, OperationKind::Stop).unwrap(), "stop-unsupported");
    }
    let world = stopped(&json!({}));
    assert_eq!(code(&world, "web", OperationKind::Restart { slot: None }).unwrap(), "service-stopped");
    assert_eq!(code(&world, "web", OperationKind::Start), None);
}

#[test]
fn a_member_on_a_lost_host_does_not_let_the_old_revision_start_before_the_migration() {
    let jobs = json!({ "jobs": { "migrate": { "command": ["migrate"], "run": "before-rollout" } } });
    let mut world = World::for_apps(3);
    world.apply_services(services("web:1", &jobs));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 2));
    world.down(world.host_of_first("web"));
    world.rounds(20);
    assert!(world.state.members.of(&name("web")).any(|(_, row)| !row.is_planned()));
    stop(&mut world);
    world.programs.exit = None;
    world.apply_services(services("web:2", &jobs));
    world.request("web", OperationKind::Start);
    world.rounds(20);
    assert!(images(&world.state, "web").is_empty());
    world.programs.exit = Some(0);
    world.run_until("ready", |state| is_at(state, "web", "web:2", 2));
}

#[test]
fn a_start_resumes_a_rollout_that_was_cancelled_before_the_stop() {
    let jobs = json!({ "jobs": { "migrate": { "command": ["migrate"], "run": "before-rollout" } } });
    let mut world = World::for_apps(3);
    world.apply_services(services("web:1", &jobs));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 2));
    world.programs.exit = Some(1);
    world.apply_services(services("web:2", &jobs));
    world.await_pause("web");
    world.steer_holder("web", crate::state::command::Verb::Cancel);
    world.rounds(4);
    stop(&mut world);
    world.programs.exit = Some(0);
    world.request("web", OperationKind::Start);
    world.run_until("ready", |state| is_at(state, "web", "web:2", 2));
}
