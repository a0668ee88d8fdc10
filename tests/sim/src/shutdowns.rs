//! Hosts that shut down in an orderly way: the agent announces it and waits, and the hook stops what still runs.

use muster_agent::container::status::ContainerPhase;
use muster_core::reconcile::prepares_shutdown;

use crate::rng::Rng;
use crate::world::World;

/// The agent's timeouts, in milliseconds.
const PROGRESS_TIMEOUT: u64 = 5_000;
const DELAY_MAX: u64 = 75_000;

/// A shutdown in progress.
#[derive(Debug, Clone, Copy)]
pub struct Shutdown {
    began: u64,
    /// When a leader last asked for more time.
    asked: u64,
    /// For how long the host then stays off.
    off: u64,
}

/// Starts the shutdown of a host, unless it is off.
pub fn begin(world: &mut World, at: usize, off: u64) {
    let (now, host) = (world.now, &mut world.hosts[at]);
    if host.on(now) && !host.removed {
        host.shutdown.get_or_insert(Shutdown { began: now, asked: now, off });
    }
}

/// Sometimes reboots one host, or all of them.
pub fn disturb(world: &mut World, chance: &mut Rng) {
    if !chance.chance(60) {
        return;
    }
    let (count, first) = (world.hosts.len(), chance.below(world.hosts.len() as u64) as usize);
    for at in if chance.chance(200) { 0..count } else { first..first + 1 } {
        begin(world, at, chance.between(500, 25_000));
    }
}

/// Powers the host off once its agent has stopped waiting.
pub fn tick(world: &mut World, at: usize) {
    let (now, host) = (world.now, &mut world.hosts[at]);
    let Some(shutdown) = &mut host.shutdown else { return };
    let is_connected = world.leader_at <= now && host.hears_at <= now && host.heard_at <= now;
    if is_connected && prepares_shutdown(&world.state, &host.id) {
        shutdown.asked = now;
    }
    if now - shutdown.asked < PROGRESS_TIMEOUT && now - shutdown.began < DELAY_MAX {
        return;
    }
    let until = now + shutdown.off;
    for container in host.containers.values_mut().filter(|it| it.seen.running()) {
        container.seen.state = ContainerPhase::Stopped { code: 0 };
        world.engines.stop(container, now);
    }
    host.power_cut(until);
}
