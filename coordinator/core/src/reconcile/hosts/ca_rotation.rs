//! Completes a CA rotation once every host, coordinator and service uses the new CA.

use crate::plan::certificates;
use crate::state::State;
use crate::state::command::{Command, CommandKind};

/// Drops the previous CA once no agent, coordinator or service needs it.
pub fn authority(state: &State) -> Vec<Command> {
    let Some(ca) = state.ca.as_ref().filter(|ca| ca.rotation.is_some()) else { return Vec::new() };
    if !state.ca_waits_for().is_empty() || !certificates::signed_by_previous_ca(state).is_empty() {
        return Vec::new();
    }
    vec![Command::internal(CommandKind::FinishCaRotation { version: ca.version })]
}
