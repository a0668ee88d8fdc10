//! Hosts that return late, with an older disk, or as another server, and the correction of the platform's time.

use muster_model::observed::RestoredDisk;

use super::outages::upgraded;
use super::*;
use crate::state::Phase;
use crate::state::format::FORMAT_6;

/// PostgreSQL, a replica, and the number of its host.
fn with_replica() -> (World, MemberId, usize) {
    let (mut world, primary) = upgraded();
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    let (replica, row) = world.state.members.of(&name("pg-main")).find(|(id, _)| *id != primary).unwrap();
    let number = (1..=3).find(|number| host_id(*number) == row.host).unwrap();
    (world, replica, number)
}

/// The replica's host is lost, and its successor is placed on a fourth host, which does not report yet.
fn in_reserve() -> (World, MemberId, usize) {
    let (mut world, replica, number) = with_replica();
    world.join(4);
    world.down(number);
    world.run_for(Millis::seconds(850));
    world.silent.insert(host_id(4));
    world.run_until("a successor", |state| {
        state.members_on(&host_id(4)).any(|(_, it)| it.is_of(&name("pg-main")))
    });
    assert!(world.state.members[&replica].in_reserve);
    (world, replica, number)
}

#[test]
fn a_lost_member_takes_its_slot_again_if_its_successor_cannot_get_the_data() {
    let (mut world, replica, number) = in_reserve();
    world.up(number, "boot-2");
    world.run_for(Millis::seconds(20));
    assert!(world.state.members[&replica].in_reserve, "the successor may still get its copy");
    world.down(4);
    world.run_for(Millis::seconds(20));
    let row = &world.state.members[&replica];
    assert!(row.phase == Phase::Active && row.seen().is_some_and(|seen| seen.running), "{row:?}");
}

#[test]
fn a_lost_member_is_given_up_once_its_successor_has_the_data() {
    let (mut world, replica, number) = in_reserve();
    world.silent.remove(&host_id(4));
    world.up(number, "boot-2");
    world.run_until("it is gone", |state| !state.members.contains_key(&replica));
}

fn report_restore(world: &mut World, number: usize, held: MemberId) {
    let restored =
        RestoredDisk { mark: 9, noticed: world.now, held: [held].into(), ..RestoredDisk::default() };
    Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(number)).unwrap().facts).restored = Some(restored);
    world.emptied.insert(held);
    world.agents();
}

pub(super) fn restored() -> World {
    let (mut world, replica, number) = with_replica();
    report_restore(&mut world, number, replica);
    world
}

#[test]
fn a_restored_member_is_replaced_and_never_accepted_while_its_peers_have_data() {
    let (mut world, replica, number) = with_replica();
    report_restore(&mut world, number, replica);
    world.run_for(Millis::seconds(5));
    assert!(world.state.operations.values().all(|it| it.outcome.is_some()), "its original may still connect");
    world.run_until("it is gone", |state| {
        state.members.get(&replica).inspect(|row| assert_eq!(row.accepts_restore, None)).is_none()
    });
}

#[test]
fn only_a_host_that_is_down_is_given_up_and_its_name_becomes_free() {
    let (mut world, _, number) = with_replica();
    let (host, former) = (host_id(number), name(&format!("vps-{number}")));
    assert!(world.propose(CommandKind::GiveUpHost { host: host.clone() }).is_err());
    world.down(number);
    for _ in 0..2 {
        world.must(CommandKind::GiveUpHost { host: host.clone() });
    }
    assert_eq!(world.state.host_name(&host), format!("{former}-lost"));
    assert!(world.state.host_named(&former).is_none());
}

#[test]
fn after_a_correction_of_the_time_a_lost_member_waits_no_longer_than_usual() {
    let (mut world, replica, number) = with_replica();
    let right = world.now;
    world.join(4);
    world.now = right.after(Millis::seconds(8 * 3_600));
    world.down(number);
    world.must(CommandKind::CorrectTime { to: right });
    world.now = right;
    assert_eq!(world.state.at, right);
    world.run_for(Millis::seconds(850));
    assert_eq!(world.state.members[&replica].phase, Phase::Active);
    world.run_until("it is replaced", |state| state.members[&replica].phase != Phase::Active);
}
