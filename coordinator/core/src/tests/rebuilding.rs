//! Rebuilding the state from the agents' recovery copies after all coordinators are lost, without restarting members.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, LogIndex, MemberId};
use muster_model::plan::HostPlan;
use muster_model::time::Millis;

use super::*;
use crate::recovery::incarnation::{Beginning, begin};
use crate::recovery::state_copy::StateCopy;
use crate::state::Phase;

fn plans(state: &State) -> BTreeMap<HostId, HostPlan> {
    state.hosts.keys().filter_map(|host| Some((host.clone(), plan::published(state, host)?))).collect()
}

fn kept(state: &State) -> StateCopy {
    let keepsake = StateCopy::of(state).unwrap();
    // Both the compressed form and the first, uncompressed one.
    let plain = serde_json::to_vec(&keepsake).unwrap();
    assert!(!String::from_utf8(plain.clone()).unwrap().contains("value of "), "a secret's value is in it");
    let read = StateCopy::decode(&keepsake.encode()).unwrap();
    assert_eq!((&read, &StateCopy::decode(&plain).unwrap()), (&keepsake, &keepsake));
    read
}

/// Starts a new control plane from the rebuilt state. No host has rejoined yet.
fn start_control_plane(world: &mut World, rebuilt: State, lost: &BTreeSet<HostId>) {
    world.state = rebuilt;
    for host in world.state.hosts.values_mut() {
        host.since = world.now;
    }
    let (index, key, how) = (LogIndex(9_000), "own".to_owned(), "rebuilt".to_owned());
    let beginning = Beginning { node: 1, key, incarnation: 2, index, at: world.now, how };
    assert!(begin(&mut world.state, &beginning, lost));
    assert_eq!(world.state.check(), Vec::new());
    world.silent = world.state.hosts.keys().cloned().collect();
}

fn join_again(world: &mut World, number: usize) {
    world.up(number, "boot-2");
    for _ in 0..4 {
        world.round();
    }
    world.must(CommandKind::HostInventory { host: host_id(number), found: None });
}

#[test]
fn the_same_members_run_on_under_the_same_plans_and_can_be_changed_again() {
    let mut world = World::with_postgres();
    let (old, before) = (plans(&world.state), world.state.clone());
    let started = world.restarts.len();
    let rebuilt = kept(&world.state).rebuild(&old);
    assert_eq!(rebuilt.notes, Vec::<String>::new());
    start_control_plane(&mut world, rebuilt.state, &BTreeSet::new());
    // Hosts that have not rejoined may still run their members, so none is replaced even after `replace_after`.
    world.run_for(Millis::seconds(1_800));
    assert_eq!(world.state.members.keys().collect::<Vec<_>>(), before.members.keys().collect::<Vec<_>>());
    join_again(&mut world, 1);
    join_again(&mut world, 2);
    world.run_for(Millis::seconds(1_800));
    assert!(world.state.members.values().all(|member| member.phase == Phase::Active));
    join_again(&mut world, 3);
    world.run_until("all ready", all_ready);
    world.run_for(Millis::seconds(60));
    let new = plans(&world.state);
    for (host, plan) in &old {
        assert!(new[host].generation > plan.generation && !new[host].additive_only);
        assert_eq!((&new[host].members, &new[host].network), (&plan.members, &plan.network));
    }
    assert_eq!(world.restarts.len(), started, "containers were made or started again");
    for (name, service) in &before.services {
        let now = &world.state.services[name];
        assert!(now.formed == service.formed && now.records == service.records && now.spec == service.spec);
    }
    assert!(world.state.next_member > before.next_member);
    world.apply_spec(&spec(
        serde_json::json!({ "pg-main": { "kind": "postgres", "image": "muster/postgres:next" } }),
    ));
    world.run_until("the update ends", |state| {
        let update = state.operations.values().find(|op| op.service.as_str() == "pg-main");
        update.is_some_and(|op| op.outcome.is_some()) && all_ready(state)
    });
    assert!(world.restarts.len() > started);
}

#[test]
fn a_host_that_has_not_joined_again_is_not_taken_for_lost_although_another_is_free() {
    let mut world = World::with_postgres();
    let (old, before) = (plans(&world.state), world.state.clone());
    let rebuilt = kept(&world.state).rebuild(&old);
    start_control_plane(&mut world, rebuilt.state, &BTreeSet::new());
    join_again(&mut world, 1);
    join_again(&mut world, 2);
    world.join(4);
    world.run_for(Millis::seconds(1_800));
    assert_eq!(world.state.members.keys().collect::<Vec<_>>(), before.members.keys().collect::<Vec<_>>());
    assert!(world.state.members.values().all(|member| member.phase == Phase::Active));
}

