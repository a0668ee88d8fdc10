//! Chooses the host for the copies of a group's volumes, and computes the steps that move the group there.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::{COPY_RESERVE_PERCENT, CopyProblem};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::Scheduling;

use super::{old_volumes, reason};
use crate::facts::copies::{Group, expected_on, is_usable};
use crate::kind::REPLACE_DATA_AFTER;
use crate::placement::scheduler::not_allowed;
use crate::reconcile::operations::swap::capacity::{place, try_on};
use crate::state::command::Act;
use crate::state::{Host, State};

/// Each trial copies the state.
const TRIALS_MAX: usize = 16;

/// The host that the copies should be on: the present one, unless another is needed and fits.
///
/// # Errors
/// There is none.
pub fn target<'a>(state: &'a State, group: &Group<'a>, now: Timestamp) -> Result<&'a HostId, Reason> {
    let Some((present, host)) = group.target().and_then(|id| state.hosts.get_key_value(id)) else {
        return old_volumes::standby_host(state, group, now).unwrap_or_else(|| choose(state, group));
    };
    let is_available = match group.replacements().next() {
        Some(_) => host.is_up() && !host.is_in_maintenance(),
        None => {
            let after =
                state.services.get(&group.first().1.slot.service).and_then(|row| row.spec.replace_after);
            host.is_up() || now.since(host.since) < after.map_or(REPLACE_DATA_AFTER, |span| span.0)
        }
    };
    // A complete copy is worth more than a host with more space.
    let is_full = group.as_of().is_none()
        && group.copies().any(|it| matches!(it.sent.problem, Some(CopyProblem::NoSpace { .. })));
    if is_available && !is_full && host.scheduling != Scheduling::Draining && is_allowed(state, group, host) {
        return Ok(present);
    }
    Ok(choose(state, group).unwrap_or(present))
}

pub(super) fn is_allowed(state: &State, group: &Group<'_>, host: &Host) -> bool {
    let mut services =
        group.members.iter().filter_map(|(_, row)| state.services.get(state.root(&row.slot.service)));
    services.all(|service| not_allowed(&service.spec.place, host).is_none())
}

/// The best open host other than the present target: in another zone, and with few members.
///
/// # Errors
/// None fits.
pub fn choose<'a>(state: &'a State, group: &Group<'_>) -> Result<&'a HostId, Reason> {
    let bytes = group.copies().fold(0_u64, |sum, copy| sum.saturating_add(copy.sent.bytes));
    let source = state.hosts.get(group.host);
    let is_candidate = |(id, host): &(&HostId, &Host)| {
        // The reported percentage is rounded up.
        let spare = u64::from(host.facts.disk_free_percent).saturating_sub(COPY_RESERVE_PERCENT + 1);
        ![Some(group.host), group.target()].contains(&Some(id))
            && is_usable(state, id)
            && host.scheduling == Scheduling::Open
            && is_allowed(state, group, host)
            && (host.facts.disk_bytes / 100).saturating_mul(spare) >= bytes
    };
    let mut hosts: Vec<_> = state.hosts.iter().filter(is_candidate).collect();
    hosts.sort_by_cached_key(|(id, host)| {
        let differs =
            source.map(|it| (it.facts.architecture != host.facts.architecture, it.zone == host.zone));
        (differs, state.members_on(id).count() + expected_on(state, id).count(), &host.name)
    });
    let mut refusal = None;
    for (id, _) in hosts.into_iter().take(TRIALS_MAX) {
        match relocation(state, group, id) {
            Ok(_) => return Ok(id),
            Err(why) => refusal = refusal.or(Some(why)),
        }
    }
    Err(refusal.unwrap_or_else(reason::no_host))
}

/// Retires the owners, and places successors that use the copies. The other members follow their volumes.
///
/// # Errors
/// The host does not fit.
pub fn relocation(state: &State, group: &Group<'_>, host: &HostId) -> Result<Vec<(Name, Vec<Act>)>, Reason> {
    replace_owners(state, group, host, Volumes::Copies)
}

/// Retires standbys that have not served, and places successors that use the original volumes on this host.
///
/// # Errors
/// The host does not fit.
pub fn reversal(state: &State, group: &Group<'_>, host: &HostId) -> Result<Vec<(Name, Vec<Act>)>, Reason> {
    replace_owners(state, group, host, Volumes::Originals)
}

/// What the successors start from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Volumes {
    Copies,
    Originals,
}

fn replace_owners(
    state: &State,
    group: &Group<'_>,
    host: &HostId,
    volumes: Volumes,
) -> Result<Vec<(Name, Vec<Act>)>, Reason> {
    let (mut trial, mut steps) = (state.clone(), Vec::new());
    // The data is there, so a later cordon or a filling disk does not matter.
    let has_data = volumes == Volumes::Originals || group.target() == Some(host);
    if let Some(row) = trial.hosts.get_mut(host).filter(|row| has_data && !row.is_in_maintenance()) {
        (row.scheduling, row.conditions) = (Scheduling::Open, Vec::new());
    }
    let mut add = |trial: &mut State, service: &Name, acts: Vec<Act>| {
        steps.push((service.clone(), acts.clone()));
        try_on(trial, service, acts).map_err(reason::does_not_fit)
    };
    // The owners of copies are stopped or fenced, so nothing waits for their host.
    let lost = volumes == Volumes::Copies;
    let inherit = |member: MemberId, from: MemberId| match volumes {
        Volumes::Copies => Act::UseCopy { member, from },
        Volumes::Originals => Act::UseOriginal { member, standby: from },
    };
    for (member, row) in &group.owners {
        let why = format!("its volumes are now on host {}", state.host_name(host));
        add(&mut trial, &row.slot.service, vec![Act::Retire { member: *member, why, destroy: false, lost }])?;
    }
    // One that mounts another's volumes fits only after that one.
    let mut waiting = group.owners.clone();
    while !waiting.is_empty() {
        let (before, mut refusal) = (waiting.len(), String::new());
        for (from, row) in std::mem::take(&mut waiting) {
            let member = trial.next_member;
            match place(&trial, &row.slot.service, row.slot.index, Some(host)) {
                Ok(act) => add(&mut trial, &row.slot.service, vec![act, inherit(member, from)])?,
                Err(why) => {
                    waiting.push((from, row));
                    refusal = why;
                }
            }
        }
        if waiting.len() == before {
            return Err(reason::does_not_fit(refusal));
        }
    }
    Ok(steps)
}
