//! Services with one member on every host.

use muster_model::view::{HealthWord, Scheduling, ServiceView};
use serde_json::{Value, json};

use super::app_secrets::{plan_of, upgraded};
use super::*;
use crate::facts::kind_of;
use crate::reconcile::{Release, release_host};
use crate::review::{host_removal, what_if};
use crate::state::{Member, OperationKind, Outcome};
use crate::status::{explain, view};

fn nodes(mut settings: Value) -> Arc<PlatformSpec> {
    for (key, value) in [("kind", json!("app")), ("image", json!("agent:1")), ("per_host", json!(true))] {
        settings.as_object_mut().unwrap().entry(key).or_insert(value);
    }
    spec(json!({ "nodes": settings }))
}

fn running(hosts: usize) -> World {
    let mut world = upgraded(hosts);
    world.apply_spec(&nodes(json!({})));
    rest(&mut world);
    world
}

fn rest(world: &mut World) {
    world.run_for(Millis::seconds(60));
}

/// The host of each member, by slot.
fn placed(world: &World) -> Vec<String> {
    let mut members: Vec<&Member> =
        world.state.members.of(&name("nodes")).map(|(_, member)| member).collect();
    members.sort_by_key(|member| member.slot.index);
    members
        .iter()
        .map(|member| format!("{} {}", member.slot.index, world.state.host_name(&member.host)))
        .collect()
}

fn images(world: &World) -> Vec<String> {
    let members = world.state.members_of(&name("nodes")).into_values();
    members.map(|(_, member)| member.rendering.as_ref().unwrap().rendered.image.clone()).collect()
}

fn shown(world: &World) -> ServiceView {
    view::service(&world.state, &view::Local { now: world.now, ..Default::default() }, &name("nodes"))
        .unwrap()
}

fn outcomes(world: &World) -> Vec<Option<Outcome>> {
    world.state.operations.values().map(|operation| operation.outcome.map(|(_, outcome)| outcome)).collect()
}

fn schedule(world: &mut World, host: usize, scheduling: Scheduling) {
    world.must(CommandKind::SetScheduling { host: host_id(host), scheduling, outage: false });
}

/// What the coordinator does for `muster host remove`.
fn remove(world: &mut World, host: usize) {
    assert_eq!(host_removal::refusal(&world.state, &host_id(host)), None);
    for _ in 0..20 {
        match release_host(&world.state, &host_id(host)) {
            Release::Propose(command) => drop(world.command(&command).unwrap()),
            Release::Wait => {}
            Release::Done => break,
        }
        world.round();
    }
    world.must(CommandKind::RemoveHost { host: host_id(host) });
}

#[test]
fn every_host_gets_one_member_and_a_new_host_restarts_no_other() {
    let mut world = running(2);
    assert_eq!(placed(&world), ["1 vps-1", "2 vps-2"]);
    world.join(3);
    schedule(&mut world, 3, Scheduling::Cordoned);
    rest(&mut world);
    assert_eq!(placed(&world), ["1 vps-1", "2 vps-2", "3 vps-3"]);
    assert_eq!((shown(&world).health.word, world.restarts.len()), (HealthWord::Healthy, 3));
}

#[test]
fn place_selects_the_hosts_and_members_leave_those_that_it_excludes() {
    let mut world = running(3);
    let two = nodes(json!({ "place": { "hosts": ["vps-1", "vps-3"] } }));
    let plan = plan_of(&world, &two);
    assert_eq!(plan.placement, ["nodes: one member per host, 2 in total"]);
    assert_eq!(plan.warnings, ["nodes/2 will be removed from host vps-2"]);
    world.down(3);
    world.apply_spec(&two);
    rest(&mut world);
    assert_eq!(placed(&world), ["1 vps-1", "3 vps-3"]);
}

#[test]
fn a_host_without_room_does_not_keep_later_hosts_waiting() {
    let mut world = upgraded(3);
    Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(1)).unwrap().facts).memory_bytes = 300 << 20;
    let refusal = &plan_of(&world, &nodes(json!({}))).refusals[0].message;
    assert!(refusal.contains("2 of 3") && refusal.contains("vps-1 short of memory"), "{refusal}");
    world.apply_spec(&nodes(json!({})));
    rest(&mut world);
    assert_eq!(placed(&world), ["2 vps-2", "3 vps-3"]);
    let service = shown(&world);
    assert_eq!((service.health.word, service.per_host.unwrap().awaits_hosts), (HealthWord::Degraded, false));
}

#[test]
fn a_member_of_a_host_that_is_down_is_not_replaced_and_only_degrades_the_service() {
    let mut world = running(2);
    world.down(2);
    world.run_for(Millis::seconds(3_600));
    assert_eq!(placed(&world), ["1 vps-1", "2 vps-2"]);
    let service = shown(&world);
    assert_eq!((service.health.word, service.per_host.unwrap().awaits_hosts), (HealthWord::Degraded, true));
    assert_eq!(service.promises, ["nodes runs one member per host, 2 in total"]);
    assert_eq!(what_if::hosts_down(&world.state, &[host_id(1)], world.now, &[]).services, []);
}