#[test]
fn transient_changes_do_not_alter_the_recovery_copy() {
    let mut world = World::with_postgres();
    let before = kept(&world.state);
    world.must(CommandKind::Audit { action: "somebody looked".to_owned() });
    world.down(2);
    world.up(2, "boot-3");
    world.run_until("all ready", all_ready);
    assert_eq!(kept(&world.state), before);
    world.must(CommandKind::SetScheduling {
        host: host_id(2),
        scheduling: muster_model::view::Scheduling::Cordoned,
        outage: false,
    });
    assert_ne!(kept(&world.state), before);
}

#[test]
fn plans_and_what_was_kept_may_be_of_different_ages() {
    let mut world = World::with_postgres();
    let (older, old_plans) = (kept(&world.state), plans(&world.state));
    let id = |world: &World, slot: &str| -> MemberId {
        let found = world.state.members.iter().find(|(_, m)| m.slot.to_string() == slot);
        *found.unwrap().0
    };
    let (lost, host) = {
        let (id, row) =
            world.state.members.iter().find(|(_, m)| m.slot.to_string() == "pg-main-proxy/1").unwrap();
        (*id, row.host.clone())
    };
    // A member that is in the copy, but not in its host's plan.
    let mut untold = old_plans.clone();
    untold.get_mut(&host).unwrap().members.retain(|member| member.member != lost);
    let rebuilt = older.clone().rebuild(&untold);
    assert!(!rebuilt.state.members.contains_key(&lost), "{:?}", rebuilt.notes);
    assert!(rebuilt.notes[0].contains("never received pg-main-proxy/1"), "{:?}", rebuilt.notes);
    // A member that is in its host's plan, but not in the copy.
    let mut unknown = older.clone();
    unknown.state.members.remove(lost);
    let rebuilt = unknown.rebuild(&old_plans);
    let row = &rebuilt.state.members[&lost];
    assert_eq!((row.slot.to_string().as_str(), row.started), ("pg-main-proxy/1", true));
    assert!(rebuilt.notes[0].contains("newer than the recovery copy"), "{:?}", rebuilt.notes);
    assert!(
        rebuilt.state.check().iter().all(|violation| violation.0.contains("newer")),
        "{:?}",
        rebuilt.state.check()
    );
    // The same, with its slot taken by another member: it is left to the inventory.
    let mut other = older.clone();
    let mut row = other.state.members.remove(lost).unwrap();
    row.host = host_id(1 + usize::from(host == host_id(1)));
    row.addresses.clear();
    other.state.members.insert(MemberId(500), row);
    let rebuilt = other.rebuild(&old_plans);
    assert!(!rebuilt.state.members.contains_key(&lost));
    assert!(rebuilt.notes.iter().any(|note| note.contains("but unknown; it is left")), "{:?}", rebuilt.notes);
    // A host that has lost its plan keeps its members, which are rendered again.
    let first = id(&world, "pg-main/1");
    let gone = world.state.members[&first].host.clone();
    let without: BTreeMap<_, _> = old_plans.into_iter().filter(|(host, _)| *host != gone).collect();
    let rebuilt = older.rebuild(&without);
    assert!(rebuilt.state.members[&first].rendering.is_none() && !rebuilt.state.members[&first].started);
    world.leaders.clear();
    start_control_plane(&mut world, rebuilt.state, &BTreeSet::from([gone.clone()]));
    for number in (1..=3).filter(|number| host_id(*number) != gone) {
        join_again(&mut world, number);
    }
    world.join(4);
    world.run_until("the lost member is replaced", |state| {
        let members = state.members_of(&name("pg-main"));
        members.len() == 3
            && members.values().all(|(_, m)| m.host != gone && m.seen().is_some_and(|s| s.ready))
    });
}

#[test]
fn a_damaged_recovery_copy_is_rejected_with_a_message() {
    let whole = StateCopy::of(&World::with_postgres().state).unwrap().encode();
    for bytes in [&b""[..], b"{", b"not packed", &whole[..whole.len() / 2]] {
        let error = StateCopy::decode(bytes).unwrap_err();
        assert!(error.to_string().contains("keepsake cannot be read"), "{error}");
    }
    assert!(whole.len() * 3 < serde_json::to_vec(&StateCopy::decode(&whole).unwrap()).unwrap().len());
}
