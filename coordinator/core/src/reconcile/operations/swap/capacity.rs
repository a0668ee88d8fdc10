//! Finds hosts for workers and their successors, and checks that a service fits once its present members are gone.

use std::sync::Arc;

use muster_model::ids::{HostId, LogIndex, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_model::time::Timestamp;
use muster_model::view::KeptReason;

use super::{is_replaced, reason};
use crate::apply::apply;
use crate::facts::{backups, mass_failure_hold, placed_layout, policy_of, restore};
use crate::model::backup::RESTORE_ROLE;
use crate::placement::scheduler::{Choice, Exclusion, choose, not_allowed};
use crate::reconcile::members::place::fill;
use crate::state::command::{Act, Command, CommandKind, LogMeta};
use crate::state::{ChildOrder, State, SwapChange};

/// Applies steps to a copy of the state, whatever its fences.
pub fn try_on(copy: &mut State, service: &Name, acts: Vec<Act>) -> Result<(), String> {
    let what = CommandKind::Service { service: service.clone(), seen: LogIndex(u64::MAX), acts };
    let meta = LogMeta { index: copy.index, at: copy.at };
    apply(copy, &Command::internal(what), meta).map(drop).map_err(|error| error.to_string())
}

/// The state as it is after a swap, before the first new member is placed.
fn vacated(state: &State, root: &Name, spec: Option<&Arc<ServiceSpec>>) -> State {
    let mut copy = state.clone();
    // The kept set reserves the present addresses. Both attempts fail only if the service does not exist.
    let keep = SwapChange::Keep { set: u64::MAX, reason: KeptReason::Restore };
    try_on(&mut copy, root, vec![Act::Swap(keep)]).ok();
    copy.members.retain(|_, member| {
        let name = &member.slot.service;
        let is_auxiliary = state.services.get(name).is_some_and(|row| policy_of(row).auxiliary);
        state.root(name) != root || !(is_auxiliary || is_replaced(state, member))
    });
    let reset = [SwapChange::Reset { spec: spec.cloned() }, SwapChange::Release];
    try_on(&mut copy, root, reset.map(Act::Swap).to_vec()).ok();
    copy
}

/// The same, with a member on the host of each worker whose volumes are going to be inherited.
fn with_successors(state: &State, root: &Name, spec: Option<&Arc<ServiceSpec>>) -> Result<State, String> {
    let mut copy = vacated(state, root, spec);
    let worker = backups::child(state, root, RESTORE_ROLE).filter(|_| !restore::is_loaded(state, root));
    for (slot, (_, member)) in worker.map(|name| state.members_of(name)).unwrap_or_default() {
        let successor = place(&copy, root, slot, Some(&member.host))?;
        try_on(&mut copy, root, vec![successor])?;
    }
    Ok(copy)
}

/// Whether every member that the service needs in order to start can be placed again.
pub fn check(
    state: &State,
    root: &Name,
    spec: Option<&Arc<ServiceSpec>>,
    now: Timestamp,
) -> Result<(), Reason> {
    if let Some(hold) = mass_failure_hold(state) {
        return Err(reason::no_capacity(root, &hold));
    }
    let mut copy = with_successors(state, root, spec).map_err(|why| reason::no_capacity(root, &why))?;
    let needed = state.family(root).filter(|(_, row)| {
        let starts_first = row.parent.as_ref().is_none_or(|parent| parent.order == ChildOrder::BeforeOwner);
        starts_first && row.removing.is_none() && !policy_of(row).auxiliary
    });
    for (name, _) in needed {
        if let Some((after, _)) = fill(&copy, name, now) {
            copy = after;
        }
        let (Some(layout), filled) = (placed_layout(&copy, name), copy.members_of(name)) else { continue };
        let empty = layout.indexes().into_iter().find(|slot| !filled.contains_key(slot));
        if let Some(why) = empty.and_then(|slot| choose(&copy, name, &layout, slot).err()) {
            return Err(reason::no_capacity(name, &format!("{why}; bring the hosts back, or add others")));
        }
    }
    Ok(())
}

/// The best of these hosts for a slot.
fn choose_among(state: &State, name: &Name, slot: u32, hosts: &[&HostId]) -> Result<Choice, String> {
    let layout = placed_layout(state, name).ok_or_else(|| format!("{name} does not exist"))?;
    let mut copy = state.clone();
    if let Some(row) = copy.services.get_mut(name) {
        let known = hosts.iter().filter_map(|id| state.hosts.get(*id));
        let allowed = known.filter(|host| not_allowed(&row.spec.place, host).is_none());
        let allowed: Vec<Name> = allowed.map(|host| host.name.clone()).collect();
        if allowed.is_empty() {
            return Err(format!("`place` of {name} allows no host that is left"));
        }
        Arc::make_mut(&mut row.spec).place.hosts = allowed;
    }
    choose(&copy, name, &layout, slot).map_err(|mut why| {
        // The host list was set above, not by the operator, so it is omitted from the message.
        why.refused.remove(&Exclusion::NotListed);
        why.to_string()
    })
}

fn placing(slot: u32, member: MemberId, choice: Choice) -> Act {
    let Choice { host, addresses, blocks } = choice;
    Act::Place { slot, member, host, addresses, blocks, joins_existing: false }
}

/// Places a member on this host, or on any.
pub fn place(state: &State, name: &Name, slot: u32, host: Option<&HostId>) -> Result<Act, String> {
    let hosts: Vec<&HostId> = host.map_or_else(|| state.hosts.keys().collect(), |host| vec![host]);
    Ok(placing(slot, state.next_member, choose_among(state, name, slot, &hosts)?))
}

/// Places a worker on a host that can also take the member that will inherit its volumes.
pub fn place_for_successor(state: &State, worker: &Name, slot: u32) -> Result<Act, String> {
    let owner = state.root(worker);
    let after = with_successors(state, owner, None)?;
    let mut hosts: Vec<&HostId> = state.hosts.keys().collect();
    let mut refused = None;
    loop {
        let best = choose_among(&after, owner, slot, &hosts).map_err(|why| refused.take().unwrap_or(why))?;
        match place(state, worker, slot, Some(&best.host)) {
            Ok(act) => return Ok(act),
            Err(why) => refused = Some(why),
        }
        hosts.retain(|host| **host != best.host);
    }
}
