//! Jobs: migrations before rollouts, schedules and manual runs.

use std::collections::BTreeMap;
use std::path::Path;

use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::time::Millis;
use muster_model::view::{HealthWord, OperationState, Scheduling};
use muster_property::committed;
use serde_json::{Value, json};

use super::runs::{images, is_at, members, with};
use super::{World, host_id, name, spec};
use crate::reconcile::{one_off, request_refusal, rests, rollback_of, run_refusal};
use crate::state::command::{Command, CommandKind, Verb};
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};
use crate::state::{JobState, OperationKind, RunEnd, State};

const MINUTE: usize = 120;

fn migrating(image: &str, more: &Value) -> Value {
    let migrate = json!({ "command": ["migrate"], "run": "before-rollout", "timeout": "5m" });
    json!({ "web": with(json!({ "kind": "app", "image": image, "jobs": { "migrate": migrate } }), more) })
}

fn scheduled(timeout: &str) -> World {
    let tidy = json!({ "command": ["tidy"], "schedule": "* * * * *", "timeout": timeout });
    let mut world = World::for_apps(3);
    world.apply_services(
        json!({ "web": { "kind": "app", "image": "web:1", "replicas": 2, "jobs": { "tidy": tidy } } }),
    );
    world.run_until("it has run", |state| state.services.len() == 2 && job(state, "web-tidy").last.is_some());
    world
}

fn migrated(more: &Value) -> World {
    let mut world = World::for_apps(3);
    world.apply_services(migrating("web:1", more));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 1));
    world
}

fn job<'a>(state: &'a State, service: &str) -> &'a JobState {
    &state.services[&name(service)].job
}

/// The images of all runs so far.
fn runs(world: &World) -> Vec<&str> {
    world.programs.runs.iter().map(|(.., image)| image.as_str()).collect()
}

#[test]
fn a_migration_succeeds_before_any_member_of_its_revision_starts() {
    let mut world = World::for_apps(3);
    for (image, before) in [("web:1", vec![]), ("web:2", vec!["web:1"; 2])] {
        world.programs.exit = None;
        world.apply_services(migrating(image, &json!({ "replicas": 2 })));
        world.rounds(40);
        assert_eq!(runs(&world).last(), Some(&image));
        assert_eq!(images(&world.state, "web"), before);
        assert_eq!(world.state.holder(&name("web")).unwrap().1.status.text(), "running job web-migrate");
        world.programs.exit = Some(0);
        world.run_until("rolled out", |state| is_at(state, "web", image, 2));
    }
    assert_eq!(runs(&world), ["web:1", "web:2"]);
    let shown = world.shown("web-migrate");
    assert_eq!((shown.health.word, shown.members[0].state.as_str()), (HealthWord::Healthy, "finished"));
}

#[test]
fn a_migration_does_not_run_again_for_scaling_a_lost_host_or_a_rollback() {
    let mut world = migrated(&json!({}));
    world.apply_services(migrating("web:1", &json!({ "replicas": 2 })));
    world.run_until("scaled", |state| is_at(state, "web", "web:1", 2));
    let lost = world.host_of_first("web-migrate");
    world.down(lost);
    world.rounds(20);
    assert!(is_at(&world.state, "web", "web:1", 2));
    world.up(lost, "boot-2");
    world.apply_services(migrating("web:2", &json!({ "replicas": 2 })));
    world.run_until("updated", |state| is_at(state, "web", "web:2", 2));
    world.request("web", rollback_of(&world.state, &name("web")));
    world.run_until("rolled back", |state| is_at(state, "web", "web:1", 2));
    assert_eq!(runs(&world), ["web:1", "web:2"]);
}

