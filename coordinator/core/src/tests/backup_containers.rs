//! Backup containers: where they run, what they are given, and that their owners never wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_model::backup::OrderState;
use muster_model::ids::MemberId;
use muster_model::plan::Rendered;
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BACKUP_SERVICE, PlatformSpec, declared_secret,
};
use muster_model::view::{HealthWord, OperationState, PlanView, Scheduling};
use muster_spec::catalog::Supplied;
use serde_json::{Value, json};

use super::app_secrets::{plan_of, serves};
use super::runs::members;
use super::{World, all_ready, host_id, name};
use crate::model::backup::key_secret;
use crate::plan;
use crate::spec::spec_file;
use crate::state::command::CommandKind;
use crate::state::{OperationKind, State};

const REPOSITORY: &str = "backup: {repository: https://s3.example.com/backups}";
const DB: &str = "  pg-main: {kind: postgres}\n";
const WIKI: &str = "  wiki: {kind: app, image: \"wiki:1\", replicas: 2, volumes: [\"data:/data\"]}\n";
const SECRETS: [&str; 3] = [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE];

fn spec(world: &World, top: &str, services: &str) -> Arc<PlatformSpec> {
    let options = spec_file::Options { present: world.state.spec().map(Arc::as_ref), ..Default::default() };
    let yaml = format!("muster: 1\nplatform: demo\n{top}\nservices:\n{services}");
    Arc::new(spec_file::parse_with(&yaml, &options).unwrap().spec)
}

fn apply(world: &mut World, top: &str, services: &str) {
    let spec = spec(world, top, services);
    assert_eq!(plan_of(world, &spec).refusals, []);
    world.apply_spec(&spec);
    world.rounds(40);
}

fn set_secrets(world: &mut World) {
    for secret in SECRETS {
        let name = declared_secret(&name(secret));
        world.must(CommandKind::PutSecret {
            name,
            sealed: "value".to_owned(),
            replaces: 0,
            certificate: None,
        });
    }
}

fn running(hosts: usize, services: &str) -> World {
    let mut world = World::for_apps(hosts);
    set_secrets(&mut world);
    apply(&mut world, REPOSITORY, services);
    world.run_until("all are ready", all_ready);
    world.rounds(20);
    world
}

fn rendered<'a>(state: &'a State, service: &str, slot: u32) -> &'a Rendered {
    &state.members_of(&name(service))[&slot].1.rendering.as_ref().unwrap().rendered
}

fn id(state: &State, service: &str, slot: u32) -> MemberId {
    state.members_of(&name(service))[&slot].0
}

/// Whether each member has a sidecar on its host that mounts its volumes.
fn is_accompanied(state: &State, owner: &str) -> bool {
    let (owners, sidecars) =
        (state.members_of(&name(owner)), state.members_of(&name(&format!("{owner}-backup"))));
    owners.keys().eq(sidecars.keys())
        && owners.values().zip(sidecars.values()).all(|((id, member), (_, sidecar))| {
            let mut mounts = sidecar.rendering.iter().flat_map(|it| &it.rendered.options.shared_volumes);
            sidecar.host == member.host && sidecar.started && mounts.any(|volume| volume.owner == *id)
        })
}

fn section(plan: &PlanView, code: &str) -> Vec<String> {
    plan.sections.iter().filter(|it| it.code == code).flat_map(|it| it.lines.clone()).collect()
}

