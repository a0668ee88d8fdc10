//! Replaces the members of a restored disk from their peers or standbys, and starts those that have neither (ADR 63).

use muster_model::ids::{MemberId, Name};
use muster_model::time::{Millis, Timestamp};

use crate::facts::restored_disk::{Source, holding, source};
use crate::reconcile::fenced;
use crate::reconcile::hosts::drain::{follows, recent_failure};
use crate::reconcile::operations::replace;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::{Member, OperationKind, State};

/// A snapshot that was booted beside its original can report for the host this long, until the original has reconnected.
const UNDISPUTED: Millis = Millis::seconds(10);

/// At most one command per service, and one operation per service group.
pub fn restored_disk(state: &State, now: Timestamp) -> Vec<Command> {
    if state.hosts.values().all(|host| host.facts.restored.as_ref().is_none_or(|it| it.held.is_empty())) {
        return Vec::new();
    }
    let mut commands = Vec::new();
    for (name, service) in state.services.iter().filter(|(_, service)| service.removing.is_none()) {
        let alone = held(state, name).filter(|(id, row)| source(state, *id, row, now).is_none());
        commands.extend(fenced(state, name, alone.filter_map(|(id, row)| accept(state, id, row)).collect()));
        // An operation that is paused may be waiting for the member, and yields to its replacement.
        let is_free = state.holder(name).is_none_or(|(_, operation)| operation.needs_operator.is_some());
        if service.parent.is_none() && is_free {
            // An etcd is filled in seconds, and a database can take hours.
            let mut group =
                state.children(name).map(|(child, _)| child).chain([name]).flat_map(|it| held(state, it));
            commands.extend(group.find_map(|(id, row)| replacement(state, id, row, now)));
        }
    }
    commands
}

fn held<'a>(state: &'a State, name: &'a Name) -> impl Iterator<Item = (MemberId, &'a Member)> {
    state.members.of(name).filter(|(id, row)| row.is_planned() && holding(state, *id, row).is_some())
}

/// The step that lets a held member start on its older data.
pub fn accept(state: &State, member: MemberId, row: &Member) -> Option<Act> {
    Some(Act::AcceptRestore { member, mark: holding(state, member, row)?.mark })
}

fn replacement(state: &State, id: MemberId, row: &Member, now: Timestamp) -> Option<Command> {
    let (service, slot) = (&row.slot.service, row.slot.index);
    let confirm_lost = source(state, id, row, now)? == Source::Standby;
    let kind = OperationKind::Replace { slot, confirm_lost };
    let noticed = holding(state, id, row)?.noticed;
    // A replacement that failed before the restore is no reason to wait.
    let failure = recent_failure(state, service, &kind, now).and_then(|operation| operation.outcome);
    let is_due = row.has_lost_data()
        && state.hosts.get(&row.host)?.works()
        && now.since(noticed) >= UNDISPUTED
        && state.members_of(service).get(&slot).is_some_and(|(active, _)| *active == id)
        && state.holder(service).is_none_or(|(_, it)| !matches!(it.kind, OperationKind::Replace { .. }))
        && !follows(state, id)
        && failure.is_none_or(|(at, _)| at < noticed)
        && replace::refusal(state, service, slot, confirm_lost, now).is_none();
    let seen = Some(state.fence(service));
    is_due.then(|| Command::internal(CommandKind::StartOperation { service: service.clone(), kind, seen }))
}