#[test]
fn new_content_under_the_same_tag_is_migrated_with_that_content() {
    let mut world = World::for_apps(2);
    for (count, fingerprint) in [(1, "sha256:aa"), (2, "sha256:bb")] {
        let content = Content::Local { fingerprint: fingerprint.to_owned(), architecture: String::new() };
        let pins =
            BTreeMap::from([(name("web"), Pin { image: "web:1".to_owned(), content: content.clone() })]);
        let spec = spec(migrating("web:1", &json!({})));
        world.must(CommandKind::ApplyPinnedSpec { spec, yaml: "".into(), at: None, pins });
        world.rounds(40);
        let migrate = &world.state.services[&name("web-migrate")];
        assert_eq!(
            (runs(&world).len(), migrate.pins.get("web:1", migrate.revision)),
            (count, Some(&content))
        );
        assert!(is_at(&world.state, "web", "web:1", 1));
    }
}

#[test]
fn a_failed_migration_pauses_the_rollout_and_continue_runs_it_again() {
    let mut world = migrated(&json!({}));
    world.programs.exit = Some(3);
    world.apply_services(migrating("web:2", &json!({})));
    let paused = world.await_pause("web");
    assert_eq!(paused.reason.text(), "job web-migrate exited with code 3");
    assert!(paused.remedy.contains("`muster logs web-migrate/1`") && paused.remedy.contains("op continue"));
    world.down(world.host_of_first("web"));
    world.rounds(20);
    assert_eq!(images(&world.state, "web"), ["web:1"], "a lost member is replaced at the old revision");
    assert_eq!((world.shown("web").health.word, runs(&world).len()), (HealthWord::Healthy, 2));
    world.programs.exit = Some(0);
    world.steer_holder("web", Verb::Continue);
    world.run_until("rolled out", |state| is_at(state, "web", "web:2", 1));
    assert_eq!(runs(&world), ["web:1", "web:2", "web:2"]);
}

#[test]
fn a_failed_first_migration_starts_nothing_even_after_a_rollback() {
    let mut world = World::for_apps(1);
    world.programs.exit = Some(1);
    for image in ["web:1", "web:2"] {
        world.apply_services(migrating(image, &json!({})));
        world.await_pause("web");
    }
    world.request("web", OperationKind::Rollback);
    world.await_pause("web");
    assert_eq!((runs(&world), images(&world.state, "web")), (vec!["web:1", "web:2", "web:1"], vec![]));
}

#[test]
fn a_failed_migration_rolls_back_if_the_spec_says_so() {
    let more = json!({ "update": { "on_failure": "rollback" } });
    let mut world = migrated(&more);
    world.programs.exit = Some(1);
    world.apply_services(migrating("web:2", &more));
    world.rounds(40);
    assert!(is_at(&world.state, "web", "web:1", 1));
    assert_eq!((world.operation(2).state(), runs(&world).len()), (OperationState::RolledBack, 2));
}

#[test]
fn a_migration_is_stopped_by_its_timeout_and_by_a_cancel() {
    let mut world = migrated(&json!({}));
    world.programs.exit = None;
    world.apply_services(migrating("web:2", &json!({})));
    assert_eq!(world.await_pause("web").reason.text(), "job web-migrate exceeded its timeout of 5m");
    assert!(members(&world.state, "web-migrate")[0].is_halted());
    world.steer_holder("web", Verb::Continue);
    world.rounds(10);
    world.steer_holder("web", Verb::Cancel);
    world.rounds(10);
    assert_eq!(job(&world.state, "web-migrate").last.as_ref().unwrap().end, RunEnd::Cancelled);
    assert!(images(&world.state, "web-migrate").is_empty() && world.state.holder(&name("web")).is_none());
    assert_eq!(images(&world.state, "web"), ["web:1"]);
}

