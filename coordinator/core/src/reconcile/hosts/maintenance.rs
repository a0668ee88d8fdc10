//! Prepares hosts for maintenance: switches primaries away, and moves stateless members that their service depends on.
//! Once every service tolerates the host's absence, all its members are stopped together.

use muster_model::ids::{HostId, LogIndex, Name};
use muster_model::spec::FailureDomain;
use muster_model::time::Timestamp;
use muster_model::view::CoordinatorView;

use super::drain;
use super::queue::{self, Move};
use crate::facts::copies::Group;
use crate::facts::survivability;
use crate::facts::{disk_space, jobs, kind_of, layout_of, mass_failure_hold, prerequisites, service_facts};
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::reconcile::members::traffic;
use crate::reconcile::reason::stop_guard_failed;
use crate::state::command::{Command, CommandKind};
use crate::state::{Host, Member, OperationKind, Phase, State};

/// Prepares the services of each host that enters maintenance, then stops its members.
pub fn maintenance(state: &State, now: Timestamp) -> Vec<Command> {
    if mass_failure_hold(state).is_some() {
        return Vec::new();
    }
    let mut commands = queue::start(state, is_entering, now);
    for (id, host) in state.hosts.iter().filter(|(_, host)| is_entering(host) && host.shutdown.is_none()) {
        commands.extend(is_ready(state, id, host, now).then(|| rest(state, id)));
    }
    commands
}

/// Whether nothing is left to move or to wait for.
pub(super) fn is_ready(state: &State, id: &HostId, host: &Host, now: Timestamp) -> bool {
    waits(state, id, host.accepts_outage(), now).is_empty() && moves_off(state, id, now).is_empty()
}

/// The command that stops all members of a host.
pub(super) fn rest(state: &State, id: &HostId) -> Command {
    let seen = services_on(state, id).iter().map(|name| state.fence(name)).max().unwrap_or(LogIndex(0));
    Command::internal(CommandKind::RestHost { host: id.clone(), seen })
}

fn is_entering(host: &Host) -> bool {
    host.is_in_maintenance() && host.works()
}

/// Whether an operation that starts now can still end before the host goes away.
fn has_time(host: &Host) -> bool {
    host.shutdown.as_ref().is_none_or(|it| !it.released && host.boot.as_ref() == Some(&it.boot))
}

/// The next move of each service group that no operation has locked.
pub(super) fn moves(state: &State, now: Timestamp) -> Vec<Move> {
    let entering = state
        .hosts
        .iter()
        .filter(|(_, host)| is_entering(host) && has_time(host) && mass_failure_hold(state).is_none());
    entering.flat_map(|(id, _)| moves_off(state, id, now)).collect()
}

fn moves_off(state: &State, id: &HostId, now: Timestamp) -> Vec<Move> {
    let mut moves: Vec<Move> = Vec::new();
    for name in services_on(state, id) {
        if state.holder(name).is_none() && moves.iter().all(|it| state.root(&it.service) != state.root(name))
        {
            moves.extend(moved(state, name, id, now).map(|kind| Move {
                host: id.clone(),
                service: name.clone(),
                kind,
            }));
        }
    }
    moves
}

/// The services with members on the host, including child services.
fn services_on<'a>(state: &'a State, id: &'a HostId) -> Vec<&'a Name> {
    let mut names: Vec<&Name> = state.members_on(id).map(|(_, member)| &member.slot.service).collect();
    names.sort();
    names.dedup();
    names
}

/// The next operation that moves a primary role, or a member that the service cannot run without, off the host.
fn moved(state: &State, name: &Name, id: &HostId, now: Timestamp) -> Option<OperationKind> {
    let here: Vec<u32> = state
        .members_of(name)
        .into_iter()
        .filter(|(_, (member, m))| m.host == *id && !drain::follows(state, *member))
        .map(|(slot, _)| slot)
        .collect();
    let wanted = here.iter().find_map(|slot| {
        let goes = || {
            can_go(state, name, id, now)
                .then_some(OperationKind::Replace { slot: *slot, confirm_lost: false })
        };
        drain::role(state, name, *slot, now).or_else(goes)
    })?;
    (!drain::failed_recently(state, name, &wanted, now)).then_some(wanted)
}

