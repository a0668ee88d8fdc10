//! Fills empty slots: asks the scheduler for a host, addresses and blocks.

use muster_model::ids::{LogIndex, Name};
use muster_model::time::Timestamp;

use crate::apply::apply;
use crate::facts::{kind_of, mass_failure_hold, placed_layout, policy_of, service_facts, slot_is_clear};
use crate::placement::scheduler::choose;
use crate::state::State;
use crate::state::command::{Act, Command, CommandKind, LogMeta};

/// One command per service with empty slots.
///
/// Each placement is applied to a copy of the state, so that the next one sees its address and its load.
pub fn place(state: &State, now: Timestamp) -> Vec<Command> {
    fill_all(state, now).0
}

/// The state after all possible placements; `None` if there are none. Check the capacity for a replacement against this, so
/// that it takes none that an empty slot needs.
pub fn filled(state: &State, now: Timestamp) -> Option<State> {
    fill_all(state, now).1
}

fn fill_all(state: &State, now: Timestamp) -> (Vec<Command>, Option<State>) {
    if mass_failure_hold(state).is_some() {
        return (Vec::new(), None);
    }
    let mut copy: Option<State> = None;
    let mut commands = Vec::new();
    for name in state.services.keys() {
        let scratch = copy.as_ref().unwrap_or(state);
        let Some((after, acts)) = fill(scratch, name, now) else { continue };
        // The fence comes from the real state, and the member IDs from the copy.
        commands.push(Command::internal(CommandKind::Service {
            service: name.clone(),
            seen: state.fence(name),
            acts,
        }));
        copy = Some(after);
    }
    (commands, copy)
}

/// Fills one service's empty slots. Returns the resulting state and the acts.
pub fn fill(state: &State, name: &Name, now: Timestamp) -> Option<(State, Vec<Act>)> {
    let service = state.services.get(name)?;
    if service.removing.is_some() || crate::facts::restore::is_withheld(state, name) {
        return None;
    }
    let layout = placed_layout(state, name)?;
    let mut copy: Option<State> = None;
    let mut acts = Vec::new();
    let filled = state.members_of(name);
    for slot in layout.indexes().into_iter().filter(|slot| !filled.contains_key(slot)) {
        let scratch = copy.as_ref().unwrap_or(state);
        if !slot_is_clear(scratch, name, slot, &layout) {
            continue;
        }
        let facts = service_facts(scratch, name, now)?;
        if kind_of(service)?.may_place(&facts).is_err() {
            break;
        }
        let choice = match choose(scratch, name, &layout, slot) {
            Ok(choice) => choice,
            Err(_) if policy_of(service).per_host || policy_of(service).auxiliary => continue,
            Err(_) => break,
        };
        let act = Act::Place {
            slot,
            member: scratch.next_member,
            host: choice.host,
            addresses: choice.addresses,
            blocks: choice.blocks,
            joins_existing: service.formed,
        };
        let what =
            CommandKind::Service { service: name.clone(), seen: LogIndex(u64::MAX), acts: vec![act.clone()] };
        let meta = LogMeta { index: state.index, at: now };
        if apply(copy.get_or_insert_with(|| state.clone()), &Command::internal(what), meta).is_err() {
            break;
        }
        acts.push(act);
    }
    copy.filter(|_| !acts.is_empty()).map(|copy| (copy, acts))
}