#[test]
fn a_migration_that_cannot_start_or_loses_its_host_pauses_the_rollout() {
    let mut world = migrated(&json!({}));
    (world.lacks_bad_image, world.programs.exit) = (true, None);
    world.apply_services(migrating("never:2", &json!({})));
    let paused = world.await_pause("web");
    assert_eq!(paused.reason.text(), "job web-migrate did not start in time (image missing)");
    assert!(!paused.remedy.contains("muster logs") && paused.remedy.contains("op continue"), "{paused:?}");
    world.apply_services(migrating("web:3", &json!({})));
    world.rounds(20);
    world.down(world.host_of_first("web-migrate"));
    assert!(world.await_pause("web").reason.codes().any(|code| code == "job-host-lost"));
    assert_eq!(runs(&world), ["web:1", "web:3"], "only an operator runs it again");
}

#[test]
fn a_newer_revision_during_a_failed_update_is_migrated_first() {
    let more = json!({ "update": { "deadline": "10s" } });
    let mut world = migrated(&more);
    world.apply_services(migrating("never:2", &more));
    world.await_pause("web");
    world.programs.exit = None;
    world.apply_services(migrating("web:3", &more));
    world.rounds(40);
    assert_eq!(images(&world.state, "web"), ["never:2"]);
    world.programs.exit = Some(0);
    world.run_until("rolled out", |state| is_at(state, "web", "web:3", 1));
}

#[test]
fn a_job_mounts_the_volumes_that_its_app_has() {
    let volume = |name: &str| json!({ "name": name, "path": format!("/{name}") });
    let mut world =
        migrated(&json!({ "volumes": [volume("data")], "place": { "hosts": ["vps-2", "vps-3"] } }));
    world.programs.exit = None;
    world.apply_services(migrating("web:2", &json!({ "volumes": [volume("data"), volume("added")] })));
    world.rounds(20);
    let (migrate, (owner, web)) =
        (members(&world.state, "web-migrate")[0], world.state.members_of(&name("web"))[&1]);
    let rendered = &migrate.rendering.as_ref().unwrap().rendered;
    let mounts: Vec<_> =
        rendered.options.shared_volumes.iter().map(|it| (it.owner, it.path.as_str())).collect();
    assert_eq!((&migrate.host, mounts, rendered.volumes.len()), (&web.host, vec![(owner, "/data")], 0));
}

#[test]
fn scheduled_runs_neither_overlap_nor_pile_up() {
    let mut world = scheduled("1h");
    world.rounds(3 * MINUTE);
    assert_eq!(runs(&world).len(), 4);
    world.now = world.now.after(Millis::seconds(3_600));
    world.rounds(20);
    assert_eq!(runs(&world).len(), 5, "an hour without a leader leads to one run");
    world.programs.exit = None;
    world.rounds(4 * MINUTE);
    assert_eq!(runs(&world).len(), 6);
    assert!(world.state.events.iter().any(|event| event.code == "job-run-skipped"));
    assert_eq!(world.state.members.of(&name("web-tidy")).count(), 1);
}

#[test]
fn a_failed_scheduled_run_is_a_notice_until_one_succeeds() {
    let mut world = scheduled("1h");
    world.programs.exit = Some(7);
    world.rounds(MINUTE + 10);
    let notices = world.shown_notices().join("\n");
    assert!(notices.contains("job web-tidy failed") && notices.contains("exited with code 7"), "{notices}");
    let (web, tidy) = (world.shown("web"), world.shown("web-tidy"));
    assert_eq!((web.health.word, tidy.health.word), (HealthWord::Healthy, HealthWord::Healthy));
    assert!(
        web.details.iter().any(|line| line.contains("exited with code 7") && line.contains("next run in"))
    );
    assert_eq!(tidy.job.unwrap().last.unwrap().exit_code, Some(7));
    world.programs.exit = Some(0);
    world.rounds(MINUTE);
    assert!(!world.shown_notices().join("\n").contains("web-tidy"));
}

#[test]
fn a_scheduled_run_on_an_unreachable_host_blocks_the_next_until_its_timeout() {
    let mut world = scheduled("5m");
    world.programs.exit = None;
    world.rounds(MINUTE + 10);
    world.down(world.host_of_first("web-tidy"));
    world.rounds(4 * MINUTE);
    assert_eq!(runs(&world).len(), 2);
    world.rounds(3 * MINUTE);
    assert_eq!(runs(&world).len(), 3);
}