/// The service would stop without its members here, which have a standby or no data, and fit elsewhere.
fn can_go(state: &State, name: &Name, id: &HostId, now: Timestamp) -> bool {
    let has_data =
        state.services.get(name).and_then(|row| layout_of(name, row)).is_none_or(|layout| layout.has_data);
    let mut here = state.members_of(name).into_iter().filter(|(_, (_, m))| m.host == *id);
    let mut members = state.members.of(name).filter(|(_, row)| row.host == *id);
    // A shutdown has no time for a full copy.
    let can_copy = state.hosts.get(id).is_some_and(|host| host.shutdown.is_none());
    let has_standby =
        |group: Group<'_>| group.standby().is_some() && (can_copy || group.has_usable_copy().is_ok());
    members.all(|(member, _)| Group::of(state, member).map_or(!has_data, has_standby))
        && stops(state, name, id, now).is_some()
        && here.any(|(slot, _)| drain::stays(state, name, slot, id, now).is_none())
}

/// Why the service stops without this host.
pub(super) fn stops(state: &State, name: &Name, id: &HostId, now: Timestamp) -> Option<String> {
    if prerequisites::is_dormant(state, name) || disk_space::is_stopped_on(state, name, id) {
        return None;
    }
    let mut result = survivability::of_service(state, name, now, FailureDomain::Host)?;
    result.stops_writes.remove(id).or_else(|| result.stops_reads.remove(id))
}

/// The reasons why the host's members cannot be stopped yet.
#[must_use]
pub fn waits(state: &State, id: &HostId, outage: bool, now: Timestamp) -> Vec<String> {
    let mut why = obstacles(state, id, outage, now);
    why.extend(queue::waiting(state, id, now).into_iter().map(|(name, why)| format!("{name}: {why}")));
    if !why.is_empty() {
        return why;
    }
    let draining =
        state.members_on(id).filter_map(|(id, row)| traffic::progress(state, id, row, now).reason(row));
    draining.map(|why| why.to_string()).collect()
}

/// Whether the members of a host that is entering maintenance only have to leave the gateways before they are stopped.
/// In a shutdown they leave at once, because the stop does not wait.
pub fn is_prepared(state: &State, id: &HostId, now: Timestamp) -> bool {
    let host = state.hosts.get(id).filter(|host| is_entering(host));
    host.is_some_and(|host| {
        host.shutdown.is_some()
            || mass_failure_hold(state).is_none()
                && obstacles(state, id, host.outage_accepted, now).is_empty()
    })
}

fn obstacles(state: &State, id: &HostId, outage: bool, now: Timestamp) -> Vec<String> {
    let leaving = state.members_on(id).filter(|(_, member)| member.phase != Phase::Active);
    let mut why: Vec<String> =
        leaving.map(|(_, member)| format!("{} is being removed", member.slot)).collect();
    why.extend(services_on(state, id).into_iter().filter_map(|name| waits_for(state, name, id, outage, now)));
    why
}

fn waits_for(state: &State, name: &Name, id: &HostId, outage: bool, now: Timestamp) -> Option<String> {
    if let Some((operation, row)) = state.holder(name) {
        return Some(format!(
            "{name}: operation {operation} ({}) is running on {}",
            row.kind.title(),
            row.service
        ));
    }
    if jobs::is_job(state, name) {
        let runs = state.members.of(name).any(|(_, member)| member.host == *id && member.started);
        return (runs && !outage).then(|| format!("job {name} is running"));
    }
    if prerequisites::is_dormant(state, name) {
        return None;
    }
    let (kind, mut facts) = (kind_of(state.services.get(name)?)?, service_facts(state, name, now)?);
    // Waiting does not start these again, and `stops` does not count on them.
    facts.members.retain(|member| disk_space::stop_of(state, member.member).is_none());
    if let Some(why) = stops(state, name, id, now) {
        return (!outage).then_some(why);
    }
    let here: Vec<&MemberFacts> = facts.members.iter().filter(|member| member.host == *id).collect();
    if here.is_empty() || facts.per_host || kind.policy(facts.spec).sidecar {
        return None;
    }
    let leads =
        |member: &&&MemberFacts| !kind.policy(facts.spec).elects_leader && kind.leads(&facts, member.slot);
    if let Some(leader) = here.iter().find(leads) {
        return Some(format!("{name}/{} is the primary", leader.slot));
    }
    let mut elsewhere = state.members_of(name).into_values().filter(|(_, member)| member.host != *id);
    let ordered =
        |(_, member): (_, &Member)| Some(stop_guard_failed(&member.slot, member.refused()?).to_string());
    let ordered = elsewhere.find_map(ordered);
    ordered.or_else(|| behind(&facts, id)).or_else(|| may_not_stop(kind, &facts, &here))
}

