//! Invariants that are checked against what the modelled hosts really run, and the test for convergence.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_core::facts::{jobs, kind_of, layout_of};
use muster_core::reconcile::present_facts;
use muster_core::state::command::{Act, Command, CommandKind};
use muster_core::state::{Member, Phase, State};
use muster_model::ids::{Generation, HostId, MemberId, Name, Slot};
use muster_model::time::Timestamp;

use crate::uses::{self, stale_address};
use crate::world::World;

/// State that the checks keep between ticks.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Each member's containers, as hash and restart count, that have really served.
    served: BTreeMap<MemberId, Vec<(String, u64)>>,
    /// Newest plan that each host acted on.
    generations: BTreeMap<usize, Generation>,
    /// A violation that was found while applying an entry.
    found: Option<String>,
    /// Services that were formed.
    formed: BTreeSet<Name>,
    /// Containers of the application.
    application: uses::Containers,
}

/// The violations that an entry causes if it is applied.
#[derive(Debug, Default)]
pub struct Violations(Vec<String>);

impl Oracle {
    fn has_served(&self, member: MemberId, hash: &str, restarts: u64) -> bool {
        let known = self.served.get(&member);
        known.is_some_and(|all| all.iter().any(|(known, at)| known == hash && *at == restarts))
    }

    /// Checks an entry against the state before it. The result counts only if the entry is not rejected.
    #[must_use]
    pub fn before(&self, state: &State, command: &Command, now: Timestamp) -> Violations {
        let mut violations = Violations::default();
        match &command.what {
            CommandKind::Service { service, acts, .. } => {
                self.check_stops(state, service, acts, now, &mut violations);
            }
            CommandKind::Advance(advance) => {
                for (service, acts) in &advance.acts {
                    self.check_stops(state, service, acts, now, &mut violations);
                }
            }
            // A host that shuts down stops its members in any case.
            CommandKind::RestHost { host, .. }
                if state.hosts.get(host).is_some_and(|it| it.shutdown.is_some()) => {}
            CommandKind::RestHost { host, .. } => self.check_maintenance(state, host, &mut violations),
            _ => {}
        }
        violations
    }

    /// Checks the start of a host's maintenance. If it stops a ready member, every member on other hosts must be ready, and
    /// must really have served in its current container.
    fn check_maintenance(&self, state: &State, host: &HostId, violations: &mut Violations) {
        let here = |row: &Member| row.host == *host;
        for service in state.services.keys() {
            let members = state.members_of(service);
            let serves = |row: &Member| row.seen().is_some_and(|seen| seen.ready);
            if !members.values().any(|(_, row)| here(row) && serves(row)) {
                continue;
            }
            for (other, row) in members.into_values().filter(|(_, row)| !here(row)) {
                let Some(rendering) = &row.rendering else { continue };
                if !serves(row) || !self.has_served(other, &rendering.container_hash, row.restarts) {
                    let name = state.host_name(host);
                    violations.0.push(format!(
                        "host {name} entered maintenance while {other} of {service} did not serve"
                    ));
                }
            }
        }
    }

    /// Checks planned restarts. The kind must allow each stop, and every other member must really have served in its current
    /// container.
    fn check_stops(
        &self,
        state: &State,
        service: &Name,
        acts: &[Act],
        now: Timestamp,
        violations: &mut Violations,
    ) {
        for act in acts {
            let (Act::Adopt { member } | Act::Restart { member }) = act else { continue };
            let seen = state.members.get(member).and_then(|row| row.observed.as_ref());
            if seen.is_some_and(|seen| !(seen.running && seen.ready)) {
                // Stopping a member that is not ready costs nothing.
                continue;
            }
            let Some(facts) = present_facts(state, service, now) else { continue };
            let Some(kind) = state.services.get(service).and_then(kind_of) else { continue };
            if let Err(why) = kind.may_stop(&facts, *member) {
                violations.0.push(format!("member {member} was taken down although {why}"));
            }
            let ordered = seen.is_some_and(|seen| !seen.refused.is_empty());
            let on_purpose = ordered && kind.stops_on_purpose(&facts, *member);
            for (other, row) in state.members_of(service).into_values() {
                let Some(rendering) = &row.rendering else { continue };
                let served = self.has_served(other, &rendering.container_hash, row.restarts);
                // An updated S3 server serves only once enough peers have its configuration.
                let waits = kind.settled(&facts, other) && !row.seen().is_some_and(|seen| seen.ready);
                // A member that lost its data before it first served never will, as in a Redis shard without hash slots.
                let never = row.has_lost_data() && !self.served.contains_key(&other);
                // Guards refused the earlier stops of both, so the other still serves from its previous container.
                let stays =
                    on_purpose && row.refused().is_some() && row.seen().is_some_and(|seen| seen.ready);
                // A stateless member on a host that is down is not awaited, provided that another one remains.
                let skipped = facts.members.len() > 1 && facts.members.iter().all(|it| it.member != other);
                if other != *member && !skipped && row.started && !waits && !served && !never && !stays {
                    violations
                        .0
                        .push(format!("member {member} was taken down while {other} had not served yet"));
                }
            }
        }
    }

