//! An S3 server is lost until it is fenced or retired, and returns while a peer also has a stale plan. No object that it
//! accepts then may be lost.

use muster_core::state::Phase;
use muster_model::time::Millis;

use crate::engines::S3;
use crate::rng::Rng;
use crate::world::{MessageFaults, RELIABLE, World};

/// The deadline for its retirement, which includes a heal before and after the fence.
const LOST: u64 = 200_000;
/// How long the run continues after its return.
const AFTERWARDS: Millis = Millis(20_000);

/// Runs this phase. It uses a separate generator, so that other seeds keep their sequence.
pub fn returns_late(world: &mut World, seed: u64) -> Result<(), String> {
    let mut chance = Rng::new(!seed ^ 2);
    world.message_faults = MessageFaults { lost: 100, duplicated: 100, delay: 500 };
    let servers = world.places(S3);
    let Some((lost, at)) = chance.pick(&servers).copied() else { return Ok(()) };
    // Either the host loses power, or only its agent is unreachable and its server keeps accepting objects.
    let powered_off = chance.chance(500);
    // It returns shortly after it is fenced, or shortly after it is retired.
    let early = chance.chance(500);
    let end = world.now + LOST;
    let is_due = |world: &World| {
        let row = world.state.members.get(&lost);
        row.is_none_or(|row| row.phase != Phase::Active || early && row.shut_out.is_some())
    };
    while world.now < end && !is_due(world) {
        let host = &mut world.hosts[at];
        (host.heard_at, host.hears_at) = (world.now + 1_000, world.now + 1_000);
        if powered_off && host.on(world.now) {
            host.power_cut(end);
        }
        world.tick()?;
    }
    world.run(Millis(chance.below(3_000)))?;
    let others: Vec<usize> = servers.iter().map(|(_, other)| *other).filter(|other| *other != at).collect();
    let now = world.now;
    if let Some(other) = chance.pick(&others).copied() {
        world.hosts[other].power_cut(now + chance.between(500, 3_000));
        cut_off(world, other, now + chance.between(3_000, 15_000));
    }
    world.hosts[at].power_at = world.hosts[at].power_at.min(now + chance.below(3_000));
    world.hosts[at].engine_at = world.hosts[at].power_at;
    cut_off(world, at, now + chance.between(3_000, 15_000));
    // Sometimes a peer is also partitioned from the mesh.
    if let Some(third) = chance.pick(&others).copied().filter(|_| chance.chance(500)) {
        world.hosts[third].mesh_at = now + chance.between(5_000, 20_000);
    }
    world.run(AFTERWARDS)?;
    world.message_faults = RELIABLE;
    Ok(())
}

/// Partitions a host from the coordinators, in both directions.
fn cut_off(world: &mut World, at: usize, until: u64) {
    (world.hosts[at].heard_at, world.hosts[at].hears_at) = (until, until);
}
