//! Permanent loss of hosts: two with etcd's majority or with PostgreSQL's primary and standby; one with data of MariaDB, a
//! replicated Redis or S3; or two of MariaDB, Redis or a five-host S3. New hosts join, and the simulated operators confirm
//! the loss.

use std::collections::BTreeSet;

use muster_core::facts::mass_failure_hold;
use muster_core::reconcile::replace_refusal;
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::{OperationKind, Phase};
use muster_model::ids::{HostId, MemberId, Name, OperationId, Slot};
use muster_model::time::Millis;

use crate::engines::{ETCD, MARIADB, POSTGRES, REDIS, REPLICATED, S3};
use crate::host::FakeHost;
use crate::questions::{Question, Topic};
use crate::rng::Rng;
use crate::world::{MessageFaults, RELIABLE, World, name};

/// How long faults continue after the loss.
const AFTERWARDS: u64 = 120_000;
/// The time after which operators replace the members that Muster has not replaced automatically.
const PATIENCE: Millis = Millis(60_000);
/// The time that the survivors need to recover. An earlier fault would count as a second loss.
const NOTICED: Millis = Millis(10_000);

/// Whether a seed loses one host, provided that its platform tolerates that.
#[must_use]
pub const fn loses_one(seed: u64) -> bool {
    seed % 13 == 10
}

/// Loses one host whose data is replicated. Only a Redis master's unreplicated writes may be lost.
pub fn one_is_lost(world: &mut World, seed: u64) -> Result<(), String> {
    let mut chance = Rng::new(!seed ^ 4);
    let Some(lost) = spared(world, &mut chance) else { return Ok(()) };
    lose(&mut world.hosts[lost]);
    // Its volumes must not count as copies.
    world.hosts[lost].volumes.clear();
    world.join_host();
    world.run(NOTICED)?;
    aftermath(world, &mut chance)
}

/// Powers a host off permanently.
fn lose(host: &mut FakeHost) {
    host.power_cut(u64::MAX);
    host.removed = true;
}

/// Picks a host with members of MariaDB, a replicated Redis or S3, all of which are redundant.
fn spared(world: &World, chance: &mut Rng) -> Option<usize> {
    let members = [MARIADB, REPLICATED, S3].map(name).into_iter().flat_map(|service| {
        let places = world.places(service.as_str()).into_iter();
        places.map(|(id, at)| (at, world.engines.is_redundant(&service, id))).collect::<Vec<_>>()
    });
    let members: Vec<(usize, bool)> = members.collect();
    let mut hosts: Vec<usize> = members.iter().map(|(at, _)| *at).collect();
    hosts.retain(|at| members.iter().all(|(other, spared)| other != at || *spared));
    chance.pick(&hosts).copied()
}

/// Whether a seed loses two hosts, provided that its platform can recover from that.
#[must_use]
pub const fn loses_two(seed: u64) -> bool {
    seed % 16 >= 10
}

/// Loses two hosts of a service. A copy of all data survives, but recovery may need a confirmation. Only what its prompt
/// states may be lost.
pub fn two_are_lost(world: &mut World, seed: u64, service: &Name) -> Result<(), String> {
    let mut chance = Rng::new(!seed ^ 8);
    let Some(lost) = pair(world, service, &mut chance) else { return Ok(()) };
    world.engines.flush_received();
    // Sometimes the survivors are partitioned first, and so fall behind.
    if service.as_str() != REDIS && chance.chance(400) {
        let before = chance.between(1_000, 10_000);
        let back = world.now + before + chance.between(2_000, 30_000);
        let left = world.places(service.as_str()).into_iter().filter(|(_, at)| !lost.contains(at));
        left.for_each(|(_, at)| world.hosts[at].mesh_at = back);
        world.run(Millis(before))?;
    }
    for at in lost {
        lose(&mut world.hosts[at]);
        // The Redis cluster model still needs the lost masters' data to check each failover.
        if service.as_str() != REDIS {
            world.hosts[at].volumes.clear();
        }
        world.run(Millis(chance.below(4) * 1_000))?;
    }
    world.run(NOTICED)?;
    for _ in lost {
        world.join_host();
    }
    aftermath(world, &mut chance)
}