#[test]
fn an_update_skips_a_host_that_is_down_and_reaches_it_when_it_returns() {
    let mut world = running(3);
    world.down(2);
    world.apply_spec(&nodes(json!({ "image": "agent:2" })));
    rest(&mut world);
    assert_eq!(images(&world), ["agent:2", "agent:1", "agent:2"]);
    assert_eq!(outcomes(&world), [Some(Outcome::Done)]);
    world.up(2, "boot-2");
    rest(&mut world);
    assert_eq!(images(&world), ["agent:2"; 3]);
    assert_eq!(outcomes(&world), [Some(Outcome::Done); 2]);
}

#[test]
fn an_update_and_a_restart_outlive_the_host_that_they_are_waiting_for() {
    let mut world = running(3);
    world.apply_spec(&nodes(json!({ "image": "agent:2" })));
    world.run_until("the first one", |state| state.operations.values().any(|op| op.step != Step::Choose));
    world.down(1);
    rest(&mut world);
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("nodes"), kind, seen: None });
    rest(&mut world);
    assert_eq!(outcomes(&world), [Some(Outcome::Done); 2]);
    assert_eq!(world.state.members.values().map(|member| member.restarts).collect::<Vec<_>>(), [0, 1, 1]);
}

#[test]
fn a_broken_revision_stops_at_the_first_member() {
    let mut world = running(3);
    world.apply_spec(&nodes(json!({ "image": "never:2" })));
    world.run_for(Millis::seconds(600));
    assert_eq!(images(&world), ["never:2", "agent:1", "agent:1"]);
    assert!(!shown(&world).per_host.unwrap().awaits_hosts);
}

#[test]
fn a_drain_leaves_the_member_and_the_removal_of_the_host_takes_it() {
    let mut world = running(3);
    schedule(&mut world, 2, Scheduling::Draining);
    rest(&mut world);
    assert_eq!((placed(&world).len(), outcomes(&world).len()), (3, 0));
    assert_eq!(explain::host(&world.state, &host_id(2), world.now).unwrap().members, []);
    remove(&mut world, 2);
    remove(&mut world, 1);
    assert_eq!(placed(&world), ["3 vps-3"]);
    world.join(4);
    rest(&mut world);
    assert_eq!(placed(&world), ["1 vps-4", "3 vps-3"]);
    world.down(3);
    remove(&mut world, 3);
    rest(&mut world);
    assert_eq!(
        (placed(&world), shown(&world).health.word),
        (vec!["1 vps-4".to_owned()], HealthWord::Healthy)
    );
}

#[test]
fn maintenance_of_the_only_host_is_no_outage() {
    let mut world = running(1);
    assert_eq!(reconcile::maintenance_refusal(&world.state, &host_id(1), false, &[], world.now), None);
    schedule(&mut world, 1, Scheduling::Maintenance);
    world.run_until("it rests", |state| reconcile::rests(state, &host_id(1)));
    assert_eq!(placed(&world), ["1 vps-1"]);
}

#[test]
fn a_replacement_stays_on_its_host_and_in_its_slot() {
    let mut world = running(3);
    world.down(1);
    let before = world.state.members_of(&name("nodes"))[&3].0;
    let kind = OperationKind::Replace { slot: 3, confirm_lost: false };
    world.must(CommandKind::StartOperation { service: name("nodes"), kind, seen: None });
    rest(&mut world);
    assert_eq!(outcomes(&world), [Some(Outcome::Done)]);
    assert_eq!(placed(&world), ["1 vps-1", "2 vps-2", "3 vps-3"]);
    assert_ne!(world.state.members_of(&name("nodes"))[&3].0, before);
}

#[test]
fn an_app_with_replicas_can_become_per_host() {
    let mut world = upgraded(2);
    world.apply_spec(&spec(json!({ "nodes": { "kind": "app", "image": "agent:1", "replicas": 5 } })));
    rest(&mut world);
    world.apply_spec(&nodes(json!({})));
    rest(&mut world);
    assert_eq!(placed(&world), ["1 vps-1", "2 vps-2"]);
}

#[test]
fn scaling_and_contradicting_fields_are_refused() {
    let world = running(1);
    let (service, row) = (name("nodes"), &world.state.services[&name("nodes")]);
    let kind = kind_of(row).unwrap();
    assert_eq!(kind.scaled(&row.spec, 2).unwrap_err().code(), "app-scale-per-host");
    for (settings, field) in [
        (json!({ "replicas": 2 }), "replicas"),
        (json!({ "survive": "host" }), "survive"),
        (json!({ "replace_after": "1m" }), "replace_after"),
        (json!({ "place": { "spread": "zone" } }), "place.spread"),
        (json!({ "per_host": "all" }), "per_host"),
    ] {
        let platform = nodes(settings);
        let problems = kind.validate(&service, &platform.services[&service], &platform);
        assert_eq!(problems.iter().map(|problem| problem.path.as_str()).collect::<Vec<_>>(), [field]);
    }
}
