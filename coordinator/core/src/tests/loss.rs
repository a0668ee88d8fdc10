//! Lost hosts: what is replaced, what waits, and the mass-failure hold.

use super::*;
use crate::facts::mass_failure_hold;
use crate::review::host_removal;
use crate::state::{OperationKind, Phase};

fn app(replicas: u32) -> Arc<PlatformSpec> {
    spec(serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1", "replicas": replicas } }))
}

#[test]
fn a_stateless_member_is_replaced_as_soon_as_its_host_is_down() {
    let mut world = World::new(3);
    world.apply_spec(&app(2));
    world.run_until("ready", |s| s.members.len() == 2 && all_ready(s));
    let lost = world.state.members_of(&name("web"))[&1].1.host.clone();
    let number = (1..=3).find(|n| host_id(*n) == lost).unwrap();
    world.down(number);
    world.run_until("replaced", |s| s.members_of(&name("web")).get(&1).is_some_and(|(_, m)| m.host != lost));
    let row = world.state.members.values().find(|m| m.host == lost).unwrap();
    assert!(matches!(row.phase, crate::state::Phase::Retiring { .. }), "its stop is not confirmed yet");
    world.up(number, "boot-2");
    world.run_until("gone", |s| s.members.len() == 2);
}

#[test]
fn members_with_data_wait_a_quarter_of_an_hour_and_are_then_replaced_etcd_among_them() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.state.members[&world.leaders[&name("pg-main")]].host.clone();
    let lost = (1..=3).map(host_id).find(|host| *host != leader).unwrap();
    world.down((1..=3).find(|n| host_id(*n) == lost).unwrap());
    world.run_for(Millis::seconds(850));
    let on_lost =
        |state: &State, service: &str| state.members_of(&name(service)).values().any(|(_, m)| m.host == lost);
    assert!(on_lost(&world.state, "pg-main") && on_lost(&world.state, "pg-main-etcd"));
    world.run_until("all on the spare host", |state| {
        let three = |service| state.members_of(&name(service)).len() == 3 && !on_lost(state, service);
        three("pg-main") && three("pg-main-etcd")
    });
    world.run_until("nothing runs any more", |state| {
        state.operations.values().all(|op| op.outcome.is_some())
            && state
                .members_of(&name("pg-main-etcd"))
                .values()
                .all(|(_, m)| m.seen().is_some_and(|s| s.ready))
    });
    let joined =
        world.state.members_of(&name("pg-main-etcd")).into_values().find(|(_, m)| m.joins_existing).unwrap();
    assert_eq!(joined.1.host, host_id(4));
    let names = world.locks.names();
    assert_eq!(names.len(), 3, "{names:?}");
    assert!(names.contains(&format!("pg-main-etcd-{}-{}", joined.1.slot.index, joined.0)), "{names:?}");
}

#[test]
fn a_switchover_that_waits_for_an_operator_holds_no_lost_member_up() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.state.members[&world.leaders[&name("pg-main")]].host.clone();
    world.refuse_switch = Some("lag 5 MiB".to_owned());
    let kind = OperationKind::Switchover { to: None };
    world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let lost = (1..=3).map(host_id).find(|host| *host != leader).unwrap();
    world.down((1..=3).find(|n| host_id(*n) == lost).unwrap());
    world.run_until("replaced", |s| s.members_of(&name("pg-main")).values().all(|(_, m)| m.host != lost));
}

#[test]
fn a_host_is_removed_only_when_nothing_that_is_wanted_is_left_on_it() {
    let mut world = World::with_postgres();
    world.must(CommandKind::RecordCertificate {
        serial: "0a".to_owned(),
        subject: format!("muster://demo/agent/{}", host_id(2)),
        key_digest: "k".to_owned(),
        expires: Timestamp(u64::MAX),
    });
    let remove = || CommandKind::RemoveHost { host: host_id(2) };
    let why = host_removal::refusal(&world.state, &host_id(2)).unwrap();
    assert!(why.contains("muster host drain vps-2"), "{why}");
    assert!(world.propose(remove()).is_err());
    world.down(2);
    let why = host_removal::refusal(&world.state, &host_id(2)).unwrap();
    assert!(why.contains("muster service replace pg-main/"), "{why}");
    assert!(world.propose(remove()).unwrap_err().to_string().contains("still has"), "{why}");
    assert_eq!(world.state.certificates["0a"].revoked, None);
    world.join(4);
    world.run_until("all on the spare host", |state| {
        let here = |m: &&crate::state::Member| m.host == host_id(2) && m.phase == Phase::Active;
        let whole = |service| state.members_of(&name(service)).len() == 3;
        state.members.values().filter(here).count() == 0 && whole("pg-main") && whole("pg-main-etcd")
    });
    assert_eq!(host_removal::refusal(&world.state, &host_id(2)), None);
    world.must(remove());
    assert!(!world.state.hosts.contains_key(&host_id(2)));
    assert_eq!(world.state.check(), Vec::new());
    assert!(world.state.certificates["0a"].revoked.is_some(), "its agent cannot return");
    let beats = CommandKind::HostLiveness {
        host: host_id(2),
        liveness: Liveness::Up,
        boot: Some(BootId("boot-2".to_owned())),
    };
    assert!(world.propose(beats).is_err());
    world.silent.remove(&host_id(2));
    world.join(5);
    world.run_until("all ready", all_ready);
    assert_eq!(world.state.check(), Vec::new());
}