#[test]
fn scheduled_runs_keep_the_old_image_until_the_migration_has_succeeded() {
    let jobs = json!({ "jobs": {
        "migrate": { "command": ["migrate"], "run": "before-rollout" },
        "tidy": { "command": ["tidy"], "schedule": "* * * * *" },
    } });
    let mut world = migrated(&jobs);
    let last_tidy =
        |world: &World| world.programs.runs.iter().rfind(|run| run.1 == "web-tidy").unwrap().2.clone();
    world.programs.exit = Some(1);
    world.apply_services(migrating("web:2", &jobs));
    world.rounds(2 * MINUTE);
    assert_eq!(last_tidy(&world), "web:1");
    world.programs.exit = Some(0);
    world.steer_holder("web", Verb::Continue);
    world.rounds(2 * MINUTE);
    assert_eq!(last_tidy(&world), "web:2");
}

#[test]
fn drains_and_maintenance_wait_for_a_run_but_not_for_a_finished_job() {
    for scheduling in [Scheduling::Draining, Scheduling::Maintenance] {
        let mut world = migrated(&json!({}));
        world.programs.exit = None;
        world.must(CommandKind::RunJob { service: name("web-migrate") });
        world.rounds(6);
        let host = host_id(world.host_of_first("web-migrate"));
        let is_free = |state: &State| state.members_on(&host).next().is_none() || rests(state, &host);
        world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
        world.rounds(40);
        assert!(!is_free(&world.state) && job(&world.state, "web-migrate").run.is_some());
        world.programs.exit = Some(0);
        world.run_until("the host is free", is_free);
        assert_eq!(runs(&world).len(), 2);
    }
}

#[test]
fn requests_that_do_not_fit_a_job_are_refused() {
    let mut world = migrated(&json!({}));
    let (web, migrate) = (name("web"), name("web-migrate"));
    assert_eq!(
        run_refusal(&world.state, &web).unwrap().text(),
        "`web` is not a job; its jobs are web-migrate"
    );
    assert_eq!(run_refusal(&world.state, &migrate), None);
    let restart = request_refusal(&world.state, &migrate, &OperationKind::Restart { slot: None });
    assert_eq!(restart.unwrap().code(), "operation-not-for-jobs");
    world.must(CommandKind::RunJob { service: migrate.clone() });
    assert_eq!(
        world.propose(CommandKind::RunJob { service: migrate }).unwrap_err().code(),
        "job-already-running"
    );
}

#[test]
fn jobs_are_removed_with_their_entry_and_with_their_app() {
    let mut world = scheduled("1h");
    world.apply_services(migrating("web:2", &json!({})));
    world.run_until("tidy is gone", |state| {
        !state.services.contains_key("web-tidy") && is_at(state, "web", "web:2", 1)
    });
    world.must(CommandKind::RemoveService { service: name("web"), destroy: false });
    world.run_until("all are gone", |state| state.services.is_empty());
}

#[test]
fn stored_jobs_drains_and_stops_are_read_and_written_without_loss() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let more = json!({ "routes": [{ "host": "shop.example.com", "port": 80 }], "jobs": {
        "migrate": { "command": ["migrate"], "run": "before-rollout" },
        "tidy": { "command": ["tidy"], "schedule": "@daily" },
    } });
    let mut world = migrated(&more);
    world.apply_services(migrating("web:2", &more));
    let mut log = Vec::new();
    while world.state.members.values().all(|row| row.drain.is_none_or(|drain| drain.withdrawn.is_none())) {
        assert!(log.len() < 200, "no member is drained");
        let found = crate::reconcile::run(&world.state, world.now).into_iter();
        log.extend(found.filter(|command| world.command(command).is_ok()));
        world.agents();
        world.now = world.now.after(Millis(500));
    }
    let stop = CommandKind::StartOperation { service: name("web"), kind: OperationKind::Stop, seen: None };
    for command in [CommandKind::RunJob { service: name("web-tidy") }, stop].map(Command::internal) {
        world.command(&command).unwrap();
        log.push(command);
    }
    let state = committed(&fixture("state-3-apps.json"), || encode_state(&world.state));
    let read = decode_state(&state).unwrap();
    assert!(read.services[&name("web")].stopped && job(&read, "web-migrate").passed.is_some());
    assert!(encode_state(&read) == state);
    let written = || log.iter().map(encode_command).collect::<Vec<_>>().join(&b'\n');
    for line in committed(&fixture("commands-3-apps.jsonl"), written).split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}