/// Picks two hosts whose loss leaves a copy of all data. In a Redis cluster both have a master, which prevents elections.
fn pair(world: &World, service: &Name, chance: &mut Rng) -> Option<[usize; 2]> {
    let member = |(id, at): (MemberId, usize)| {
        let row = world.state.members.get(&id)?;
        let leads = row.seen().is_some_and(|seen| seen.role.as_deref() == Some("master"));
        // A Redis slot's tens are its shard. Other services have one group of copies.
        Some((row.slot.index / 10, leads || service.as_str() != REDIS, at))
    };
    let members: Vec<(u32, bool, usize)> =
        world.places(service.as_str()).into_iter().filter_map(member).collect();
    let hosts: BTreeSet<usize> =
        members.iter().filter(|(_, wanted, _)| *wanted).map(|(_, _, at)| *at).collect();
    let pairs = hosts.iter().flat_map(|one| hosts.range(one + 1..).map(move |other| [*one, *other]));
    let has_copies = |pair: &[usize; 2]| {
        let is_left = |shard: u32| members.iter().any(|(own, _, at)| *own == shard && !pair.contains(at));
        members.iter().all(|(shard, _, _)| is_left(*shard))
    };
    let pairs: Vec<[usize; 2]> = pairs.filter(has_copies).collect();
    chance.pick(&pairs).copied()
}

/// Loses two hosts of PostgreSQL. It uses a separate generator, so that other seeds keep their sequence.
pub fn hosts_are_lost(world: &mut World, seed: u64) -> Result<(), String> {
    let mut chance = Rng::new(!seed ^ 3);
    let lost = pick_postgres_hosts(world, &mut chance);
    let on = |(_, at): &(_, usize)| !lost.contains(at);
    let left: Vec<usize> = world.places(ETCD).iter().filter(|place| on(place)).map(|(_, at)| *at).collect();
    // Sometimes the surviving etcd members are partitioned first, and may miss a failover.
    if chance.chance(600) {
        let back = world.now + chance.between(3_000, 40_000);
        for at in left {
            world.hosts[at].mesh_at = back;
        }
        world.run(Millis(chance.between(1_000, 10_000)))?;
        if chance.chance(500) {
            restart_leader(world);
            world.run(Millis(chance.between(1_000, 25_000)))?;
        }
    }
    for at in &lost {
        // A partitioned member may have been retired since the hosts were picked.
        if has_other_voter(world, *at) {
            lose(&mut world.hosts[*at]);
        }
        world.run(Millis(chance.below(4) * 1_000))?;
    }
    for _ in lost {
        world.join_host();
    }
    aftermath(world, &mut chance)
}

/// Whether etcd keeps a voter without this host. A quorum recovery needs one.
fn has_other_voter(world: &World, without: usize) -> bool {
    world.places(ETCD).into_iter().any(|(id, at)| {
        at != without && !world.hosts[at].removed && world.engines.is_etcd_voter(&world.hosts[at], id)
    })
}

/// Injects message loss and short faults while the operators recover the platform.
fn aftermath(world: &mut World, chance: &mut Rng) -> Result<(), String> {
    world.message_faults = MessageFaults { lost: 100, duplicated: 100, delay: 500 };
    let end = world.now + AFTERWARDS;
    while world.now < end {
        world.tick()?;
        if world.now.is_multiple_of(5_000) {
            crate::operators::intervene(world, end);
        }
        if world.now.is_multiple_of(1_000) && chance.chance(60) {
            short_fault(world, chance);
        }
    }
    world.message_faults = RELIABLE;
    Ok(())
}

/// Picks the hosts of the primary and its synchronous standby, or of two etcd members.
fn pick_postgres_hosts(world: &World, chance: &mut Rng) -> Vec<usize> {
    let protected = world.engines.protected();
    let places = world.places(POSTGRES).into_iter().filter(|(id, _)| protected.contains(id));
    let mut hosts: Vec<usize> = places.map(|(_, at)| at).collect();
    if hosts.len() != 2 || chance.chance(500) {
        hosts = world.places(ETCD).into_iter().map(|(_, at)| at).collect();
        let spared = chance.below(hosts.len() as u64) as usize;
        hosts.remove(spared);
    }
    hosts
}

