//! Tells planned work from a failure.

use muster_model::ids::Name;

use crate::apply::PLATFORM;
use crate::state::{OperationKind, State};

/// Whether members are being stopped on purpose. Drills and repairs do not count, and neither does a paused operation.
pub fn is_rolling(state: &State, name: &Name) -> bool {
    state.holder(name).is_some_and(|(_, operation)| {
        let is_planned = match &operation.kind {
            OperationKind::Drill(_) => false,
            OperationKind::Procedure(_) => operation.actor != PLATFORM,
            // A drain replaces a member whose host is up; a repair, one whose host is lost.
            OperationKind::Replace { .. } => state.hosts.values().all(|host| host.is_up() || host.resting),
            _ => true,
        };
        is_planned && operation.needs_operator.is_none()
    })
}
