//! The table of reconcilers: pure functions that compare State with what it should be and name the next steps.
//!
//! Level-triggered and without other input: all run after every applied entry and on a tick, on the leader only.
//! Each command is fenced with the state that it was decided on, so that late, repeated and reordered ones are
//! harmless. To add one: a file with one public function, and one line in [`ALL`].

mod admit;
mod asked;
mod authority;
mod back;
mod blocks;
mod bootstrap;
mod drain;
mod drill;
mod expand;
mod maintenance;
mod mend;
mod operate;
mod place;
mod procedure;
pub(crate) mod publish;
mod render;
mod replace;
mod restart;
mod retire;
mod rollout;
mod spare;
mod start;
mod step;
mod switchover;
mod unguard;

pub use back::{rollback_of, rollback_refusal};
pub use drain::stays;
pub use expand::kept_image;
pub use maintenance::{refusal as maintenance_refusal, rests, waits as maintenance_waits};
#[cfg(test)]
pub use operate::crossed;
pub use operate::woken;
#[cfg(test)]
pub use procedure::step_of;
pub use replace::refusal as replace_refusal;
pub use retire::surplus_waits;
pub use rollout::held_updates;
pub use start::may_start;
#[cfg(test)]
pub use step::Turn;
pub use step::since_led;
pub use switchover::refusal as role_refusal;

use muster_model::ids::Name;
use muster_model::time::Timestamp;

use crate::command::{Act, Command, What};
use crate::state::State;

/// Compares State with what it should be, and names the next steps.
#[derive(Clone, Copy)]
pub enum Reconciler {
    /// What it finds depends on State alone: it never finds anything new at the same State.
    Changes(fn(&State) -> Vec<Command>),
    /// It finds things at a State that it did not find there a moment before.
    Times(fn(&State, Timestamp) -> Vec<Command>),
}

impl Reconciler {
    /// What it finds now.
    #[must_use]
    pub fn look(self, state: &State, now: Timestamp) -> Vec<Command> {
        match self {
            Self::Changes(look) => look(state),
            Self::Times(look) => look(state, now),
        }
    }
}

/// All of them.
pub const ALL: &[(&str, Reconciler)] = &[
    ("expand", Reconciler::Changes(expand::expand)),
    ("retire", Reconciler::Times(retire::retire)),
    ("admit", Reconciler::Times(admit::admit)),
    ("blocks", Reconciler::Changes(blocks::blocks)),
    ("place", Reconciler::Times(place::place)),
    ("render", Reconciler::Changes(render::render)),
    ("bootstrap", Reconciler::Times(bootstrap::bootstrap)),
    ("start", Reconciler::Times(start::start)),
    ("procedure", Reconciler::Times(procedure::due)),
    ("drain", Reconciler::Times(drain::drain)),
    ("maintenance", Reconciler::Times(maintenance::maintenance)),
    ("mend", Reconciler::Times(mend::mend)),
    ("rollout", Reconciler::Changes(rollout::rollout)),
    ("asked", Reconciler::Times(asked::asked)),
    ("operate", Reconciler::Times(operate::operate)),
    ("unguard", Reconciler::Times(unguard::unguard)),
    ("authority", Reconciler::Changes(authority::authority)),
    ("publish", Reconciler::Changes(publish::publish)),
];

/// Runs all reconcilers.
///
/// What one of them proposes makes what another one proposes for the same service stale: that one is then proposed
/// again on the newer state. So every decision sees the ones before it.
#[must_use]
pub fn run(state: &State, now: Timestamp) -> Vec<Command> {
    if state.platform.is_none() {
        return Vec::new();
    }
    ALL.iter().flat_map(|(_, reconciler)| reconciler.look(state, now)).collect()
}

/// Runs those that time alone may give something to do, at a State at which [`run`] found nothing before.
#[must_use]
pub fn run_again(state: &State, now: Timestamp) -> Vec<Command> {
    if state.platform.is_none() {
        return Vec::new();
    }
    let timed = ALL.iter().filter(|(_, reconciler)| matches!(reconciler, Reconciler::Times(_)));
    timed.flat_map(|(_, reconciler)| reconciler.look(state, now)).collect()
}

/// Steps on one service, fenced with the present state.
fn fenced(state: &State, service: &Name, acts: Vec<Act>) -> Option<Command> {
    let what = What::Service { service: service.clone(), seen: state.fence(service), acts };
    match &what {
        What::Service { acts, .. } if acts.is_empty() => None,
        _ => Some(Command::internal(what)),
    }
}
