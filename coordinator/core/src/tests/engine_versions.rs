//! A service keeps its `version` and its `defaults`, whatever its spec leaves out.

use muster_model::view::PlanView;
use muster_spec::Parsed;
use serde_json::{Value, json};

use super::*;
use crate::kind::versions::VERSION;
use crate::review::dry_run;
use crate::spec::spec_file::{self, Options};
use crate::state::format::STATE_FORMAT;

/// Plans a file with these services, from line 4 on, and applies it unless it is refused.
fn apply(world: &mut World, services: &str) -> PlanView {
    let yaml = format!("muster: 1\nplatform: demo\nservices:\n  {services}\n");
    let present = world.state.spec().cloned();
    let options = Options { present: present.as_deref(), format: world.state.format, ..Options::default() };
    let Parsed { spec, places } = spec_file::parse_with(&yaml, &options).unwrap();
    for (name, service) in &spec.services {
        assert_eq!(crate::kinds::kind(service.kind.as_str()).unwrap().validate(name, service, &spec), []);
    }
    let spec = Arc::new(spec);
    let plan = dry_run::plan(&world.state, &spec, &places, world.now, &[]);
    if plan.refusals.is_empty() {
        world.must(CommandKind::ApplySpec { spec, yaml: yaml.into(), at: None });
    }
    plan
}

fn upgraded(mut world: World) -> World {
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    world
}

/// A PostgreSQL service that has data. It is created by 0.1 if the world is not upgraded.
fn with_database(mut world: World, settings: &str) -> World {
    assert_eq!(apply(&mut world, &format!("pg-main: {{ kind: postgres, {settings} }}")).refusals, []);
    world.run_for(Millis::seconds(1));
    world.state.members.values_mut().for_each(|member| member.has_data = true);
    assert_eq!(world.state.members_of(&name("pg-main")).len(), 3);
    world
}

fn stored(world: &World, service: &str) -> Value {
    let settings = &world.state.services[&name(service)].spec.settings;
    json!([settings.get("version"), settings.get("defaults")])
}

fn section(plan: &PlanView, code: &str) -> Vec<String> {
    plan.sections.iter().filter(|it| it.code == code).flat_map(|it| it.lines.clone()).collect()
}

fn refusal(world: &mut World, services: &str) -> String {
    apply(world, services).refusals.iter().map(|it| format!("{}: {}", it.path, it.message)).collect()
}

#[test]
fn a_new_service_gets_the_default_version_and_the_newest_defaults() {
    for (settings, expected) in [
        ("kind: postgres", json!(["17", 2])),
        ("kind: postgres, version: 15, defaults: 1", json!(["15", 1])),
        ("kind: postgres, image: 'muster/postgres:15'", json!([null, 2])),
        ("kind: postgres, image: 'acme/pg:stable'", json!([null, 2])),
        ("kind: mariadb", json!(["11.8", 2])),
        ("kind: mariadb, version: 10.11", json!(["10.11", 2])),
        ("kind: mariadb, version: 11", json!(["11.8", 2])),
        ("kind: redis, tls: required", json!(["8.0", 2])),
        ("kind: redis, version: 8.0", json!(["8.0", 2])),
        ("kind: redis, version: '7'", json!(["7.0", 2])),
        ("kind: redis, flavour: valkey", json!(["8.1", 2])),
        ("kind: s3", json!([null, 2])),
        ("kind: nats", json!([null, null])),
    ] {
        let (mut world, file) = (upgraded(World::new(3)), format!("it: {{ {settings} }}"));
        assert_eq!(apply(&mut world, &file).refusals, []);
        assert_eq!(stored(&world, "it"), expected, "{settings}");
        assert_eq!(apply(&mut world, &file).changes, [], "{settings}");
    }
}

#[test]
fn a_plan_names_new_versions_and_labels_the_preview() {
    let mut world = upgraded(World::new(3));
    let plan = apply(
        &mut world,
        "auth: { kind: keycloak, host: a.example }\n  edge: { kind: gateway }\n  next: { kind: postgres, version: 18 }",
    );
    assert_eq!(section(&plan, "versions"), ["auth-db: PostgreSQL 17", "next: PostgreSQL 18 (preview)"]);
    assert!(plan.warnings.iter().any(|line| line.starts_with("next: PostgreSQL 18 is a preview")));
    assert_eq!(stored(&world, "auth-db"), json!(["17", 2]));
    let older = "auth: { kind: keycloak, host: a.example, database: { version: 15, defaults: 1 } }\n  edge: { kind: gateway }";
    let mut world = upgraded(World::new(3));
    apply(&mut world, older);
    assert_eq!(stored(&world, "auth-db"), json!(["15", 1]));
}

#[test]
fn a_service_of_0_1_is_unchanged_until_it_takes_the_offer() {
    let mut world = with_database(World::new(3), "mode: ha");
    world.run_until("ready", all_ready);
    let mut world = upgraded(world);
    let plan = apply(&mut world, "pg-main: { kind: postgres, mode: ha }");
    assert_eq!((&plan.changes, stored(&world, "pg-main")), (&Vec::new(), json!([null, null])));
    let offer = section(&plan, "newer-defaults");
    assert!(offer[0].starts_with("pg-main/defaults-2 (normal, rolling restart, irreversible)"), "{offer:?}");

    let plan = apply(&mut world, "pg-main: { kind: postgres, mode: ha, defaults: 2 }");
    assert_eq!((plan.changes.len(), section(&plan, "newer-defaults")), (1, Vec::new()));
    let plan = apply(&mut world, "pg-main: { kind: postgres, mode: ha }");
    assert_eq!((&plan.changes, stored(&world, "pg-main")), (&Vec::new(), json!([null, 2])));
    assert!(!plan.warnings.concat().contains("reverts"), "{:?}", plan.warnings);
}

