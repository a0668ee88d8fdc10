//! Pins, companions, updates and the loss of a host.

use std::path::Path;

use muster_property::committed;

use super::super::runs::{is_at, members};
use super::*;
use crate::kinds::catalog::library;
use crate::model::program;
use crate::state::format::{decode_state, encode_state};

fn running(services: &str, replicas: usize) -> World {
    let mut world = World::for_apps(3);
    apply_wiki(&mut world, services);
    world.run_until("it runs", |state| is_at(state, "w", "wiki:1", replicas));
    world.rounds(5);
    world
}

fn containers(world: &World) -> Vec<String> {
    let hash = |member: &&crate::state::Member| member.rendering.as_ref().unwrap().container_hash.clone();
    members(&world.state, "w").iter().map(hash).collect()
}

#[test]
fn a_plan_names_the_program_and_never_prints_its_manifest() {
    let mut world = World::for_apps(3);
    let plan = apply_wiki(&mut world, "  w: { kind: wiki, title: Untitled }");
    let added: Vec<_> = plan
        .changes
        .iter()
        .filter(|it| it.what.starts_with("service"))
        .filter_map(|it| it.to.as_deref())
        .collect();
    assert_eq!((added, &plan.companions), (vec!["wiki", "postgres"], &vec![name("w-db")]));
    assert_eq!(section(&plan, "not-run"), "w: wiki was not run. It does not exist.");
    assert!(plan.warnings.contains(&"w: `title`: choose a title".to_owned()), "{:?}", plan.warnings);
    assert_eq!(world.shown("w").kind.as_str(), "wiki");
    assert_eq!(apply_wiki(&mut world, "  w: { kind: wiki, title: Untitled }").changes, []);

    let plan = apply_with(
        &mut world,
        &file("  w: { kind: wiki, title: New }"),
        &supplied(&WIKI.replace("version: 3", "version: 4")),
    );
    let changed: Vec<&str> = plan.changes.iter().map(|change| change.what.as_str()).collect();
    assert_eq!(changed, ["service w: manifest", "service w: title"]);
    assert!(
        plan.changes[0].to.as_ref().unwrap().contains("./own version 4 (")
            && format!("{plan:?}").len() < 3_000
    );

    let other = apply_with(&mut world, &file("  w: { kind: node-exporter }"), &supplied(WIKI));
    assert!(other.refusals[0].message.contains("kind `wiki` and cannot be changed to `node-exporter`"));
}

#[test]
fn a_service_keeps_its_built_in_manifest_until_it_is_upgraded() {
    // What an earlier version of Muster stored: its own text of the manifest.
    let built_in = library::built_in("jaeger").unwrap().unwrap();
    let mut old = built_in.bundle.clone();
    let image = built_in.manifest.image().unwrap();
    old.0.entry(MANIFEST_FILE.to_owned()).and_modify(|text| *text = text.replace(image, "jaeger:old"));
    let own = Supplied { manifests: BTreeMap::from([("./own".to_owned(), old)]), ..Supplied::default() };
    let yaml = file("  w: { kind: jaeger }");
    let mut spec = validated(&yaml, &Options { supplied: Some(&own), ..Options::default() }).unwrap().spec;
    spec.catalog.clear();
    spec.services.get_mut(&name("w")).unwrap().settings[program::KEY]
        .as_object_mut()
        .unwrap()
        .remove("origin");
    let mut world = World::for_apps(1);
    world.apply_spec(&Arc::new(spec));
    world.run_until("it runs", |state| is_at(state, "w", "jaeger:old", 1));

    let yaml = yaml.replace("catalog: [./own]\n", "");
    let plan = apply_with(&mut world, &yaml, &Supplied::default());
    assert_eq!(plan.changes, []);
    assert!(
        section(&plan, "newer-manifests").starts_with("w/manifest (normal, outage, irreversible)"),
        "{plan:?}"
    );

    let taken = world.with_update("w/manifest");
    let plan = apply_with(&mut world, &yaml, &Supplied { upgrade: true, ..Supplied::default() });
    assert_eq!(world.state.spec(), Some(&taken));
    assert_eq!(section(&plan, "newer-manifests"), "");
    world.run_until("it is updated", |state| is_at(state, "w", image, 1));
    assert_eq!(apply_with(&mut world, &yaml, &Supplied::default()).changes, []);
}

