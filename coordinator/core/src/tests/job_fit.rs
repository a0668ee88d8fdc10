//! Jobs that do not fit beside the members, in plans, deploys and rollouts.

use std::collections::BTreeMap;

use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::runs::{is_at, with};
use super::{World, name, spec};
use crate::review::job_fit::deploy_refusal;
use crate::state::command::CommandKind;

/// Each replica takes more than half of a host.
fn web(image: &str, job: &Value) -> Value {
    let job = with(json!({ "command": ["migrate"] }), job);
    json!({ "web": {
        "kind": "app", "image": image, "replicas": 3, "resources": { "memory": "4G" }, "jobs": { "migrate": job },
        "update": { "deadline": "20s" },
    } })
}

fn small() -> Value {
    json!({ "run": "before-rollout", "resources": { "memory": "1G" } })
}

fn running() -> World {
    let mut world = World::for_apps(3);
    world.apply_services(web("web:1", &small()));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 3));
    world
}

#[test]
fn a_release_whose_migration_does_not_fit_is_refused() {
    let large = json!({ "run": "before-rollout" });
    for mut world in [World::for_apps(3), running()] {
        let refusals = plan_of(&world, &spec(web("web:2", &large))).refusals;
        let [refusal] = &refusals[..] else { panic!("{refusals:?}") };
        assert_eq!(refusal.path, "services.web.jobs.migrate");
        assert!(refusal.message.contains("3840MiB free, 4GiB needed"), "{refusal:?}");
        assert!(refusal.help.contains("`services.web.jobs.migrate.resources.memory` to at most 3840MiB"));
        // An outage does not make it a refusal.
        world.down(1);
        assert_eq!(plan_of(&world, &spec(web("web:2", &small()))).refusals, []);
    }
}

#[test]
fn what_no_rollout_waits_for_is_a_warning() {
    let world = running();
    for (image, run) in [("web:1", "before-rollout"), ("web:2", "manual")] {
        let plan = plan_of(&world, &spec(web(image, &json!({ "run": run }))));
        let warns = |text: &str| plan.warnings.iter().any(|line| line.starts_with(text));
        assert_eq!(plan.refusals, []);
        assert!(warns("job web-migrate would not start") && warns("`muster run web` would not"), "{plan:?}");
    }
}

#[test]
fn a_deploy_is_refused_once_its_migration_no_longer_fits() {
    let mut world = running();
    let content = Content::Local { fingerprint: "sha256:aa".to_owned(), architecture: "amd64".to_owned() };
    let pins = BTreeMap::from([(name("web"), Pin { image: "web:2".to_owned(), content })]);
    let deploy = CommandKind::Deploy { pins, commits: BTreeMap::new(), began: None };
    let mut deployable = |job: &Value| {
        let app = with(web("web:1", job)["web"].take(), &json!({ "build": "." }));
        world.apply_services(json!({ "web": app }));
        world.rounds(60);
        deploy_refusal(&world.state, &deploy, world.now)
    };
    assert_eq!(deployable(&small()), None);
    assert!(deployable(&json!({ "run": "before-rollout" })).unwrap().contains("3840MiB free, 4GiB needed"));
}

#[test]
fn the_pause_for_a_job_that_never_started_names_no_log() {
    let mut world = running();
    world.apply_services(web("web:2", &json!({ "run": "before-rollout" })));
    let paused = world.await_pause("web");
    assert!(paused.reason.text().contains("no host fits") && !paused.remedy.contains("logs"), "{paused:?}");
}
