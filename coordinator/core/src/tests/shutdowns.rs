//! Hosts that announce a shutdown, and replicas that spread again after a host has returned.

use muster_model::view::Scheduling;
use muster_property::committed;
use serde_json::{Value, json};

use super::outages::fixture;
use super::*;
use crate::reconcile::{prepares_shutdown, rests};
use crate::state::ShutdownChange;
use crate::state::format::{FORMAT_5, FORMAT_6, decode_command, decode_state, encode_command, encode_state};

fn platform(services: Value) -> World {
    let mut world = sites::empty();
    world.apply_spec(&spec(services));
    world.run_until("ready", |state| !state.members.is_empty() && all_ready(state));
    world.run_for(Millis::seconds(60));
    world
}

fn announcement(number: usize) -> CommandKind {
    let boot = BootId("boot-1".to_owned());
    CommandKind::HostShutdown { host: host_id(number), boot, change: ShutdownChange::Announce }
}

fn primary_host(world: &World) -> usize {
    let host = &world.state.members[&world.leaders[&name("pg-main")]].host;
    (1..=3).find(|number| host_id(*number) == *host).unwrap()
}

fn shut_down(world: &mut World, number: usize) {
    world.must(announcement(number));
    world.run_until("prepared", |state| !prepares_shutdown(state, &host_id(number)));
}

fn scheduling(world: &World, number: usize) -> Scheduling {
    world.state.hosts[&host_id(number)].scheduling
}

#[test]
fn the_primary_moves_and_the_host_returns_as_it_was() {
    let mut world = platform(postgres());
    let (number, members) = (primary_host(&world), Vec::from_iter(world.state.members.keys().copied()));
    let host = host_id(number);
    world.must(CommandKind::SetScheduling {
        host: host.clone(),
        scheduling: Scheduling::Cordoned,
        outage: false,
    });
    shut_down(&mut world, number);
    assert!(primary_host(&world) != number && rests(&world.state, &host));

    let bytes = committed(&fixture("state-6-shutdown.json"), || encode_state(&world.state));
    let stored = decode_state(&bytes).unwrap();
    assert!(encode_state(&stored) == bytes && stored.hosts.values().any(|it| it.shutdown.is_some()));
    let entry = committed(&fixture("command-6-shutdown.json"), || {
        encode_command(&Command::internal(announcement(1)))
    });
    assert_eq!(decode_command(&entry).unwrap().what, announcement(1));

    world.down(number);
    world.run_for(Millis::seconds(280));
    world.up(number, "boot-2");
    world.run_until("as before", |state| all_ready(state) && state.hosts[&host].works());
    assert_eq!(scheduling(&world, number), Scheduling::Cordoned);
    assert_eq!(Vec::from_iter(world.state.members.keys().copied()), members);
    assert!(world.propose(announcement(number)).is_err(), "a late report of the earlier boot");
}

#[test]
fn a_host_that_stays_off_counts_as_failed() {
    let mut world = platform(json!({ "web": { "kind": "app", "image": "web:1", "replicas": 3 } }));
    shut_down(&mut world, 1);
    world.down(1);
    let serving = |world: &World| {
        world.state.members_of(&name("web")).values().filter(|(_, it)| it.host != host_id(1)).count()
    };
    world.run_for(Millis::seconds(280));
    assert_eq!(serving(&world), 2);
    world.run_for(Millis::seconds(60));
    assert_eq!((serving(&world), scheduling(&world, 1)), (3, Scheduling::Open));
}

#[test]
fn a_failed_switchover_delays_a_shutdown_only_until_its_deadline() {
    let mut world = platform(postgres());
    let (number, begin) = (primary_host(&world), world.now);
    world.refuse_switch = Some("no".to_owned());
    shut_down(&mut world, number);
    assert!(rests(&world.state, &host_id(number)));
    assert!((45_000..55_000).contains(&world.now.since(begin).0), "{}", world.now.since(begin));
}

#[test]
fn a_joint_shutdown_leaves_the_plans_running() {
    let mut world = platform(postgres());
    (1..=3).for_each(|number| _ = world.must(announcement(number)));
    world.run_for(Millis::seconds(2));
    assert!((1..=3).all(|number| !prepares_shutdown(&world.state, &host_id(number))));
    // The third host has not reconnected when the others are back.
    (1..=2).for_each(|number| world.up(number, "boot-2"));
    world.run_for(Millis::seconds(60));
    assert!(world.state.hosts.values().all(|host| !host.resting));
    assert_eq!(scheduling(&world, 1), Scheduling::Open);
}

#[test]
fn an_app_that_cannot_move_leaves_its_host_to_count_as_failed() {
    let wiki = json!({ "kind": "app", "image": "wiki:1", "volumes": ["data:/data"], "standby": { "failover": "automatic" } });
    let mut world = platform(json!({ "wiki": wiki }));
    let number = world.host_of_first("wiki");
    shut_down(&mut world, number);
    assert!(world.state.holder(&name("wiki")).is_none(), "its copy is not complete");
    world.down(number);
    world.run_for(Millis::seconds(2));
    assert!(scheduling(&world, number) == Scheduling::Open && !world.state.hosts[&host_id(number)].resting);
}

/// Replicas that an earlier version placed stay, because an upgrade restarts no member.
#[test]
fn replicas_that_had_to_share_a_host_spread_again() {
    for (format, expected) in [(FORMAT_6, 2), (FORMAT_5, 1)] {
        let web = json!({ "kind": "app", "image": "web:1", "replicas": 2, "place": { "hosts": ["vps-1", "vps-2"] } });
        let mut world = health::running(format, json!({ "web": web }));
        let hosts =
            |world: &World| BTreeSet::from_iter(world.state.members.values().map(|it| &it.host)).len();
        world.down(2);
        world.run_for(Millis::seconds(600));
        world.up(2, "boot-2");
        world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
        world.run_for(Millis::seconds(280));
        assert_eq!(hosts(&world), 1, "the host has only just returned");
        world.run_for(Millis::seconds(120));
        assert!(hosts(&world) == expected && all_ready(&world.state), "format {format}");
        let next = world.state.next_member;
        world.run_for(Millis::seconds(900));
        assert_eq!(world.state.next_member, next);
    }
}
