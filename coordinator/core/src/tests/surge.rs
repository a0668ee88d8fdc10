//! Start-first updates of routed apps, and drains before every planned stop.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{HealthWord, OperationState, Scheduling};
use serde_json::{Value, json};

use super::runs::{images, is_at, is_paused, members, with};
use super::{World, all_ready, host_id, name};
use crate::facts::backends::{backends, serves};
use crate::reconcile::{rests, rollback_of};
use crate::state::command::{CommandKind, Verb};
use crate::state::{OperationKind, Phase, State};

const DRAIN: Millis = Millis::seconds(5);

fn services(image: &str, more: &Value) -> Value {
    let web = json!({
        "kind": "app", "image": image, "update": { "deadline": "20s" },
        "routes": [{ "host": "shop.example.com", "port": 3000 }],
    });
    json!({ "edge": { "kind": "gateway", "replicas": 2 }, "web": with(web, more) })
}

fn running(hosts: usize, more: &Value) -> World {
    let mut world = World::for_apps(hosts);
    world.apply_services(services("web:1", more));
    world.run_until("all ready", |state| !members(state, "web").is_empty() && all_ready(state));
    world.rounds(6);
    world
}

/// The members of `web` that a gateway's loaded configuration names, for each gateway on a working host.
fn routed(world: &World, addresses: &BTreeMap<MemberId, String>) -> Vec<Vec<MemberId>> {
    let gateways = world.state.members_of(&name("edge")).into_values();
    let gateways = gateways
        .filter(|(_, row)| serves(&world.state, row))
        .filter_map(|(id, _)| world.programs.loaded.get(&id));
    let named =
        |text: &str| addresses.iter().filter(|(_, at)| text.contains(*at)).map(|(id, _)| *id).collect();
    gateways.map(|(_, text)| named(text)).collect()
}

/// Runs until `until` holds, and checks that no request could fail: every gateway has at least `least` backends, and each
/// backend serves until the drain period after it was last one.
fn under_load(world: &mut World, least: usize, until: impl Fn(&State) -> bool) {
    let mut used: BTreeMap<MemberId, Timestamp> = BTreeMap::new();
    for _ in 0..400 {
        if until(&world.state) {
            return;
        }
        let web = world.state.members.iter().filter(|(_, row)| row.is_of(&name("web")));
        let addresses = web.map(|(id, row)| (*id, format!("{}:3000", row.addresses[0].address))).collect();
        for backends in routed(world, &addresses) {
            assert!(backends.len() >= least, "a gateway has only {backends:?}");
            used.extend(backends.into_iter().map(|id| (id, world.now)));
        }
        world.lead();
        for (id, _) in used.iter().filter(|(_, at)| world.now.since(**at) < DRAIN) {
            let member = world.state.members.get(id).filter(|row| row.is_planned());
            assert!(member.is_some_and(|row| serves(&world.state, row)), "member {id} is stopped under load");
        }
        world.agents();
        world.now = world.now.after(Millis(500));
    }
    panic!("it never ends: {:#?}", world.state.operations.values().last());
}

fn log(world: &World) -> String {
    world.state.operations.values().flat_map(|op| &op.log).map(|(_, line)| format!("{line}\n")).collect()
}

fn ids(world: &World) -> Vec<MemberId> {
    world.state.members.of(&name("web")).map(|(id, _)| id).collect()
}

#[test]
fn an_update_never_lowers_the_number_of_backends() {
    for (hosts, replicas) in [(2, 1), (3, 1), (3, 3), (2, 4)] {
        let more = json!({ "replicas": replicas });
        let mut world = running(hosts, &more);
        let spread = |world: &World| {
            let mut hosts: Vec<_> = members(&world.state, "web").iter().map(|row| row.host.clone()).collect();
            hosts.sort();
            hosts.dedup();
            hosts.len()
        };
        let before = spread(&world);
        world.apply_services(services("web:2", &more));
        under_load(&mut world, replicas, |state| {
            assert!(images(state, "web").len() <= replicas + 1, "only one extra member at a time");
            is_at(state, "web", "web:2", replicas)
        });
        assert_eq!(spread(&world), before);
        assert_eq!(world.operation(1).state(), OperationState::Done);
    }
}

#[test]
fn joining_and_leaving_a_network_fails_no_request() {
    let mut world = running(2, &json!({}));
    for networks in [vec!["proxy", "dbnet"], vec!["proxy"]] {
        world.apply_services(services("web:1", &json!({ "networks": networks })));
        under_load(&mut world, 1, |state| {
            is_at(state, "web", "web:1", 1) && members(state, "web")[0].addresses.len() == networks.len()
        });
    }
}

