//! Adoption of services that are newer than the restored snapshot.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, LogIndex};
use muster_model::observed::MemberStatus;
use muster_model::plan::HostPlan;
use muster_model::spec::{Egress, NetworkSpec};

use super::recovering::{inventories, report, status};
use super::*;
use crate::recovery::adoption;
use crate::recovery::incarnation::{Beginning, begin};
use crate::recovery::state_copy::StateCopy;
use crate::state::Certificate;

/// Three hosts restored from a snapshot that predates these services. Also returns the rebuilt state and the host plans.
fn set_back(services: serde_json::Value) -> (World, State, BTreeMap<HostId, HostPlan>) {
    let mut world = World::new(3);
    let snapshot = world.state.clone();
    world.apply_spec(&spec(services));
    world.run_until("all ready", |state| {
        state.services.keys().all(|name| !state.members_of(name).is_empty()) && all_ready(state)
    });
    world.run_for(Millis::seconds(5));
    let hosts = snapshot.hosts.keys();
    let plans: BTreeMap<_, _> =
        hosts.filter_map(|host| Some((host.clone(), plan::published(&world.state, host)?))).collect();
    let before = StateCopy::of(&world.state).unwrap().rebuild(&plans).state;
    (world.state, world.settled) = (snapshot, None);
    let (index, key, how) = (LogIndex(9_000), "own".to_owned(), "restored".to_owned());
    let beginning = Beginning { node: 1, key, incarnation: 2, index, at: world.now, how };
    assert!(begin(&mut world.state, &beginning, &BTreeSet::new()));
    for _ in 0..4 {
        world.round();
    }
    (world, before, plans)
}

fn adopt(world: &mut World, before: &State, service: &str) -> Result<(), String> {
    let mut found = adoption::of(&world.state, before, &name(service))?;
    for (name, row) in &mut found.secrets {
        row.sealed = format!("value of {name}");
    }
    world.must(CommandKind::AdoptService(Box::new(found)));
    Ok(())
}

#[test]
fn a_database_that_was_found_is_known_again_and_nothing_is_started_again() {
    let (mut world, before, plans) = set_back(postgres());
    let started = world.restarts.len();
    let first = host_id(1);
    let generation = plan::published(&world.state, &first).unwrap().generation;
    let runs = |member: &muster_model::plan::MemberPlan| MemberStatus {
        container_hash: member.rendered.container_hash(),
        ..status(member.member.0, &member.slot.to_string())
    };
    let there = report(&world, generation, plans[&first].members.iter().map(runs).collect());
    let found = inventories(&world, &there);
    let named = found[0].as_ref().map_or(0, Vec::len);
    assert_eq!((found.len(), named), (1, plans[&first].members.len()), "{found:?}");

    adopt(&mut world, &before, "pg-main").unwrap();
    assert_eq!(needed_secrets(&world.state), Vec::<String>::new(), "a password would be regenerated");
    assert_eq!(inventories(&world, &there), [None], "all of it is known");
    for number in 1..=3 {
        world.must(CommandKind::HostInventory { host: host_id(number), found: None });
    }
    world.run_for(Millis::seconds(120));
    assert!(all_ready(&world.state));
    for (host, old) in &plans {
        let new = plan::published(&world.state, host).unwrap();
        assert!(new.generation > old.generation && !new.additive_only);
        assert_eq!((&new.members, &new.network), (&old.members, &old.network));
    }
    assert_eq!(world.restarts.len(), started, "containers were made or started again");
    // Applying the original spec creates no revision.
    world.apply_spec(&spec(postgres()));
    assert_eq!(world.state.services[&name("pg-main")].revision, revision(1));
}

