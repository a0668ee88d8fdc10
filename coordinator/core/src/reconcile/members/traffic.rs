//! Takes members of routed apps out of the gateways before they are stopped, and retires those that are not needed any more.
//!
//! A drain has three steps: the member stops being a backend, every reachable gateway loads a configuration without it, and
//! requests in flight get the drain period. A drain that has lost its purpose ends, and the member is a backend again.
//! The members of a gateway leave its entry point in the same way.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};

use super::reason;
use super::render::is_current;
use crate::facts::backends::{is_routed, may_receive, serves};
use crate::facts::entry::EntryPoint;
use crate::facts::{kind_of, mass_failure_hold, placed_layout, prerequisites, service_facts};
use crate::kinds::gateway::has_loaded;
use crate::kinds::gateway::routes::is_gateway;
use crate::placement::scheduler::choose;
use crate::reconcile::fenced;
use crate::reconcile::hosts::maintenance::is_prepared;
use crate::reconcile::operations::host_loss::present_facts;
use crate::state::command::{Act, Command};
use crate::state::{DrainChange, Host, Member, Phase, Service, State};

/// Why a member leaves the gateways.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Its successor serves.
    Replaced,
    /// Its slot is no longer wanted.
    Surplus,
    /// Its host is about to be stopped for maintenance.
    Maintenance,
    /// An operation is about to stop it.
    Operation,
    /// A backup is about to stop it.
    Backup,
}

/// How far a member is from being stoppable without a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// Its drain has to begin.
    Due,
    /// A gateway may still send it requests.
    Routed(Reason),
    /// No gateway sends it requests, and that has to be recorded.
    Withdrawn,
    /// Requests in flight have time to finish.
    Finishing(Reason),
    /// It may be stopped.
    Done,
}

impl Progress {
    /// What is being waited for; absent if nothing is.
    pub fn reason(self, member: &Member) -> Option<Reason> {
        match self {
            Self::Due | Self::Withdrawn => Some(reason::leaving_gateways(&member.slot)),
            Self::Routed(why) | Self::Finishing(why) => Some(why),
            Self::Done => None,
        }
    }
}

/// At most one command per service.
pub fn traffic(state: &State, now: Timestamp) -> Vec<Command> {
    let services = state.services.iter().filter(|(_, service)| service.removing.is_none());
    let commands = services.filter_map(|(name, service)| {
        let members = state.members.of(name).filter(|(_, member)| member.is_planned());
        fenced(
            state,
            name,
            members.filter_map(|(id, member)| next(state, service, id, member, now)).collect(),
        )
    });
    commands.collect()
}

fn next(state: &State, service: &Service, id: MemberId, member: &Member, now: Timestamp) -> Option<Act> {
    let retire = |why: String| Some(Act::Retire { member: id, why, destroy: false, lost: false });
    let change = |change| Some(Act::Drain { member: id, change });
    if member.phase == Phase::Incoming {
        return if is_needed(state, member) {
            None
        } else {
            retire("its update no longer needs it".to_owned())
        };
    }
    let Some(purpose) = purpose(state, service, id, member, now) else {
        return member.drain.and_then(|_| change(DrainChange::End));
    };
    match (progress(state, id, member, now), purpose) {
        (Progress::Due, _) => change(DrainChange::Begin { operation: None }),
        (Progress::Withdrawn, _) => change(DrainChange::Withdrawn),
        (Progress::Done, Purpose::Replaced) => retire("it was replaced".to_owned()),
        (Progress::Done, Purpose::Surplus) => {
            retire(super::retire::why_surplus(&member.slot.service, service)?)
        }
        (Progress::Done, _) if !needs_drain(state, id, member) => {
            member.drain.and_then(|_| change(DrainChange::End))
        }
        (Progress::Routed(_) | Progress::Finishing(_) | Progress::Done, _) => None,
    }
}

/// Whether an update waits for the incoming members. They are kept after a failure, for their logs, unless a host is unavailable or
/// the replacement of a lost member needs its capacity.
fn is_needed(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let works = |row: &Member| state.hosts.get(&row.host).is_some_and(Host::works);
    let lacks_host = |row: &Member| {
        !works(row)
            && placed_layout(state, name).is_some_and(|it| choose(state, name, &it, row.slot.index).is_err())
    };
    let incoming = || state.members.of(name).filter(|(_, row)| row.phase == Phase::Incoming);
    let is_kept = || {
        incoming().all(|(_, row)| works(row))
            && !state.members_of(name).values().any(|(_, row)| lacks_host(row))
    };
    state.holder(name).is_some_and(|(_, update)| {
        incoming().any(|(id, _)| update.awaited_member() == Some(id))
            && (update.needs_operator.is_none() || is_kept())
    })
}

