//! What a kind does to a running member outside its rendering: probes that end blocking readers, and a higher memory limit.

use muster_model::capabilities::CLASSES;
use muster_model::plan::ProbeSpec;

use crate::facts::kind_of;
use crate::kind::monitor::{Monitor, Watched};
use crate::state::format::FORMAT_6;
use crate::state::{Member, OperationKind, State};

pub(super) fn probes(state: &State, member: &Member) -> Vec<ProbeSpec> {
    watched(state, member).map(|(monitor, watched)| monitor.watches(&watched)).unwrap_or_default()
}

/// See [`muster_model::plan::MemberPlan::raised_memory`].
pub(super) fn raised_memory(state: &State, member: &Member) -> Option<u64> {
    let (monitor, watched) = watched(state, member)?;
    let host = state.hosts.get(&member.host)?;
    monitor.raised_memory(&watched).filter(|_| CLASSES.is_available(state.format, &host.facts))
}

fn watched<'a>(state: &'a State, member: &'a Member) -> Option<(&'static dyn Monitor, Watched<'a>)> {
    let name = &member.slot.service;
    let service = state.services.get(name).filter(|_| state.format >= FORMAT_6)?;
    let monitor = kind_of(service)?.monitor()?;
    let watched = Watched {
        service: name,
        spec: &service.spec,
        rendered: &member.rendering.as_ref()?.rendered,
        seen: member.observed.as_ref(),
        is_needed: service.formed && is_needed(state, member),
    };
    Some((monitor, watched))
}

/// Whether a switchover waits for this member, or no other one can serve.
fn is_needed(state: &State, member: &Member) -> bool {
    let name = &member.slot.service;
    let serves = |other: &&Member| {
        other.slot != member.slot
            && state.hosts.get(&other.host).is_some_and(|host| host.is_up())
            && other.observed.as_ref().is_some_and(|seen| seen.ready && seen.caught_up)
    };
    let others = state.members.of(name).map(|(_, row)| row).filter(serves).count();
    let running = state.holder(name).filter(|(_, it)| it.service == *name && it.needs_operator.is_none());
    match running.map(|(_, operation)| &operation.kind) {
        Some(OperationKind::Switchover { to: Some(slot) }) if *slot == member.slot.index => true,
        Some(OperationKind::Switchover { to: None }) => others <= 1,
        _ => others == 0,
    }
}
