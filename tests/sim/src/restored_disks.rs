//! Hosts that return with an earlier state of their disk, and the stamps by which their agents notice it.

use std::collections::BTreeSet;

use muster_agent::decide::disk_stamp::DiskStamp;
use muster_agent::state::persistent::PersistentState;
use muster_core::facts::layout_of;
use muster_model::ids::MemberId;
use muster_model::time::Millis;

use crate::host::FakeHost;
use crate::plant::Plant;
use crate::rng::Rng;
use crate::world::{MessageFaults, RELIABLE, World};

/// The time in which every member is rebuilt or started.
const REBUILT_WITHIN: u64 = 400_000;

/// What a snapshot has of the agent's directory.
pub struct Snapshot(PersistentState, DiskStamp);

impl Snapshot {
    #[must_use]
    pub fn of(host: &FakeHost) -> Self {
        Self(host.agent.ledger.clone(), host.disk_stamp.clone())
    }

    /// Powers the host off until this time, and puts the snapshot back.
    pub fn restore(self, host: &mut FakeHost, until: u64) {
        (host.agent.ledger, host.disk_stamp) = (self.0, self.1);
        host.power_cut(until);
    }
}

/// One test write and one heartbeat of a host.
pub fn exchange_stamps(world: &mut World, at: usize, has_leader: bool) {
    let (now, time, host) = (world.now, world.clock(), &mut world.hosts[at]);
    if !host.disk_stall.contains(&now) && world.plant != Some(Plant::NoDiskStamps) {
        host.disk_stamp = host.agent.disk.next();
        host.agent.disk.written(host.disk_stamp.clone());
    }
    if has_leader && host.heard_at <= now {
        let reported = host.agent.disk.counts(&host.id);
        let known = world.disk_stamps.exchange(&world.state, &host.id, |id| reported.get(id).copied());
        if host.hears_at <= now {
            host.agent.disk.acknowledged(&host.id, known, time, host.stamp(now));
        }
    }
}

/// Restores one host of a converged platform. The leader is often lost with it.
///
/// The engines' models keep no history, so a member that has a copy elsewhere loses its data, while its agent still finds a
/// volume. It must never run again. The others keep their data, and must start on it.
///
/// # Errors
/// An invariant was broken, or a member was not replaced without an operator.
pub fn one_is_restored(world: &mut World, seed: u64) -> Result<(), String> {
    let mut chance = Rng::new(!seed ^ 11);
    let at = chance.below(world.hosts.len() as u64) as usize;
    let snapshot = Snapshot::of(&world.hosts[at]);
    world.run(Millis(chance.between(2_000, 20_000)))?;
    let rows = world.state.members_on(&world.hosts[at].id).filter(|(_, row)| row.has_data);
    let has_copy = |name| {
        let layout = world.state.services.get(name).and_then(|row| layout_of(name, row));
        layout.is_some_and(|it| it.slots > 1 && !it.exclusive)
    };
    let outdated: BTreeSet<MemberId> =
        rows.filter(|(_, row)| has_copy(&row.slot.service)).map(|(id, _)| id).collect();
    let is_spare = |id: &MemberId| world.engines.is_redundant(&world.state.members[id].slot.service, *id);
    if world.hosts[at].removed || !outdated.iter().all(is_spare) {
        return Ok(());
    }
    let host = &mut world.hosts[at];
    snapshot.restore(host, world.now + chance.between(500, 40_000));
    host.volumes.retain(|id, _| !outdated.contains(id));
    host.outdated.clone_from(&outdated);
    if chance.chance(500) {
        world.lose_leader(world.now + 1_500);
    }
    world.message_faults = MessageFaults { lost: 100, duplicated: 100, delay: 500 };
    let end = world.now + REBUILT_WITHIN;
    while let Some(left) = outdated.iter().find(|id| world.state.members.contains_key(id)) {
        world.tick()?;
        let runs = |id: &&MemberId| world.hosts[at].containers.get(id).is_some_and(|it| it.seen.running());
        if let Some(id) = outdated.iter().find(runs) {
            return Err(format!("member {id} runs on the older data of a restored disk"));
        }
        if world.now >= end {
            return Err(format!("member {left} of a restored disk was not replaced"));
        }
    }
    world.message_faults = RELIABLE;
    Ok(())
}