#[test]
fn only_backup_containers_get_the_repositorys_keys_and_each_only_its_own_key() {
    let world = running(3, &format!("{DB}{WIKI}"));
    assert!(is_accompanied(&world.state, "pg-main") && is_accompanied(&world.state, "wiki"));
    let secrets = [
        declared_secret(&name(BACKUP_SECRET_KEY)),
        key_secret(&name("pg-main")),
        key_secret(&name("wiki")),
        declared_secret(&name(BACKUP_PASSPHRASE)),
    ];
    for (service, wanted) in [
        ("pg-main", [false; 4]),
        ("pg-main-backup", [true, true, false, false]),
        ("wiki-backup", [true, false, true, false]),
        (BACKUP_SERVICE, [true; 4]),
    ] {
        let rendered = rendered(&world.state, service, 1);
        let text = json!(rendered).to_string();
        assert_eq!(secrets.clone().map(|secret| text.contains(&secret)), wanted, "{service}");
        assert_eq!(rendered.options.egress, wanted[0], "{service}");
    }
    let files = &rendered(&world.state, "wiki-backup", 2).files;
    let config = files.iter().find(|file| file.path == "/muster/backup.json").unwrap();
    let config: Value = serde_json::from_str(&config.content).unwrap();
    assert_eq!(config["repository"]["endpoint"], "https://s3.example.com:443");
    let fields = ["service", "method", "role", "slot", "slots", "volumes"].map(|field| &config[field]);
    assert_eq!(json!(fields), json!(["wiki", "volumes", "backup", 2, 2, { "data": "/volumes/data" }]));
}

#[test]
fn without_the_secrets_the_owner_serves_and_each_command_is_named_once() {
    let mut world = World::for_apps(3);
    let waiting = section(&plan_of(&world, &spec(&world, REPOSITORY, DB)), "secrets-not-set");
    apply(&mut world, REPOSITORY, DB);
    world.run_until("it serves", |state| members(state, "pg-main").len() == 3 && serves(state, "pg-main"));
    assert!(members(&world.state, "pg-main-backup").iter().all(|member| !member.started));
    for lines in [waiting, world.shown_notices()] {
        for secret in SECRETS {
            let command = format!("muster secret set {secret}");
            assert_eq!(lines.iter().filter(|line| line.contains(&command)).count(), 1, "{lines:?}");
        }
    }
    set_secrets(&mut world);
    world.run_until("the sidecars run", |state| is_accompanied(state, "pg-main") && all_ready(state));
}

#[test]
fn dead_sidecars_hold_no_operation_and_a_stop_leaves_them_running() {
    let mut world = running(2, WIKI);
    let stop = world.request("wiki", OperationKind::Stop);
    assert_eq!(world.await_end(stop.0), OperationState::Done);
    assert!(members(&world.state, "wiki-backup").iter().all(|member| member.started));
    world.programs.backups.killed = true;
    for kind in [OperationKind::Start, OperationKind::Restart { slot: None }] {
        let operation = world.request("wiki", kind);
        assert_eq!(world.await_end(operation.0), OperationState::Done);
    }
    assert_eq!(world.shown("wiki").health.word, HealthWord::Healthy);
    assert_eq!(world.shown("wiki-backup").health.word, HealthWord::Degraded);
}

#[test]
fn a_drain_takes_the_backup_containers_along_without_an_operation() {
    let mut world = running(3, DB);
    world.join(4);
    let host = host_id(world.host_of_first(BACKUP_SERVICE));
    world.must(CommandKind::SetScheduling {
        host: host.clone(),
        scheduling: Scheduling::Draining,
        outage: false,
    });
    world.run_until("the host is empty", |state| {
        state.members_on(&host).next().is_none()
            && is_accompanied(state, "pg-main")
            && serves(state, BACKUP_SERVICE)
    });
    assert!(world.state.operations.values().all(|it| !it.service.as_str().ends_with("backup")));
}

#[test]
fn a_retired_sidecars_volume_is_deleted_and_its_members_is_kept() {
    let mut world = running(1, WIKI);
    let (member, sidecar) = (id(&world.state, "wiki", 2), id(&world.state, "wiki-backup", 2));
    world.apply_spec(&spec(&world, REPOSITORY, &WIKI.replace("replicas: 2", "replicas: 1")));
    let mut discarded = Vec::new();
    for _ in 0..20 {
        world.lead();
        discarded
            .extend(plan::published(&world.state, &host_id(1)).into_iter().flat_map(|plan| plan.discard));
        world.agents();
    }
    assert!(discarded.contains(&sidecar) && !discarded.contains(&member), "{discarded:?}");
    assert!(is_accompanied(&world.state, "wiki"));
}

