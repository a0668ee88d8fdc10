//! Simulated operators, who apply specs, start and steer operations, give confirmations and remove hosts.

use std::collections::BTreeMap;

use muster_core::reconcile::{maintenance_refusal, replace_refusal, rollback_of};
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::{Operation, OperationKind, Phase};
use muster_model::ids::{OperationId, Slot};
use muster_model::view::Scheduling;

use crate::engines::{REDIS, REPLICATED};
use crate::permanent_loss;
use crate::questions::{Question, Topic};
use crate::spec::Platform;
use crate::world::{World, host_id, name, stamp};

/// How long a host stays off after a confirmation. The failover must complete before it returns.
const KEPT_OFF: u64 = 45_000;
/// How long operators wait before they accept the loss of a member whose host is up.
const PATIENCE: u64 = 60_000;

/// Takes one random action, which may be a harmful one.
pub fn act_randomly(world: &mut World, version: u32, platform: &Platform) {
    let services = platform.services();
    let service = world.rng.pick(&services).cloned().unwrap_or_else(|| name("web"));
    match world.rng.below(8) {
        0 | 1 => {
            let replicas = world.rng.between(1, 3) as u32;
            world.apply_spec(platform.spec(&format!("good-{version}"), replicas));
        }
        2 => world.apply_spec(platform.spec(&format!("bad-{version}"), 2)),
        3 => {
            let to = Some(world.rng.between(1, 3) as u32);
            world.enter(CommandKind::StartOperation {
                service,
                kind: OperationKind::Switchover { to },
                seen: None,
            });
        }
        4 => {
            world.enter(CommandKind::StartOperation {
                service,
                kind: OperationKind::Restart { slot: None },
                seen: None,
            });
        }
        5 => {
            let kind = rollback_of(&world.state, &service);
            world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
        6 => {
            let host = host_id(world.rng.between(1, world.hosts.len() as u64) as usize);
            let scheduling = match world.rng.below(1_000) {
                0..=249 => Scheduling::Cordoned,
                250..=499 => Scheduling::Maintenance,
                _ => Scheduling::Open,
            };
            let asked = scheduling == Scheduling::Maintenance;
            if !asked || maintenance_refusal(&world.state, &host, false, &[], stamp(world.now)).is_none() {
                world.enter(CommandKind::SetScheduling { host, scheduling, outage: false });
            }
        }
        _ => {
            let open: BTreeMap<OperationId, Verb> = world
                .state
                .operations
                .iter()
                .filter(|(_, op)| op.outcome.is_none())
                .map(|(id, op)| {
                    (*id, if op.needs_operator.is_some() { Verb::Continue } else { Verb::Cancel })
                })
                .collect();
            for (operation, verb) in open {
                if verb == Verb::Cancel || may_continue(world, operation, None) {
                    world.enter(CommandKind::SteerOperation { operation, verb });
                }
            }
        }
    }
}

/// Acts as an attentive operator: replaces members that lost their data, resumes paused updates and procedures, restarts
/// held updates, and cancels other paused operations.
pub fn intervene(world: &mut World, faults_end: u64) {
    replace_lost(world);
    permanent_loss::handle_lost_hosts(world);
    let waiting: Vec<(OperationId, Verb)> = world
        .state
        .operations
        .iter()
        .filter(|(_, op)| op.outcome.is_none() && op.needs_operator.is_some())
        .map(|(id, op)| match op.kind {
            OperationKind::Procedure(_) => (*id, Verb::Continue),
            _ if op.kind.is_rollout() => (*id, Verb::Continue),
            // An automatic switchover away from a leaving member may be late. If cancelled, it is not retried in this run.
            OperationKind::Switchover { .. } if is_late(world, *id) => (*id, Verb::Continue),
            _ => (*id, Verb::Cancel),
        })
        .collect();
    for (operation, verb) in waiting {
        if verb == Verb::Cancel || may_continue(world, operation, Some(faults_end)) {
            world.enter(CommandKind::SteerOperation { operation, verb });
        }
    }
    let held: Vec<_> = world
        .state
        .services
        .iter()
        .filter(|(_, service)| service.held == Some(service.revision))
        .map(|(name, _)| name.clone())
        .collect();
    for service in held {
        world.enter(CommandKind::StartOperation { service, kind: OperationKind::Update, seen: None });
    }
}

/// Whether a switchover is paused only because no new primary has appeared yet.
fn is_late(world: &World, operation: OperationId) -> bool {
    world.questions.open(&world.state, operation).is_some_and(|asked| asked.topic == Topic::LateSwitchover)
}

/// Replaces the members that report a lost volume.
fn replace_lost(world: &mut World) {
    let lost = world.state.members.values().filter(|row| row.phase == Phase::Active && row.has_lost_data());
    let slots: Vec<Slot> = lost.map(|row| row.slot.clone()).collect();
    for Slot { service, index } in slots {
        if replace_refusal(&world.state, &service, index, false, stamp(world.now)).is_none() {
            let kind = OperationKind::Replace { slot: index, confirm_lost: false };
            world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }
}

/// Responds to Redis's confirmation prompts during the fault phase. They are rare, and would otherwise be missed.
pub fn answer(world: &mut World) {
    let asks = |op: &Operation| op.outcome.is_none() && op.needs_operator.is_some();
    let here = |op: &Operation| [REDIS, REPLICATED].contains(&op.service.as_str());
    let open = world.state.operations.iter().filter(|(_, op)| asks(op) && here(op));
    let open: Vec<OperationId> = open.map(|(id, _)| *id).collect();
    for operation in open {
        if may_continue(world, operation, None) {
            world.enter(CommandKind::SteerOperation { operation, verb: Verb::Continue });
        }
    }
}

/// Whether a truthful operator resumes a paused operation. Before confirming that a host is off, they power it off.
/// `faults_end` is when the faults end, which may be in the future.
fn may_continue(world: &mut World, operation: OperationId, faults_end: Option<u64>) -> bool {
    let Some(op) = world.state.operations.get(&operation) else { return false };
    if op.needs_operator.is_none() {
        return false;
    }
    let replicated = op.service.as_str() == REPLICATED;
    let Some(asked) = world.questions.open(&world.state, operation) else { return true };
    match asked.topic {
        Topic::LateSwitchover => true,
        Topic::EtcdLost | Topic::PostgresLost => permanent_loss::confirms_loss(world, &asked),
        Topic::MariadbExcluded => {
            let silent = asked.hosts(world);
            // The faults are over, so the host is about to return.
            if faults_end.is_some() && !silent.is_empty() {
                return false;
            }
            silent.into_iter().for_each(|at| keep_off(world, at));
            world.engines.accept_mariadb_loss();
            true
        }
        Topic::RedisOff => confirms_off(world, &asked, replicated, faults_end),
    }
}

/// Whether an operator confirms that the hosts of some Redis members are off, after powering them off.
fn confirms_off(world: &mut World, asked: &Question, replicated: bool, faults_end: Option<u64>) -> bool {
    let is_up = |at: usize| world.state.hosts.get(&world.hosts[at].id).is_some_and(|row| row.is_up());
    let hosts: Vec<(usize, bool)> = asked.hosts(world).into_iter().map(|at| (at, is_up(at))).collect();
    let now = world.now;
    for (at, up) in &hosts {
        match (up, faults_end) {
            (false, None) => keep_off(world, *at),
            // The faults are over, so the host is about to return.
            (false, Some(_)) => return false,
            (true, None) if replicated => return false,
            (true, Some(since)) if replicated && now.saturating_sub(since) < PATIENCE => return false,
            (true, _) => {}
        }
    }
    for (at, _) in hosts {
        world.engines.confirm_off(at, now);
    }
    world.confirmations += 1;
    true
}

fn keep_off(world: &mut World, at: usize) {
    let (host, now) = (&mut world.hosts[at], world.now);
    host.kept_off = now + KEPT_OFF;
    if host.on(now) {
        host.power_cut(host.kept_off);
    }
    host.power_at = host.power_at.max(host.kept_off);
}

/// Takes the next step to drain and remove a host. Returns true once it is removed.
pub fn remove(world: &mut World, at: usize) -> bool {
    let host = host_id(world.hosts[at].number);
    let Some(row) = world.state.hosts.get(&host) else { return true };
    if row.scheduling != Scheduling::Draining {
        world.enter(CommandKind::SetScheduling { host, scheduling: Scheduling::Draining, outage: false });
        return false;
    }
    let up = row.is_up();
    let empty = world.state.members_on(&host).next().is_none();
    if up && !empty || !up && world.hosts[at].on(world.now) {
        return false;
    }
    world.enter(CommandKind::RemoveHost { host: host.clone() });
    let gone = !world.state.hosts.contains_key(&host);
    if gone {
        world.hosts[at].power_cut(u64::MAX);
        world.hosts[at].removed = true;
    }
    gone
}

/// Abandons a host's removal, and cancels all replacements. One with a bad image would otherwise wait forever, and block the
/// update to a good image.
pub fn keep(world: &mut World, at: usize) {
    let host = host_id(world.hosts[at].number);
    world.enter(CommandKind::SetScheduling { host, scheduling: Scheduling::Open, outage: false });
    let begun = world.state.operations.iter().filter(|(_, op)| op.outcome.is_none());
    let begun: Vec<OperationId> =
        begun.filter(|(_, op)| op.kind.name() == "replace").map(|(id, _)| *id).collect();
    for operation in begun {
        world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
    }
}
