//! Why a host cannot be removed or replaced, and what to do about each member on it.

use muster_model::ids::{HostId, MemberId};
use muster_model::plan::FENCING;

use crate::facts::per_host::is_per_host;
use crate::facts::{kind_of, layout_of, service_facts};
use crate::state::format::FORMAT_6;
use crate::state::{Member, Phase, Silence, State};

/// The most members that a message lists. The rest are counted.
const NAMED_MAX: usize = 8;

/// The members that block the host's removal, each with a hint. `None` if it can be removed.
#[must_use]
pub fn refusal(state: &State, id: &HostId) -> Option<String> {
    let host = state.hosts.get(id)?;
    let holds = |(_, member): &(MemberId, &Member)| {
        (host.is_up() || member.phase == Phase::Active) && !is_per_host(state, &member.slot.service)
    };
    let left: Vec<String> =
        state.members_on(id).filter(holds).map(|(_, m)| remedy(state, m, host.is_up())).collect();
    if left.is_empty() {
        return None;
    }
    let more = left.len().saturating_sub(NAMED_MAX);
    let more = if more == 0 { String::new() } else { format!("\n  and {more} more") };
    let named = left.iter().take(NAMED_MAX).map(|line| format!("\n  {line}")).collect::<String>();
    let first = if host.is_up() {
        format!("empty it with `muster host drain {}`", host.name)
    } else {
        format!(
            "it is down, so replace them first; `muster host replace {} HOST` does that on a new server",
            host.name
        )
    };
    Some(format!("host `{}` still has members: {first}{named}{more}", host.name))
}

/// Why a host cannot be given up for a successor.
#[must_use]
pub fn replacement_refusal(state: &State, id: &HostId) -> Option<String> {
    let host = state.hosts.get(id).filter(|host| host.former_name.is_none())?;
    let name = &host.name;
    let is_pinged = host.boot.is_some()
        && state.hosts.values().any(|other| other.is_up() && other.facts.supports(FENCING));
    let why = match host.silence {
        _ if state.format < FORMAT_6 => {
            return Some("not all coordinators run this version; run `muster upgrade` first".to_owned());
        }
        _ if host.receives_plans() => "its agent sends heartbeats",
        None | Some(Silence::Unreachable) if is_pinged => "other hosts still reach it",
        _ => return None,
    };
    Some(format!(
        "host `{name}` may still be running: {why}; power it off, or move its members with `muster host drain {name}`"
    ))
}

fn remedy(state: &State, member: &Member, up: bool) -> String {
    let slot = &member.slot;
    if member.phase != Phase::Active {
        return format!("{slot} is being stopped; try again shortly");
    }
    if up {
        return slot.to_string();
    }
    if is_only_copy(state, member) {
        let root = state.root(&slot.service);
        return format!(
            "{slot}: it had the only copy of its data; run `muster service remove {root} --keep-data`"
        );
    }
    let layout = state.services.get(&slot.service).and_then(|row| layout_of(&slot.service, row));
    let lost = if layout.is_some_and(|layout| layout.exclusive) { " --confirm-lost" } else { "" };
    format!("{slot}: run `muster service replace {slot}{lost}` when another host has capacity for it")
}

/// Whether this is the service's only member, and its kind refuses to replace it.
fn is_only_copy(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let found = state.members_of(name).remove(&member.slot.index).map(|(id, _)| id);
    let judged =
        found.zip(service_facts(state, name, state.at)).zip(state.services.get(name).and_then(kind_of));
    judged.is_some_and(|((id, facts), kind)| facts.slots == 1 && kind.may_replace(&facts, id).is_err())
}