#[test]
fn a_new_secret_value_is_an_update_like_any_other() {
    let mut world = World::for_apps(2);
    let services = services("web:1", &json!({ "env": { "KEY": "${secret:key}" } }));
    let spec = json!({ "muster": 1, "platform": "demo", "secrets": { "key": { "generate": 32 } }, "services": services });
    world.apply_spec(&std::sync::Arc::new(serde_json::from_value(spec).unwrap()));
    world.run_until("ready", |state| is_at(state, "web", "web:1", 1));
    world.rounds(6);
    let (old, secret) = (ids(&world), muster_model::spec::declared_secret(&name("key")));
    world.must(CommandKind::PutSecret {
        name: secret,
        sealed: "new".to_owned(),
        replaces: 1,
        certificate: None,
    });
    under_load(&mut world, 1, |state| {
        !state.members.contains_key(&old[0]) && is_at(state, "web", "web:1", 1)
    });
}

#[test]
fn the_old_member_stays_until_every_reachable_gateway_has_dropped_it() {
    let mut world = running(3, &json!({ "place": { "hosts": ["vps-3"] } }));
    let (old, (gateway, _)) = (ids(&world)[0], world.state.members_of(&name("edge"))[&1]);
    world.programs.frozen.insert(gateway);
    world.apply_services(services("web:2", &json!({ "place": { "hosts": ["vps-3"] } })));
    under_load(&mut world, 1, |state| is_paused(state, "web"));
    assert_eq!(world.await_pause("web").reason.code(), "drain-awaits-gateway");
    assert_eq!(world.state.members[&old].phase, Phase::Outgoing);
    world.down(world.host_of_first("edge"));
    world.run_until("an unreachable gateway is not waited for", |state| !state.members.contains_key(&old));
}

#[test]
fn a_successor_that_never_becomes_ready_leaves_the_old_members_untouched() {
    let two = json!({ "replicas": 2 });
    for way_out in ["cancel", "rollback", "apply"] {
        let mut world = running(3, &two);
        let old = ids(&world);
        world.apply_services(services("never:2", &two));
        under_load(&mut world, 2, |state| is_paused(state, "web"));
        assert_eq!(world.await_pause("web").reason.code(), "update-awaits-successor");
        assert_eq!(world.shown("web").health.word, HealthWord::Healthy);
        match way_out {
            "cancel" => world.steer_holder("web", Verb::Cancel),
            "rollback" => drop(world.request("web", rollback_of(&world.state, &name("web")))),
            _ => {
                world.apply_services(services("web:3", &two));
                under_load(&mut world, 2, |state| is_at(state, "web", "web:3", 2));
                continue;
            }
        }
        under_load(&mut world, 2, |state| state.holder(&name("web")).is_none() && state.members.len() == 4);
        assert_eq!(
            (ids(&world), images(&world.state, "web")),
            (old, vec!["web:1".to_owned(); 2]),
            "{way_out}"
        );
    }
}

#[test]
fn an_automatic_rollback_only_removes_the_successor() {
    let more = json!({ "update": { "deadline": "10s", "on_failure": "rollback" } });
    let mut world = running(2, &more);
    let old = ids(&world);
    world.apply_services(services("never:2", &more));
    under_load(&mut world, 1, |state| !state.operations.is_empty() && is_at(state, "web", "web:1", 1));
    world.rounds(6);
    assert_eq!((world.operation(1).state(), ids(&world)), (OperationState::RolledBack, old));
}

#[test]
fn a_successor_whose_host_is_lost_is_placed_again() {
    let mut world = running(4, &json!({}));
    world.apply_services(services("web:2", &json!({})));
    let incoming = |state: &State| state.members.values().find(|row| row.phase == Phase::Incoming).cloned();
    world.run_until("it is placed", |state| incoming(state).is_some());
    let host = incoming(&world.state).unwrap().host;
    assert_ne!(host, members(&world.state, "web")[0].host);
    world.down((1..=4).find(|number| host_id(*number) == host).unwrap());
    under_load(&mut world, 1, |state| is_at(state, "web", "web:2", 1));
}

#[test]
fn without_room_for_an_extra_member_each_is_drained_and_updated_in_place() {
    let more = json!({ "replicas": 2, "resources": { "memory": "5GiB" } });
    let mut world = running(2, &more);
    let old = ids(&world);
    world.apply_services(services("web:2", &more));
    under_load(&mut world, 1, |state| is_at(state, "web", "web:2", 2));
    assert_eq!(ids(&world), old);
    assert!(log(&world).contains("stopping web/2 first, because there is no room"), "{}", log(&world));
}

