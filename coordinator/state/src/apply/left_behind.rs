//! Records the takeovers that left writes behind, until an operator has dealt with them.

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::plan::Quarantined;

use super::{Refusal, event, unfit};
use crate::state::command::LogMeta;
use crate::state::format::FORMAT_5;
use crate::state::{KEPT_MAX, LeftBehind, State};

muster_model::reasons! {
    "left-behind-dismissed" fn dismissed() => "the writes that it left behind were dismissed; nothing was deleted";
    "nothing-left-behind" fn nothing_left(service: &Name) => "no takeover of {service} has left writes behind; see `muster status`";
}

/// Records the takeover of a member by its copy, unless that is sealed.
pub fn record(state: &mut State, id: MemberId, meta: LogMeta) {
    let Some(old) = state.members.get(&id).filter(|_| state.format >= FORMAT_5) else { return };
    let Some(from) = old.copy.as_ref().filter(|copy| !copy.is_sealed()).and_then(|copy| copy.as_of) else {
        return;
    };
    let (slot, host, host_name) = (old.slot.clone(), old.host.clone(), state.host_name(&old.host));
    state.left_behind.insert(id, LeftBehind { slot, host, host_name, from, until: meta.at });
    if state.left_behind.len() > KEPT_MAX {
        state.left_behind.pop_first();
    }
}

pub fn dismiss(state: &mut State, service: &Name, meta: LogMeta) -> Result<(), Refusal> {
    let before = state.left_behind.len();
    state.left_behind.retain(|_, row| row.slot.service != *service);
    if state.left_behind.len() == before {
        return Err(unfit(&nothing_left(service)));
    }
    event(state, meta, service.as_str(), &dismissed());
    Ok(())
}

/// Forgets the takeover whose directory an operator deletes, or has restored.
pub fn resolve(state: &mut State, host: &HostId, found: &Quarantined) {
    state.left_behind.retain(|id, row| !row.is_in(*id, host, found));
}
