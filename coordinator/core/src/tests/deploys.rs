//! Deploys, the history of revisions, and what a rollback restores.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::Revision;
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::spec::ServiceSpec;
use muster_model::view::Grant;
use muster_property::committed;
use serde_json::{Value, json};

use super::runs::{images, is_at};
use super::{World, name, spec};
use crate::describe::live_spec;
use crate::model::rollback::Scope;
use crate::review::revisions;
use crate::spec::spec_file::{Options, parse_with};
use crate::state::OperationKind;
use crate::state::command::{Command, CommandKind};
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};

pub const SPEC: &str = "muster: 1\nplatform: demo\nservices:
  edge: { kind: gateway }
  worker: { kind: app, build: ., update: { deadline: 20s } }
  web:
    kind: app
    build: .
    replicas: 2
    update: { deadline: 20s }
    jobs: { migrate: { command: migrate, run: before-rollout } }
    routes: [{ host: shop.example.com, port: 3000 }]
";

pub fn apply(world: &mut World, yaml: &str) {
    let options = Options { present: world.state.spec().map(AsRef::as_ref), ..Options::default() };
    let spec = Arc::new(parse_with(yaml, &options).unwrap().spec);
    world.must(CommandKind::ApplySpec { spec, yaml: yaml.into(), at: None });
}

pub fn deploy(world: &mut World, web: &str, worker: &str) {
    let pin = |image: &str| Pin {
        image: image.to_owned(),
        content: Content::Local { fingerprint: image.to_owned(), architecture: "amd64".to_owned() },
    };
    let pins = BTreeMap::from([(name("web"), pin(web)), (name("worker"), pin(worker))]);
    world.must(CommandKind::Deploy { pins, commits: BTreeMap::new(), began: None });
}

pub fn settle(world: &mut World, image: &str) {
    world.run_until("both apps have the image", |state| {
        let is_done =
            |app| revisions::history(state, &name(app), &state.services[&name(app)], state.at).rolled_out;
        is_at(state, "web", image, 2)
            && is_at(state, "worker", image, 1)
            && is_done("web")
            && is_done("worker")
    });
}

pub fn deployed() -> World {
    let mut world = World::for_apps(3);
    apply(&mut world, SPEC);
    world.rounds(30);
    deploy(&mut world, "shop:2", "shop:2");
    settle(&mut world, "shop:2");
    world
}

fn target(world: &World, scope: Scope) -> Option<u64> {
    let plan =
        revisions::rollback(&world.state, &name("web"), &world.state.services[&name("web")], None, scope);
    plan.unwrap().to.map(|to| to.0)
}

#[test]
fn no_app_starts_before_the_migration_and_its_failure_undoes_the_deploy() {
    let mut world = deployed();
    world.programs.exit = None;
    deploy(&mut world, "shop:3", "shop:3");
    world.rounds(60);
    assert_eq!(images(&world.state, "worker"), ["shop:2"]);
    let runs = world.programs.runs.len();
    world.programs.exit = Some(1);
    settle(&mut world, "shop:2");
    assert_eq!(world.programs.runs.len(), runs, "the old migration must not run again");
}

#[test]
fn an_app_that_fails_takes_the_others_back() {
    for (web, worker) in [("never:3", "shop:3"), ("shop:3", "never:3")] {
        let mut world = deployed();
        deploy(&mut world, web, worker);
        world.run_until("one runs the new image", |state| {
            ["web", "worker"].iter().any(|app| images(state, app).contains(&"shop:3".to_owned()))
        });
        settle(&mut world, "shop:2");
        assert_eq!(target(&world, Scope::Restricted), None, "a rollback after it must not go further back");
    }
}

#[test]
fn a_migration_that_needs_another_app_of_the_deploy_does_not_deadlock() {
    let mut world = deployed();
    apply(&mut world, &SPEC.replace("replicas: 2", "replicas: 2\n    depends_on: [worker]"));
    deploy(&mut world, "shop:3", "shop:3");
    settle(&mut world, "shop:3");
}

