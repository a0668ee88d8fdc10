//! Keeps a lost member in reserve until its successor has the data.

use muster_model::ids::{MemberId, Name};

use super::{Refusal, acts, event, refusals, unfit, unknown};
use crate::state::command::LogMeta;
use crate::state::{Phase, State};

muster_model::reasons! {
    "member-reinstated" fn reinstated(member: MemberId) => "member {member} takes its slot again, because its successor has no data";
}

pub fn begin(state: &mut State, name: &Name, id: MemberId, why: &str, meta: LogMeta) -> Result<(), Refusal> {
    let row = acts::member(state, name, id)?;
    (row.in_reserve, row.started, row.told) = (true, false, None);
    acts::retire(state, name, id, why, (false, false), meta)
}

pub fn end(
    state: &mut State,
    name: &Name,
    id: MemberId,
    returns: bool,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let taken = state.members_of(name).into_keys().collect::<Vec<u32>>();
    let row = state
        .members
        .get_mut(id)
        .filter(|row| row.is_of(name) && row.in_reserve)
        .ok_or_else(|| unknown("member", id))?;
    row.in_reserve = false;
    if !returns {
        return Ok(());
    }
    if taken.contains(&row.slot.index) {
        return Err(unfit(&refusals::slot_in_use(&row.slot)));
    }
    (row.phase, row.started, row.told) = (Phase::Active, true, None);
    let about = row.slot.to_string();
    event(state, meta, &about, &reinstated(id));
    Ok(())
}
