//! Retiring members: of removed services, on lost hosts, and in surplus slots.

use super::*;
use crate::state::command::Act;
use crate::state::{Member, OperationKind, Phase};

/// The `replace_after` of `web`.
const REPLACE_AFTER: Millis = Millis::seconds(60);

/// A service of three members, each on a host of its own, and a fourth host.
fn web() -> World {
    let mut world = World::new(4);
    let app =
        serde_json::json!({ "kind": "app", "image": "demo/web:1", "replicas": 3, "replace_after": "1m" });
    world.apply_spec(&spec(serde_json::json!({ "web": app })));
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    world
}

/// The host of a member of `web` goes down.
fn lose(world: &mut World, slot: u32) -> MemberId {
    let (member, row) = world.state.members_of(&name("web"))[&slot];
    let host = row.host.clone();
    world.down((1..=4).find(|number| host_id(*number) == host).expect("it is one of the four"));
    member
}

/// An operation on `web` that waits for an operator.
fn pause(world: &mut World, kind: OperationKind) {
    let what = CommandKind::StartOperation { service: name("web"), kind, seen: None };
    let id = world.must(what).operation.expect("it starts one");
    let asked = paused(test_reason("test"));
    world.state.operations.get_mut(&id).expect("it runs").needs_operator = Some(asked);
}

fn seen(world: &mut World, member: MemberId) -> &mut Observed {
    let row = world.state.members.get_mut(member).expect("it is placed");
    row.observed.as_mut().expect("it runs")
}

/// Members that are retired now.
fn retired(world: &World) -> BTreeSet<MemberId> {
    let commands = reconcile::run(&world.state, world.now).into_iter();
    let acts = commands.filter_map(|command| match command.what {
        CommandKind::Service { acts, .. } => Some(acts),
        _ => None,
    });
    let members = acts.flatten().filter_map(|act| match act {
        Act::Retire { member, .. } => Some(member),
        _ => None,
    });
    members.collect()
}

#[test]
fn what_a_removed_service_needs_stays_until_the_service_is_gone() {
    let mut world = World::with_postgres();
    world.must(CommandKind::RemoveService { service: name("pg-main"), destroy: false });
    let proxies = world.state.members_of(&name("pg-main-proxy")).into_values().map(|(member, _)| member);
    assert_eq!(retired(&world), proxies.collect());
}

#[test]
fn a_removed_service_stays_until_what_connects_to_it_has_stopped() {
    let mut world = World::with_postgres();
    world.must(CommandKind::RemoveService { service: name("pg-main"), destroy: false });
    world.silent = (1..=3).map(host_id).collect();
    let told = |state: &State| state.members_of(&name("pg-main-proxy")).is_empty();
    world.run_until("the proxies are told to leave", told);
    assert_eq!(retired(&world), BTreeSet::new(), "no agent said that they are gone");
}

#[test]
fn a_removal_waits_for_a_lost_host_only_until_that_is_removed() {
    let mut world = World::with_postgres();
    world.down(2);
    world.must(CommandKind::RemoveService { service: name("pg-main"), destroy: false });
    world.run_until("all are told to leave", |state| {
        state.members.values().all(|member| member.phase != Phase::Active)
    });
    world.must(CommandKind::RemoveHost { host: host_id(2) });
    world.run_until("its name is free", |state| state.services.is_empty());
}

#[test]
fn a_lost_member_is_retired_after_replace_after() {
    let mut world = web();
    let lost = lose(&mut world, 1);
    let since = world.now;
    world.now = since.after(Millis(REPLACE_AFTER.0 - 1));
    assert_eq!(retired(&world), BTreeSet::new());
    world.now = since.after(REPLACE_AFTER);
    assert_eq!(retired(&world), BTreeSet::from([lost]));
}

#[test]
fn the_mass_failure_hold_also_applies_during_a_paused_operation() {
    let mut world = web();
    pause(&mut world, OperationKind::Restart { slot: None });
    let lost = lose(&mut world, 1);
    lose(&mut world, 2);
    world.now = world.now.after(REPLACE_AFTER);
    assert_eq!(retired(&world), BTreeSet::new());
    world.must(CommandKind::ReleaseBrake);
    assert_eq!(retired(&world), BTreeSet::from([lost]));
}

#[test]
fn beside_an_update_that_waits_for_an_operator_a_lost_member_is_replaced_even_if_another_has_failed() {
    let mut world = web();
    pause(&mut world, OperationKind::Update);
    let lost = lose(&mut world, 1);
    world.now = world.now.after(REPLACE_AFTER);
    assert_eq!(retired(&world), BTreeSet::from([lost]));
    let (other, _) = world.state.members_of(&name("web"))[&2];
    seen(&mut world, other).ready = false;
    assert_eq!(retired(&world), BTreeSet::from([lost]));
}

#[test]
fn only_one_of_two_lost_members_is_retired_if_only_one_fits() {
    let mut world = World::new(2);
    let app = |memory: &str, hosts: &[&str]| {
        serde_json::json!({ "kind": "app", "image": "demo/web:1", "resources": { "memory": memory },
            "place": { "hosts": hosts } })
    };
    let (big, small) = (app("5GiB", &["vps-2"]), app("2GiB", &[]));
    world.apply_spec(&spec(serde_json::json!({ "big": big, "one": small, "two": small })));
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    assert_eq!(world.state.members_on(&host_id(1)).count(), 2);
    world.down(1);
    let (one, _) = world.state.members_of(&name("one"))[&1];
    assert_eq!(retired(&world), BTreeSet::from([one]));
}

#[test]
fn an_outgoing_member_stays_until_its_replacement_has_caught_up() {
    let mut world = web();
    let (new, row) = world.state.members_of(&name("web"))[&1];
    let (old, row) = (world.state.next_member, Member { phase: Phase::Outgoing, ..row.clone() });
    world.state.members.insert(old, row);
    seen(&mut world, new).caught_up = false;
    assert_eq!(retired(&world), BTreeSet::new());
    seen(&mut world, new).caught_up = true;
    assert_eq!(retired(&world), BTreeSet::from([old]));
}

/// A Redis Cluster with a surplus replica in each shard. The third shard's primary is in a surplus slot.
fn shrinking() -> World {
    let mut world = World::with_redis(2, [11, 21, 33]);
    let redis = serde_json::json!({ "kind": "redis", "shards": 3, "replicas": 1 });
    world.apply_spec(&spec(serde_json::json!({ "cache": redis })));
    world
}

/// The target slot of the switchover that would start now.
fn switchover_target(world: &World) -> Option<u32> {
    reconcile::run(&world.state, world.now).into_iter().find_map(|command| match command.what {
        CommandKind::StartOperation { kind: OperationKind::Switchover { to }, .. } => to,
        _ => None,
    })
}

#[test]
fn a_surplus_shard_primary_switches_over_only_to_its_own_replica() {
    let mut world = shrinking();
    assert!(matches!(switchover_target(&world), Some(31 | 32)), "{:?}", switchover_target(&world));
    for slot in [31, 32] {
        let (replica, _) = world.state.members_of(&name("cache"))[&slot];
        seen(&mut world, replica).caught_up = false;
    }
    assert_eq!(switchover_target(&world), None, "a replica of another shard would take nothing over");
}

#[test]
fn a_leader_that_is_to_go_keeps_its_role_while_an_operation_holds_the_service() {
    let mut world = shrinking();
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("cache"), kind, seen: None });
    assert_eq!(switchover_target(&world), None);
}
