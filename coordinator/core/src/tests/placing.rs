//! Placement with anti-affinity: the scheduler solves every solvable combination of hosts, shards and replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::BootId;
use muster_model::observed::{Condition, DISK_NEARLY_FULL, FOUND_MEMBERS};

use super::{World, host_id, name, spec};
use crate::facts::layout_of;
use crate::placement::scheduler::choose;
use crate::state::Phase;
use crate::state::command::CommandKind;

/// A Redis Cluster on a platform with so many hosts.
fn cluster(hosts: usize, shards: usize, replicas: usize) -> World {
    let mut world = World::new(hosts);
    let cluster = serde_json::json!({ "kind": "redis", "shards": shards, "replicas": replicas });
    world.apply_spec(&spec(serde_json::json!({ "cache": cluster })));
    for _ in 0..8 {
        world.lead();
    }
    world
}

/// The cluster's slots by host.
fn placed(hosts: usize, shards: usize, replicas: usize) -> BTreeMap<String, Vec<u32>> {
    let world = cluster(hosts, shards, replicas);
    let mut found: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for (slot, (_, member)) in world.state.members_of(&name("cache")) {
        found.entry(member.host.to_string()).or_default().push(slot);
    }
    found
}

#[test]
fn no_host_gets_two_masters_or_a_shard_twice_and_none_is_crowded() {
    for (hosts, shards, replicas) in
        [(3, 3, 1), (3, 3, 2), (4, 3, 1), (4, 4, 1), (5, 3, 2), (5, 5, 1), (6, 3, 1), (6, 6, 2), (7, 4, 3)]
    {
        let found = placed(hosts, shards, replicas);
        let case = format!("{hosts} hosts, {shards} shards, {replicas} replicas: {found:?}");
        assert_eq!(found.values().map(Vec::len).sum::<usize>(), shards * (1 + replicas), "{case}");
        for slots in found.values() {
            let of_shards: BTreeSet<u32> = slots.iter().map(|slot| slot / 10).collect();
            assert_eq!(of_shards.len(), slots.len(), "{case}");
            assert!(slots.iter().filter(|slot| *slot % 10 == 1).count() <= 1, "{case}");
        }
        let most = found.values().map(Vec::len).max().unwrap_or(0);
        let fair = (shards * (1 + replicas)).div_ceil(hosts);
        assert!(most <= fair + 1, "{case}");
    }
}

#[test]
fn an_impossible_placement_is_reported() {
    let found = placed(2, 3, 1);
    assert!(found.values().map(Vec::len).sum::<usize>() < 6, "three masters on two hosts: {found:?}");
}

#[test]
fn members_of_any_lost_host_find_a_place_on_the_others() {
    for (lost, replicas) in (1..=4).flat_map(|lost| [(lost, 1), (lost, 2)]) {
        let mut world = cluster(4, 3, replicas);
        let cache = name("cache");
        if let Some(service) = world.state.services.get_mut(&cache) {
            service.formed = true;
        }
        world.down(lost);
        let layout = layout_of(&cache, &world.state.services[&cache]).unwrap();
        let members = world.state.members_of(&cache);
        let there = members.iter().filter(|(_, (_, member))| member.host == host_id(lost));
        for slot in there.map(|(slot, _)| *slot) {
            let choice = choose(&world.state, &cache, &layout, slot).unwrap();
            let beside = members.iter().filter(|(_, (_, member))| member.host == choice.host);
            assert!(
                beside.map(|(other, _)| other / 10).all(|shard| shard != slot / 10),
                "{slot} of host {lost}"
            );
        }
    }
}

#[test]
fn nothing_is_placed_beside_members_that_were_found() {
    all_on_the_other_host(FOUND_MEMBERS, "found here: pg-main/1");
}

#[test]
fn nothing_is_placed_on_a_disk_that_is_nearly_full() {
    all_on_the_other_host(DISK_NEARLY_FULL, "the disk is more than 85 % full");
}

fn all_on_the_other_host(code: &str, text: &str) {
    let mut world = World::new(2);
    let found = Condition { code: code.to_owned(), text: text.to_owned() };
    let facts = Arc::clone(&world.state.hosts[&host_id(1)].facts);
    world.must(CommandKind::HostFacts {
        host: host_id(1),
        boot: BootId("boot-1".to_owned()),
        facts,
        engine: (true, world.now),
        conditions: vec![found],
    });
    world.apply_spec(&spec(serde_json::json!({ "a": { "kind": "app", "image": "a:1", "replicas": 2 } })));
    for _ in 0..4 {
        world.lead();
    }
    let members = world.state.members_of(&name("a"));
    assert!(
        members.len() == 2 && members.values().all(|(_, member)| member.host == host_id(2)),
        "{members:?}"
    );
}

/// The old member's resources are free by the time its replacement is placed.
#[test]
fn a_replaced_member_uses_capacity_only_if_it_keeps_running() {
    let mut world = World::new(1);
    let large = serde_json::json!({ "kind": "app", "image": "a:1", "resources": { "memory": "5GiB" } });
    let port = serde_json::json!({ "port": 80, "audience": "public", "publish": "0.0.0.0:80" });
    let open = serde_json::json!({ "kind": "app", "image": "a:1", "ports": [port] });
    world.apply_spec(&spec(serde_json::json!({ "large": large, "open": open })));
    for _ in 0..4 {
        world.lead();
    }
    for service in ["large", "open"].map(name) {
        let layout = layout_of(&service, &world.state.services[&service]).unwrap();
        let (old, _) = world.state.members_of(&service)[&1];
        assert_eq!(choose(&world.state, &service, &layout, 1).map(|choice| choice.host), Ok(host_id(1)));
        world.state.members.get_mut(old).unwrap().phase = Phase::Outgoing;
        assert!(choose(&world.state, &service, &layout, 1).is_err(), "{service} runs on");
    }
}

#[test]
fn one_member_cannot_have_more_cpus_than_the_host_has_cores() {
    let placed = |cpus: f64| {
        let mut world = World::new(1);
        let web = serde_json::json!({ "kind": "app", "image": "demo/web:1", "resources": { "cpus": cpus } });
        world.apply_spec(&spec(serde_json::json!({ "web": web })));
        let web = name("web");
        let layout = crate::facts::layout_of(&web, &world.state.services[&web]).unwrap();
        choose(&world.state, &web, &layout, 1).map(drop).map_err(|why| why.to_string())
    };
    assert_eq!(placed(4.0), Ok(()));
    assert_eq!(placed(4.5), Err("no host fits: vps-1 short of CPU (has 4, one member needs 4.5)".to_owned()));
}
