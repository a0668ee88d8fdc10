//! What a plan and a rollback say about each edit that takes data away from an app.

use muster_model::ids::Revision;
use muster_model::plan::UnmountedVolume;
use muster_model::time::Timestamp;
use muster_spec::Places;
use serde_json::{Value, json};

use super::kept_data::wiki;
use super::{World, host_id, name, spec};
use crate::model::rollback::Scope;
use crate::review::{dry_run, revisions};
use crate::state::command::CommandKind;

fn said(world: &World, services: Value) -> String {
    let plan = dry_run::plan(&world.state, &spec(services), &Places::default(), world.now, &[]);
    Vec::from_iter(plan.warnings.into_iter().chain(plan.refusals.into_iter().map(|it| it.message))).join("\n")
}

#[track_caller]
fn expect(text: &str, wanted: &str) {
    assert!(text.contains(wanted), "{wanted:?} is not in {text:?}");
}

#[test]
fn each_edit_of_the_mounts_is_announced() {
    let world = World::with_services(wiki(&json!({})));
    for (edit, wanted) in [
        (
            json!({ "volumes": ["datta:/data"] }),
            "unused (`muster data ls`); /data will have the new, empty volume `datta`",
        ),
        (json!({ "volumes": [] }), "volume `data` will no longer be mounted; its data stays on the host"),
        (json!({ "volumes": ["data:/date"] }), "will be mounted at /date instead; /data will have no volume"),
        (
            json!({ "volumes": ["data:/data", "up:/data/up"] }),
            "the new mount at /data/up hides the files that volume `data` has",
        ),
        (json!({ "tmpfs": ["/data/cache"] }), "the new mount at /data/cache hides"),
        (json!({ "kind": "redis" }), "cannot be changed to `redis`"),
        (json!({ "place": { "hosts": ["vps-3"] } }), "it stays there"),
    ] {
        expect(&said(&world, wiki(&edit)), wanted);
    }
    expect(&said(&world, json!({ "wikki": wiki(&json!({}))["wiki"] })), "does not delete it");
    for harmless in
        [json!({ "image": "wiki:2" }), json!({ "replicas": 2, "volumes": ["data:/data", "new:/database"] })]
    {
        assert!(!said(&world, wiki(&harmless)).contains("volume `"), "{harmless}");
    }
}

#[test]
fn a_rename_that_is_undone_is_known_to_find_its_data() {
    let mut world = World::with_services(wiki(&json!({})));
    world.settle_on(wiki(&json!({ "volumes": ["datta:/data"] })));
    let (id, row) = (name("wiki"), &world.state.services[&name("wiki")]);
    let rollback = revisions::rollback(&world.state, &id, row, Some(Revision(1)), Scope::All).unwrap();
    expect(&rollback.notes.join("\n"), "volume `datta` will no longer be mounted");
    let member = world.state.members_of(&id)[&1].0;
    let old = UnmountedVolume { member, name: name("data"), since: Timestamp(5), bytes: 1 };
    world.report(world.host_of_first("wiki"), |facts| facts.unmounted.push(old));
    expect(&said(&world, wiki(&json!({}))), "/data will have volume `data`");
}

#[test]
fn members_that_leave_and_their_empty_successors_are_announced() {
    for many in [json!({ "replicas": 3 }), json!({ "per_host": true })] {
        let mut world = World::with_services(wiki(&many));
        let (third, row) = world.state.members_of(&name("wiki"))[&3];
        assert_eq!(row.host, host_id(3));
        expect(
            &said(&world, wiki(&json!({}))),
            "wiki/3 will be removed from host vps-3, and its data quarantined there",
        );
        world.apply_services(wiki(&json!({})));
        world.run_until("it is retired", |state| state.members.get(&third).is_none_or(|it| !it.is_planned()));
        world.settle_on(wiki(&json!({})));
        let id = world.quarantine(3, third, "wiki/3");
        let again = said(&world, wiki(&many));
        expect(
            &again,
            &format!(
                "wiki/3 starts with an empty volume `data`; its earlier data is kept, and `muster data restore {id}`"
            ),
        );
        assert!(!again.contains("wiki/2 starts"), "{again}");
    }
}

#[test]
fn earlier_data_on_a_host_that_is_down_is_announced() {
    let mut world = World::with_services(wiki(&json!({ "replicas": 3 })));
    world.down(3);
    world.apply_services(wiki(&json!({ "replicas": 2 })));
    world.rounds(20);
    expect(
        &said(&world, wiki(&json!({ "replicas": 3 }))),
        "wiki/3 starts with an empty volume `data`; its earlier data is on host vps-3",
    );
}

#[test]
fn a_volume_that_returns_after_its_member_was_replaced_is_announced() {
    let mut world = World::with_services(wiki(&json!({ "volumes": [] })));
    let id = world.quarantine(2, world.state.next_member.next(), "wiki/1");
    expect(&said(&world, wiki(&json!({}))), &format!("muster data restore {id}"));
}

#[test]
fn a_service_that_is_added_again_is_announced_to_start_empty() {
    for services in [wiki(&json!({})), json!({ "wiki": { "kind": "redis", "mode": "single" } })] {
        let mut world = World::with_services(services.clone());
        let set = world
            .must(CommandKind::RemoveService { service: name("wiki"), destroy: false })
            .operation
            .unwrap()
            .0;
        world.await_end(set);
        expect(
            &said(&world, services),
            &format!("its earlier data is kept, and `muster data restore {set}` brings it back"),
        );
    }
}

#[test]
fn a_new_owner_of_a_shared_volume_is_announced_to_start_empty() {
    let pair = |owner: &str, borrower: &str| {
        let app = |volume: Value| json!({ "kind": "app", "image": "a:1", "volumes": [volume] });
        json!({ owner: app(json!("data:/data")), borrower: app(json!({ "name": "data", "path": "/data", "from": owner })) })
    };
    let text = said(&World::with_services(pair("web", "worker")), pair("worker", "web"));
    expect(
        &text,
        "worker: volume `data` of web will no longer be mounted; /data will have the new, empty volume `data`",
    );
    expect(&text, "unused (`muster data ls`); /data will have volume `data` of worker");
}