#[test]
fn a_rollback_of_the_image_keeps_settings_and_skips_what_never_served() {
    let mut world = deployed();
    deploy(&mut world, "never:3", "shop:2");
    world.rounds(8);
    deploy(&mut world, "shop:4", "shop:4");
    apply(&mut world, &SPEC.replace("replicas: 2", "replicas: 2\n    env: { A: b }"));
    settle(&mut world, "shop:4");
    assert_eq!(target(&world, Scope::Image), Some(2));
    let runs = world.programs.runs.len();
    for app in ["web", "worker"] {
        world.request(app, OperationKind::RollbackTo { revision: Revision(2), scope: Scope::Image });
    }
    settle(&mut world, "shop:2");
    assert_eq!(
        (world.programs.runs.len(), &world.state.services[&name("web")].spec.settings["env"]),
        (runs, &json!({ "A": "b" }))
    );
}

#[test]
fn a_rollback_that_does_not_start_names_the_revision_that_serves() {
    let mut world = deployed();
    deploy(&mut world, "never:3", "shop:2");
    world.rounds(8);
    deploy(&mut world, "shop:4", "shop:4");
    settle(&mut world, "shop:4");
    world.request("web", OperationKind::RollbackTo { revision: Revision(3), scope: Scope::Image });
    world.rounds(8);
    let plan = revisions::rollback(
        &world.state,
        &name("web"),
        &world.state.services[&name("web")],
        None,
        Scope::Image,
    );
    assert_eq!(
        plan.unwrap().notes,
        ["revision 5 is already a rollback; if it does not start, undo it with `--to 4`"]
    );
}

#[test]
fn a_rollback_opens_nothing() {
    let app = |routes: Value, ports: Value| {
        serde_json::from_value::<ServiceSpec>(json!({ "kind": "app", "routes": routes, "ports": ports }))
            .unwrap()
    };
    let admin = json!({ "host": "a.test", "path": "/admin", "basic_auth": { "secret": "staff" } });
    let earlier = app(
        json!([{ "host": "a.test", "port": 1 }, { "host": "old.test" }]),
        json!([{ "port": 1, "publish": "0.0.0.0:80" }]),
    );
    let present = app(
        json!([{ "host": "a.test", "port": 2, "login": true }, admin, { "host": "new.test" }]),
        json!([]),
    );
    assert_eq!(
        Scope::Restricted.restored(&earlier, &present),
        app(
            json!([{ "host": "a.test", "port": 1, "login": true }, admin, { "host": "new.test" }]),
            json!([])
        )
    );
    assert_eq!(Scope::All.restored(&earlier, &present), earlier);
}

#[test]
fn a_rollback_widens_no_port_of_an_app() {
    let restored = |earlier: Value, present: Value| {
        let [earlier, present] = [earlier, present].map(|ports| {
            serde_json::from_value::<ServiceSpec>(json!({ "kind": "app", "ports": [ports] })).unwrap()
        });
        Scope::Restricted.restored(&earlier, &present).settings["ports"][0].clone()
    };
    let on = |port: u16, address: &str| json!({ "port": port, "audience": "public", "publish": address });
    let open = on(1, "0.0.0.0:80");
    for narrower in [on(1, "10.0.0.5:80"), on(1, "127.0.0.1:81"), json!({ "port": 1, "audience": "members" })]
    {
        assert_eq!(restored(open.clone(), narrower.clone()), narrower);
    }
    assert_eq!(restored(open.clone(), on(2, "10.0.0.5:80")), on(1, "10.0.0.5:80"));
    assert_eq!(restored(open.clone(), json!({ "port": 2 })), json!({ "port": 1 }));
    assert_eq!(restored(open.clone(), on(1, "0.0.0.0:81")), open);
    assert_eq!(restored(on(1, "10.0.0.5:80"), open), on(1, "10.0.0.5:80"));
}