#[test]
fn a_revision_that_is_applied_again_after_its_rollback_is_migrated_again() {
    let mut world = migrated(&json!({}));
    world.apply_services(migrating("web:2", &json!({})));
    world.run_until("updated", |state| is_at(state, "web", "web:2", 1));
    world.request("web", rollback_of(&world.state, &name("web")));
    world.run_until("rolled back", |state| is_at(state, "web", "web:1", 1));
    world.apply_services(migrating("web:2", &json!({})));
    world.run_until("updated again", |state| is_at(state, "web", "web:2", 1));
    assert_eq!(runs(&world), ["web:1", "web:2", "web:2"]);
}

#[test]
fn a_job_avoids_a_host_without_a_mesh() {
    let mut world = World::for_apps(3);
    let jobs = json!({ "tidy": { "command": ["tidy"] } });
    world.apply_services(json!({ "web": { "kind": "app", "image": "web:1", "jobs": jobs } }));
    world.rounds(10);
    // The app's host is otherwise the last choice.
    let intact = world.host_of_first("web");
    for (_, host) in world.state.hosts.iter_mut().filter(|(id, _)| **id != super::host_id(intact)) {
        host.conditions =
            vec![muster_model::observed::Condition { code: "mesh-device".to_owned(), text: String::new() }];
    }
    world.must(CommandKind::RunJob { service: name("web-tidy") });
    world.rounds(4);
    assert_eq!(world.host_of_first("web-tidy"), intact);
}

#[test]
fn a_one_off_job_outlasts_a_rollout_and_is_removed_when_its_container_exits() {
    let mut world = World::for_apps(2);
    let app = |image| json!({ "web": { "kind": "app", "image": image } });
    world.programs.exit = None;
    world.apply_services(app("web:1"));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 1));
    let (run, create) = one_off::create(&world.state, &name("web"), None, 7, true).unwrap();
    world.must(create);
    world.apply_services(app("web:2"));
    world.run_until("updated", |state| is_at(state, "web", "web:2", 1));
    assert!(one_off::started(&world.state, &run, world.state.at).unwrap().is_some());
    assert_eq!(runs(&world), ["web:1"]);
    let options = &members(&world.state, "web-run-7")[0].rendering.as_ref().unwrap().rendered.options;
    assert!(options.idle && options.entrypoint == Some(Vec::new()));
    assert_eq!(one_off::create(&world.state, &run, None, 8, false).unwrap_err().code(), "run-not-an-app");
    world.programs.exit = Some(0);
    world.run_until("removed", |state| !state.services.contains_key(&run));
}

#[test]
fn a_one_off_job_has_the_serving_image_after_a_failed_migration() {
    let mut world = migrated(&json!({}));
    world.programs.exit = Some(1);
    world.apply_services(migrating("web:2", &json!({})));
    world.rounds(40);
    world.programs.exit = None;
    let (run, create) = one_off::create(&world.state, &name("web"), None, 7, false).unwrap();
    world.must(create);
    world.rounds(10);
    assert_eq!(runs(&world), ["web:1", "web:2", "web:1"]);
    world.must(one_off::remove(run.clone()));
    world.run_until("removed", |state| !state.services.contains_key(&run));
}
