//! Applies the steps by which members of a routed service enter and leave the gateways.

use muster_model::ids::{MemberId, Name};

use super::acts::member;
use super::{Refusal, event, reason, refusals, unfit};
use crate::state::command::LogMeta;
use crate::state::{Drain, DrainChange, Phase, State};

pub fn drain(
    state: &mut State,
    name: &Name,
    id: MemberId,
    change: DrainChange,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    let text = match change {
        DrainChange::Begin { operation } => {
            row.drain = Some(Drain { operation, withdrawn: None });
            reason::member_draining(id)
        }
        DrainChange::Withdrawn => {
            row.drain.iter_mut().for_each(|drain| drain.withdrawn = Some(meta.at));
            reason::member_withdrawn(id)
        }
        DrainChange::End => {
            row.drain = None;
            reason::member_drain_ended(id)
        }
    };
    let about = row.slot.to_string();
    event(state, meta, &about, &text);
    Ok(())
}

/// An incoming member takes over its slot.
pub fn promote(state: &mut State, name: &Name, id: MemberId, meta: LogMeta) -> Result<(), Refusal> {
    let row = member(state, name, id)?;
    if row.phase != Phase::Incoming {
        return Err(unfit(&refusals::slot_in_use(&row.slot)));
    }
    let slot = row.slot.clone();
    if let Some(old) = state.members_of(name).get(&slot.index).map(|(old, _)| *old) {
        let old = member(state, name, old)?;
        (old.phase, old.pending) = (Phase::Outgoing, None);
    }
    member(state, name, id)?.phase = Phase::Active;
    event(state, meta, &slot.to_string(), &reason::member_took_over(id));
    Ok(())
}
