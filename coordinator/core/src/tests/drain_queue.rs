//! The order in which drains and maintenance move primaries and members.

use muster_model::plan::Quarantined;
use muster_model::view::Scheduling;
use muster_property::committed;

use super::families::{begins, world_of};
use super::outages::fixture;
use super::*;
use crate::reconcile::queued_moves;
use crate::state::OperationKind;
use crate::state::format::{FORMAT_6, decode_state, encode_state};

const DATABASES: [&str; 2] = ["auth-db", "pg-main"];

/// Two databases whose primaries are both on host 1, which is being vacated. Host 4 is empty.
fn vacating(scheduling: Scheduling) -> World {
    let postgres = serde_json::json!({ "kind": "postgres" });
    let mut world = world_of(3, serde_json::json!({ "auth-db": postgres, "pg-main": postgres }));
    world.join(4);
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    for service in DATABASES.map(name) {
        let members = world.state.members_of(&service);
        let (id, _) = members.values().find(|(_, row)| row.host == host_id(1)).unwrap();
        world.leaders.insert(service, *id);
    }
    world.run_for(Millis::seconds(10));
    world.must(CommandKind::SetScheduling { host: host_id(1), scheduling, outage: false });
    world
}

/// The operations of the databases themselves.
fn moves(state: &State) -> Vec<&Operation> {
    state.operations.values().filter(|it| DATABASES.contains(&it.service.as_str())).collect()
}

fn order(state: &State) -> Vec<String> {
    let moves = moves(state);
    for pair in moves.windows(2) {
        assert!(pair[0].outcome.is_some_and(|(at, _)| at <= pair[1].started), "they overlap: {pair:#?}");
    }
    moves.iter().map(|it| format!("{} {}", it.kind.name(), it.service)).collect()
}

fn codes(world: &World) -> Vec<String> {
    let waiting = queued_moves(&world.state, &host_id(1), world.now);
    waiting.iter().map(|(service, why)| format!("{service} {}", why.code())).collect()
}

/// A drain that waits for the new member of `auth-db`.
fn copying() -> (World, OperationId) {
    let mut world = vacating(Scheduling::Draining);
    world.run_until("a copy", |state| {
        let new = moves(state).iter().filter(|it| it.outcome.is_none()).find_map(|it| it.awaited_member());
        new.is_some_and(|id| state.members[&id].observed.as_ref().is_some_and(|seen| seen.running))
    });
    let id = world.state.holder(&name("auth-db")).unwrap().0;
    (world, id)
}

#[test]
fn a_drain_switches_over_first_and_then_copies_one_at_a_time() {
    let mut world = vacating(Scheduling::Draining);
    assert_eq!(codes(&world), ["pg-main drain-queued"]);
    world.lead();
    assert_eq!(codes(&world), ["pg-main drain-behind-switchover"]);
    world.run_until("both are moved", |state| {
        moves(state).iter().filter(|it| it.outcome.is_some()).count() == 4
    });
    let expected = ["switchover auth-db", "switchover pg-main", "replace auth-db", "replace pg-main"];
    assert_eq!(order(&world.state), expected);
}

#[test]
fn maintenance_switches_over_one_at_a_time() {
    let mut world = vacating(Scheduling::Maintenance);
    let waits = reconcile::maintenance_waits(&world.state, &host_id(1), false, world.now);
    assert!(waits.iter().any(|why| why.starts_with("pg-main: queued")), "{waits:?}");
    world.run_until("at rest", |state| reconcile::rests(state, &host_id(1)));
    assert_eq!(order(&world.state), ["switchover auth-db", "switchover pg-main"]);
}

#[test]
fn a_switchover_that_does_not_end_loses_its_turn() {
    let mut world = vacating(Scheduling::Draining);
    world.lead();
    assert!(matches!(moves(&world.state)[0].kind, OperationKind::Switchover { .. }));
    assert_eq!(begins(&world, "drain"), [""; 0]);
    world.now = world.now.after(Millis::seconds(60));
    assert_eq!(begins(&world, "drain"), ["pg-main: switchover"]);
}

#[test]
fn a_copy_that_is_paused_or_stuck_loses_its_turn() {
    type Change = fn(&mut World, OperationId);
    let changes: [Change; 3] = [
        |world, id| {
            world.state.operations.get_mut(&id).unwrap().needs_operator = Some(paused(test_reason("failed")));
        },
        |world, id| {
            let new = world.state.operations[&id].awaited_member().unwrap();
            world.state.members.get_mut(new).unwrap().observed = None;
        },
        |world, _| world.now = world.now.after(Millis::seconds(3_600)),
    ];
    for change in changes {
        let (mut world, id) = copying();
        world.now = world.now.after(Millis::seconds(3_600));
        assert_eq!(codes(&world), ["pg-main drain-behind-copy"]);
        change(&mut world, id);
        assert_eq!(begins(&world, "drain"), ["pg-main: replace"]);
    }
}

/// Whether the directory of the first replaced member is deleted, if `meanwhile` happens during its copy.
fn deletes_replaced_directory(meanwhile: impl FnOnce(&mut World, MemberId)) -> bool {
    let (mut world, id) = copying();
    let member = world.operation(id.0).in_sync.unwrap();
    let new = world.operation(id.0).awaited_member();
    let peer = world.state.members.of(&name("auth-db")).find(|(id, _)| Some(*id) != new && *id != member);
    let peer = peer.unwrap().0;
    meanwhile(&mut world, peer);
    world.run_until("its end", |state| state.operations[&id].outcome.is_some());
    let (since, volumes) = (Timestamp(7), Vec::new());
    let found = Quarantined { member, since, slot: None, foreign: false, bytes: 1, volumes, seal: None };
    world.report(1, |facts| facts.quarantine.push(found));
    world.rounds(5);
    world.state.purges.get(&host_id(1)).is_some_and(|all| all.iter().any(|it| it.member == member))
}

#[test]
fn a_replaced_directory_is_deleted_only_if_the_peers_ran_throughout() {
    assert!(deletes_replaced_directory(|_, _| ()));
    assert!(!deletes_replaced_directory(|world, peer| {
        let now = world.now;
        world.state.members.get_mut(peer).unwrap().last_start.as_mut().unwrap().first_seen = now;
    }));
}

#[test]
fn the_directory_of_a_member_that_was_not_in_sync_is_kept() {
    let mut world = vacating(Scheduling::Cordoned);
    let service = name("auth-db");
    let (id, row) = world.state.members.of(&service).find(|(_, row)| row.host == host_id(2)).unwrap();
    let kind = OperationKind::Replace { slot: row.slot.index, confirm_lost: false };
    let operation = world.must(CommandKind::StartOperation { service, kind, seen: None }).operation.unwrap();
    let bytes = committed(&fixture("state-6-replacement.json"), || encode_state(&world.state));
    assert!(decode_state(&bytes).unwrap().operations.values().any(|it| it.in_sync.is_some()));
    assert_eq!(world.operation(operation.0).in_sync, Some(id));
    world.down(2);
    world.run_until("its removal", |state| state.operations[&operation].todo.is_empty());
    assert_eq!(world.operation(operation.0).in_sync, None);
}
