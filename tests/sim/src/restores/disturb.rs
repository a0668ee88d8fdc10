//! The faults of the restore and clone series, and the operator's responses.

use muster_agent::container::status::ContainerPhase;
use muster_core::review::restore;
use muster_core::state::SwapStep;
use muster_core::state::command::{CommandKind, Verb};

use super::APP;
use crate::world::{MessageFaults, World, name};

/// How long an operator keeps a host off after confirming that it is: longer than any message travels.
const KEPT_OFF: u64 = 60_000;

pub fn degrade_network(world: &mut World) {
    let rng = &mut world.rng;
    world.message_faults =
        MessageFaults { lost: rng.below(200), duplicated: rng.below(200), delay: rng.between(50, 1_000) };
}

/// Called once a second.
pub fn fault(world: &mut World) {
    let (now, at) = (world.now, world.rng.below(world.hosts.len() as u64) as usize);
    let until = now + world.rng.between(3_000, 40_000);
    let host = &mut world.hosts[at];
    match world.rng.below(120) {
        0 | 1 => world.lose_leader(now + 3_000),
        2 | 3 if host.on(now) => host.restart_agent(now),
        4 if host.on(now) => host.power_cut(until),
        5 => host.hears_at = until,
        6 => (host.heard_at, host.hears_at) = (until, until),
        7 if host.on(now) => host.engine_at = until,
        8 | 9 => {
            let others = host.containers.values_mut().filter(|it| it.seen.slot.service.as_str() != APP);
            for container in others.filter(|it| it.seen.running()) {
                container.seen.state = ContainerPhase::Stopped { code: 137 };
            }
        }
        _ => {}
    }
}

/// Powers off the hosts that the service's operation asks about, and keeps their old containers from starting again.
pub fn confirm(world: &mut World, service: &str) {
    let Some((operation, row)) = world.state.holder(&name(service)) else { return };
    let (Some(SwapStep::Confirm { lost }), Some(_)) = (row.swap_step(), &row.needs_operator) else {
        return;
    };
    for host in world.hosts.iter_mut().filter(|host| lost.contains(&host.id)) {
        host.kept_off = world.now + KEPT_OFF;
        host.power_cut(host.kept_off);
        host.containers.clear();
    }
    world.enter(CommandKind::SteerOperation { operation, verb: Verb::Continue });
}

/// Restores the newest kept set that can be restored.
pub fn recall(world: &mut World) {
    let state = &world.state;
    let newest = state.kept.keys().rev().find_map(|set| restore::recall(state, &set.to_string()).ok());
    if let Some(accepted) = newest {
        world.enter(accepted.command(&world.state));
    }
}