#[test]
fn apps_with_volumes_or_published_ports_stop_first_after_a_drain() {
    let volumes = json!({ "replicas": 2, "volumes": [{ "name": "data", "path": "/data" }] });
    let ports =
        json!({ "replicas": 2, "ports": [{ "port": 22, "audience": "public", "publish": "0.0.0.0:2222" }] });
    for more in [volumes, ports] {
        let mut world = running(3, &more);
        let old = ids(&world);
        world.apply_services(services("web:2", &more));
        under_load(&mut world, 1, |state| is_at(state, "web", "web:2", 2));
        assert_eq!(ids(&world), old);
    }
}

#[test]
fn an_app_without_routes_is_updated_in_place_without_a_drain() {
    let more = json!({ "replicas": 2, "routes": [] });
    let mut world = running(3, &more);
    let old = ids(&world);
    world.apply_services(services("web:2", &more));
    world.run_until("updated", |state| {
        assert!(state.members.values().all(|row| row.drain.is_none()));
        is_at(state, "web", "web:2", 2)
    });
    assert_eq!(ids(&world), old);
}

#[test]
fn restarts_and_scale_downs_leave_the_gateways_first() {
    let mut world = running(3, &json!({ "replicas": 3 }));
    let restart = world.request("web", OperationKind::Restart { slot: None });
    under_load(&mut world, 2, |state| state.operations[&restart].outcome.is_some());
    assert!(members(&world.state, "web").iter().all(|row| row.restarts == 1));
    world.apply_services(services("web:2", &json!({})));
    under_load(&mut world, 1, |state| is_at(state, "web", "web:2", 1));
}

#[test]
fn host_drains_and_maintenance_leave_the_gateways_first() {
    for (replicas, scheduling) in
        [(1, Scheduling::Draining), (1, Scheduling::Maintenance), (2, Scheduling::Maintenance)]
    {
        let mut world = running(4, &json!({ "replicas": replicas }));
        let host = host_id(world.host_of_first("web"));
        world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
        under_load(&mut world, 1, |state| state.members_on(&host).next().is_none() || rests(state, &host));
        world.must(CommandKind::SetScheduling { host, scheduling: Scheduling::Open, outage: false });
        world.rounds(10);
        assert_eq!(backends(&world.state, &name("web")).len(), replicas);
    }
}

#[test]
fn a_drain_ends_when_no_other_member_serves() {
    let mut world = running(3, &json!({ "replicas": 2, "update": { "drain": "1m" } }));
    let first = ids(&world)[0];
    world.request("web", OperationKind::Restart { slot: None });
    world.run_until("it is drained", |state| state.members[&first].drain.is_some());
    let other = members(&world.state, "web")[1].host.clone();
    world.down((1..=3).find(|number| host_id(*number) == other).unwrap());
    world.rounds(3);
    let left: Vec<MemberId> = backends(&world.state, &name("web")).iter().map(|peer| peer.member).collect();
    assert_eq!((left, world.state.members[&first].restarts), (vec![first], 0));
}

#[test]
fn backends_follow_health_but_are_not_emptied_by_a_lack_of_reports() {
    let mut world = running(3, &json!({ "replicas": 3 }));
    let slots =
        |state: &State| backends(state, &name("web")).iter().map(|peer| peer.slot).collect::<Vec<_>>();
    let number = world.host_of_first("web");
    world.up(number, "boot-2");
    assert_eq!(slots(&world.state), [1, 2, 3], "its agent restarted");
    world.rounds(2);
    world.down(number);
    assert_eq!(slots(&world.state), [2, 3]);
    world.now = world.now.after(Millis(500));
    world.up(number, "boot-3");
    assert_eq!(slots(&world.state), [2, 3], "its host returned, and has not reported");
    world.rounds(2);
    for (id, left) in ids(&world).into_iter().zip([vec![2, 3], vec![3], vec![1, 2, 3]]) {
        world.state.members.get_mut(id).unwrap().observed.as_mut().unwrap().ready = false;
        assert_eq!(slots(&world.state), left);
    }
}

#[test]
fn a_rollback_does_not_restore_a_route_that_another_service_has() {
    let mut world = running(2, &json!({}));
    let mut moved = services("web:1", &json!({ "routes": [] }));
    moved["shop"] = services("shop:1", &json!({}))["web"].clone();
    world.apply_services(moved);
    let why = crate::reconcile::rollback_refusal(&world.state, &name("web"), &OperationKind::Rollback);
    assert!(why.unwrap().starts_with("shop.example.com is now routed to `shop`"));
}
