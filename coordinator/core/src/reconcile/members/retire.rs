//! Retires the members of removed services and surplus slots, and members that were lost with their host.

use crate::facts::policy_of;
use muster_model::ids::{LogIndex, MemberId, Name};
use muster_model::plan::FENCING;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::place::{fill, filled};
use super::reason;
use crate::apply::apply;
use crate::facts::backends::is_routed;
use crate::facts::{
    jobs, kind_of, layout_of, mass_failure_hold, placed_layout, prerequisites, restore, service_facts,
};
use crate::kind::{Affinity, Layout, MemberFacts, REPLACE_DATA_AFTER};
use crate::model::program;
use crate::placement::scheduler::{beside, choose};
use crate::placement::single::server_host;
use crate::plan::needs_secret_of;
use crate::reconcile::fenced;
use crate::reconcile::hosts::drain::failed_recently;
use crate::reconcile::reason::{named_by_dns, no_other_host, unknown_kind};
use crate::state::ChildOrder;
use crate::state::command::{Act, Command, CommandKind, LogMeta};
use crate::state::format::FORMAT_6;
use crate::state::secret_is_of;
use crate::state::{
    DrainChange, Host, Member, Operation, OperationKind, Phase, Service, State, Step, SwapStep,
};

/// How long after a host is marked down a fenced failover has priority over the replacement of proxies and sidecars.
const FAILOVER_FIRST: Millis = Millis::seconds(3);
/// How long a proxy is kept on a host that is down but responds to ping. It is limited, because a hung host may respond too.
const AGENT_GRACE: Millis = Millis::seconds(120);

/// Returns at most one command per service.
pub fn retire(state: &State, now: Timestamp) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut capacity = Capacity::default();
    for (name, service) in &state.services {
        let is_idle = mass_failure_hold(state).is_none() && state.holder(name).is_none();
        if service.removing.is_none()
            && is_idle
            && let Some(switch) = surplus_switchover(state, name, service, now)
        {
            commands.push(switch);
            continue;
        }
        let acts = match service.removing {
            Some(removal) => removed(state, name, service, removal.destroy),
            None if jobs::policy(service).is_some() => Vec::new(),
            None if mass_failure_hold(state).is_some() => Vec::new(),
            None if !is_idle => {
                let is_free = |id, row: &Member| !is_deferred(state, service, id, row);
                let act = lost(state, name, service, now, &mut capacity, is_free);
                act.map(|act| undrain(state, name).chain([act]).collect()).unwrap_or_default()
            }
            None => retire_replaced(state, name, now)
                .or_else(|| surplus(state, name, service, now))
                .or_else(|| lost(state, name, service, now, &mut capacity, |_, _| true))
                .or_else(|| misplaced_sidecar(state, name, service))
                .into_iter()
                .collect(),
        };
        commands.extend(fenced(state, name, acts));
    }
    commands
}

/// Returns the members that an operation was about to stop to the gateways. They may be the only ones left.
fn undrain(state: &State, name: &Name) -> impl Iterator<Item = Act> {
    let members = state.members_of(name).into_values();
    let drained = members.filter(|(_, row)| row.drain.is_some_and(|drain| drain.operation.is_some()));
    drained.map(|(member, _)| Act::Drain { member, change: DrainChange::End })
}

/// Whether the replacement of a lost member has to wait for the current step of its service group's operation.
fn is_deferred(state: &State, service: &Service, id: MemberId, member: &Member) -> bool {
    let name = &member.slot.service;
    let Some((_, operation)) = state.holder(name) else { return false };
    let has_data = own_layout(service, member).is_none_or(|layout| layout.has_data);
    let runs = operation.needs_operator.is_none();
    // Only that operation can use the operator's confirmation.
    let is_confirmed = matches!(operation.kind, OperationKind::Replace { confirm_lost: true, .. })
        && operation.todo.contains(&id);
    let needs_same_peers = match operation.step {
        // Its task results refer to the current members. A procedure that may wait long is ended through `lost_with_data`.
        Step::Procedure { .. } | Step::Swap(SwapStep::Stage { repairs: false }) => true,
        Step::Switching { .. } => runs,
        _ => false,
    };
    is_stopped_by(state, name, operation) || runs && is_confirmed || has_data && needs_same_peers
}