#[test]
fn an_impossible_adoption_is_refused_with_a_hint() {
    let (mut world, before, _) = set_back(postgres());
    let pg = name("pg-main");
    let refused = |state: &State, before: &State, service: &str| {
        adoption::of(state, before, &name(service)).expect_err("it does not fit")
    };
    let state = world.state.clone();
    let told = refused(&state, &before, "web");
    assert!(told.contains("no host has a recovery copy of `web`"), "{told}");
    let told = refused(&state, &before, "pg-main-etcd");
    assert!(told.contains("`muster service adopt pg-main`"), "{told}");
    let told = refused(&before, &before, "pg-main");
    assert!(told.contains("apply the spec that changed it"), "{told}");

    let mut silent = before.clone();
    silent.members.values_mut().filter(|row| row.host == host_id(2)).for_each(|row| row.rendering = None);
    let told = refused(&state, &silent, "pg-main");
    assert!(told.contains("vps-2, which has not reported what it runs"), "{told}");

    let mut given = state.clone();
    let (network, net) = {
        let (network, blocks) = before.blocks.iter().next().unwrap();
        (network.clone(), blocks.of(&host_id(1))[0])
    };
    given.blocks.entry(network).or_default().give(net, host_id(2));
    let told = refused(&given, &before, "pg-main");
    assert!(told.contains("now belong to vps-2"), "{told}");

    let mut elsewhere = before.clone();
    let own = NetworkSpec { subnet: "172.31.60.0/24".parse().unwrap(), egress: Egress::Deny };
    let write = |state: &mut State, network: &str| {
        let platform = state.platform.as_mut().unwrap();
        Arc::make_mut(&mut platform.spec).networks.insert(name(network), own.clone());
    };
    write(&mut elsewhere, "shopnet");
    for row in elsewhere.members.values_mut() {
        row.addresses.iter_mut().for_each(|place| place.network = name("shopnet"));
    }
    let mut taken = state.clone();
    write(&mut taken, "newnet");
    let told = refused(&taken, &elsewhere, "pg-main");
    assert!(
        told.contains("its network shopnet had subnet 172.31.60.0/24, which now overlaps network newnet"),
        "{told}"
    );

    let mut fewer = state;
    fewer.hosts.remove(&host_id(3));
    let told = refused(&fewer, &before, "pg-main");
    assert!(
        told.contains(
            "vps-3, which joined after the recovered state was saved; run `muster-agent join --adopt`"
        ),
        "{told}"
    );
    // The host was removed, so it cannot return.
    let row = Certificate {
        subject: format!("muster://demo/agent/{}", host_id(3)),
        key_digest: "aa".to_owned(),
        expires: world.now,
        revoked: Some("its host was removed".to_owned()),
    };
    fewer.certificates.insert("01".to_owned(), row);
    let found = adoption::of(&fewer, &before, &pg).unwrap();
    let left = before.members.iter().filter(|(_, row)| row.host != host_id(3)).map(|(id, _)| *id);
    assert_eq!(found.members.keys().copied().collect::<Vec<_>>(), left.collect::<Vec<_>>());

    world.apply_spec(&spec(postgres()));
    let told = refused(&world.state, &before, "pg-main");
    assert!(told.contains("if those are in use, there is nothing to adopt"), "{told}");
    assert!(told.contains("only if they are not, run `muster service remove pg-main --keep-data`"), "{told}");
}

/// A compromised host can report any member ID. One near the maximum would wrap the counter, so that IDs are reused.
#[test]
fn a_member_with_a_number_behind_which_there_are_none_is_refused() {
    let (mut world, before, _) = set_back(postgres());
    let mut found = adoption::of(&world.state, &before, &name("pg-main")).unwrap();
    let (_, row) = found.members.pop_last().unwrap();
    found.members.insert(MemberId(u64::MAX - 1), row);
    let why = world.propose(CommandKind::AdoptService(Box::new(found))).expect_err("no platform gave it out");
    assert!(why.to_string().contains("is not a valid member number"), "{why}");
}

#[test]
fn a_member_with_an_address_of_another_member_or_of_another_host_is_refused() {
    let (mut world, before, _) = set_back(postgres());
    let found = adoption::of(&world.state, &before, &name("pg-main")).unwrap();
    for (same_host, said) in [(true, "is in use"), (false, "is not in an address block of host")] {
        let mut found = found.clone();
        let (id, mut row) = found.members.pop_last().unwrap();
        let other = found.members.values().find(|other| (other.host == row.host) == same_host).unwrap();
        row.addresses.clone_from(&other.addresses);
        found.members.insert(id, row);
        let why = world.propose(CommandKind::AdoptService(Box::new(found))).expect_err(said);
        assert!(why.to_string().contains(said), "{why}");
    }
}

#[test]
fn an_adopted_service_enters_the_spec_and_makes_earlier_decisions_stale() {
    let (mut world, before, _) = set_back(postgres());
    let found = adoption::of(&world.state, &before, &name("pg-main")).unwrap();
    let index = world.must(CommandKind::AdoptService(Box::new(found))).index;
    let platform = world.state.platform.as_ref().unwrap();
    assert_eq!((&platform.spec.services, platform.spec_index), (&spec(postgres()).services, index));
    assert!(world.state.services.values().all(|service| service.version == index));
}

#[test]
fn a_service_comes_back_after_the_one_that_it_uses() {
    let uses = serde_json::json!([{ "service": "cache" }]);
    let services = serde_json::json!({
        "cache": { "kind": "app", "image": "a:1" },
        "web": { "kind": "app", "image": "a:1", "uses": uses },
    });
    let (mut world, before, _) = set_back(services);
    let refused = adopt(&mut world, &before, "web").unwrap_err();
    assert!(refused.contains("`muster service adopt cache` first"), "{refused}");
    adopt(&mut world, &before, "cache").unwrap();
    adopt(&mut world, &before, "web").unwrap();
}

#[test]
fn what_is_on_a_host_that_joined_before_a_recovery_is_not_stopped_when_it_joins_again() {
    let join = |number: usize| {
        CommandKind::RegisterFoundHost(HostRegistration {
            id: host_id(number),
            name: name(&format!("vps-{number}")),
            address: "203.0.113.9".parse().unwrap(),
            zone: "z".to_owned(),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        })
    };
    let mut world = World::new(2);
    assert_eq!(world.must(join(3)).mesh_address, Some([10, 210, 0, 3].into()));
    assert_eq!(world.state.hosts[&host_id(3)].inventory, Some(Vec::new()));
    world.up(3, "boot-1");
    for _ in 0..2 {
        world.lead();
    }
    assert!(plan::published(&world.state, &host_id(3)).unwrap().additive_only);
    world.must(join(2));
    assert_eq!(world.state.hosts[&host_id(2)].inventory, None, "all that it has is known");
}
