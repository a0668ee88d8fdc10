//! What a drill does to the coordinators. Raft's membership is not part of the state, so the leader copies it into
//! [`State::raft_group`] for as long as a drill may need it.

use std::net::SocketAddr;

use muster_model::ids::HostId;
use muster_model::plan::Partition;
use muster_model::reason::Reason;
use muster_model::view::{CoordinatorView, Scheduling};

use super::{Aim, reason};
use crate::facts::survivability::{endpoint_is_on, is_silent};
use crate::kind::parts::majority;
use crate::state::command::CommandKind;
use crate::state::{Host, OperationKind, State};

/// The command that brings [`State::raft_group`] up to date, or clears it when no drill needs it.
pub fn group_update(state: &State, group: impl FnOnce() -> Vec<CoordinatorView>) -> Option<CommandKind> {
    let running = state.operations.values().any(|operation| {
        operation.outcome.is_none()
            && matches!(&operation.kind, OperationKind::Drill(drill) if drill.fault.hits_coordinators())
    });
    let scheduled = state.spec().is_some_and(|spec| !spec.drills.is_empty());
    let members = if (running || scheduled) && state.pins_images() { group() } else { Vec::new() };
    (members != state.raft_group).then_some(CommandKind::RaftGroup { members })
}

/// A coordinator may listen on another address than its host's public one, but then it has the host's name by default.
fn is_on(state: &State, coordinator: &CoordinatorView, host: &Host) -> bool {
    endpoint_is_on(&coordinator.endpoint, &host.address.to_string())
        || state.coordinators.get(&coordinator.id) == Some(&host.name)
}

/// The host of the leading coordinator.
pub(super) fn leader(state: &State) -> Result<Aim, Reason> {
    let leader = state.raft_group.iter().find(|one| one.leader).ok_or_else(reason::coordinator_unknown)?;
    let found = state.hosts.iter().find(|(_, host)| is_on(state, leader, host));
    let (id, host) = found.ok_or_else(|| reason::coordinator_without_agent(&leader.endpoint))?;
    if host.scheduling != Scheduling::Open {
        return Err(reason::coordinator_host_closed(&host.name));
    }
    Ok(Aim { member: None, host: id.clone(), title: format!("the coordinator on {}", host.name) })
}

/// Why the coordinators would have no quorum without a host.
pub(super) fn quorum(state: &State, host: &Host) -> Option<Reason> {
    let voters = || state.raft_group.iter().filter(|one| one.voter);
    let (all, left) =
        (voters().count(), voters().filter(|one| !is_silent(one) && !is_on(state, one, host)).count());
    (all > 0 && left < majority(all)).then(|| reason::coordinator_quorum(&host.name, left, all))
}

/// Whether the leader hears every coordinator on a host.
pub(super) fn are_back(state: &State, host: &Host) -> bool {
    !state.raft_group.iter().any(|one| is_silent(one) && is_on(state, one, host))
}

/// The control plane traffic that partitions a host.
pub(super) fn partition(state: &State, host: &HostId, one_way: bool) -> Result<Partition, Reason> {
    let mut partition = Partition { one_way, coordinators: Vec::new(), local_ports: Vec::new() };
    for one in &state.raft_group {
        let address: SocketAddr =
            one.endpoint.parse().map_err(|_| reason::coordinator_address(&one.endpoint))?;
        match state.hosts.get(host).is_some_and(|host| is_on(state, one, host)) {
            true => partition.local_ports.push(address.port()),
            false => partition.coordinators.push(address),
        }
    }
    Ok(partition)
}
