//! Restarts members whose engine reports a pending restart, as an operation, at most once per revision.

use muster_model::time::Timestamp;

use crate::facts::{kind_of, service_facts};
use crate::state::command::{Command, CommandKind};
use crate::state::{OperationKind, Service, State, restarted_key};

/// Starts at most one restart per service group that has no running operation.
pub fn asked(state: &State, now: Timestamp) -> Vec<Command> {
    let roots = state.services.iter().filter(|(_, row)| row.parent.is_none() && row.internal.is_none());
    let free = roots.filter(|(name, row)| row.removing.is_none() && state.holder(name).is_none());
    free.filter_map(|(root, _)| {
        let (service, slot) = state.family(root).find_map(|(name, row)| {
            let slots = kind_of(row)?.asks_for_restart(&service_facts(state, name, now)?);
            Some((name, slots.into_iter().find(|slot| !was_restarted(row, *slot))?))
        })?;
        let kind = OperationKind::Restart { slot: Some(slot) };
        let seen = Some(state.fence(service));
        Some(Command::internal(CommandKind::StartOperation { service: service.clone(), kind, seen }))
    })
    .collect()
}

fn was_restarted(service: &Service, slot: u32) -> bool {
    service.records.get(&restarted_key(slot)) == Some(&service.revision.to_string())
}