#[test]
fn without_another_host_nothing_is_retired() {
    let mut world = World::with_postgres();
    world.down(2);
    world.run_for(Millis::seconds(2_000));
    let left = world.state.members.values().filter(|m| m.host == host_id(2) && m.has_data).count();
    assert_eq!(left, 2, "PostgreSQL and etcd wait for their host");
    world.up(2, "boot-2");
    world.run_until("ready again", |s| s.members.len() == 8 && all_ready(s));
}

#[test]
fn the_mass_failure_hold_lasts_until_hosts_return_or_it_is_released() {
    let mut world = World::new(5);
    world.apply_spec(&app(5));
    world.run_until("ready", |s| s.members.len() == 5 && all_ready(s));
    world.down(1);
    world.now = world.now.after(Millis::seconds(10));
    world.down(2);
    assert!(mass_failure_hold(&world.state).is_some());
    let before = world.state.members.clone();
    world.run_for(Millis::seconds(120));
    let placed: Vec<_> = world.state.members.keys().collect();
    assert_eq!(placed, before.keys().collect::<Vec<_>>());
    world.must(CommandKind::ReleaseBrake);
    assert!(mass_failure_hold(&world.state).is_none());
    world.run_until("replaced", |s| {
        s.members_of(&name("web")).values().all(|(_, m)| m.host != host_id(1) && m.host != host_id(2))
    });
}

#[test]
fn separate_host_failures_do_not_trigger_the_mass_failure_hold() {
    let mut world = World::new(5);
    world.down(1);
    world.now = world.now.after(Millis::seconds(120));
    world.down(2);
    assert!(mass_failure_hold(&world.state).is_none());
}

fn host_of(world: &World, slot: u32) -> HostId {
    world.state.members_of(&name("web"))[&slot].1.host.clone()
}

fn flap(world: &mut World, number: usize) {
    world.down(number);
    world.up(number, "boot-1");
}

#[test]
fn a_replacement_prefers_a_stable_host_to_one_that_was_just_down() {
    let mut world = World::new(3);
    world.apply_spec(&app(1));
    world.run_until("ready", |s| s.members.len() == 1 && all_ready(s));
    assert_eq!(host_of(&world, 1), host_id(1));
    flap(&mut world, 2);
    world.down(1);
    world.run_for(Millis::seconds(3));
    assert_eq!(host_of(&world, 1), host_id(3));
}

#[test]
fn hosts_that_flap_in_turn_do_not_multiply_members() {
    let mut world = World::new(3);
    world.apply_spec(&app(3));
    world.run_until("ready", |s| s.members.len() == 3 && all_ready(s));
    let first_new = world.state.next_member;
    (1..=3).for_each(|number| flap(&mut world, number));
    for number in [1, 2, 3, 1, 2, 3] {
        world.down(number);
        world.run_for(Millis::seconds(6));
        world.up(number, "boot-1");
        world.run_for(Millis::seconds(2));
    }
    assert_eq!(world.state.next_member, first_new);
}

#[test]
fn a_flapping_host_delays_a_replacement_for_a_bounded_time() {
    let mut world = World::new(2);
    world.apply_spec(&app(1));
    world.run_until("ready", |s| s.members.len() == 1 && all_ready(s));
    flap(&mut world, 2);
    world.down(1);
    world.run_for(Millis::seconds(20));
    flap(&mut world, 2);
    world.run_for(Millis::seconds(5));
    assert_eq!(host_of(&world, 1), host_id(1), "held after 25 s");
    world.run_for(Millis::seconds(8));
    assert_eq!(host_of(&world, 1), host_id(2), "replaced after 33 s");
}

#[test]
fn a_host_that_just_joined_takes_a_replacement_at_once() {
    let mut world = World::new(1);
    world.apply_spec(&app(1));
    world.run_until("ready", |s| s.members.len() == 1 && all_ready(s));
    world.join(2);
    world.down(1);
    world.run_for(Millis::seconds(3));
    assert_eq!(host_of(&world, 1), host_id(2));
}
