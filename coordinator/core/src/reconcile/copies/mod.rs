//! Keeps the copies of app volumes, and replaces members by their copies (ADR 50).
//!
//! It runs beside operations, so that none of them can delay a failover.

mod last_pass;
mod old_volumes;
pub(super) mod operation;
mod original;
mod reason;
pub(super) mod target;

use std::collections::BTreeSet;

use muster_model::ids::{HostId, Name};
use muster_model::plan::CopyStage;
use muster_model::time::{Millis, Timestamp};

use crate::facts::copies::{Group, is_owner, is_usable};
use crate::facts::{fences, holds, impaired, leases, mass_failure_hold, policy_of};
use crate::state::command::{Act, Command, CommandKind};
use crate::state::format::FORMAT_5;
use crate::state::{CopyLease, Member, OperationKind, State, VolumeCopy};

/// The time in which an agent that has returned learns that the original of a copy exists.
const INFORMED_AFTER: Millis = Millis::seconds(15);

/// At most one command per group.
pub fn copies(state: &State, now: Timestamp) -> Vec<Command> {
    let (mut commands, mut done, mut has_placed) = (Vec::new(), BTreeSet::new(), false);
    for (name, service) in state.services.iter().filter(|(_, service)| service.removing.is_none()) {
        let policy = policy_of(service);
        let may_need = policy.standby.is_some() || policy.independent_members && state.holder(name).is_some();
        for (member, row) in
            state.members.of(name).filter(|(_, row)| row.is_planned() && (may_need || row.copy.is_some()))
        {
            let acts = match is_owner(state, row).then(|| Group::of(state, member)).flatten() {
                Some(group) if done.insert(group.first().0) => next(state, &group, now, &mut has_placed),
                Some(_) => continue,
                None => row
                    .copy
                    .iter()
                    .map(|_| (name.clone(), vec![Act::Copy { member, copy: None, age: None }]))
                    .collect(),
            };
            commands.extend(
                (!acts.is_empty())
                    .then(|| Command::internal(CommandKind::Services { seen: state.index, acts })),
            );
        }
    }
    commands.extend(old_volumes::discards(state, now));
    commands
}

/// `has_placed` limits a round to one decision that uses up a host's capacity.
fn next(state: &State, group: &Group<'_>, now: Timestamp, has_placed: &mut bool) -> Vec<(Name, Vec<Act>)> {
    let stage = stage(state, group, now);
    let is_due = group.all_copies(|copy| copy.stage == stage && copy.is_sealed())
        || stage == CopyStage::Fencing
            && is_fenced(state, group)
            && !last_pass::is_awaited(state, group, now);
    let relocation = || target::relocation(state, group, group.target().filter(|_| is_due)?).ok();
    if let Some(steps) = original::reversal(state, group, now).or_else(relocation) {
        return if std::mem::replace(has_placed, true) { Vec::new() } else { steps };
    }
    let is_wanted = group.standby().is_some() || group.replacements().next().is_some();
    let is_complete = group.as_of().is_some();
    let target = match group.is_unavailable() {
        // The copy may be the only one left, whatever the spec says.
        true => {
            let previous = group.copies().find_map(|copy| copy.previous.as_deref());
            let complete =
                previous.filter(|copy| !is_complete && copy.as_of.is_some()).map(|copy| &copy.host);
            complete.into_iter().chain(group.target()).find(|host| state.hosts.contains_key(*host))
        }
        false => is_wanted.then(|| target::target(state, group, now).ok()).flatten(),
    };
    if target.is_some() && target != group.target() && std::mem::replace(has_placed, true) {
        return Vec::new();
    }
    change(group, |row| {
        let (host, before) = (target?, row.copy.as_deref());
        let mut copy = match before {
            Some(copy) if copy.host == *host => {
                let is_needed = !is_complete || group.is_unavailable();
                let previous = copy.previous.clone().filter(|it| is_needed || !can_delete(state, it, now));
                VolumeCopy { stage, previous, ..copy.clone() }
            }
            Some(copy) if state.format >= FORMAT_5 => redirect(copy.clone(), host, is_complete, now),
            _ => VolumeCopy::new(host.clone(), now),
        };
        copy.previous.take_if(|previous| !state.hosts.contains_key(&previous.host));
        let pass = copy.last_pass.or_else(|| last_pass::order(state, group, now));
        copy.last_pass = pass.filter(|_| copy.stage == CopyStage::Fencing);
        Some(VolumeCopy { lease: lease(state, group, before, &copy), ..copy })
    })
}

/// Whether a copy's host would delete it if it left the plan now. An agent that was away quarantines it instead.
fn can_delete(state: &State, copy: &VolumeCopy, now: Timestamp) -> bool {
    state.hosts.get(&copy.host).is_none_or(|host| {
        host.is_up() && !host.is_in_maintenance() && now.since(host.since) >= INFORMED_AFTER
    })
}

