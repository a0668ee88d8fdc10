//! What becomes of the volumes that a move leaves on the old host, and of a standby whose host is away.

use std::path::Path;

use muster_model::plan::{CopyStage, CopyStamp, Quarantined, Received, SealedDirectory};
use muster_model::view::Scheduling;
use muster_property::committed;
use serde_json::{Value, json};

use super::runs::with;
use super::*;
use crate::observe::liveness::seen_since;
use crate::state::command::Act;
use crate::state::format::{FORMAT_5, decode_state, encode_state};
use crate::state::{Member, OperationKind};

const DAY: Millis = Millis::seconds(24 * 3_600);

fn wiki(more: &Value) -> World {
    let mut world = sites::empty();
    let app = json!({ "kind": "app", "image": "wiki:1", "volumes": ["data:/data"] });
    world.apply_services(json!({ "wiki": with(app, more) }));
    world.rounds(20);
    world
}

fn with_standby() -> World {
    wiki(&json!({ "standby": true }))
}

fn member(world: &World) -> (MemberId, &Member) {
    world.state.members_of(&name("wiki"))[&1]
}

fn number(host: &HostId) -> usize {
    (1..=3).find(|number| host_id(*number) == *host).unwrap()
}

fn standby_host(world: &World) -> Option<usize> {
    member(world).1.copy.as_ref().map(|copy| number(&copy.host))
}

/// Reports a pass. Returns its seal.
fn pass(world: &mut World) -> Option<u64> {
    let (member, row) = member(world);
    let mut copy = row.copy.clone()?;
    let seal = if let CopyStage::Sealing(seal) = copy.stage { Some(seal) } else { None };
    copy.sent.caught_up = true;
    copy.received = Received { stamp: Some(CopyStamp { taken: world.now, seal }), has_images: true };
    let acts = vec![(name("wiki"), vec![Act::Copy { member, copy: Some(copy), age: Some(Millis(0)) }])];
    world.must(CommandKind::Services { seen: world.state.index, acts });
    seal
}

/// Completes the move that is about to start. The old host, which is returned, reports the directory with this seal.
fn finish_move(world: &mut World, reported: fn(u64) -> Option<u64>) -> (usize, SealedDirectory) {
    let (old, host) = (member(world).0, world.host_of_first("wiki"));
    let seal = (0..40).find_map(|_| {
        world.round();
        pass(world)
    });
    let old = SealedDirectory { member: old, since: Timestamp(7), seal: seal.unwrap() };
    let found = Quarantined {
        member: old.member,
        since: old.since,
        slot: "wiki/1".parse().ok(),
        foreign: false,
        bytes: 1,
        volumes: Vec::new(),
        seal: reported(old.seal),
    };
    world.report(host, |facts| facts.quarantine.push(found));
    world.rounds(20);
    assert_ne!(world.host_of_first("wiki"), host);
    (host, old)
}

fn replace(world: &mut World, reported: fn(u64) -> Option<u64>) -> (usize, SealedDirectory) {
    world.request("wiki", OperationKind::Replace { slot: 1, confirm_lost: false });
    finish_move(world, reported)
}

fn schedule(world: &mut World, host: usize, scheduling: Scheduling) {
    world.state.hosts.get_mut(&host_id(host)).unwrap().scheduling = scheduling;
}

fn reused(world: &World, host: usize) -> Option<SealedDirectory> {
    plan::published(&world.state, &host_id(host)).unwrap().copies.receive.get(&member(world).0)?.reuses
}

fn purged(world: &World) -> Vec<MemberId> {
    world.state.purges.values().flatten().map(|purge| purge.member).collect()
}

fn wait(world: &mut World, span: Millis) {
    world.now = world.now.after(span);
    world.rounds(4);
}

