//! Members that are lost with their host while an operation is open, paused or cancelled.

use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use serde_json::{Value, json};

use super::app_secrets::with_secrets;
use super::runs::{is_at, is_paused, members, with};
use super::*;
use crate::facts::backends::serves;
use crate::model::procedure::Procedure;
use crate::reconcile::rollback_of;
use crate::state::command::Verb;
use crate::state::format::{PINS_FORMAT, STATE_FORMAT};
use crate::state::{Member, OperationKind};

const GOOD: &str = "web:1";
const BAD: &str = "web:never";

fn site(image: &str, more: &Value) -> Value {
    let web = json!({ "kind": "app", "image": image, "update": { "deadline": "10s" } });
    let mut services = json!({ "web": with(web, more) });
    if more.get("routes").is_some() {
        services["edge"] = json!({ "kind": "gateway", "replicas": 1 });
    }
    services
}

fn routed(replicas: usize) -> Value {
    json!({ "replicas": replicas, "routes": [{ "host": "shop.example.com", "port": 3000 }] })
}

fn running(hosts: usize, format: u32, services: Value) -> World {
    let mut world = World::for_apps(hosts);
    world.state.format = format;
    world.apply_services(services);
    world.rounds(30);
    world
}

fn image(member: &Member) -> &str {
    member.rendering.as_ref().map_or("", |it| it.rendered.image.as_str())
}

/// Cuts the power of the host of the first member that fits, and returns its number.
fn lose(world: &mut World, service: &str, fits: impl Fn(&Member) -> bool) -> usize {
    let all = world.state.members.values().filter(|row| row.is_of(&name(service)) && row.is_planned());
    let host = &all.filter(|row| fits(row)).min_by_key(|row| row.placed_at).unwrap().host;
    let number = (1..=world.state.hosts.len()).find(|number| host_id(*number) == *host).unwrap();
    world.down(number);
    number
}

fn serving<'a>(world: &'a World, service: &str) -> Vec<&'a str> {
    members(&world.state, service).into_iter().filter(|row| serves(&world.state, row)).map(image).collect()
}

fn roll_back(world: &mut World, service: &str) {
    let id = world.request(service, rollback_of(&world.state, &name(service)));
    assert_eq!(world.await_end(id.0), OperationState::Done);
}

#[test]
fn an_app_recovers_during_a_paused_update_and_can_be_rolled_back_or_updated() {
    let in_place = |replicas: usize| json!({ "replicas": replicas });
    let cases = [
        (routed(1), GOOD, 1),
        (routed(1), BAD, 1),
        (routed(2), GOOD, 2),
        (routed(2), BAD, 2),
        (in_place(1), BAD, 1),
        (in_place(2), BAD, 2),
        (in_place(2), GOOD, 1),
    ];
    for (more, lost, count) in cases {
        // An update that 0.2 paused has no record of what served.
        for format in [STATE_FORMAT, PINS_FORMAT] {
            let mut world = running(3, format, site(GOOD, &more));
            world.apply_services(site(BAD, &more));
            world.await_pause("web");
            lose(&mut world, "web", |row| image(row) == lost);
            for _ in 0..16 {
                world.round();
                assert!(is_paused(&world.state, "web"), "{more}, {lost}, {format}: it was resumed");
            }
            assert_eq!(serving(&world, "web"), vec![GOOD; count], "{more}, {lost}, {format}");
            let next = if format == STATE_FORMAT { GOOD } else { "web:2" };
            match next {
                GOOD => roll_back(&mut world, "web"),
                _ => world.apply_services(site(next, &more)),
            }
            let replicas = members(&world.state, "web").len();
            world.run_until("it is updated", |state| is_at(state, "web", next, replicas));
        }
    }
}

#[test]
fn the_return_of_the_host_does_not_repeat_the_failed_update() {
    let mut world = running(3, STATE_FORMAT, site(GOOD, &json!({})));
    world.apply_services(site(BAD, &json!({})));
    world.await_pause("web");
    let host = lose(&mut world, "web", |_| true);
    world.rounds(16);
    world.up(host, "boot-2");
    world.rounds(30);
    assert_eq!((serving(&world, "web"), world.state.members.len()), (vec![GOOD], 1));
    world.bad_image = "none".to_owned();
    world.steer_holder("web", Verb::Continue);
    world.run_until("the operator's retry succeeds", |state| is_at(state, "web", BAD, 1));
}

#[test]
fn a_member_is_replaced_during_a_running_update_and_after_a_cancelled_one() {
    let more = with(routed(1), &json!({ "update": { "deadline": "5m" } }));
    for cancels in [false, true] {
        let mut world = running(3, STATE_FORMAT, site(GOOD, &more));
        world.apply_services(site(BAD, &more));
        world.rounds(10);
        if cancels {
            world.steer_holder("web", Verb::Cancel);
            world.rounds(4);
        }
        lose(&mut world, "web", |row| image(row) == GOOD);
        world.rounds(16);
        assert_eq!(serving(&world, "web"), [GOOD], "cancelled: {cancels}");
    }
}

#[test]
fn the_revision_that_served_and_its_pin_outlast_any_number_of_failed_ones() {
    let content =
        |number: u32| Content::Local { fingerprint: format!("{number:064x}"), architecture: String::new() };
    let more = json!({ "jobs": { "migrate": { "command": ["migrate"], "run": "before-rollout" } } });
    let pin = |world: &mut World, image: &str, number| {
        let pins = [(name("web"), Pin { image: image.to_owned(), content: content(number) })].into();
        world.must(CommandKind::ApplyPinnedSpec {
            spec: spec(site(image, &more)),
            yaml: "".into(),
            at: None,
            pins,
        });
        world.rounds(3);
    };
    for same_tag in [false, true] {
        let mut world = running(3, STATE_FORMAT, site(GOOD, &more));
        pin(&mut world, GOOD, 1);
        world.programs.exit = Some(1);
        for number in 2..18 {
            pin(&mut world, &format!("web:{}", if same_tag { 1 } else { number }), number);
        }
        world.await_pause("web");
        lose(&mut world, "web", |_| true);
        world.rounds(16);
        assert_eq!(serving(&world, "web"), [GOOD]);
        assert_eq!(world.state.services["web"].previous.len(), 11);
        roll_back(&mut world, "web");
        let service = &world.state.services["web"];
        assert_eq!(service.pins.get(GOOD, service.revision), Some(&content(1)));
    }
}