/// The copy on another host. It keeps the lease, and the best of the earlier copies until it is complete.
fn redirect(mut present: VolumeCopy, host: &HostId, is_complete: bool, now: Timestamp) -> VolumeCopy {
    let (lease, mut previous) = (present.lease.take(), present.previous.take());
    let resumed = previous.take_if(|copy| copy.host == *host);
    if is_complete || resumed.is_some() {
        previous = Some(Box::new(VolumeCopy { stage: CopyStage::Standby, last_pass: None, ..present }));
    }
    VolumeCopy { lease, previous, ..resumed.map_or_else(|| VolumeCopy::new(host.clone(), now), |copy| *copy) }
}

/// The steps that give each owner this copy.
fn change(group: &Group<'_>, wanted: impl Fn(&Member) -> Option<VolumeCopy>) -> Vec<(Name, Vec<Act>)> {
    let steps = group.owners.iter().filter_map(|(member, row)| {
        let copy = wanted(row).map(Box::new);
        (copy != row.copy)
            .then(|| (row.slot.service.clone(), vec![Act::Copy { member: *member, copy, age: None }]))
    });
    steps.collect()
}

/// Only an operation begins [`CopyStage::Sealing`]. It ends here as soon as the move cannot complete, which starts the members.
fn stage(state: &State, group: &Group<'_>, now: Timestamp) -> CopyStage {
    let is_moving =
        group.replacements().any(|operation| operation.needs_operator.is_none() && !operation.cancel);
    if let Some(sealing @ CopyStage::Sealing(_)) = group.copies().next().map(|copy| copy.stage) {
        let can_complete = |copy: &VolumeCopy| {
            copy.stage == sealing
                && is_usable(state, &copy.host)
                && (copy.is_sealed() || !group.is_unavailable())
        };
        if is_moving && group.all_copies(can_complete) {
            return sealing;
        }
    }
    if group.is_unavailable()
        && (is_confirmed(group) && group.has_usable_copy().is_ok() || is_lost(state, group, now))
    {
        return CopyStage::Fencing;
    }
    if is_moving { CopyStage::Moving } else { CopyStage::Standby }
}

fn is_confirmed(group: &Group<'_>) -> bool {
    group
        .replacements()
        .any(|operation| matches!(operation.kind, OperationKind::Replace { confirm_lost: true, .. }))
}

/// Whether the standby takes over without an operator. A host whose agent is merely silent still serves.
fn is_lost(state: &State, group: &Group<'_>, now: Timestamp) -> bool {
    let Some(host) = state.hosts.get(group.host).filter(|host| !host.is_up() && !host.resting) else {
        return false;
    };
    let may_move = group.owners.iter().map(|(_, row)| &row.slot.service).all(|name| {
        state.holder(name).is_none_or(|(_, operation)| !operation.kind.swaps_data())
            && state.services.get(name).is_some_and(|service| !service.stopped)
            && (host.impaired.is_none() || impaired::allows_repair(state, name))
            && !impaired::is_held(state, name, group.host)
    });
    // An impaired host still has its lease renewed.
    let lost_at = host
        .impaired
        .as_ref()
        .map_or(host.lost_at, |_| Some(now.after(state.spec()?.detection.down_after())));
    let is_held = mass_failure_hold(state).is_some() || holds::is_awaited(state, group.host, now);
    may_move && !is_held && lost_at.is_some_and(|at| group.is_armed(at).is_ok())
}

/// Whether the leases have expired, and all hosts that are up refuse the members.
fn is_fenced(state: &State, group: &Group<'_>) -> bool {
    let members: Vec<&Member> = group.members.iter().map(|(_, row)| *row).collect();
    let mut hosts = state.hosts.iter().filter(|(_, host)| host.is_up());
    let is_excused = |grantor: &HostId| is_confirmed(group) && !is_usable(state, grantor);
    let has_expired = |lease: &CopyLease| lease.grantors.difference(&lease.expired).all(is_excused);
    group.all_copies(|copy| copy.stage == CopyStage::Fencing && copy.lease.iter().all(has_expired))
        && hosts.all(|(id, host)| {
            fences::refused_by(state, id, &members).all(|it| host.facts.shut_out.contains(&it))
        })
}

fn lease(
    state: &State,
    group: &Group<'_>,
    before: Option<&VolumeCopy>,
    copy: &VolumeCopy,
) -> Option<CopyLease> {
    let (epoch, present) = (state.index.0, copy.lease.clone());
    if copy.stage != CopyStage::Fencing && before.is_some_and(|copy| copy.stage == CopyStage::Fencing) {
        // Renewals resume, so no earlier report of their end may count again.
        return present.map(|lease| CopyLease { epoch, expired: BTreeSet::new(), ..lease });
    }
    if group.is_unavailable() {
        return present;
    }
    group.standby().filter(|standby| standby.automatic)?;
    leases::choose(state, group.host, present, state.spec()?.detection.down_after(), |id| *id == copy.host)
}
