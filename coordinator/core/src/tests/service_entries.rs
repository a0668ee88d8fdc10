//! Steps on services: whose members they may touch, and what becomes of renderings, records and blocks.

use super::*;
use crate::state::command::{Act, NewBlock};
use crate::state::{RECORD_LEN_MAX, RECORDS_MAX, Rendering};

fn act(world: &mut World, service: &str, act: Act) -> Result<Reply, Rejected> {
    let service = name(service);
    let seen = world.state.fence(&service);
    world.propose(CommandKind::Service { service, seen, acts: vec![act] })
}

/// A platform with a service that has no members yet.
fn unplaced(hosts: usize) -> World {
    let mut world = World::new(hosts);
    world.apply_spec(&spec(serde_json::json!({ "web": { "kind": "app", "image": "a:1" } })));
    world
}

fn record(world: &mut World, key: &str, value: &str) -> bool {
    act(world, "web", Act::Record { key: key.to_owned(), value: value.to_owned() }).is_ok()
}

/// Places a member, without an address, in slot and host `number`, and allocates this block to the host.
fn take(world: &mut World, number: u32, net: &str) -> Result<Reply, Rejected> {
    let place = Act::Place {
        slot: number,
        member: world.state.next_member,
        host: host_id(number as usize),
        addresses: Vec::new(),
        blocks: vec![NewBlock { network: name("own"), net: net.parse().expect("a subnet") }],
        joins_existing: false,
    };
    act(world, "web", place)
}

#[test]
fn a_step_on_a_member_that_is_retired_or_of_another_service_is_refused() {
    let mut world = World::with_postgres();
    let (foreign, _) = world.state.members_of(&name("pg-main-etcd"))[&1];
    let (retired, _) = world.state.members_of(&name("pg-main"))[&1];
    let retire = Act::Retire { member: retired, why: "test".to_owned(), destroy: false, lost: false };
    act(&mut world, "pg-main", retire).expect("it is a member");
    for member in [foreign, retired] {
        let refused = act(&mut world, "pg-main", Act::Restart { member }).expect_err("not its member");
        assert!(matches!(refused, Rejected::Unknown { .. }), "{refused}");
    }
}

#[test]
fn a_restart_is_counted_and_what_was_seen_before_it_counts_no_more() {
    let mut world = World::with_postgres();
    let (member, row) = world.state.members_of(&name("pg-main"))[&2];
    assert!(row.seen().is_some());
    let before = row.restarts;
    act(&mut world, "pg-main", Act::Restart { member }).expect("it runs");
    let row = &world.state.members[&member];
    assert_eq!((row.restarts, row.seen()), (before + 1, None));
}

#[test]
fn a_rendering_waits_for_its_turn_until_one_of_the_same_inputs_is_in_force() {
    let mut world = World::with_postgres();
    let (member, row) = world.state.members_of(&name("pg-main"))[&2];
    let present = row.rendering.clone().expect("it runs");
    let made_of = |inputs: &str| Rendering { inputs: inputs.to_owned(), ..present.clone() };
    act(&mut world, "pg-main", Act::Pend { member, rendering: Some(made_of("new")) }).expect("it runs");
    for (inputs, waits) in [("other", true), ("new", false)] {
        let render = Act::Render { member, rendering: made_of(inputs) };
        act(&mut world, "pg-main", render).expect("its container is the same");
        assert_eq!(world.state.members[&member].pending.is_some(), waits, "{inputs}");
    }
}

#[test]
fn a_record_with_a_key_or_a_value_that_is_too_long_is_refused() {
    let mut world = unplaced(0);
    let (longest, longer) = ("x".repeat(RECORD_LEN_MAX), "x".repeat(RECORD_LEN_MAX + 1));
    assert!(record(&mut world, &longest, &longest));
    assert!(!record(&mut world, &longer, "value"));
    assert!(!record(&mut world, "key", &longer));
}

#[test]
fn a_service_with_all_the_records_it_can_have_gets_no_other_one_but_may_replace_each() {
    let mut world = unplaced(0);
    for number in 1..=RECORDS_MAX {
        assert!(record(&mut world, &number.to_string(), "first"), "record {number}");
    }
    assert!(!record(&mut world, "another", "first"));
    assert!(record(&mut world, "1", "second"));
    let records = &world.state.services[&name("web")].records;
    assert_eq!((records.len(), records["1"].as_str()), (RECORDS_MAX, "second"));
}

#[test]
fn overlapping_blocks_conflict() {
    let mut world = unplaced(2);
    take(&mut world, 1, "10.44.0.16/28").expect("nobody has it");
    for net in ["10.44.0.16/28", "10.44.0.0/27", "10.44.0.24/29"] {
        let refused = take(&mut world, 2, net).expect_err(net);
        assert!(refused.to_string().contains(&format!("block {net} of network own is in use")), "{refused}");
    }
    take(&mut world, 2, "10.44.0.32/28").expect("nobody has it");
}

#[test]
fn a_host_gives_back_its_own_blocks_only() {
    let mut world = unplaced(2);
    let own = name("own");
    take(&mut world, 1, "10.44.0.16/28").expect("nobody has it");
    take(&mut world, 2, "10.44.0.32/28").expect("nobody has it");
    world.must(CommandKind::FreeBlocks { network: own.clone(), host: host_id(1) });
    let left = |number: usize| world.state.blocks_of(&own, &host_id(number)).len();
    assert_eq!((left(1), left(2)), (0, 1));
    world.must(CommandKind::FreeBlocks { network: own.clone(), host: host_id(2) });
    assert!(!world.state.blocks.contains_key(&own), "nothing is left of a network without blocks");
}
