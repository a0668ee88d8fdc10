//! What a kind does to a running member outside its rendering: probes that end blocking readers or evict a peer, and a higher memory limit.

use std::net::Ipv4Addr;

use muster_model::capabilities::CLASSES;
use muster_model::plan::ProbeSpec;

use crate::facts::{impaired, kind_of};
use crate::kind::monitor::{Monitor, Watched};
use crate::state::format::FORMAT_6;
use crate::state::{Host, Member, OperationKind, State};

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
        fenced_peers: fenced_peers(state, member),
    };
    Some((monitor, watched))
}

/// See [`Watched::fenced_peers`].
fn fenced_peers(state: &State, member: &Member) -> Vec<Ipv4Addr> {
    let members = || state.members.of(&member.slot.service).map(|(_, row)| row);
    let works = |row: &&Member| state.hosts.get(&row.host).is_some_and(Host::works);
    let is_first = || {
        members()
            .filter(works)
            .find(|row| row.is_planned())
            .is_some_and(|it| it.slot == member.slot && it.host == member.host)
    };
    if members().all(|row| works(&row)) || !is_first() {
        return Vec::new();
    }
    let fenced = impaired::fenced_addresses(state);
    members().flat_map(|row| &row.addresses).map(|it| it.address).filter(|it| fenced.contains(it)).collect()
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

#[cfg(test)]
mod tests {
    use muster_model::plan::Ask;
    use serde_json::json;

    use super::*;
    use crate::state::command::CommandKind;
    use crate::state::format::FORMAT_5;
    use crate::tests::{World, name, spec};

    fn commands(state: &State, member: &Member) -> Vec<String> {
        let argv = |spec: ProbeSpec| match spec.probe.ask {
            Ask::Exec { argv } => Some(argv.join(" ")),
            _ => None,
        };
        probes(state, member).into_iter().filter_map(argv).collect()
    }

    #[test]
    fn a_replica_is_needed_by_its_switchover_or_as_the_last_member() {
        let mut world = World::with_postgres();
        let service = name("pg-main");
        let needed = |state: &State| -> Vec<u32> {
            let members = state.members_of(&service).into_iter();
            members.filter(|(_, (_, row))| is_needed(state, row)).map(|(slot, _)| slot).collect()
        };
        assert_eq!(needed(&world.state), [0; 0]);
        let mut alone = world.state.clone();
        for slot in [1, 2] {
            let (id, _) = world.state.members_of(&service)[&slot];
            alone.members.get_mut(id).unwrap().observed = None;
        }
        assert_eq!(needed(&alone), [3]);
        let kind = OperationKind::Switchover { to: Some(2) };
        world.must(CommandKind::StartOperation { service: service.clone(), kind, seen: None });
        assert_eq!(needed(&world.state), [2]);
    }

    #[test]
    fn redis_gets_a_higher_maxmemory_before_its_update_and_never_a_lower_one() {
        let cache = |mib: u32| {
            spec(
                json!({ "cache": { "kind": "redis", "mode": "single", "resources": { "memory": format!("{mib}MiB") } } }),
            )
        };
        let mut world = World::new(1);
        world.apply_spec(&cache(200));
        world.run_until("a rendering", |state| state.members.values().any(|row| row.rendering.is_some()));
        let mut after = |mib, format| {
            world.apply_spec(&cache(mib));
            let mut state = world.state.clone();
            state.format = format;
            commands(&state, state.members.values().next().unwrap())
        };
        assert!(after(400, FORMAT_6)[0].ends_with(&format!(" {} {}", 240 << 20, 400 << 20)));
        assert_eq!([after(500, FORMAT_5), after(200, FORMAT_6), after(100, FORMAT_6)].concat(), [""; 0]);
    }
}
