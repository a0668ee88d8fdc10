//! The watchdog of each member. It is computed for each plan and never stored, so it changes no rendering.

use muster_model::ids::Name;
use muster_model::plan::{PARTIAL_FAILURES_FEATURE, Watchdog};

use crate::facts::{impaired, kind_of, policy_of, restore, serving_family};
use crate::state::format::FORMAT_4;
use crate::state::{Member, State};

pub fn of(state: &State, member: &Member) -> Option<Watchdog> {
    let name = &member.slot.service;
    let is_supported =
        state.format >= FORMAT_4 && state.hosts.get(&member.host)?.facts.supports(PARTIAL_FAILURES_FEATURE);
    let service =
        state.services.get(name).filter(|_| is_supported && impaired::allows_repair(state, name))?;
    let kind = kind_of(service)?;
    let mut watchdog = kind.watchdog(&member.rendering.as_ref()?.rendered)?;
    if let Some(hung) = &mut watchdog.hung {
        hung.after_ms = state.spec()?.detection.down_after().0;
    }
    // Only for a member that is not ready, so that a failover changes few plans.
    if !is_ready(member)
        && (waits_for_peer(state, member) || kind.uses(&service.spec).iter().any(|used| is_down(state, used)))
    {
        watchdog.unready = None;
    }
    Some(watchdog)
}

fn is_ready(member: &Member) -> bool {
    member.observed.as_ref().is_some_and(|seen| seen.ready)
}

/// Members that all fail share a cause, such as a lock in their database. One is restarted, and the others only if that helps.
fn waits_for_peer(state: &State, member: &Member) -> bool {
    let members = state.members_of(&member.slot.service);
    let mut running = members.values().map(|(_, row)| *row).filter(|row| row.last_start.is_some());
    let is_reachable = |row: &&Member| state.hosts.get(&row.host).is_some_and(|host| host.works());
    !members.values().any(|(_, row)| is_ready(row))
        && running.find(is_reachable).is_some_and(|first| first.slot != member.slot)
}

fn is_down(state: &State, service: &Name) -> bool {
    let mut parts = serving_family(state, service).filter(|(_, part)| !policy_of(part).sidecar);
    restore::refuses_clients(state, service)
        || parts.any(|(name, part)| {
            !part.primaries.vacant_since.is_empty()
                || !state.members.of(name).any(|(_, member)| is_ready(member))
        })
}
