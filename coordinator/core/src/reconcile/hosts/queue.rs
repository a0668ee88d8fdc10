//! Orders the operations that vacate hosts, across the platform: first the switchovers, one at a time, and then one bulk copy at a
//! time. Nothing is stored. Failovers, replacements of lost members and operators' requests do not pass through here, and the
//! moves off a host that is shutting down do not wait.

use muster_model::ids::{HostId, MemberId, Name, OperationId};
use muster_model::plan::{Class, CopyStage};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::{drain, maintenance, reason};
use crate::facts::copies::Group;
use crate::facts::{kind_of, layout_of};
use crate::state::command::{Command, CommandKind};
use crate::state::{Host, Operation, OperationKind, State, Step};

/// How long a switchover, or a step that copies nothing, can keep the others waiting.
const STEP_TURN: Millis = Millis::seconds(60);
/// The same for a copy. Paced copies are meant to end in half of this time.
const COPY_TURN: Millis = Millis::seconds(7_200);

/// An operation that a drain or a maintenance wants to start.
pub struct Move {
    /// The host that is being vacated.
    pub host: HostId,
    pub service: Name,
    pub kind: OperationKind,
}

/// What an operation costs the rest of the platform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Load {
    /// A pause for clients.
    Switchover,
    /// Disk and network bandwidth.
    Copy,
    /// The start of a container.
    Light,
}

impl Move {
    fn load(&self, state: &State) -> Load {
        let replaced = match self.kind {
            OperationKind::Replace { slot, .. } => {
                state.members_of(&self.service).get(&slot).map(|(id, _)| *id)
            }
            _ => None,
        };
        load(state, &self.service, &self.kind, replaced)
    }

    fn command(&self, state: &State) -> Command {
        let (service, kind, seen) =
            (self.service.clone(), self.kind.clone(), Some(state.fence(&self.service)));
        Command::internal(CommandKind::StartOperation { service, kind, seen })
    }
}

fn load(state: &State, service: &Name, kind: &OperationKind, replaced: Option<MemberId>) -> Load {
    match kind {
        OperationKind::Switchover { .. } => Load::Switchover,
        OperationKind::Replace { .. } if replaced.is_some_and(|id| has_standby_copy(state, id)) => {
            Load::Switchover
        }
        OperationKind::Replace { .. } if has_bulk_data(state, service) => Load::Copy,
        _ => Load::Light,
    }
}

/// Whether a move sends only the latest changes.
fn has_standby_copy(state: &State, id: MemberId) -> bool {
    Group::of(state, id).is_some_and(|group| group.standby().is_some() && group.as_of().is_some())
}

/// etcd and the gateways store only a few megabytes.
fn has_bulk_data(state: &State, service: &Name) -> bool {
    state.services.get(service).is_some_and(|row| {
        layout_of(service, row).is_some_and(|layout| layout.has_data)
            && kind_of(row).is_some_and(|kind| kind.class() != Class::Control)
    })
}

/// The load of an operation that others must wait for. One that is paused or stuck has none.
fn running_load(state: &State, operation: &Operation, now: Timestamp) -> Option<Load> {
    if operation.outcome.is_some() || operation.needs_operator.is_some() {
        return None;
    }
    let load = load(state, &operation.service, &operation.kind, operation.todo.first().copied());
    let has_turn = match load {
        Load::Switchover => now.since(operation.started) < STEP_TURN,
        Load::Copy => {
            now.since(operation.started) < COPY_TURN
                && (now.since(operation.step_since) < STEP_TURN || is_copying(state, operation))
        }
        Load::Light => false,
    };
    has_turn.then_some(load)
}

fn is_copying(state: &State, operation: &Operation) -> bool {
    if let Some(new) = operation.awaited_member() {
        return state.members.get(&new).is_some_and(|row| {
            state.hosts.get(&row.host).is_some_and(Host::is_up)
                && row.observed.as_ref().is_some_and(|seen| seen.running)
        });
    }
    let group = operation.todo.first().and_then(|id| Group::of(state, *id));
    let sends = |group: Group<'_>| {
        group
            .copies()
            .any(|it| it.stage == CopyStage::Moving && !it.sent.caught_up && it.sent.problem.is_none())
    };
    matches!(operation.step, Step::Procedure { .. }) || group.is_some_and(sends)
}

/// Every wanted move, with the reason why it must wait, if it must. Maintenance precedes drains, because it is short.
pub fn all(state: &State, now: Timestamp) -> Vec<(Move, Option<Reason>)> {
    let mut wanted = maintenance::moves(state, now);
    for next in drain::moves(state, now) {
        if wanted.iter().all(|other| state.root(&other.service) != state.root(&next.service)) {
            wanted.push(next);
        }
    }
    let loads: Vec<Load> = wanted.iter().map(|it| it.load(state)).collect();
    let running = |load| -> Option<(OperationId, &Name)> {
        let found = state.operations.iter().find(|(_, it)| running_load(state, it, now) == Some(load));
        found.map(|(id, operation)| (*id, &operation.service))
    };
    let ahead = |load, index| {
        let first = loads.iter().position(|it| *it == load).filter(|first| *first != index);
        first.map(|first| &wanted[first].service)
    };
    let why = |(index, load): (usize, &Load)| {
        if state.hosts.get(&wanted[index].host).is_some_and(|host| host.shutdown.is_some()) {
            return None;
        }
        let switchover =
            running(Load::Switchover).map(|(id, service)| reason::behind_switchover(id, service));
        let switchover = switchover.or_else(|| ahead(Load::Switchover, index).map(reason::queued_behind));
        if *load != Load::Copy {
            return switchover;
        }
        switchover
            .or_else(|| running(Load::Copy).map(|(id, service)| reason::behind_copy(id, service)))
            .or_else(|| ahead(Load::Copy, index).map(reason::queued_behind))
    };
    let reasons: Vec<Option<Reason>> = loads.iter().enumerate().map(why).collect();
    wanted.into_iter().zip(reasons).collect()
}

/// The commands for the moves off these hosts whose turn has come.
pub fn start(state: &State, is_selected: impl Fn(&Host) -> bool, now: Timestamp) -> Vec<Command> {
    if !state.hosts.values().any(&is_selected) {
        return Vec::new();
    }
    let due = all(state, now).into_iter().filter(|(_, why)| why.is_none()).map(|(it, _)| it);
    due.filter(|it| state.hosts.get(&it.host).is_some_and(&is_selected)).map(|it| it.command(state)).collect()
}

/// The services whose next move off this host waits for its turn.
#[must_use]
pub fn waiting(state: &State, host: &HostId, now: Timestamp) -> Vec<(Name, Reason)> {
    let here = all(state, now).into_iter().filter(|(it, _)| it.host == *host);
    here.filter_map(|(it, why)| Some((it.service, why?))).collect()
}