fn purpose(
    state: &State,
    service: &Service,
    id: MemberId,
    member: &Member,
    now: Timestamp,
) -> Option<Purpose> {
    if !is_routed(service) {
        return None;
    }
    let (name, kind) = (&member.slot.service, kind_of(service)?);
    let is_surplus = !placed_layout(state, name)?.indexes().contains(&member.slot.index);
    if member.phase == Phase::Outgoing {
        let successor = state.members_of(name).remove(&member.slot.index);
        let is_replaced = successor.is_some_and(|(_, successor)| serves(state, successor));
        return (is_replaced || is_surplus || service.stopped).then_some(Purpose::Replaced);
    }
    if is_surplus
        && mass_failure_hold(state).is_none()
        && (prerequisites::is_dormant(state, name)
            || kind.may_retire(&service_facts(state, name, now)?, id).is_ok())
    {
        return Some(Purpose::Surplus);
    }
    if let Some(requester) = member.drain.and_then(|drain| drain.operation) {
        let runs = state.holder(name).is_some_and(|(id, op)| id == requester && op.needs_operator.is_none());
        return (runs && kind.may_stop(&present_facts(state, name, now)?, id).is_ok())
            .then_some(Purpose::Operation);
    }
    if crate::facts::backups::pause_of(state, id, member) == Some(crate::state::PauseStep::Draining) {
        return Some(Purpose::Backup);
    }
    is_prepared(state, &member.host, now).then_some(Purpose::Maintenance)
}

/// Whether requests may reach the member, and another one would take them. Without another one, a drain would only
/// lengthen the outage.
fn needs_drain(state: &State, id: MemberId, member: &Member) -> bool {
    let name = &member.slot.service;
    if !state.services.get(name).is_some_and(is_routed) {
        return false;
    }
    let slots = placed_layout(state, name).map(|layout| layout.indexes()).unwrap_or_default();
    let stays = |other: &Member| {
        let in_maintenance = state.hosts.get(&other.host).is_some_and(Host::is_in_maintenance);
        serves(state, other) && other.drain.is_none() && slots.contains(&other.slot.index) && !in_maintenance
    };
    let another = || state.members_of(name).values().any(|(other, row)| *other != id && stays(row));
    may_receive(state, member) && (member.phase == Phase::Outgoing || another())
}

/// How far the drain of a member is. It is [`Progress::Done`] for every member that needs none.
pub fn progress(state: &State, id: MemberId, member: &Member, now: Timestamp) -> Progress {
    if !needs_drain(state, id, member) {
        return Progress::Done;
    }
    let period = period(state, &member.slot.service);
    match member.drain.map(|drain| drain.withdrawn) {
        None => Progress::Due,
        Some(None) if let Some(point) = EntryPoint::of(state, &member.slot.service) => {
            let has_left = !point.entry.hosts.contains(&member.host) && point.is_in_effect();
            match has_left || point.managed().is_none() || point.problem().is_some() {
                true => Progress::Withdrawn,
                false => Progress::Routed(reason::leaving_entry(&member.slot)),
            }
        }
        Some(None) => unconfirmed_gateway(state).map_or(Progress::Withdrawn, |gateway| {
            Progress::Routed(reason::awaiting_gateway(
                &member.slot,
                &gateway.slot,
                &state.host_name(&gateway.host),
            ))
        }),
        Some(Some(since)) if now.since(since) < period => {
            Progress::Finishing(reason::finishing_requests(&member.slot, Span(period)))
        }
        Some(Some(_)) => Progress::Done,
    }
}

/// How long a member of this service keeps running after it was withdrawn.
pub fn period(state: &State, name: &Name) -> Millis {
    let requests = state.services.get(name).map_or(0, |service| service.spec.update.drain_period().0);
    Millis(requests.saturating_add(EntryPoint::of(state, name).map_or(0, |point| point.cache_time().0)))
}

/// A reachable gateway member that has not been seen to use the present backends.
fn unconfirmed_gateway(state: &State) -> Option<&Member> {
    let gateways = state.services.iter().filter(|(_, row)| is_gateway(&row.spec) && row.removing.is_none());
    let may_route = |member: &Member| {
        let is_reachable = state.hosts.get(&member.host).is_some_and(Host::works);
        member.is_planned()
            && member.started
            && is_reachable
            && member.observed.as_ref().is_none_or(|seen| seen.running)
    };
    let mut members =
        gateways.flat_map(|(name, _)| state.members.of(name)).filter(|(_, member)| may_route(member));
    let is_confirmed = |id: MemberId, member: &Member| {
        let seen = member.rendering.as_ref().zip(member.observed.as_ref());
        seen.is_some_and(|(rendering, seen)| has_loaded(&rendering.rendered, seen))
            && is_current(state, id, member)
    };
    members.find(|(id, member)| !is_confirmed(*id, member)).map(|(_, member)| member)
}

/// Why a replaced or surplus member that is on its way out is still there; absent if there is no such member.
pub fn departure(state: &State, name: &Name, now: Timestamp) -> Option<Reason> {
    let service = state.services.get(name)?;
    let mut members =
        state.members.of(name).filter(|(_, row)| matches!(row.phase, Phase::Active | Phase::Outgoing));
    members.find_map(|(id, member)| {
        let leaves =
            matches!(purpose(state, service, id, member, now)?, Purpose::Replaced | Purpose::Surplus);
        let why = || progress(state, id, member, now).reason(member);
        leaves.then(|| why().unwrap_or_else(|| reason::drained(&member.slot)))
    })
}