/// Whether members are down on purpose, so that no new one may start: for a drill, for a change of all data, or for a cold start.
fn is_stopped_by(state: &State, name: &Name, operation: &Operation) -> bool {
    let family =
        crate::facts::serving_family(state, state.root(name)).filter(|(_, row)| jobs::policy(row).is_none());
    let mut members = family.flat_map(|(name, _)| state.members_of(name).into_values());
    // A fenced member was stopped only for its own replacement.
    let is_parked = |row: &Member| {
        row.parked && row.shut_out.is_none() && state.hosts.get(&row.host).is_some_and(Host::is_up)
    };
    let stops = match &operation.step {
        Step::Swap(step) => !matches!(step, SwapStep::Stage { .. } | SwapStep::Start | SwapStep::Load),
        Step::Upgrade(step) => !step.is_serving(),
        Step::Procedure { .. } => members.any(|(_, row)| is_parked(row)),
        _ => false,
    };
    stops || operation.drill.is_some() || restore::is_withheld(state, name)
}

/// The next step of replacing a lost member with data that only waits for the procedure of this operation.
pub fn lost_with_data<'a>(
    state: &'a State,
    operation: &'a Operation,
    now: Timestamp,
) -> Option<(&'a Name, Act)> {
    let family = crate::facts::serving_family(state, state.root(&operation.service));
    family.filter(|(_, service)| service.removing.is_none()).find_map(|(name, service)| {
        let waits = |id, row: &Member| {
            is_deferred(state, service, id, row)
                && !is_stopped_by(state, name, operation)
                && mass_failure_hold(state).is_none()
        };
        Some((name, lost(state, name, service, now, &mut Capacity::default(), waits)?))
    })
}

/// The layout that says whether a member has data. An unfinished update of an app may add or remove its volumes.
fn own_layout(service: &Service, member: &Member) -> Option<Layout> {
    let rendering = member.rendering.as_ref().filter(|_| policy_of(service).independent_members);
    let spec = rendering.and_then(|it| service.spec_at(it.revision)).unwrap_or(&service.spec);
    Some(kind_of(service)?.layout(&member.slot.service, spec))
}

/// Whether some members of a service group are on unavailable hosts, and all others are ready.
pub fn only_hosts_are_down(state: &State, root: &Name) -> bool {
    let services = crate::facts::serving_family(state, root).filter(|(_, row)| jobs::policy(row).is_none());
    let members = services.flat_map(|(name, _)| state.members.of(name));
    let members = members.filter(|(_, row)| matches!(row.phase, Phase::Active | Phase::Incoming));
    let is_up = |member: &Member| state.hosts.get(&member.host).is_some_and(Host::works);
    let (here, away): (Vec<&Member>, Vec<&Member>) = members.map(|(_, row)| row).partition(|row| is_up(row));
    !away.is_empty() && here.iter().all(|row| row.seen().is_some_and(|seen| seen.ready))
}