#[test]
fn reloadable_files_and_scaling_keep_the_containers() {
    let mut world = running("  w: { kind: wiki, replicas: 2 }", 2);
    let before = containers(&world);
    let plan = apply_wiki(&mut world, "  w: { kind: wiki, replicas: 2, title: Other }");
    assert_eq!(plan.changes.iter().map(|change| change.mark.as_str()).collect::<Vec<_>>(), ["~"]);
    let present = Arc::clone(world.state.spec().unwrap());
    assert!(spec_file::with_setting(&present, &name("w"), "replicas", 4.into()).is_err());
    world.apply_spec(&Arc::new(
        spec_file::with_setting(&present, &name("w"), "replicas", 3.into()).unwrap().spec,
    ));
    world.run_until("three run", |state| is_at(state, "w", "wiki:1", 3));
    assert_eq!(containers(&world)[..2], before);
    let first = &members(&world.state, "w")[0].rendering.as_ref().unwrap().rendered;
    assert!(
        content(first, "/muster/title").contains("Other") && content(first, "/muster/peers").contains("w-3")
    );
}

#[test]
fn a_replica_with_a_volume_is_replaced_after_its_host_is_lost_but_a_single_member_is_not() {
    for (replicas, is_replaced) in [(2, true), (1, false)] {
        let mut world =
            running(&format!("  w: {{ kind: wiki, replicas: {replicas}, replace_after: 10s }}"), replicas);
        let lost = world.host_of_first("w");
        world.down(lost);
        world.run_for(Millis::seconds(90));
        let has_moved = members(&world.state, "w").iter().all(|member| member.host != host_id(lost));
        assert_eq!((has_moved, members(&world.state, "w").len()), (is_replaced, replicas));
    }
}

#[test]
fn a_companion_that_is_no_longer_added_is_removed_unless_it_has_data() {
    let mut world = running("  w: { kind: wiki, cache: true }", 1);
    assert!(world.state.services.contains_key(&name("w-cache")));
    assert!(crate::review::app_review::removal_refusal(&world.state, &name("w-db")).is_some());
    apply_wiki(&mut world, "  w: { kind: wiki }");
    world.run_until("the cache is gone", |state| !state.services.contains_key(&name("w-cache")));

    world.must(CommandKind::RemoveService { service: name("w"), destroy: true });
    world.run_until("the owner is gone", |state| !state.services.contains_key(&name("w")));
    for _ in 0..2 {
        let plan = apply_wiki(&mut world, "  other: { kind: app, image: a }");
        assert!(plan.warnings.iter().any(|line| line.contains("muster service remove w-db")), "{plan:?}");
        world.rounds(5);
        assert!(world.state.services[&name("w-db")].removing.is_none() && plan.companions.is_empty());
    }
    let plan = apply_wiki(&mut world, "  other: { kind: app, image: a }\n  w: { kind: wiki }");
    assert_eq!(plan.changes.iter().map(|change| change.what.as_str()).collect::<Vec<_>>(), ["service w"]);
}

#[test]
fn a_written_service_takes_the_place_of_a_companion() {
    let spec = read(WIKI, "  w: { kind: wiki }\n  w-db: { kind: postgres, mode: ha }").unwrap().spec;
    assert!(spec.companions.is_empty() && spec.services[&name("w-db")].settings["mode"] == "ha");
}

#[test]
fn a_scraper_turns_on_the_metrics_of_engines_that_do_not_say_otherwise() {
    let mut world = World::for_apps(3);
    let plan = apply_wiki(
        &mut world,
        "  w: { kind: wiki }\n  m: { kind: prometheus }\n  quiet: { kind: redis, metrics: false }",
    );
    let setting = |service: &str, key: &str| world.state.services[&name(service)].spec.settings[key].clone();
    assert_eq!([setting("w-db", "metrics"), setting("quiet", "metrics")], [true, false]);
    assert_eq!(setting("w", "env")["SCRAPED"], "true");
    assert!(section(&plan, "catalog").contains("w-db: `metrics: true` is set for `m`"), "{plan:?}");
}

#[test]
fn a_stored_service_is_read_and_rendered_without_its_manifests_file() {
    let mut world = World::for_apps(1);
    apply_wiki(&mut world, "  w: { kind: wiki, smtp: mail, title: Untitled }");
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/state-3-catalog.json");
    let bytes = committed(&fixture, || encode_state(&world.state));
    world.state = decode_state(&bytes).unwrap();
    assert!(encode_state(&world.state) == bytes);
    world.run_until("it runs", |state| is_at(state, "w", "wiki:1", 1));
    let member = &members(&world.state, "w")[0].rendering.as_ref().unwrap().rendered;
    assert!(content(member, "/muster/title").starts_with("\"Untitled\""));
    assert_eq!(apply_wiki(&mut world, "  w: { kind: wiki, smtp: mail, title: Untitled }").changes, []);
}