/// Reports a member on another host that is not ready or has not caught up.
fn behind(facts: &ServiceFacts<'_>, id: &HostId) -> Option<String> {
    let carries =
        |member: &&MemberFacts| member.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    let other = facts.members.iter().filter(|member| member.host != *id).find(|member| !carries(member))?;
    Some(format!("{}/{} on {} has not caught up", facts.name, other.slot, other.host_name))
}

/// The kind's objection to stopping any of these members.
fn may_not_stop(kind: &dyn Kind, facts: &ServiceFacts<'_>, here: &[&MemberFacts]) -> Option<String> {
    here.iter().find_map(|member| {
        let why = kind.may_stop(facts, member.member).err()?;
        Some(format!("{}/{}: {why}", facts.name, member.slot))
    })
}

/// Whether maintenance is in effect: the agent has confirmed that all members are stopped, or the host has since gone down.
#[must_use]
pub fn rests(state: &State, id: &HostId) -> bool {
    let rests =
        |host: &Host| host.resting && (!host.is_up() || state.members_on(id).all(|(_, m)| m.is_at_rest()));
    state.hosts.get(id).is_some_and(rests)
}

/// Why a request for maintenance is refused, including every service that would stop.
#[must_use]
pub fn refusal(
    state: &State,
    id: &HostId,
    outage: bool,
    coordinators: &[CoordinatorView],
    now: Timestamp,
) -> Option<String> {
    let host = state.hosts.get(id)?;
    if !host.is_up() {
        return Some(format!("host {} is down, so its members cannot be stopped cleanly", host.name));
    }
    let away =
        state.hosts.iter().find(|(other, row)| *other != id && (row.is_in_maintenance() || !row.is_up()));
    if let Some((_, other)) = away {
        let how = if other.is_up() { "is in maintenance" } else { "is down" };
        return Some(format!("host {} {how}; only one host can be unavailable at a time", other.name));
    }
    let stopped = |name: &&Name| {
        !can_go(state, name, id, now) && state.services.get(*name).is_some_and(|s| s.removing.is_none())
    };
    let mut lines: Vec<String> = services_on(state, id)
        .into_iter()
        .filter(stopped)
        .filter_map(|name| stops(state, name, id, now))
        .collect();
    lines.extend(loses_quorum(host, coordinators));
    lines.dedup();
    if outage || lines.is_empty() {
        return None;
    }
    Some(format!("maintenance of host {} would cause an outage:\n  {}", host.name, lines.join("\n  ")))
}

/// Why the control plane has no quorum without the coordinators on this host.
fn loses_quorum(host: &Host, coordinators: &[CoordinatorView]) -> Option<String> {
    let address = host.address.to_string();
    let voters = coordinators.iter().filter(|coordinator| coordinator.voter);
    let total = voters.clone().count();
    let (here, left): (Vec<_>, Vec<_>) = voters
        .filter(|voter| !survivability::is_silent(voter))
        .partition(|voter| survivability::endpoint_is_on(&voter.endpoint, &address));
    (!here.is_empty() && left.len() <= total / 2).then(|| {
        format!(
            "the control plane loses quorum: {} of {total} coordinators remain; services keep running",
            left.len()
        )
    })
}
