//! Drains hosts: switches primaries away and replaces members on other hosts, one member of a service at a time.
//! A member that cannot move stays, with a reason.

use muster_model::ids::{HostId, MemberId, Name, Slot};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use super::queue::{self, Move};
use super::reason;
use crate::facts::copies::Group;
use crate::facts::{disk_space, jobs, kind_of, layout_of, mass_failure_hold, policy_of, service_facts};
use crate::kind::{MemberFacts, ServiceFacts};
use crate::placement::scheduler::choose;
use crate::reconcile::operations::replace;
use crate::reconcile::reason::{named_by_dns, no_other_host, unknown_kind, unplaceable};
use crate::state::command::Command;
use crate::state::{Host, Member, Operation, OperationKind, Outcome, State};

/// The delay before a failed or cancelled operation is started again.
const PAUSE: Millis = Millis::seconds(600);

/// Starts the moves whose turn has come.
pub fn drain(state: &State, now: Timestamp) -> Vec<Command> {
    queue::start(state, is_draining, now)
}

fn is_draining(host: &Host) -> bool {
    host.is_up() && host.scheduling == Scheduling::Draining
}

/// The next move of each service group that no operation has locked. Its switchovers come first.
pub(super) fn moves(state: &State, now: Timestamp) -> Vec<Move> {
    if mass_failure_hold(state).is_some() {
        return Vec::new();
    }
    let roots = state.services.iter().filter(|(_, s)| s.parent.is_none() && s.internal.is_none());
    let free = roots.filter(|(name, s)| s.removing.is_none() && state.holder(name).is_none());
    free.filter_map(|(root, _)| {
        let services = state.family(root).filter(|(_, row)| {
            jobs::policy(row).is_none() && !policy_of(row).per_host && !policy_of(row).auxiliary
        });
        let here: Vec<&Member> = services
            .flat_map(|(name, _)| state.members_of(name).into_values())
            .filter(|(id, row)| state.hosts.get(&row.host).is_some_and(is_draining) && !follows(state, *id))
            .map(|(_, row)| row)
            .collect();
        let first = |next: fn(&State, &Member, Timestamp) -> Option<OperationKind>| {
            here.iter().find_map(|row| {
                let service = &row.slot.service;
                let kind =
                    next(state, row, now).filter(|kind| !failed_recently(state, service, kind, now))?;
                Some(Move { host: row.host.clone(), service: service.clone(), kind })
            })
        };
        first(switchover).or_else(|| first(replacement))
    })
    .collect()
}

fn switchover(state: &State, row: &Member, now: Timestamp) -> Option<OperationKind> {
    let wanted = role(state, &row.slot.service, row.slot.index, now)?;
    // A role that keeps returning must not block the queue. The member's replacement moves it once more.
    let has_returned = state.operations.values().any(|op| {
        op.service == row.slot.service
            && op.kind == wanted
            && op.outcome.is_some_and(|(at, _)| now.since(at) < PAUSE)
    });
    (!has_returned || replacement(state, row, now).is_none()).then_some(wanted)
}

fn replacement(state: &State, row: &Member, now: Timestamp) -> Option<OperationKind> {
    let can_leave = stays(state, &row.slot.service, row.slot.index, &row.host, now).is_none();
    can_leave.then_some(OperationKind::Replace { slot: row.slot.index, confirm_lost: false })
}

/// Whether a member moves with another one whose volumes it shares.
pub fn follows(state: &State, id: MemberId) -> bool {
    Group::of(state, id).is_some_and(|group| group.first().0 != id)
}

