//! Changes of an app's networks, the headers of its probe, and its stop signal.

use std::sync::Arc;

use muster_model::plan::{Ask, PROBE_HEADERS_FEATURE};
use muster_model::view::OperationState;
use serde_json::{Value, json};

use super::runs::{is_at, members, with};
use super::{World, host_id, name};
use crate::reconcile::rollback_of;
use crate::spec::spec_file;
use crate::state::command::{Command, CommandKind};
use crate::state::{Member, OperationKind, State};

fn services(more: &Value) -> Value {
    json!({ "web": with(json!({ "kind": "app", "image": "web:1", "update": { "deadline": "20s" } }), more) })
}

fn running(hosts: usize, replicas: usize, more: &Value) -> World {
    let mut world = World::for_apps(hosts);
    world.apply_services(services(more));
    world.run_until("ready", |state| is_at(state, "web", "web:1", replicas));
    world.rounds(30);
    world
}

fn networks(member: &Member) -> Vec<&str> {
    member.addresses.iter().map(|own| own.network.as_str()).collect()
}

fn is_in(state: &State, wanted: &[&str], replicas: usize) -> bool {
    is_at(state, "web", "web:1", replicas)
        && members(state, "web").iter().all(|row| networks(row) == wanted && row.reserved.is_empty())
}

#[test]
fn members_with_volumes_change_networks_in_place_one_at_a_time_and_roll_back() {
    let more = json!({ "replicas": 3, "volumes": [{ "name": "data", "path": "/data" }] });
    let mut world = running(1, 3, &more);
    let next = world.state.next_member;
    world.apply_services(services(&with(more, &json!({ "networks": ["dbnet"] }))));
    world.run_until("only one has moved", |state| {
        members(state, "web").iter().filter(|row| networks(row) == ["proxy"]).count() == 2
    });
    world.run_until("all have moved", |state| is_in(state, &["dbnet"], 3));
    world.request("web", rollback_of(&world.state, &name("web")));
    world.run_until("all are back", |state| is_in(state, &["proxy"], 3));
    assert_eq!(world.state.next_member, next);
}

#[test]
fn after_a_failed_migration_even_a_replacement_is_in_the_old_network() {
    let more = json!({ "jobs": { "migrate": { "run": "before-rollout", "command": ["migrate"] } } });
    let mut world = running(3, 1, &more);
    world.programs.exit = Some(1);
    world.apply_services(services(&with(more, &json!({ "image": "web:2", "networks": ["dbnet"] }))));
    world.await_pause("web");
    assert_eq!(networks(members(&world.state, "web-migrate")[0]), ["dbnet"]);
    assert_eq!(networks(members(&world.state, "web")[0]), ["proxy"]);
    let lost = world.host_of_first("web");
    world.down(lost);
    world.run_until("replaced", |state| {
        members(state, "web").iter().any(|row| row.host != host_id(lost) && row.started)
    });
    assert_eq!(networks(members(&world.state, "web")[0]), ["proxy"]);
}

#[test]
fn a_probe_gets_its_headers_when_its_agent_is_upgraded() {
    let mut world = running(1, 1, &json!({ "probe": { "http": { "port": 80, "host": "a.test" } } }));
    let has_headers = |state: &State| {
        let rendered = &members(state, "web")[0].rendering.as_ref().unwrap().rendered;
        matches!(&rendered.probes[0].probe.ask, Ask::Http(ask) if !ask.headers.is_empty())
    };
    assert!(!has_headers(&world.state));
    let host = world.state.hosts.get_mut(&host_id(1)).unwrap();
    Arc::make_mut(&mut host.facts).features.push(PROBE_HEADERS_FEATURE.to_owned());
    world.settled = None;
    world.run_until("headers", has_headers);
    assert!(world.state.operations.is_empty());
}

#[test]
fn no_setting_is_stored_that_a_coordinator_of_0_2_would_reject() {
    let parse = |settings: &str, format| {
        let yaml = format!(
            "muster: 1\nplatform: demo\nservices:\n  web: {{ kind: app, image: web:1, routes: [{{ host: a.test, port: 80 }}], {settings} }}\n"
        );
        let parsed = spec_file::parse_with(&yaml, &spec_file::Options { format, ..Default::default() });
        parsed.map(|parsed| json!(parsed.spec).to_string()).map_err(|mut found| found.remove(0).path)
    };
    let stores_default =
        |format| parse("probe: { http: { port: 80 } }", format).unwrap().contains("from_route");
    assert_eq!([3, 4].map(stores_default), [false, true]);
    for (settings, path) in [
        ("probe: { http: { port: 80, host: a.test } }", "services.web.probe.http.host"),
        ("stop: { signal: SIGWINCH }", "services.web.stop.signal"),
    ] {
        assert_eq!(parse(settings, 3).unwrap_err(), path);
        assert!(parse(settings, 4).is_ok());
    }
}

#[test]
fn an_existing_member_keeps_sigterm_until_it_is_re_created() {
    let mut world = running(1, 1, &json!({}));
    let id = world.state.members_of(&name("web"))[&1].0;
    let stored = world.state.members.get_mut(id).unwrap().rendering.as_mut().unwrap();
    "SIGTERM".clone_into(&mut Arc::make_mut(&mut stored.rendered).stop.signal);
    (stored.container_hash, stored.hash) = (stored.rendered.container_hash(), String::new());
    for (image, expected) in [("web:1", ["SIGTERM", ""]), ("web:2", ["", ""])] {
        world.apply_services(services(&json!({ "image": image, "replicas": 2 })));
        world.run_until("updated", |state| is_at(state, "web", image, 2));
        let all = members(&world.state, "web");
        assert_eq!(
            Vec::from_iter(
                all.iter().map(|row| row.rendering.as_ref().unwrap().rendered.stop.signal.as_str())
            ),
            expected
        );
    }
}

#[test]
fn members_that_all_hang_can_be_restarted() {
    let mut world = running(2, 2, &json!({ "replicas": 2 }));
    let ids = Vec::from_iter(world.state.members.of(&name("web")).map(|(id, _)| id));
    let kind = OperationKind::Restart { slot: None };
    let what = CommandKind::StartOperation { service: name("web"), kind, seen: None };
    let operation = world.command(&Command::from_actor("admin", None, what)).unwrap().operation.unwrap();
    for _ in 0..120 {
        for id in &ids {
            let row = world.state.members.get_mut(*id).unwrap();
            row.observed
                .iter_mut()
                .filter(|seen| seen.restarts_done == 0)
                .for_each(|seen| seen.ready = false);
        }
        world.settled = None;
        world.round();
    }
    assert_eq!(world.operation(operation.0).state(), OperationState::Done);
    assert!(members(&world.state, "web").iter().all(|row| row.restarts == 1));
}