#[test]
fn other_settings_restart_nothing_and_removing_them_keeps_the_keys() {
    let mut world = running(2, WIKI);
    world.restarts.clear();
    apply(&mut world, "backup: {repository: https://other.example.com/more, retention: 3d}", WIKI);
    assert!(json!(rendered(&world.state, "wiki-backup", 1)).to_string().contains("other.example.com"));
    assert!(
        world.propose(CommandKind::RemoveService { service: name(BACKUP_SERVICE), destroy: true }).is_err()
    );
    apply(&mut world, "", WIKI);
    world.run_until("only the app is left", |state| state.services.len() == 1);
    assert_eq!(world.restarts, []);
    world.must(CommandKind::RemoveService { service: name("wiki"), destroy: true });
    world.run_until("it is gone", |state| state.services.is_empty());
    assert!(world.state.secrets.contains_key(&key_secret(&name("wiki"))));
}

#[test]
fn the_platforms_container_prefers_a_coordinators_host() {
    let mut world = World::for_apps(3);
    world.must(CommandKind::NameCoordinator { node: 1, name: name("vps-3") });
    apply(&mut world, REPOSITORY, WIKI);
    assert_eq!(world.host_of_first(BACKUP_SERVICE), 3);
}

#[test]
fn a_plan_names_data_without_a_backup_and_a_repository_on_its_own_host() {
    let world = World::for_apps(3);
    let services =
        format!("  bus: {{kind: nats}}\n  cache: {{kind: redis, mode: single, backup: no}}\n{WIKI}");
    let plan = |top: &str| plan_of(&world, &spec(&world, top, &services));
    let about =
        |lines: Vec<String>| Vec::from_iter(lines.iter().map(|it| it.split(':').next().unwrap().to_owned()));
    assert_eq!(about(section(&plan(""), "not-backed-up")), ["bus", "cache, wiki"]);
    let covered = plan(REPOSITORY);
    assert_eq!(about(section(&covered, "not-backed-up")), ["bus", "cache"]);
    assert_eq!(about(section(&covered, "stopped-for-backup")), ["wiki"]);
    let warns =
        |plan: &PlanView| plan.warnings.iter().any(|line| line.contains("repository is on host vps-2"));
    assert!(warns(&plan("backup: https://203.0.113.2:9000/backups")) && !warns(&covered));
    assert_eq!(plan("backup: https://172.31.30.5/backups").refusals[0].path, "backup.repository");
}

#[test]
fn backups_wait_for_the_upgrade_of_all_coordinators() {
    let world = World::new(1);
    let refusals = plan_of(&world, &spec(&world, REPOSITORY, WIKI)).refusals;
    assert_eq!(Vec::from_iter(refusals.iter().map(|refusal| refusal.path.as_str())), ["backup"]);
}

#[test]
fn no_command_changes_the_image_that_has_the_passphrase() {
    let present = spec(&World::for_apps(1), REPOSITORY, WIKI);
    let update = |service: &str| spec_file::with_setting(&present, &name(service), "image", "other:1".into());
    assert!(update(BACKUP_SERVICE).is_err());
    assert!(update("wiki").unwrap().spec.services[&name("wiki")].is_backed_up());
}

#[test]
fn no_monitoring_program_is_stopped_for_a_backup() {
    let world = World::for_apps(3);
    for kind in ["prometheus", "alertmanager", "grafana", "loki", "victoria-logs", "tempo", "jaeger"] {
        let stops = |more: &str| {
            let spec = spec(&world, REPOSITORY, &format!("  watch: {{kind: {kind}{more}}}\n"));
            let service = &spec.services[&name("watch")];
            service.is_backed_up() && !service.backup_overrides().is_some_and(|own| own.live)
        };
        assert!(!stops("") && stops(", backup: true"), "{kind}");
    }
    let without = spec(&world, "", "  watch: {kind: grafana}\n");
    let updated = spec_file::with_setting(&without, &name("watch"), "image", json!("grafana:13")).unwrap();
    assert!(!updated.spec.services[&name("watch")].is_backed_up(), "there is no repository");
}

