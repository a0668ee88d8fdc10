//! Faults of a host: when they are safe, which services they affect, and when they are over.

use std::collections::BTreeSet;

use muster_model::ids::{HostId, Name};
use muster_model::plan::{DISK_THAW_FEATURE, HOST_FAULTS_FEATURE, HostFault, PARTIAL_FAILURES_FEATURE};
use muster_model::reason::Reason;
use muster_model::spec::{FailureDomain, Span};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;

use super::{Aim, coordinators, reason, writer};
use crate::facts::{kind_of, layout_of, reason as general, service_facts, survivability};
use crate::kind::{MemberFacts, REPLACE_DATA_AFTER, parts};
use crate::kinds::gateway::routes;
use crate::model::drill::{DrillSpec, Fault};
use crate::state::{FenceStage, OperationKind, State};

/// Why a fault may not be injected into this host now.
pub(super) fn refusal(state: &State, id: &HostId, drill: &DrillSpec, now: Timestamp) -> Option<Reason> {
    let host = state.hosts.get(id)?;
    let feature = match drill.fault {
        Fault::SlowDisk => DISK_THAW_FEATURE,
        fault if fault.needs_format_4() => PARTIAL_FAILURES_FEATURE,
        _ => HOST_FAULTS_FEATURE,
    };
    match agent_fault(state, id, drill.fault) {
        Err(why) => return Some(why),
        Ok(Some(_)) if !host.facts.supports(feature) => {
            return Some(reason::agent_too_old(&host.name));
        }
        Ok(_) => {}
    }
    let quorum = coordinators::quorum(state, host).filter(|_| drill.fault.hits_coordinators());
    quorum.or_else(|| drill.fault.hits_neighbours().then(|| neighbours(state, id, drill, now)).flatten())
}

/// Whether some data still depends on this host, as that of S3 does until a returned server is healed.
pub(super) fn data_at_risk(state: &State, host: &HostId, now: Timestamp) -> Option<Reason> {
    state.members_on(host).map(|(_, member)| &member.slot.service).find_map(|name| {
        let survives = survivability::of_service(state, name, now, FailureDomain::Host)?;
        let why = survives.may_lose_with.get(host)?;
        Some(reason::data_not_redundant(name, &state.hosts.get(host)?.name, why))
    })
}

/// The fault as it is sent to the host's agent; `None` if it has its own task kind.
///
/// # Errors
/// A coordinator's endpoint is not an IP address.
pub fn agent_fault(state: &State, host: &HostId, fault: Fault) -> Result<Option<HostFault>, Reason> {
    Ok(Some(match fault {
        Fault::Partition | Fault::PartitionOneWay => {
            HostFault::Partition(coordinators::partition(state, host, fault == Fault::PartitionOneWay)?)
        }
        Fault::HangProcess => HostFault::HangProcess,
        Fault::SlowDisk => HostFault::StallDisk,
        Fault::LossyNetwork => HostFault::LosePackets,
        Fault::StopDocker => HostFault::StopDocker,
        Fault::StopAgent => HostFault::StopAgent,
        Fault::KillCoordinator => HostFault::KillCoordinator,
        Fault::KillContainer
        | Fault::FullOutage
        | Fault::Freeze
        | Fault::KillHost
        | Fault::KillGatewayHost => {
            return Ok(None);
        }
    }))
}

/// Two host faults at once could cost a quorum that each of them leaves intact.
pub(super) fn concurrent(state: &State, drill: &DrillSpec) -> Option<Reason> {
    let clashes = |other: &DrillSpec| {
        let faults = [drill.fault, other.fault];
        other != drill
            && faults.iter().all(|fault| fault.is_host_fault())
            && faults.iter().any(|fault| fault.needs_format_3())
    };
    let mut running = state.operations.iter().filter(|(_, operation)| operation.outcome.is_none());
    let other = running.find(|(_, one)| matches!(&one.kind, OperationKind::Drill(other) if clashes(other)));
    other.map(|(id, _)| reason::host_drill_running(*id))
}

/// The fence that is still in effect after a service's last failover.
#[must_use]
pub fn fenced(state: &State, service: &Name) -> Option<Reason> {
    let mut fences = state.services.get(service)?.fences.iter();
    let active =
        fences.find(|(_, fence)| !matches!(fence.stage, FenceStage::Declined | FenceStage::Abandoned));
    active.map(|(host, _)| reason::fenced(service, &state.host_name(host)))
}