#[test]
fn a_rollback_opens_a_database_to_no_removed_source() {
    let database = |allow: &[&str]| {
        let mut spec = json!({ "kind": "postgres", "tls": "required" });
        if !allow.is_empty() {
            spec["publish"] = json!({ "port": 5432, "allow": allow });
        }
        spec
    };
    let (a, both) = (&["203.0.113.7"][..], &["203.0.113.7", "198.51.100.0/24"][..]);
    for (format, earlier, present, expected) in [
        (5, both, a, a),
        (5, both, &[][..], &[][..]),
        (5, a, both, a),
        (5, &[][..], a, &[][..]),
        (4, both, a, both),
    ] {
        let mut world = World::new(3);
        world.must(CommandKind::RaiseFormat { to: format });
        for allow in [earlier, present] {
            world.apply_spec(&spec(json!({ "db": database(allow) })));
        }
        let restored = world.state.restored(&name("db"), Revision(1), Scope::default()).unwrap();
        assert_eq!(
            restored.settings.get("publish"),
            database(expected).get("publish"),
            "{earlier:?}, {present:?}"
        );
    }
}

#[test]
fn the_live_spec_of_each_example_is_unchanged_when_applied() {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/examples");
    let examples = std::fs::read_dir(directory)
        .unwrap()
        .filter_map(|entry| std::fs::read_to_string(entry.unwrap().path()).ok());
    let wired = format!(
        "{SPEC}  metrics: {{ kind: prometheus }}\n  db: {{ kind: postgres }}\nbackup: {{ repository: https://s3.example.com/bucket/path }}\n"
    );
    for yaml in examples.chain([wired]) {
        let mut world = World::for_apps(3);
        let lines =
            yaml.lines().map(|line| if line.starts_with("platform:") { "platform: demo" } else { line });
        apply(&mut world, &Vec::from_iter(lines).join("\n"));
        let (before, view) = (world.state.spec().cloned(), live_spec::view(&world.state).unwrap());
        assert_eq!(view.drift, []);
        apply(&mut world, &view.live.to_string());
        assert_eq!(world.state.spec().cloned(), before);
    }
}

#[test]
fn stored_deploys_and_grants_are_read() {
    let mut world = deployed();
    let grant = Grant { services: [name("web")].into(), expires: world.now };
    let content = Content::Local { fingerprint: "sha256:03".to_owned(), architecture: "amd64".to_owned() };
    let pins = [(name("web"), Pin { image: "deploy.invalid/web:03".to_owned(), content })].into();
    let commands = [
        CommandKind::Grant { name: name("ci"), key_digest: "01".to_owned(), grant },
        CommandKind::Deploy { pins, commits: [(name("web"), "abc".to_owned())].into(), began: None },
        CommandKind::StartOperation {
            service: name("web"),
            kind: OperationKind::RollbackTo { revision: Revision(2), scope: Scope::Image },
            seen: None,
        },
    ]
    .map(|what| encode_command(&Command::from_actor("admin ada", None, what)));
    let fixture = |file: &str| std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    for line in
        committed(&fixture("commands-4-deploys.jsonl"), || commands.join(&b'\n')).split(|byte| *byte == b'\n')
    {
        let command = decode_command(line).unwrap();
        assert_eq!(encode_command(&command), line);
        world.command(&command).unwrap();
    }
    let bytes = committed(&fixture("state-4-deploys.json"), || encode_state(&world.state));
    let state = decode_state(&bytes).unwrap();
    assert!(encode_state(&state) == bytes && state.grants.len() == 1);
    let deploy = &revisions::history(&state, &name("web"), &state.services["web"], state.at).revisions[1];
    assert_eq!(
        (deploy.actor.as_deref(), deploy.commit.as_deref(), deploy.reverted),
        (Some("admin ada"), Some("abc"), true)
    );
}
