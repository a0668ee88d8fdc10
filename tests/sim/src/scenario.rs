//! The main series. A seed creates a platform, runs a phase of faults and operator actions, and then requires convergence.

use muster_core::state::command::CommandKind;
use muster_model::ids::{MemberId, Name};
use muster_model::time::Millis;
use muster_model::view::Scheduling;

use crate::clocks::{self, Clocks};
use crate::fences::Counts;
use crate::host::FakeHost;
use crate::oracle::unfinished;
use crate::plant::Plant;
use crate::rng::Rng;
use crate::spec::{Platform, has_fencing};
use crate::volumes::Copies;
use crate::world::{MessageFaults, RELIABLE, World, host_id};
use crate::{
    fencing, galera_partition, operators, permanent_loss, restored_disks, s3_late_return, shutdowns,
};

/// The length of the fault phase, and the deadline for convergence, in milliseconds. An update of all services restarts up to
/// 26 members in turn, which alone takes about 300 s.
const FAULTS: u64 = 60_000;
const REPAIR: u64 = 450_000;
/// The time after which a host's removal is abandoned.
const LEAVES: u64 = 250_000;
/// How long the platform must stay converged.
const QUIET: u64 = 5_000;
/// In seeds with clock offsets: the interval of leader changes, and the time without a leader in each.
const LED: u64 = 20_000;
const LEADERLESS: u64 = 1_500;
/// Odd seeds run as a group with a coordinator of 0.1, which stores reasons and member flags as text.
const FORMAT_OF_0_1: u32 = 2;

/// The statistics of a successful run.
#[derive(Debug, Default, Clone)]
pub struct RunStats {
    /// Applied entries.
    pub entries: u64,
    /// Rejected entries.
    pub refused: u64,
    /// The time from the end of the faults until convergence.
    pub repaired_ms: u64,
    pub operations: u64,
    /// The confirmations that operators gave.
    pub confirmations: u64,
    /// Hosts that were permanently removed or lost.
    pub removed: u64,
    /// The outcomes of fences.
    pub fences: Counts,
}

#[derive(Debug, Clone)]
pub struct Failure {
    /// Simulated milliseconds.
    pub at: u64,
    /// The broken invariant, or what did not converge.
    pub what: String,
    /// The last events, and the final state of operations, members and hosts.
    pub history: Vec<String>,
}

/// Creates a seed's empty hosts, and chooses its services.
fn begin(seed: u64, plant: Option<Plant>) -> (World, Platform) {
    let mut world = World::new(seed, 3, plant);
    let extra = world.rng.below(3) as usize;
    if extra > 0 {
        world = World::new(seed ^ 0x5eed, 3 + extra, plant);
    }
    if seed % 2 == 1 {
        world.format = FORMAT_OF_0_1;
    }
    if has_fencing(seed) {
        world.enable_fencing((seed % 11 == 3).then_some((seed / 11 % 3) as usize));
    }
    // In the other seeds, Redis fails over without a lease.
    if has_fencing(seed) && seed % 5 != 1 {
        let is_guarded = plant != Some(Plant::EndlessLeases);
        for host in world.hosts.iter_mut().filter(|host| host.fencing) {
            host.copies = Some(Copies::new(is_guarded));
        }
    }
    if clocks::have_offsets(seed) {
        world.clocks = Some(Clocks::new(seed, &mut world.hosts));
    }
    let platform = Platform::of(seed, world.hosts.len(), &mut world.rng);
    (world, platform)
}

/// The services that a seed chooses.
#[must_use]
pub fn platform(seed: u64) -> Platform {
    begin(seed, None).1
}

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the platform did not converge.
pub fn run(seed: u64, plant: Option<Plant>) -> Result<RunStats, Failure> {
    let (mut world, platform) = begin(seed, plant);
    let result = play(&mut world, &platform, seed);
    outcome(&world, result)
}

/// The result of a run that converged in this time, or ended with this error.
pub(crate) fn outcome(world: &World, result: Result<u64, String>) -> Result<RunStats, Failure> {
    match result {
        Ok(repaired_ms) => Ok(RunStats {
            entries: world.entries.0,
            refused: world.entries.1,
            repaired_ms,
            operations: world.state.operations.len() as u64,
            confirmations: world.confirmations,
            removed: world.hosts.iter().filter(|host| host.removed).count() as u64,
            fences: world.fences.counts,
        }),
        Err(what) => Err(Failure { at: world.now, what, history: history(world) }),
    }
}