/// The next step of removing a service. Dependents are retired first, so that none runs without what it connects to.
fn removed(state: &State, name: &Name, service: &Service, destroy: bool) -> Vec<Act> {
    // Do not wait for a retiring member on an unreachable host. It may never confirm its stop, and then the host could never
    // be removed.
    let awaited = |(_, member): (MemberId, &Member)| {
        member.is_planned() || state.hosts.get(&member.host).is_some_and(Host::is_up)
    };
    let busy = |wanted: ChildOrder, owner: &Name| {
        state.children(owner).any(|(child, row)| {
            row.parent.as_ref().is_some_and(|p| p.order == wanted) && state.members.of(child).any(awaited)
        })
    };
    let first = match &service.parent {
        Some(parent) if parent.order == ChildOrder::BeforeOwner => {
            let owner_leaves =
                state.services.get(&parent.owner).is_some_and(|owner| owner.removing.is_some());
            owner_leaves && state.members.of(&parent.owner).any(awaited)
        }
        Some(_) => false,
        None => busy(ChildOrder::AfterOwner, name),
    };
    if first {
        return Vec::new();
    }
    let members: Vec<MemberId> =
        state.members.of(name).filter(|(_, member)| member.is_planned()).map(|(id, _)| id).collect();
    if members.is_empty() {
        let any_left = state.members.of(name).next().is_some() || state.children(name).next().is_some();
        return match any_left {
            true => Vec::new(),
            false if destroy && leaves_secrets(state, name) && !leaves_database(state, service) => {
                vec![Act::ForgetAll]
            }
            false => vec![Act::Forget],
        };
    }
    let retire = |member: &MemberId| Act::Retire {
        member: *member,
        why: "the service is being removed".to_owned(),
        destroy,
        lost: false,
    };
    members.iter().map(retire).collect()
}

/// A catalog program can store its secrets in a database that outlives it. Added again, it needs the same ones.
fn leaves_database(state: &State, service: &Service) -> bool {
    let stays = |used: &Name| state.services.get(used).is_some_and(|row| row.removing.is_none());
    let logins = kind_of(service).map(|kind| kind.logins(&service.spec)).unwrap_or_default();
    program::is_catalog(&service.spec) && logins.iter().any(|(used, user)| user.is_some() && stays(used))
}

/// Whether the service has secrets and no other service needs any of them.
fn leaves_secrets(state: &State, name: &Name) -> bool {
    state.secrets.keys().any(|secret| secret_is_of(secret, name)) && !needs_secret_of(state, name)
}

/// Retires a replaced member once all slots are filled and have caught up. `traffic` retires those of a routed app.
pub fn retire_replaced(state: &State, name: &Name, now: Timestamp) -> Option<Act> {
    state.members.of(name).find(|(_, member)| member.phase == Phase::Outgoing)?;
    state.services.get(name).filter(|service| !is_routed(service))?;
    let facts = service_facts(state, name, now)?;
    let outgoing = facts.outgoing.first()?;
    let is_synced =
        |member: &MemberFacts| member.seen.as_ref().is_some_and(|seen| seen.ready && seen.caught_up);
    let all_synced = facts.members.len() >= facts.slots as usize && facts.members.iter().all(is_synced);
    all_synced.then(|| Act::Retire {
        member: outgoing.member,
        why: "it was replaced".to_owned(),
        destroy: false,
        lost: false,
    })
}

/// The member in the highest slot that is no longer wanted.
pub fn surplus_member(state: &State, name: &Name) -> Option<(u32, MemberId)> {
    state.services.get(name).filter(|service| jobs::policy(service).is_none())?;
    let wanted = placed_layout(state, name)?.indexes();
    let surplus = state.members_of(name).into_iter().rfind(|(slot, _)| !wanted.contains(slot));
    surplus.map(|(slot, (member, _))| (slot, member))
}

/// The status line of a surplus member, with the reason if it cannot be removed yet.
pub fn surplus_status(state: &State, name: &Name, now: Timestamp) -> Option<String> {
    let (slot, member) = surplus_member(state, name)?;
    let facts = service_facts(state, name, now)?;
    let why = kind_of(state.services.get(name)?)?.may_retire(&facts, member).err();
    Some(match why {
        Some(why) => format!("{name}/{slot} is surplus but cannot be removed yet: {why}"),
        None => format!("{name}/{slot} is surplus and is being removed"),
    })
}

