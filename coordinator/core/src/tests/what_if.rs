//! Predicted effects of losing one host, several hosts, or coordinators.

use muster_model::view::{CoordinatorView, LossView};

use super::*;
use crate::review::what_if::{coordinators_down, hosts_down};

pub fn group() -> Vec<CoordinatorView> {
    let one = |id: u64| CoordinatorView {
        id,
        endpoint: format!("203.0.113.{id}:7400"),
        leader: id == 1,
        voter: true,
        reachable: Some(true),
    };
    (1..=3).map(one).collect()
}

fn of_database(world: &World, hosts: &[usize]) -> LossView {
    let hosts: Vec<HostId> = hosts.iter().map(|number| host_id(*number)).collect();
    let view = hosts_down(&world.state, &hosts, world.now, &group());
    view.services.into_iter().find(|loss| loss.service == name("pg-main")).unwrap()
}

#[test]
fn two_of_three_hosts_stop_what_one_does_not() {
    let mut world = World::with_postgres();
    let one = of_database(&world, &[1]);
    assert!(one.writes && one.reads && !one.bears_another, "{one:?}");
    assert_eq!((one.copies, one.copies_left, one.repair.as_str()), (3, 2, "when the host returns"));
    let two = of_database(&world, &[1, 2]);
    assert!(!two.writes && two.copies_left == 1, "{two:?}");
    world.join(4);
    let spare = of_database(&world, &[1]);
    assert_eq!(spare.repair, "elsewhere, after 15m");
    let empty = of_database(&world, &[4]);
    assert!(empty.writes && empty.bears_another && empty.repair.is_empty(), "{empty:?}");
}

#[test]
fn with_three_copies_of_an_application_one_more_may_go() {
    let mut world = World::new(3);
    let web = serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1", "replicas": 3 } });
    world.apply_spec(&spec(web));
    world.run_until("ready", |state| state.members.len() == 3 && all_ready(state));
    let lost = |hosts: &[HostId]| hosts_down(&world.state, hosts, world.now, &[]).services.remove(0);
    let one = lost(&[host_id(1)]);
    assert!(one.writes && one.bears_another, "{one:?}");
    assert_eq!(one.repair, "elsewhere, at once");
    let two = lost(&[host_id(1), host_id(2)]);
    assert!(two.writes && !two.bears_another, "{two:?}");
    assert!(!lost(&[host_id(1), host_id(2), host_id(3)]).writes);
}

/// No replica is promoted until the old primary is confirmed to be off, and a new member needs a primary to copy.
#[test]
fn a_lost_master_of_a_replicated_redis_waits_for_an_operator_and_a_replica_does_not() {
    let mut world = World::new(4);
    let cache = serde_json::json!({ "kind": "redis", "mode": "replicated", "replicas": 2 });
    world.apply_spec(&spec(serde_json::json!({ "cache": cache })));
    for _ in 0..8 {
        world.lead();
    }
    let members = world.state.members_of(&name("cache")).into_values();
    let hosts: Vec<HostId> = members.map(|(_, member)| member.host.clone()).collect();
    let repair = |lost: &HostId| {
        hosts_down(&world.state, std::slice::from_ref(lost), world.now, &[]).services.remove(0).repair
    };
    assert_eq!(repair(&hosts[0]), "when the host returns, or after `muster op continue`", "it leads first");
    assert_eq!(repair(&hosts[1]), "elsewhere, after 15m");
}

#[test]
fn one_coordinator_is_one_too_few_wherever_it_is() {
    let world = World::new(1);
    let line = |endpoint: &str| {
        let one = CoordinatorView { endpoint: endpoint.to_owned(), ..group().remove(0) };
        crate::facts::survivability::lines(&world.state, world.now, &[one]).pop().unwrap()
    };
    assert!(line("203.0.113.1:7400").starts_with("losing host vps-1 stops changes"));
    assert!(
        line("203.0.113.77:7400").starts_with("losing host 203.0.113.77 stops changes"),
        "no host of the platform"
    );
}

#[test]
fn coordinators_are_counted_wherever_they_are_lost() {
    let world = World::with_postgres();
    let told = |hosts: &[HostId]| hosts_down(&world.state, hosts, world.now, &group()).control_plane;
    assert!(told(&[host_id(1)]).is_some_and(|line| line.contains("2 of 3") && line.contains("0 more")));
    assert!(
        told(&[host_id(1), host_id(3)])
            .is_some_and(|line| line.contains("1 of 3") && line.contains("quorum is lost"))
    );
    let alone = coordinators_down(&[2], &group());
    assert!(alone.services.is_empty() && alone.host == "203.0.113.2:7400");
    assert_eq!(coordinators_down(&[9], &group()).control_plane, None);
}

#[test]
fn a_coordinator_that_is_dead_already_is_not_left() {
    let world = World::with_postgres();
    let mut group = group();
    group[2].reachable = Some(false);
    let told = |number| hosts_down(&world.state, &[host_id(number)], world.now, &group).control_plane;
    assert!(told(2).is_some_and(|line| line.contains("1 of 3") && line.contains("quorum is lost")));
    assert!(
        told(3).is_some_and(|line| line.contains("2 of 3") && line.contains("quorum holds")),
        "nothing new"
    );
    let lines = crate::facts::survivability::coordinator_lines(&world.state, &group);
    let stops = ["vps-1", "vps-2"].map(|host| {
        format!("losing host {host} stops changes: 1 of 3 coordinators would remain, which is no quorum; services keep running")
    });
    assert_eq!(lines, stops);
}

#[test]
fn a_strict_database_of_two_stops_writes_with_either_of_them() {
    let strict = |members: u32| {
        let mut world = World::new(3);
        let service =
            serde_json::json!({ "kind": "postgres", "members": members, "synchronous_strict": true });
        world.apply_spec(&spec(serde_json::json!({ "pg-main": service })));
        world.run_until("all ready", |state| state.members.len() == 5 + members as usize && all_ready(state));
        let members = world.state.members_of(&name("pg-main"));
        let host = members[&2].1.host.clone();
        hosts_down(&world.state, &[host], world.now, &group()).services.remove(0)
    };
    let two = strict(2);
    assert!(!two.writes && two.reads && two.why.contains("until a replica confirms"), "{two:?}");
    assert!(strict(3).writes);
}