#[test]
fn a_replacement_needs_neither_the_secrets_nor_the_volumes_of_the_newest_revision() {
    let mut world = running(3, STATE_FORMAT, site(GOOD, &json!({})));
    let more =
        json!({ "env": { "SMTP": "${secret:smtp}" }, "volumes": [{ "name": "data", "path": "/data" }] });
    world.apply_spec(&with_secrets(&site("web:2", &more)));
    world.rounds(6);
    lose(&mut world, "web", |_| true);
    world.rounds(16);
    assert_eq!(serving(&world, "web"), [GOOD]);
}

#[test]
fn a_secret_of_the_revision_that_served_cannot_be_deleted() {
    let mut world = World::for_apps(1);
    world.apply_spec(&with_secrets(&site(GOOD, &json!({ "env": { "KEY": "${secret:key}" } }))));
    for (image, is_kept) in [(BAD, true), ("web:2", false)] {
        world.rounds(16);
        world.apply_services(site(image, &json!({})));
        world.rounds(30);
        assert_eq!(plan::secrets::removal_refusal(&world.state, &name("key")).is_some(), is_kept);
    }
}

#[test]
fn an_operator_replaces_a_lost_member_with_volumes_during_a_paused_update() {
    let more = json!({ "volumes": [{ "name": "data", "path": "/data" }] });
    let mut world = running(3, STATE_FORMAT, site(GOOD, &more));
    world.apply_services(site(BAD, &more));
    world.await_pause("web");
    lose(&mut world, "web", |_| true);
    world.rounds(16);
    assert_eq!(world.state.members.len(), 1, "it may still run");
    world.request("web", OperationKind::Replace { slot: 1, confirm_lost: true });
    world.rounds(40);
    assert_eq!((serving(&world, "web"), world.state.holder(&name("web"))), (vec![GOOD], None));
}

#[test]
fn an_update_skips_a_gateway_that_cannot_be_replaced_but_never_stops_the_last_one() {
    for (hosts, expected) in [(3, vec!["edge:2"; 2]), (2, vec!["edge:1"])] {
        let edge = |image: &str| json!({ "edge": { "kind": "gateway", "replicas": hosts, "image": image } });
        let mut world = running(hosts, STATE_FORMAT, edge("edge:1"));
        world.down(1);
        world.apply_services(edge("edge:2"));
        world.rounds(40);
        assert_eq!(serving(&world, "edge"), expected);
        assert_eq!(world.state.holder(&name("edge")).is_none(), hosts == 3);
        world.up(1, "boot-2");
        world.run_until("all are updated", |state| is_at(state, "edge", "edge:2", hosts));
    }
}

fn database(image: &str) -> Value {
    json!({ "pg-main": { "kind": "postgres", "image": image, "replace_after": "5s", "update": { "deadline": "10s" } } })
}

fn is_standby(member: &Member) -> bool {
    member.seen().is_some_and(|seen| seen.ready && seen.role.as_deref() != Some("leader"))
}

#[test]
fn a_database_with_its_etcd_and_proxies_recovers_during_a_paused_update() {
    let mut world = running(3, STATE_FORMAT, database("pg:good"));
    world.join(4);
    world.apply_services(database("pg:never"));
    world.await_pause("pg-main");
    lose(&mut world, "pg-main", is_standby);
    world.rounds(80);
    assert_eq!(serving(&world, "pg-main"), ["pg:good"; 2]);
    assert_eq!(["pg-main-etcd", "pg-main-proxy"].map(|part| serving(&world, part).len()), [3, 2]);
    roll_back(&mut world, "pg-main");
    assert_eq!(serving(&world, "pg-main"), ["pg:good"; 3]);
}

#[test]
fn a_rollback_repairs_the_failed_member_of_a_database_that_has_no_spare_host() {
    let bus =
        |image: &str| json!({ "bus": { "kind": "nats", "image": image, "update": { "deadline": "10s" } } });
    let mut world = running(3, STATE_FORMAT, bus("nats:good"));
    world.apply_services(bus("nats:never"));
    world.await_pause("bus");
    lose(&mut world, "bus", is_standby);
    world.request("bus", rollback_of(&world.state, &name("bus")));
    world.rounds(16);
    assert_eq!(serving(&world, "bus"), ["nats:good"; 2]);
}

#[test]
fn a_paused_procedure_yields_to_the_replacement_of_a_member_with_data() {
    let mut world = running(4, STATE_FORMAT, database("pg:good"));
    let procedure =
        Procedure { name: "any".to_owned(), why: String::new(), can_wait: false, arguments: BTreeMap::new() };
    let id = world.request("pg-main", OperationKind::Procedure(procedure));
    world.state.operations.get_mut(&id).unwrap().needs_operator = Some(paused(test_reason("stuck")));
    lose(&mut world, "pg-main", is_standby);
    world.now = world.now.after(Millis::seconds(600));
    world.rounds(50);
    assert_eq!(serving(&world, "pg-main"), ["pg:good"; 3]);
    assert_eq!(world.operation(id.0).state(), OperationState::Cancelled);
}