/// A switchover away from a member on a host that is being vacated. The target's host must have a lower urgency, the lowest first, or
/// two such hosts would pass the role back and forth.
pub fn role(state: &State, name: &Name, slot: u32, now: Timestamp) -> Option<OperationKind> {
    let (facts, kind) = (service_facts(state, name, now)?, kind_of(state.services.get(name)?)?);
    if !kind.leads(&facts, slot) {
        return None;
    }
    // With several primaries, only promoting this one's own failover candidate demotes it.
    let several = facts.members.iter().filter(|m| kind.leads(&facts, m.slot)).count() > 1;
    let own = facts.members.iter().find(|m| m.slot == slot)?;
    let to = (1..=urgency(own)).find_map(|limit| {
        let fits = facts.members.iter().filter(|m| m.slot == slot || urgency(m) < limit);
        let facts = ServiceFacts { members: fits.cloned().collect(), ..facts.clone() };
        let others = facts.members.iter().map(|m| m.slot).filter(|to| !several && *to != slot);
        let mut candidates = kind.switchover_candidate(&facts, slot).into_iter().chain(others);
        candidates.find(|to| kind.switchover(&facts, Some(*to)).is_ok())
    })?;
    Some(OperationKind::Switchover { to: Some(to) })
}

/// How urgently a member's host is being vacated; 0 if it is not.
const fn urgency(member: &MemberFacts) -> u8 {
    match member.scheduling {
        Scheduling::Open | Scheduling::Cordoned => 0,
        Scheduling::Draining => 1,
        Scheduling::Maintenance => 2,
    }
}

/// Why a member cannot leave a draining host, if it cannot.
#[must_use]
pub fn stays(state: &State, name: &Name, slot: u32, host: &HostId, now: Timestamp) -> Option<Reason> {
    // A job's member is removed once its run has ended, and a backup sidecar with its owner's member.
    let is_bound = |row| policy_of(row).affinity == crate::kind::Affinity::Bound;
    if jobs::is_job(state, name) || state.services.get(name).is_some_and(is_bound) {
        return None;
    }
    let Some(layout) = state.services.get(name).and_then(|row| layout_of(name, row)) else {
        return Some(unknown_kind());
    };
    let id = state.members_of(name).get(&slot).map(|(id, _)| *id);
    let group = id.and_then(|id| Group::of(state, id));
    if let Some(why) =
        group.as_ref().map_or_else(|| disk_space::may_move(state, id?).err(), |it| it.may_move().err())
    {
        return Some(why);
    }
    if let Some(group) = group.filter(|group| !group.is_unavailable()) {
        let Slot { service, index } = &group.first().1.slot;
        let wanted = OperationKind::Replace { slot: *index, confirm_lost: false };
        let failure =
            || recent_failure(state, service, &wanted, now).map(|operation| operation.status.clone());
        return replace::refusal(state, service, *index, false, now).or_else(failure);
    }
    match choose(state, name, &layout, slot) {
        Err(why) => return Some(unplaceable(format!("{name}/{slot}"), why)),
        Ok(choice) if choice.host == *host => return Some(no_other_host()),
        Ok(_) => {}
    }
    if state.services.get(name).is_some_and(|row| policy_of(row).keeps_hosts) {
        return Some(named_by_dns(name, slot));
    }
    // Its disk may only be unmounted.
    if layout.exclusive && state.members_of(name).get(&slot).is_some_and(|(_, row)| row.has_lost_data()) {
        return Some(reason::data_lost(name, slot));
    }
    replace::refusal(state, name, slot, false, now)
}

pub fn failed_recently(state: &State, name: &Name, wanted: &OperationKind, now: Timestamp) -> bool {
    recent_failure(state, name, wanted, now).is_some()
}

/// The last such operation that failed or was cancelled, during its pause.
pub fn recent_failure<'a>(
    state: &'a State,
    name: &Name,
    wanted: &OperationKind,
    now: Timestamp,
) -> Option<&'a Operation> {
    let mut same = state.operations.values().filter(|op| op.service == *name && op.kind == *wanted);
    // A shutdown cannot wait for the pause, so it gets one attempt of its own.
    let shutdowns =
        state.members.of(name).filter_map(|(_, row)| state.hosts.get(&row.host)?.shutdown.as_ref());
    let since = shutdowns.map(|shutdown| shutdown.since).max();
    let is_recent = |at: Timestamp| now.since(at) < PAUSE && since.is_none_or(|since| at >= since);
    same.rfind(|op| op.outcome.is_some_and(|(at, outcome)| outcome != Outcome::Done && is_recent(at)))
}