/// Kills PostgreSQL's primary, which may cause a failover.
fn restart_leader(world: &mut World) {
    let Some(leader) = world.engines.protected().first().copied() else { return };
    let containers = world.hosts.iter_mut().filter_map(|host| host.containers.get_mut(&leader));
    for container in containers.filter(|container| container.seen.running()) {
        container.seen.state = muster_agent::container::status::ContainerPhase::Stopped { code: 137 };
    }
}

/// Injects one short fault.
fn short_fault(world: &mut World, chance: &mut Rng) {
    let now = world.now;
    let at = chance.below(world.hosts.len() as u64) as usize;
    let until = now + chance.between(500, 8_000);
    match chance.below(4) {
        0 => world.lose_leader(now + 1_500),
        1 => world.hosts[at].power_cut(until),
        2 => world.hosts[at].mesh_at = world.hosts[at].mesh_at.max(until),
        _ if world.hosts[at].on(now) => world.hosts[at].restart_agent(now),
        _ => {}
    }
}

/// Whether an operator confirms that the hosts in question are permanently lost: only if they all are.
pub fn confirms_loss(world: &mut World, asked: &Question) -> bool {
    let hosts = asked.hosts(world);
    let all = !hosts.is_empty() && hosts.iter().all(|at| world.hosts[*at].removed);
    if all {
        world.confirmations += 1;
        if asked.topic == Topic::PostgresLost {
            world.engines.accept_postgres_loss(&world.hosts);
        }
    }
    all
}

/// Confirms what MariaDB or a Redis asks, if all unreachable hosts are permanently lost.
fn answer(world: &mut World) {
    let asks = |id: &OperationId| Some((*id, world.questions.open(&world.state, *id)?));
    let open = world.state.operations.keys().filter_map(asks);
    let open = open.filter(|(_, asked)| matches!(asked.topic, Topic::MariadbExcluded | Topic::RedisOff));
    let open: Vec<(OperationId, Question)> = open.collect();
    for (operation, asked) in open {
        let hosts = asked.hosts(world);
        if hosts.is_empty() || !hosts.iter().all(|at| world.hosts[*at].removed) {
            continue;
        }
        hosts.into_iter().for_each(|at| world.engines.confirm_off(at, world.now));
        if asked.topic == Topic::MariadbExcluded {
            world.engines.accept_mariadb_loss();
        }
        world.confirmations += 1;
        world.enter(CommandKind::SteerOperation { operation, verb: Verb::Continue });
    }
}

/// The operators' response to lost hosts: release the mass-failure hold, confirm, replace the members, remove the hosts.
pub fn handle_lost_hosts(world: &mut World) {
    let is_gone = |host: &&FakeHost| host.removed && world.state.hosts.contains_key(&host.id);
    let gone: Vec<HostId> = world.hosts.iter().filter(is_gone).map(|host| host.id.clone()).collect();
    if gone.is_empty() {
        return;
    }
    if mass_failure_hold(&world.state).is_some() {
        world.enter(CommandKind::ReleaseBrake);
    }
    answer(world);
    let now = world.clock();
    let patient = |id: &HostId| world.state.hosts.get(id).is_some_and(|row| now.since(row.since) < PATIENCE);
    let members = world.state.members.values().filter(|row| row.phase == Phase::Active);
    let lost = members.filter(|row| gone.contains(&row.host) && !patient(&row.host));
    let slots: Vec<Slot> = lost.map(|row| row.slot.clone()).collect();
    for Slot { service, index } in slots {
        // With two S3 servers lost, the first replacement needs this confirmation.
        let confirm_lost = service.as_str() == S3 && gone.len() > 1;
        if replace_refusal(&world.state, &service, index, confirm_lost, now).is_none() {
            let kind = OperationKind::Replace { slot: index, confirm_lost };
            world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }
    for host in gone {
        world.enter(CommandKind::RemoveHost { host });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::platform;

    #[test]
    fn about_one_seed_in_a_hundred_loses_two_hosts_of_each_engine() {
        let losing = (0..1_000).filter(|seed| loses_two(*seed));
        let services: Vec<Name> = losing.filter_map(|seed| platform(seed).survives_two_hosts()).collect();
        for service in [MARIADB, REDIS, REPLICATED, S3] {
            let count = services.iter().filter(|other| other.as_str() == service).count();
            assert!((5..=20).contains(&count), "{service}: {count}");
        }
    }
}