#[test]
fn maintenance_makes_the_old_volumes_the_standby() {
    let mut world = with_standby();
    let host = world.host_of_first("wiki");
    schedule(&mut world, host, Scheduling::Maintenance);
    let (_, old) = finish_move(&mut world, Some);
    assert_eq!((standby_host(&world), reused(&world, host), purged(&world)), (Some(host), Some(old), vec![]));
    assert!(world.state.hosts[&host_id(host)].resting);
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/state-6-moves.json");
    let bytes = committed(&fixture, || encode_state(&world.state));
    world.state = decode_state(&bytes).unwrap();
    assert!(encode_state(&world.state) == bytes);
    assert!(crate::facts::superseded::reused(&world.state, member(&world).1).is_some());
}

#[test]
fn after_a_drain_they_are_deleted_once_another_standby_is_complete() {
    let mut world = with_standby();
    let host = world.host_of_first("wiki");
    schedule(&mut world, host, Scheduling::Draining);
    let (_, old) = finish_move(&mut world, Some);
    assert!(standby_host(&world).is_some_and(|it| it != host) && purged(&world).is_empty());
    pass(&mut world);
    world.rounds(2);
    assert_eq!(purged(&world), [old.member]);
}

#[test]
fn without_a_standby_the_newest_stay_for_a_day() {
    let mut world = wiki(&json!({}));
    let (_, first) = replace(&mut world, Some);
    assert_eq!(purged(&world), []);
    let (_, second) = replace(&mut world, Some);
    assert_eq!(purged(&world), [first.member]);
    // A leader that is elected after a long outage cannot know yet whether the successor's host is back.
    let elected = world.now.after(DAY);
    let commands = crate::reconcile::run(&seen_since(&world.state, elected).unwrap(), elected);
    assert!(commands.iter().all(|it| !matches!(it.what, CommandKind::DiscardDirectory { .. })));
    wait(&mut world, DAY);
    assert!(purged(&world).contains(&second.member));
}

#[test]
fn a_successor_that_is_not_ready_leaves_them_untouched() {
    let mut world = with_standby();
    world.programs.exits.insert(world.state.next_member, (3, false));
    let (host, _) = replace(&mut world, Some);
    assert_eq!(standby_host(&world), None);
    wait(&mut world, DAY);
    assert!(standby_host(&world).is_some() && reused(&world, host).is_none());
    pass(&mut world);
    wait(&mut world, Millis::seconds(1));
    assert_eq!(purged(&world), []);
}

#[test]
fn what_the_old_host_does_not_confirm_is_kept() {
    let unconfirmed: [fn(u64) -> Option<u64>; 2] = [|_| None, |seal| Some(seal - 1)];
    for reported in unconfirmed {
        let mut world = with_standby();
        let (host, _) = replace(&mut world, reported);
        assert!(standby_host(&world).is_some() && reused(&world, host).is_none());
        wait(&mut world, DAY);
        pass(&mut world);
        world.rounds(2);
        assert_eq!(purged(&world), []);
    }
}

#[test]
fn a_move_in_format_5_records_nothing() {
    let mut world = wiki(&json!({}));
    world.state.format = FORMAT_5;
    replace(&mut world, Some);
    wait(&mut world, DAY);
    assert!(member(&world).1.superseded.is_empty() && purged(&world).is_empty());
}

#[test]
fn a_replaced_standby_stays_in_the_plan_until_its_host_can_delete_it() {
    let mut world = with_standby();
    pass(&mut world);
    let away = standby_host(&world).unwrap();
    let is_listed = |world: &World| {
        plan::published(&world.state, &host_id(away)).unwrap().copies.receive.contains_key(&member(world).0)
    };
    world.down(away);
    wait(&mut world, Millis::seconds(1_000));
    pass(&mut world);
    world.rounds(4);
    assert_ne!(standby_host(&world), Some(away));
    world.up(away, "boot-2");
    world.rounds(10);
    assert!(is_listed(&world));
    world.rounds(30);
    assert!(!is_listed(&world));
}