/// A platform whose spec was stored by Muster 0.2, which named no image, or by a later version.
fn with_previous_images(services: &str, image: Option<&str>) -> World {
    let mut world = World::for_apps(3);
    set_secrets(&mut world);
    let mut stored = spec(&world, REPOSITORY, services);
    let settings = &mut Arc::make_mut(&mut stored).services.get_mut(&name(BACKUP_SERVICE)).unwrap().settings;
    match image {
        Some(image) => settings.insert("image".to_owned(), image.into()),
        None => settings.remove("image"),
    };
    world.apply_spec(&stored);
    world.rounds(40);
    world.run_until("all are ready", all_ready);
    world
}

#[test]
fn a_platform_keeps_its_backup_images_until_it_is_told_to_upgrade_them() {
    keeps_its_images_until_upgraded(None, ["1", "1-postgres-17"]);
    keeps_its_images_until_upgraded(Some("muster/backup:2"), ["2", "2-postgres-17"]);
}

fn keeps_its_images_until_upgraded(image: Option<&str>, tags: [&str; 2]) {
    let archives_tails = |state: &State| {
        let renderings = state.members.values().filter_map(|member| member.rendering.as_ref());
        renderings.flat_map(|it| &it.rendered.files).any(|file| file.content.contains(r#""tails": true"#))
    };
    let images = |state: &State| {
        let all = state
            .members
            .values()
            .filter_map(|member| Some(member.rendering.as_ref()?.rendered.image.clone()));
        let tags: BTreeSet<String> =
            all.filter_map(|it| Some(it.strip_prefix("muster/backup:")?.to_owned())).collect();
        Vec::from_iter(tags)
    };
    let services = format!("{DB}{WIKI}");
    let mut world = with_previous_images(&services, image);
    world.save_backup_keys();
    world.run_until("both are verified", |state| {
        assert_eq!(images(state), tags);
        assert!(!archives_tails(state));
        state.backups.values().filter(|row| row.last_verified().is_some()).count() == 2
    });
    let id = world.start_restore("wiki", None);
    assert_eq!(world.await_end(id), OperationState::Done);
    let advises = |plan: &PlanView| format!("{:?}", plan.sections).contains("muster-backup/backup-images");
    let plan = plan_of(&world, &spec(&world, REPOSITORY, &services));
    assert!(plan.changes.is_empty() && advises(&plan), "{plan:?}");

    let supplied = Supplied { upgrade_backups: true, ..Supplied::default() };
    let present = world.state.spec().map(Arc::as_ref);
    let options = spec_file::Options { present, supplied: Some(&supplied), ..Default::default() };
    let yaml = format!("muster: 1\nplatform: demo\n{REPOSITORY}\nservices:\n{services}");
    let upgraded = Arc::new(spec_file::parse_with(&yaml, &options).unwrap().spec);
    let plan = plan_of(&world, &upgraded);
    assert!(plan.changes.len() == 1 && plan.refusals.is_empty() && !advises(&plan), "{plan:?}");
    let format = std::mem::replace(&mut world.state.format, crate::state::format::FORMAT_4);
    assert_eq!(
        plan_of(&world, &upgraded).refusals.len(),
        1,
        "an earlier coordinator would use its own images"
    );
    world.state.format = format;
    world.take_update("muster-backup/backup-images");
    world.run_until("the new images", |state| {
        let mut pending = state.members.values().filter(|member| member.pending.is_some());
        assert!(pending.all(|it| crate::kinds::backup::is_backup(&state.services[&it.slot.service].spec)));
        images(state) == ["3", "3-postgres-17"] && archives_tails(state)
    });
    assert_eq!(spec(&world, REPOSITORY, &services), upgraded);
}

#[test]
fn a_previous_image_that_retries_silently_does_not_keep_an_app_stopped() {
    let mut world = with_previous_images(WIKI, None);
    (world.programs.backups.stop_apps, world.programs.backups.hang_at) =
        (true, Some(OrderState::AwaitingStop));
    world.save_backup_keys();
    world.run_until("it is stopped", |state| !members(state, "wiki")[0].started);
    let since = world.now;
    world.run_until("it is started", |state| members(state, "wiki")[0].started);
    assert!(world.now.since(since).0 <= 25_000);
}