    /// Checks the state after an applied entry.
    pub fn after(&mut self, state: &State, violations: Violations) {
        let found = violations.0.into_iter().next();
        let violation = state.check().into_iter().next().map(|v| format!("state: {v}"));
        self.found = self.found.take().or(found).or(violation);
        for (name, service) in &state.services {
            if service.formed {
                self.formed.insert(name.clone());
            } else if self.formed.contains(name) {
                self.found = Some(format!("{name} was formed and is not any more"));
            }
        }
    }

    /// Checks what the hosts run.
    pub fn check(mut self, world: &World) -> (Self, Result<(), String>) {
        let verdict = self.see(world);
        (self, verdict)
    }

    fn see(&mut self, world: &World) -> Result<(), String> {
        if let Some(found) = self.found.take() {
            return Err(found);
        }
        for host in &world.hosts {
            let generation = host.agent.ledger.generation();
            let newest = self.generations.entry(host.number).or_default();
            // A plan from a restored directory counts only once a coordinator has confirmed it.
            if generation < *newest && !host.agent.ledger.unconfirmed {
                return Err(format!("host {} went back from plan {newest} to {generation}", host.number));
            }
            *newest = generation.max(*newest);
            for (id, container) in &host.containers {
                self.application.see(container)?;
                let (hash, restarts) = (&container.seen.hash, container.seen.restarts);
                if !self.has_served(*id, hash, restarts)
                    && world.engines.has_come_up(&world.hosts, host, *id, world.now)
                {
                    self.served.entry(*id).or_default().push((hash.clone(), restarts));
                }
            }
        }
        running_twice(world)?;
        addresses_twice(world)
    }
}

/// Checks that no two members run in one exclusive slot.
fn running_twice(world: &World) -> Result<(), String> {
    let mut slots: BTreeMap<&Slot, MemberId> = BTreeMap::new();
    for host in &world.hosts {
        for (id, container) in host.containers.iter().filter(|(_, c)| c.seen.running()) {
            if host.copies.as_ref().is_some_and(|copies| copies.cuts_off(*id, world.now)) {
                continue;
            }
            let slot = &container.seen.slot;
            let exclusive = || {
                let service = world.state.services.get(&slot.service);
                service.and_then(|row| layout_of(&slot.service, row)).is_some_and(|layout| layout.exclusive)
            };
            if let Some(other) = slots.insert(slot, *id).filter(|other| other != id && exclusive()) {
                return Err(format!("members {other} and {id} run in slot {slot}"));
            }
        }
    }
    Ok(())
}

fn addresses_twice(world: &World) -> Result<(), String> {
    let mut taken: BTreeMap<Ipv4Addr, MemberId> = BTreeMap::new();
    for host in &world.hosts {
        for (id, container) in host.containers.iter().filter(|(_, c)| c.seen.running()) {
            for address in container.seen.addresses.values() {
                if let Some(other) = taken.insert(*address, *id).filter(|other| other != id) {
                    return Err(format!("members {other} and {id} run with address {address}"));
                }
            }
        }
    }
    Ok(())
}

/// Why the platform has not converged, or `None` if it has.
#[must_use]
pub fn unfinished(world: &World) -> Option<String> {
    let now = world.now;
    if let Some(host) = world.state.hosts.values().find(|host| !host.is_up()) {
        return Some(format!("host {} is down", host.name));
    }
    for (name, service) in world.state.services.iter().filter(|(_, row)| jobs::policy(row).is_none()) {
        let slots = layout_of(name, service).map_or(0, |layout| layout.slots as usize);
        let members = world.state.members_of(name);
        if members.len() != slots {
            return Some(format!("{name} has {} of {slots} members", members.len()));
        }
        for (slot, (id, row)) in &members {
            if row.pending.is_some() {
                return Some(format!("{name}/{slot} waits for its turn"));
            }
            if let Some(why) = row.refused() {
                return Some(format!("{name}/{slot} is {why}"));
            }
            if !row.seen().is_some_and(|seen| seen.ready) {
                return Some(format!("{name}/{slot} (member {id}) is not seen ready: {:?}", row.observed));
            }
            let host = world.hosts.iter().find(|host| host.id == row.host)?;
            if !world.engines.ready(&world.hosts, host, *id, now) {
                return Some(format!("{name}/{slot} is seen ready and is not"));
            }
        }
    }
    if let Some((id, row)) = world.state.members.iter().find(|(_, m)| m.phase != Phase::Active) {
        return Some(format!("member {id} of {} is not gone", row.slot));
    }
    if let Some((name, _)) = world.state.services.iter().find(|(_, service)| !service.fences.is_empty()) {
        return Some(format!("a fence of {name} is not lifted"));
    }
    let strays = world
        .hosts
        .iter()
        .filter(|h| !h.removed)
        .flat_map(|h| h.containers.keys())
        .find(|id| !world.state.members.contains_key(id));
    if let Some(stray) = strays {
        return Some(format!("a container of member {stray} is left over"));
    }
    if let Some(missing) = world.engines.missing(&world.hosts).or_else(|| stale_address(world)) {
        return Some(missing);
    }
    (!world.is_quiescent()).then(|| {
        let open = world.state.operations.iter().filter(|(_, op)| op.outcome.is_none());
        let open: Vec<String> = open.map(|(id, op)| format!("operation {id}: {}", op.status)).collect();
        open.join("; ")
    })
}