fn history(world: &World) -> Vec<String> {
    let lines = world.state.events.iter().rev().take(300);
    let mut lines: Vec<String> =
        lines.map(|e| format!("{:>7} {} {}: {}", e.at.0 - 1_000_000, e.index, e.about, e.text)).collect();
    lines.reverse();
    for (id, op) in world.state.operations.iter().filter(|(_, op)| op.outcome.is_none()) {
        let needs = op.needs_operator.as_ref().map(|needs| needs.reason.text());
        lines.push(format!(
            "operation {id} {} {}: {} needs {needs:?}",
            op.kind.name(),
            op.service,
            op.status
        ));
    }
    for (id, row) in world.state.members.iter() {
        let image = |r: &Option<muster_core::state::Rendering>| r.as_ref().map(|r| r.rendered.image.clone());
        let observed = row.observed.as_ref().map(|o| (o.running, o.ready, o.detail.clone()));
        lines.push(format!(
            "member {id} {} on {}: {:?} has {:?} pending {:?} started {} restarts {} observed {observed:?}",
            row.slot,
            world.state.host_name(&row.host),
            row.phase,
            image(&row.rendering),
            image(&row.pending),
            row.started,
            row.restarts
        ));
    }
    for host in &world.hosts {
        let (has, wants) =
            (host.agent.ledger.generation(), world.state.hosts.get(&host.id).map(|h| h.plan_counter));
        lines.push(format!(
            "host {} acts on {has}, newest {wants:?}, busy {:?}",
            host.number, host.agent.busy
        ));
        for (id, container) in &host.containers {
            let image = &container.created_from.rendered.image;
            lines.push(format!(
                "  member {id}: {image} {:?} restarts {}",
                container.seen.state, container.seen.restarts
            ));
        }
    }
    lines
}

fn play(world: &mut World, platform: &Platform, seed: u64) -> Result<u64, String> {
    world.apply_spec(platform.spec("good-0", 2));
    if world.rng.chance(600) {
        // In the other seeds, faults start while the services are still forming.
        world.run(Millis(30_000))?;
    }
    world.message_faults = MessageFaults {
        lost: world.rng.below(200),
        duplicated: world.rng.below(200),
        delay: world.rng.between(50, 1_000),
    };
    let may_destroy = seed.is_multiple_of(5);
    let mut destruction = (seed % 3 == 2).then(|| Rng::new(!seed ^ 2));
    let mut backups = (seed % 7 == 5).then(|| Rng::new(!seed ^ 6));
    let mut reboots = (has_fencing(seed) && seed % 4 == 2).then(|| Rng::new(!seed ^ 9));
    // Long enough for PostgreSQL's lock to move while its old holder still runs.
    let cut_off = if seed % 8 == 4 { 22_000 } else { 0 };
    // With more than three hosts, the last one may be removed.
    let leaves =
        (seed % 5 == 3 && world.hosts.len() > 3 && platform.can_shrink()).then(|| world.hosts.len() - 1);
    // A separate generator, so that seeds without prompts keep their sequence.
    let mut attention = Rng::new(!seed ^ 1);
    let mut version = 0;
    let end = world.now + FAULTS;
    while world.now < end {
        world.tick()?;
        if world.clocks.is_some() && world.now.is_multiple_of(LED) {
            world.lose_leader(world.now + LEADERLESS);
        }
        if world.now.is_multiple_of(1_000) && world.rng.chance(250) {
            fault(world, may_destroy, cut_off);
        }
        if let Some(chance) = destruction.as_mut().filter(|_| world.now.is_multiple_of(1_000)) {
            destroy(world, chance);
        }
        if let Some(chance) = backups.as_mut().filter(|_| world.now.is_multiple_of(1_000)) {
            restore_old_agent(world, chance);
        }
        if let Some(chance) = reboots.as_mut().filter(|_| world.now.is_multiple_of(1_000)) {
            shutdowns::disturb(world, chance);
        }
        if world.now.is_multiple_of(1_000) && world.rng.chance(60) {
            version += 1;
            operators::act_randomly(world, version, platform);
        }
        if world.now.is_multiple_of(1_000) && platform.has_redis() && attention.chance(150) {
            operators::answer(world);
        }
        if let Some(at) = leaves.filter(|_| world.now.is_multiple_of(2_000) && world.now > end - FAULTS / 2) {
            operators::remove(world, at);
        }
    }
    let mut repaired = repair(world, platform, leaves)?;
    if has_fencing(seed) {
        fencing::lose_a_primary(world)?;
        repaired = repaired.max(repair(world, platform, None)?);
    }
    if permanent_loss::loses_one(seed) && platform.survives_a_host() {
        permanent_loss::one_is_lost(world, seed)?;
    } else if let Some(service) = platform.survives_two_hosts().filter(|_| permanent_loss::loses_two(seed)) {
        permanent_loss::two_are_lost(world, seed, &service)?;
    } else if platform.replaces_servers() {
        s3_late_return::returns_late(world, seed)?;
    } else if platform.can_reshard() && leaves.is_none() {
        reshard(world, platform)?;
    } else if platform.has_galera() {
        galera_partition::runs_on_alone(world)?;
    } else if platform.is_postgres() && attention.chance(500) {
        permanent_loss::hosts_are_lost(world, seed)?;
    } else {
        return restore_one(world, platform, seed, repaired);
    }
    repaired = repaired.max(repair(world, platform, None)?);
    restore_one(world, platform, seed, repaired)
}

