//! What entries about hosts change, and what they leave as it is.

use muster_model::view::Scheduling;

use super::*;

#[test]
fn there_can_be_256_hosts_each_with_an_address_in_the_mesh() {
    let mut world = World::new(0);
    let join = |number: usize| {
        CommandKind::RegisterHost(HostRegistration {
            id: host_id(number),
            name: name(&format!("vps-{number}")),
            address: "203.0.113.1".parse().expect("an address"),
            zone: "z".to_owned(),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        })
    };
    for number in 1..=256 {
        assert!(world.must(join(number)).mesh_address.is_some(), "host {number}");
    }
    let refused = world.propose(join(257)).expect_err("there are as many as there can be");
    assert!(refused.to_string().contains("at most 256 hosts"), "{refused}");
}

#[test]
fn repeated_agent_facts_change_nothing() {
    let mut world = World::with_postgres();
    let mut twice = |say: fn(&mut World)| {
        say(&mut world);
        let before = world.state.clone();
        say(&mut world);
        assert_eq!(world.state, State { index: world.state.index, at: world.state.at, ..before });
    };
    twice(|world| world.up(1, "boot-1"));
    twice(|world| world.down(1));
}

#[test]
fn maintenance_invalidates_earlier_orders_only_on_its_host() {
    let mut world = World::with_postgres();
    let (host, scheduling) = (host_id(1), Scheduling::Maintenance);
    world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
    let before = world.state.members.clone();
    assert!(before.values().all(|member| member.told.is_some()), "{before:?}");
    world.must(CommandKind::RestHost { host: host.clone(), seen: world.state.index });
    for (id, member) in world.state.members.iter() {
        let told = before[id].told.filter(|_| member.host != host);
        assert_eq!(member.told, told, "{}", member.slot);
    }
}