/// Retires the surplus member if its kind allows it. `traffic` retires those of a routed app.
fn surplus(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Act> {
    let (_, member) = surplus_member(state, name).filter(|_| !is_routed(service))?;
    if !prerequisites::is_dormant(state, name) {
        kind_of(service)?.may_retire(&service_facts(state, name, now)?, member).ok()?;
    }
    Some(Act::Retire { member, why: why_surplus(name, service)?, destroy: false, lost: false })
}

/// Why a surplus member is retired, for the history.
pub fn why_surplus(name: &Name, service: &Service) -> Option<String> {
    Some(match policy_of(service).per_host {
        true => "the service runs one member on each host that `place` allows".to_owned(),
        false => format!("the service was scaled down to {}", layout_of(name, service)?.slots),
    })
}

/// Starts a switchover to a remaining slot if the surplus member is a primary.
fn surplus_switchover(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Command> {
    let (slot, _) = surplus_member(state, name)?;
    let (facts, kind) = (service_facts(state, name, now)?, kind_of(service)?);
    if !kind.leads(&facts, slot) {
        return None;
    }
    // With several primaries, as in Redis Cluster, only promoting this one's own failover candidate demotes it.
    let several = facts.members.iter().filter(|m| kind.leads(&facts, m.slot)).count() > 1;
    let wanted = layout_of(name, service)?.indexes();
    let others = if several { Vec::new() } else { wanted.clone() };
    // Skip surplus candidates: promoting one gains nothing, and can leave a migrating Redis hash slot without an owner.
    let mut candidates =
        kind.switchover_candidate(&facts, slot).into_iter().chain(others).filter(|to| wanted.contains(to));
    let candidate = candidates.find(|to| kind.switchover(&facts, Some(*to)).is_ok())?;
    let kind = OperationKind::Switchover { to: Some(candidate) };
    // An immediate retry would lock the service again as soon as an operator cancels the switchover.
    if failed_recently(state, name, &kind, now) {
        return None;
    }
    let seen = Some(state.fence(name));
    Some(Command::internal(CommandKind::StartOperation { service: name.clone(), kind, seen }))
}

/// A scratch copy of the state in which this pass's replacements are already placed, so that capacity is not counted twice.
#[derive(Default)]
struct Capacity(Option<State>);

impl Capacity {
    /// Reserves capacity for the replacement of a member. Returns `false` if no host has any; the member must then be kept.
    fn reserve(&mut self, state: &State, name: &Name, slot: u32, act: &Act, now: Timestamp) -> bool {
        let capacity = self.0.get_or_insert_with(|| filled(state, now).unwrap_or_else(|| state.clone()));
        let layout = capacity.services.get(name).and_then(|row| layout_of(name, row));
        if layout.is_none_or(|layout| choose(capacity, name, &layout, slot).is_err()) {
            return false;
        }
        let seen = LogIndex(u64::MAX);
        let what = CommandKind::Service { service: name.clone(), seen, acts: vec![act.clone()] };
        let taken = apply(capacity, &Command::internal(what), LogMeta { index: state.index, at: now });
        if let Some((after, _)) = taken.ok().and_then(|_| fill(capacity, name, now)) {
            *capacity = after;
        }
        true
    }
}

/// The next step of replacing the first member that was lost with its host and may be replaced.
fn lost(
    state: &State,
    name: &Name,
    service: &Service,
    now: Timestamp,
    capacity: &mut Capacity,
    is_free: impl Fn(MemberId, &Member) -> bool,
) -> Option<Act> {
    let members = state.members_of(name);
    let (slot, (member, row)) = members.iter().find(|(_, (id, row))| {
        // On another host, the etcd or pooler of a single server would serve nothing, and be a second host to depend on.
        may_replace(state, name, service, *id, row, now).is_ok()
            && !may_be_last_copy(state, service, row)
            && server_host(state, service) != Some(&row.host)
            && is_free(*id, row)
    })?;
    let why = format!("host {} is down, so it is being replaced", state.host_name(&row.host));
    // If only a newer revision is exclusive, the slot need not wait for this member to stop.
    let act = match policy_of(service).reserves_lost_members && row.has_data && state.format >= FORMAT_6 {
        true => Act::RetireToReserve { member: *member, why },
        false => abandon_member(service, *member, row, why, layout_of(name, service)?.exclusive),
    };
    capacity.reserve(state, name, *slot, &act, now).then_some(act)
}

/// Whether a member has data, and the host of a peer may have failed too. That peer still appears ready.
fn may_be_last_copy(state: &State, service: &Service, member: &Member) -> bool {
    state.members_of(&member.slot.service).values().any(|(_, peer)| state.suspects.contains(&peer.host))
        && own_layout(service, member).is_none_or(|layout| layout.has_data)
}

/// The next step of abandoning a member to free its slot. If its kind requires it, it is fenced off before it is retired.
pub fn abandon_member(service: &Service, member: MemberId, row: &Member, why: String, lost: bool) -> Act {
    let first = policy_of(service).fences_lost_members;
    match row.shut_out {
        None if first => Act::ShutOut { member },
        _ => Act::Retire { member, why, destroy: false, lost },
    }
}

/// Retires the first sidecar whose networks are outdated, or that could run on the host of the member that it serves but
/// does not. Sidecars have no data and no dependents, so they can be placed again at any time.
fn misplaced_sidecar(state: &State, name: &Name, service: &Service) -> Option<Act> {
    (policy_of(service).sidecar && policy_of(service).affinity == Affinity::Near).then_some(())?;
    let layout = layout_of(name, service)?;
    let why = |slot: u32, row: &Member| {
        if !row.addresses.iter().map(|address| &address.network).eq(&layout.networks) {
            return Some("the service's networks changed".to_owned());
        }
        let best = beside(state, service, slot).filter(|best| **best != row.host)?;
        let choice = choose(state, name, &layout, slot).ok()?;
        let host = state.host_name(best);
        (choice.host == *best).then(|| format!("moving it to {host}, next to the member that it belongs to"))
    };
    let members = state.members_of(name);
    let found = members.iter().find_map(|(slot, (member, row))| Some((*member, why(*slot, row)?)));
    found.map(|(member, why)| Act::Retire { member, why, destroy: false, lost: false })
}

fn may_replace(
    state: &State,
    name: &Name,
    service: &Service,
    id: MemberId,
    row: &Member,
    now: Timestamp,
) -> Result<(), Reason> {
    is_lost(state, name, service, row, now)?;
    crate::facts::disk_space::may_move(state, id)?;
    let facts = service_facts(state, name, now).zip(kind_of(service));
    let Some((facts, kind)) = facts else { return Err(unknown_kind()) };
    kind.may_replace(&facts, id)
}

/// Checks the conditions for replacing a member that apply to all kinds. The error says why the member is kept.
///
/// An unreachable member may still be running, so an exclusive one is never replaced, however long its host is down.
pub fn is_lost(
    state: &State,
    name: &Name,
    service: &Service,
    row: &Member,
    now: Timestamp,
) -> Result<(), Reason> {
    let Some(host) = state.hosts.get(&row.host).filter(|host| !host.is_up()) else {
        return Err(reason::host_up());
    };
    if service.stopped {
        return Err(reason::service_stopped(name));
    }
    if policy_of(service).per_host {
        return Err(reason::bound_to_host());
    }
    if policy_of(service).keeps_hosts {
        return Err(named_by_dns(name, row.slot.index));
    }
    if host.is_in_maintenance() {
        return Err(reason::host_in_maintenance());
    }
    if host.boot.is_none() && host.inventory.is_some() {
        return Err(reason::host_not_rejoined());
    }
    let layout = layout_of(name, service).ok_or_else(unknown_kind)?;
    let own = own_layout(service, row).ok_or_else(unknown_kind)?;
    if own.exclusive {
        return Err(reason::stop_unconfirmed());
    }
    let default = if own.has_data { REPLACE_DATA_AFTER } else { Millis(0) };
    let after = service.spec.replace_after.map_or(default, |span| span.0);
    if now.since(host.since) < after {
        return Err(reason::host_may_return());
    }
    let (is_redundant, down_for) = (is_redundant_child(state, name), now.since(host.since));
    if (is_redundant || policy_of(service).sidecar)
        && down_for < FAILOVER_FIRST
        && let Some(other) = pending_failover(state, row)
    {
        return Err(reason::failover_first(other));
    }
    // The member is probably still serving, and its replacement would end its clients' sessions.
    if is_redundant && down_for < AGENT_GRACE && !own.has_data && is_only_agent_silent(state, host) {
        return Err(reason::agent_may_return());
    }
    if own.has_data && !service.formed {
        return Err(reason::not_bootstrapped());
    }
    let Ok(choice) = choose(state, name, &layout, row.slot.index) else {
        return Err(no_other_host());
    };
    // The hold is bounded by this member's own outage, however often the other hosts flap.
    let may_hold = now.since(host.since) < Millis(after.0.saturating_add(Host::STABLE_AFTER.0));
    if let Some(target) = state.hosts.get(&choice.host).filter(|target| may_hold && target.just_returned(now))
    {
        return Err(reason::target_unstable(&target.name));
    }
    Ok(())
}

/// Whether this is a child service, such as a database's proxies, that still has a ready member. The last proxy never waits.
fn is_redundant_child(state: &State, name: &Name) -> bool {
    let serves = |member: &Member| member.seen().is_some_and(|seen| seen.ready);
    state.root(name) != name && state.members.of(name).any(|(_, member)| serves(member))
}

/// Whether other hosts ping this one, which is down, and have not reported it as unreachable.
fn is_only_agent_silent(state: &State, host: &Host) -> bool {
    let pings = |other: &Host| other.is_up() && other.facts.supports(FENCING);
    host.silence.is_none()
        && host.impaired.is_none()
        && state.pins_images()
        && state.hosts.values().any(pings)
}

/// A service that has to replace a primary on the host of this lost proxy. New proxies, with their certificates and reloads,
/// occupy the leader and the agents for seconds.
fn pending_failover<'a>(state: &'a State, lost: &Member) -> Option<&'a Name> {
    let primaries = state.members_on(&lost.host).filter(|(_, member)| member.last_primary.is_some());
    let mut services = primaries.filter_map(|(_, member)| state.services.get_key_value(&member.slot.service));
    services.find_map(|(name, service)| kind_of(service)?.fencing().map(|_| name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::model::procedure::Procedure;
    use crate::observe::liveness::Outages;
    use crate::tests::{World, host_id, name};

    #[test]
    fn a_lost_proxy_does_not_wait_for_a_procedure() {
        let proxy = name("pg-main-proxy");
        for can_wait in [false, true] {
            let mut world = World::with_postgres();
            world.join(4);
            let lost = world.state.members_of(&proxy)[&1].1.host.clone();
            let kind = OperationKind::Procedure(Procedure {
                name: "heal".to_owned(),
                why: String::new(),
                can_wait,
                arguments: BTreeMap::new(),
            });
            world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
            world.down((1..=3).find(|number| host_id(*number) == lost).unwrap());
            let commands = retire(&world.state, world.now.after(Millis::seconds(1_000)));
            let given_up = commands.iter().filter_map(|command| match &command.what {
                CommandKind::Service { service, .. } => Some(service),
                _ => None,
            });
            assert_eq!(given_up.collect::<Vec<_>>(), [&proxy], "members with data stay");
        }
    }

    #[test]
    fn a_new_leaders_clock_does_not_shorten_replace_after() {
        let mut world = World::with_postgres();
        world.join(4);
        let service = name("pg-main");
        let lost = world.state.members_of(&service)[&1].1.host.clone();
        world.down((1..=3).find(|number| host_id(*number) == lost).unwrap());
        let mut outages = Outages::default();
        outages.follow(&world.state, Millis(0));
        // The next leader is elected after ten seconds, and its clock is 20 minutes ahead.
        let began = world.now.after(Millis::seconds(1_210));
        let corrected = outages.corrected(&world.state, (began, Millis::seconds(10))).unwrap();
        let may_return = |state: &State, seconds: u64| {
            let (_, row) = state.members_of(&service)[&1];
            let now = began.after(Millis::seconds(seconds));
            is_lost(state, &service, &state.services[&service], row, now) == Err(reason::host_may_return())
        };
        assert!(!may_return(&world.state, 10), "by the log's time alone");
        assert_eq!([880, 895].map(|seconds| may_return(&corrected, seconds)), [true, false]);
    }
}