/// The last phase, if all agents write disk stamps. Returns the longest repair.
fn restore_one(world: &mut World, platform: &Platform, seed: u64, repaired: u64) -> Result<u64, String> {
    if !world.hosts.iter().all(|host| host.fencing) {
        return Ok(repaired);
    }
    restored_disks::one_is_restored(world, seed)?;
    Ok(repaired.max(repair(world, platform, None)?))
}

/// Adds a fourth Redis shard under faults. The following repair removes it again.
fn reshard(world: &mut World, platform: &Platform) -> Result<(), String> {
    world.apply_spec(platform.spec("good-last", 3));
    let end = world.now + FAULTS;
    while world.now < end {
        world.tick()?;
        if world.now.is_multiple_of(1_000) && world.rng.chance(100) {
            fault(world, false, 0);
        }
    }
    Ok(())
}

pub(crate) fn fault(world: &mut World, may_destroy: bool, cut_off: u64) {
    let now = world.now;
    let mut at = world.rng.below(world.hosts.len() as u64) as usize;
    let span = now + world.rng.between(500, 25_000);
    // Unfinished migrations are rare, so faults prefer their hosts.
    let half_done = world.engines.migrating_hosts();
    if !half_done.is_empty() && world.rng.chance(500) {
        at = world.rng.pick(&half_done).copied().unwrap_or(at);
    }
    match world.rng.below(21) {
        0..=3 if cut_off > 0 => world.hosts[at].mesh_at = span + cut_off,
        0..=3 => world.hosts[at].power_cut(span),
        4 | 5 => world.hosts[at].heard_at = span,
        6 | 7 => world.hosts[at].hears_at = span,
        8 | 9 => (world.hosts[at].heard_at, world.hosts[at].hears_at) = (span, span),
        10 | 11 => world.hosts[at].mesh_at = span + cut_off,
        12 | 13 => world.hosts[at].engine_at = world.hosts[at].engine_at.max(span),
        14 | 15 => world.lose_leader(now + world.hosts[at].number as u64 * 1_500),
        16 | 17 if world.hosts[at].on(now) => world.hosts[at].restart_agent(now),
        16 | 17 => {}
        // A full outage, from which the hosts return at different times.
        18 => {
            for at in 0..world.hosts.len() {
                let until = now + world.rng.between(500, 5_000);
                world.hosts[at].power_cut(until);
            }
        }
        _ => crash(world, at, may_destroy),
    }
}

/// Kills a container, and sometimes destroys its data.
fn crash(world: &mut World, at: usize, may_destroy: bool) {
    let members: Vec<MemberId> = world.hosts[at].containers.keys().copied().collect();
    let Some(member) = world.rng.pick(&members).copied() else { return };
    let untouched = world.hosts.iter().all(|host| host.destroyed.is_empty());
    let row = world.state.members.get(&member).filter(|row| row.has_data);
    let service = row.map(|row| row.slot.service.clone());
    let spare = service.as_ref().is_some_and(|service| world.engines.is_redundant(service, member));
    let tolerable = is_tolerable(world, member);
    let destruction = may_destroy && untouched && spare && world.rng.chance(500) && tolerable;
    let host = &mut world.hosts[at];
    if let Some(container) = host.containers.get_mut(&member).filter(|c| c.seen.running()) {
        container.seen.state = muster_agent::container::status::ContainerPhase::Stopped { code: 137 };
        let empties = spare && world.rng.chance(300);
        let emptied =
            empties && tolerable && service.is_some_and(|service| world.engines.empty(&service, member));
        if destruction && !emptied {
            host.volumes.remove(&member);
            host.destroyed.insert(member);
        }
    }
}

/// Whether this member's data may be lost in addition to earlier losses: a copy remains, and in etcd both peers are ready.
fn is_tolerable(world: &World, member: MemberId) -> bool {
    let Some(row) = world.state.members.get(&member) else { return false };
    let service = &row.slot.service;
    let members = world.state.members_of(service);
    let mut others = members.values().filter(|(id, _)| *id != member);
    let mut whole = || members.len() == 3 && others.all(|(_, row)| row.seen().is_some_and(|seen| seen.ready));
    let stays =
        !world.engines.is_last_copy(service, member) && !has_running_retired_peer(world, service, member);
    stays && (!service.as_str().ends_with("-etcd") || whole())
}