#[test]
fn removing_version_or_image_keeps_the_version() {
    for (settings, expected) in [
        ("version: 18", json!("18")),
        ("version: 15", json!("15")),
        ("image: 'muster/postgres:15'", json!(null)),
        ("image: 'acme/pg:18.1'", json!("18")),
        ("image: 'acme/pg:stable', version: 17", json!("17")),
    ] {
        let mut world = with_database(upgraded(World::new(3)), settings);
        assert_eq!(refusal(&mut world, "pg-main: { kind: postgres }"), "", "{settings}");
        assert_eq!(stored(&world, "pg-main")[0], expected, "{settings}");
    }
}

#[test]
fn another_major_version_is_refused() {
    for (before, after) in
        [("mode: ha", "version: 18"), ("version: 15", "version: 17"), ("image: 'acme/pg:16'", "mode: ha")]
    {
        let mut world = with_database(upgraded(World::new(3)), before);
        let said = refusal(&mut world, &format!("pg-main: {{ kind: postgres, {after} }}"));
        assert!(said.contains("version: PostgreSQL") && said.contains("different major versions"), "{said}");
    }
}

#[test]
fn the_members_tell_the_version_that_a_tag_hides() {
    let reporting = |release: Option<&str>| {
        let mut world = with_database(upgraded(World::new(3)), "image: 'acme/pg:stable'");
        world.run_until("ready", all_ready);
        for seen in world.state.members.values_mut().filter_map(|member| member.observed.as_mut()) {
            seen.facts.remove(VERSION);
            seen.facts.extend(release.map(|release| (VERSION.to_owned(), release.to_owned())));
        }
        world
    };
    let (plain, stated) = ("pg-main: { kind: postgres }", "pg-main: { kind: postgres, version: 17 }");
    assert!(
        refusal(&mut reporting(Some("17.2")), plain).contains("17.2 and 15 are different major versions")
    );
    assert!(
        refusal(&mut reporting(Some("16.4")), stated).contains("16.4 and 17 are different major versions")
    );
    assert_eq!(refusal(&mut reporting(Some("17.2")), stated), "");
    assert!(refusal(&mut reporting(None), plain).contains("its data is from acme/pg:stable"));
    assert_eq!(refusal(&mut reporting(None), stated), "");
}

#[test]
fn an_image_that_a_command_sets_decides_the_version_only_if_its_tag_names_one() {
    let world = with_database(upgraded(World::new(3)), "mode: ha");
    let version = |image: &str| {
        let spec =
            spec_file::with_setting(world.state.spec().unwrap(), &name("pg-main"), "image", image.into());
        json!(spec.unwrap().spec.services[&name("pg-main")].settings.get("version"))
    };
    assert_eq!([version("acme/pg:stable"), version("acme/pg:17.3")], [json!("17"), json!(null)]);
}

#[test]
fn what_0_1_would_misread_waits_for_format_3() {
    for (settings, key) in [
        ("kind: postgres, version: 17", "version"),
        ("kind: s3, defaults: 2", "defaults"),
        ("kind: s3, buckets: [{ name: assets, public: true }]", "buckets"),
        ("kind: redis, parameters: { notify-keyspace-events: Ex }", "parameters"),
        ("kind: postgres, parameters: { wal_level: logical }", "parameters"),
        ("kind: postgres, image: 'acme/pg:15', extensions: [vector]", "extensions"),
        ("kind: postgres, users: [{ name: app, createdb: true }]", "users"),
    ] {
        let spec = spec_file::parse_with(
            &format!("muster: 1\nplatform: demo\nservices:\n  it: {{ {settings} }}\n"),
            &Options { format: 2, ..Options::default() },
        );
        let (world, Parsed { spec, places }) = (World::new(3), spec.unwrap());
        let found = crate::review::refusals::before(&world.state, &spec, &places);
        assert!(
            found[0].message.starts_with(&format!("`{key}`, as written here, needs Muster 0.2.0")),
            "{found:?}"
        );
    }
    let old = "it: { kind: postgres, users: [app], extensions: [pg_trgm], parameters: { work_mem: 8MB } }";
    assert_eq!(refusal(&mut World::new(3), old), "");
}

#[test]
fn only_a_new_s3_service_gets_the_patched_image_without_naming_it() {
    let patched = Some(json!("muster/minio:2026-02-12-p2"));
    let image = |world: &World| world.state.services[&name("files")].spec.settings.get("image").cloned();
    let mut new = upgraded(World::new(3));
    apply(&mut new, "files: { kind: s3 }");
    assert_eq!(image(&new), patched);

    let mut old = upgraded(World::new(3));
    old.apply_spec(&spec(json!({ "files": { "kind": "s3" } })));
    assert_eq!(apply(&mut old, "files: { kind: s3 }").refusals, []);
    assert_eq!(image(&old), None);
    apply(&mut old, "files: { kind: s3, image: 'muster/minio:2026-02-12-p2' }");
    apply(&mut old, "files: { kind: s3 }");
    assert_eq!(image(&old), patched, "an update is not undone");
}