/// The first member of the app's gateway whose host may be lost, or else its first member.
pub(super) fn gateway(state: &State, drill: &DrillSpec, now: Timestamp) -> Result<Aim, Reason> {
    let name = writer::main_request(state, drill)?.gateway;
    let facts = service_facts(state, name, now).ok_or_else(|| reason::no_members(name))?;
    let mut ready: Vec<&MemberFacts> =
        facts.members.iter().filter(|member| parts::is_ready(member)).collect();
    // The hosts that the entry point leads to come first.
    ready.sort_by_key(|member| {
        state.services.get(name).is_none_or(|row| !row.entry.hosts.contains(&member.host))
    });
    let [first, _, ..] = ready.as_slice() else { return Err(reason::single_gateway(name)) };
    let safe = ready.iter().find(|member| neighbours(state, &member.host, drill, now).is_none());
    Ok(Aim::at(&facts, safe.unwrap_or(first)))
}

/// Why the other services with members on a host would not tolerate its loss.
fn neighbours(state: &State, host: &HostId, drill: &DrillSpec, now: Timestamp) -> Option<Reason> {
    let would_stop = |name: &Name| {
        let survives = survivability::of_service(state, name, now, FailureDomain::Host)?;
        survives.stops_writes.get(host).map(|why| general::drill_neighbour_would_stop(name, why))
    };
    let root = state.root(&drill.service);
    let mut others: BTreeSet<&Name> =
        state.members_on(host).map(|(_, member)| &member.slot.service).collect();
    others
        .retain(|name| state.root(name) != root && state.services.get(*name).is_none_or(|row| !row.stopped));
    let refusal = others.into_iter().find_map(|name| {
        if let Some((id, operation)) = state.holder(name) {
            return Some(general::drill_neighbour_busy(id, operation.kind.title(), name));
        }
        let health = kind_of(state.services.get(name)?)?.health(&service_facts(state, name, now)?);
        if health.word != HealthWord::Healthy {
            return Some(general::drill_neighbour_unhealthy(name, health.word));
        }
        let unfit = fenced(state, name).or_else(|| would_stop(name));
        unfit.or_else(|| given_up(state, name, super::counts_after(drill, state)))
    });
    // This fault is aimed at the gateway, so the app is a neighbour too.
    refusal.or_else(|| would_stop(root).filter(|_| drill.fault == Fault::KillGatewayHost))
}

/// The refusal if an outage of this length would make the service replace a member with data, which cannot be undone.
fn given_up(state: &State, name: &Name, away: Millis) -> Option<Reason> {
    let row = state.services.get(name)?;
    let layout = layout_of(name, row)?;
    let after = row.spec.replace_after.unwrap_or(Span(REPLACE_DATA_AFTER));
    (layout.has_data && !layout.exclusive && after.0 <= away)
        .then(|| general::drill_neighbour_would_replace(name, after, Span(away), state.root(name)))
}

/// The databases and routed apps that a fault of this host affects, databases first. An app also counts if only its gateway or a
/// service that it uses has a member there.
#[must_use]
pub fn affected<'a>(state: &'a State, host: &'a HostId) -> Vec<&'a Name> {
    let here: BTreeSet<&Name> =
        state.members_on(host).map(|(_, member)| state.root(&member.slot.service)).collect();
    let Some(platform) = state.spec() else { return Vec::new() };
    let (mut databases, mut apps) = (Vec::new(), Vec::new());
    for (name, row) in &state.services {
        let runs = !row.stopped && row.removing.is_none() && !state.members_of(name).is_empty();
        let Some(kind) = kind_of(row).filter(|_| runs && row.parent.is_none()) else { continue };
        let written = platform.services.get(name).map_or(&[][..], |spec| &spec.routes);
        let mut gateways = written.iter().filter_map(|route| routes::gateway_of(platform, route));
        if kind.drillable().is_some() {
            databases.extend(here.contains(name).then_some(name));
        } else if !written.is_empty()
            && (here.contains(name)
                || gateways.any(|(gateway, _)| here.contains(gateway))
                || kind.uses(&row.spec).iter().any(|used| here.contains(used)))
        {
            apps.push(name);
        }
    }
    [databases, apps].concat()
}

/// A value that changes when the daemon that this fault stops has been away; absent for other faults.
#[must_use]
pub fn daemon_run(state: &State, host: &HostId, fault: Fault) -> Option<String> {
    let host = state.hosts.get(host)?;
    match fault {
        Fault::StopDocker => Some(host.engine.1.0.to_string()),
        Fault::StopAgent => host.boot.as_ref().map(|boot| boot.0.clone()),
        Fault::KillCoordinator => {
            state.raft_group.iter().find(|one| one.leader).map(|one| one.id.to_string())
        }
        _ => None,
    }
}

/// Whether a host's agent, Docker and coordinators respond.
#[must_use]
pub fn is_back(state: &State, host: &HostId) -> bool {
    let host = state.hosts.get(host);
    host.is_none_or(|host| host.is_up() && host.engine.0 && coordinators::are_back(state, host))
}