/// Whether a retired member of the service still runs, because its host returned before its replacement had the data. It may
/// be the only copy that was counted, and its agent stops it with the next plan.
fn has_running_retired_peer(world: &World, service: &Name, member: MemberId) -> bool {
    let runs = |host: &FakeHost, id: MemberId| host.containers.get(&id).is_some_and(|c| c.seen.running());
    let others = world.state.members.of(service).filter(|(id, _)| *id != member);
    let mut given_up = others.filter(|(_, row)| !row.is_planned());
    given_up.any(|(id, _)| world.hosts.iter().any(|host| runs(host, id)))
}

/// Sometimes restarts an agent from an older copy of its directory.
fn restore_old_agent(world: &mut World, chance: &mut Rng) {
    let at = chance.below(world.hosts.len() as u64) as usize;
    if chance.chance(40) && world.hosts[at].on(world.now) {
        world.restore_agent(at);
    }
}

/// Destroys the data of a redundant member, at most once per run.
fn destroy(world: &mut World, chance: &mut Rng) {
    if !chance.chance(50) || world.hosts.iter().any(|host| !host.destroyed.is_empty()) {
        return;
    }
    let has_data = |host: &FakeHost, member: &MemberId| {
        // Its agent must know that it had data.
        host.agent.member(*member).filter(|plan| plan.has_data)?;
        let row = world.state.members.get(member).filter(|row| row.has_data)?;
        let spare = world.engines.is_redundant(&row.slot.service, *member) && is_tolerable(world, *member);
        spare.then_some(*member)
    };
    let here = |(at, host): (usize, &FakeHost)| {
        let running = host.containers.iter().filter(|(_, container)| container.seen.running());
        running.filter_map(|(member, _)| Some((at, has_data(host, member)?))).collect::<Vec<_>>()
    };
    let candidates: Vec<(usize, MemberId)> = world.hosts.iter().enumerate().flat_map(here).collect();
    let Some((at, member)) = chance.pick(&candidates).copied() else { return };
    let host = &mut world.hosts[at];
    if let Some(container) = host.containers.get_mut(&member) {
        container.seen.state = muster_agent::container::status::ContainerPhase::Stopped { code: 137 };
    }
    host.volumes.remove(&member);
    host.destroyed.insert(member);
}

/// All faults end, and every host but the one that `leaves` takes members again.
pub(crate) fn end_faults(world: &mut World, leaves: Option<usize>) {
    let now = world.now;
    world.message_faults = RELIABLE;
    world.leader_at = world.leader_at.min(now);
    for host in world.hosts.iter_mut().filter(|host| !host.removed) {
        host.power_at = host.power_at.min(now.max(host.kept_off));
        host.engine_at = host.engine_at.min(now.max(host.kept_off));
        if host.shutdown.is_some() {
            host.power_cut(now);
        }
        host.heard_at = now;
        host.hears_at = now;
        host.mesh_at = now;
    }
    for number in (1..=world.hosts.len()).filter(|number| Some(number - 1) != leaves) {
        let host = host_id(number);
        world.enter(CommandKind::SetScheduling { host, scheduling: Scheduling::Open, outage: false });
    }
}

/// Ends all faults, applies a good spec, and returns the time until the platform has converged and stays so.
fn repair(world: &mut World, platform: &Platform, mut leaves: Option<usize>) -> Result<u64, String> {
    let now = world.now;
    end_faults(world, leaves);
    world.apply_spec(platform.spec("good-last", 2));
    let mut converged_since = None;
    let mut missing = String::new();
    let deadline = now + REPAIR + leaves.map_or(0, |_| LEAVES);
    while world.now < deadline {
        world.tick()?;
        if world.now.is_multiple_of(5_000) {
            operators::intervene(world, now);
        }
        if let Some(at) = leaves {
            if world.now.is_multiple_of(2_000) && operators::remove(world, at) {
                leaves = None;
            } else if world.now > now + LEAVES {
                operators::keep(world, at);
                leaves = None;
            }
            continue;
        }
        match unfinished(world) {
            None => {
                let since = *converged_since.get_or_insert(world.now);
                if world.now - since >= QUIET {
                    return Ok(since - now);
                }
            }
            Some(what) => (converged_since, missing) = (None, what),
        }
    }
    Err(format!("after {REPAIR} ms without faults: {missing}"))
}
