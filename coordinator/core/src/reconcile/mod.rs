//! The reconcilers: pure functions that compare the state with the desired state and propose commands.
//!
//! Level-triggered and without other input: all run after every applied entry and on a tick, on the leader only.
//! Each command is fenced with the state that it was decided on, so that late, repeated and reordered ones are
//! harmless. To add one: a file with one public function, and one line in [`ALL`].

mod backups;
mod clones;
mod copies;
mod drill_schedule;
mod entry;
pub(crate) mod hosts;
mod jobs;
mod members;
mod operations;
mod reason;

pub use backups::{backup_blocker, backup_retry, verification_blocker};
pub use clones::refresh as scheduled_refresh;
pub use copies::target::target as copy_target;
pub use entry::pass_over as pass_over_holder;
pub use hosts::drain::stays;
pub use hosts::maintenance::{refusal as maintenance_refusal, rests, waits as maintenance_waits};
pub use hosts::publish::publish;
pub use hosts::queue::waiting as queued_moves;
pub use hosts::removal::{Release, release as release_host};
pub use hosts::shutdown::is_being_prepared as prepares_shutdown;
pub use jobs::{launch_blocker, one_off, rehearsal, run_refusal};
pub use members::dependencies::{awaited_prerequisite, due_jobs};
pub use members::expand::kept_image;
pub use members::retire::surplus_status;
pub use members::start::may_start;
pub use operations::disk_stop::is_stranded;
pub use operations::host_loss::present_facts;
#[cfg(test)]
pub use operations::operate::crossed;
pub use operations::operate::woken;
#[cfg(test)]
pub use operations::procedure::step_of;
pub use operations::replace::refusal as replace_refusal;
pub use operations::rollback::{rollback_of, rollback_refusal};
pub use operations::rollout::{held_updates, turn_of};
#[cfg(test)]
pub use operations::step::Turn;
pub use operations::step::since_led;
pub use operations::stop::refusal as request_refusal;
pub use operations::surge::starts_first;
pub use operations::swap::capacity::{check as swap_capacity, place as swap_placement};
pub use operations::swap::recalled_spec;
pub use operations::swap::stop::unreachable as unreachable_hosts;
pub use operations::switchover::refusal as role_refusal;

use muster_model::ids::Name;
use muster_model::time::Timestamp;

use crate::state::State;
use crate::state::command::{Act, Command, CommandKind};

/// A reconciler function, by its inputs.
#[derive(Clone, Copy)]
pub enum Reconciler {
    /// Depends only on the state, so it needs to run only after a change.
    OnChange(fn(&State) -> Vec<Command>),
    /// Also depends on the time, so it runs on every tick.
    Timed(fn(&State, Timestamp) -> Vec<Command>),
}

impl Reconciler {
    /// Returns the commands that it proposes.
    #[must_use]
    pub fn look(self, state: &State, now: Timestamp) -> Vec<Command> {
        match self {
            Self::OnChange(look) => look(state),
            Self::Timed(look) => look(state, now),
        }
    }
}

/// All reconcilers by name, in the order in which they run.
pub const ALL: &[(&str, Reconciler)] = &[
    // First: of several decisions about one service, only the first takes effect in a round.
    ("fence", Reconciler::Timed(members::fence::fence)),
    ("entry", Reconciler::Timed(entry::entry)),
    ("copies", Reconciler::Timed(copies::copies)),
    ("expand", Reconciler::OnChange(members::expand::expand)),
    ("retire", Reconciler::Timed(members::retire::retire)),
    ("reserve", Reconciler::OnChange(members::reserve::reserve)),
    ("follow", Reconciler::OnChange(members::follow::follow)),
    ("admit", Reconciler::Timed(members::unfence::admit)),
    ("blocks", Reconciler::OnChange(hosts::blocks::blocks)),
    ("place", Reconciler::Timed(members::place::place)),
    ("networks", Reconciler::OnChange(members::networks::networks)),
    ("render", Reconciler::OnChange(members::render::render)),
    ("bootstrap", Reconciler::Timed(members::bootstrap::bootstrap)),
    ("start", Reconciler::Timed(members::start::start)),
    ("traffic", Reconciler::Timed(members::traffic::traffic)),
    ("jobs", Reconciler::Timed(jobs::jobs)),
    ("statements", Reconciler::Timed(jobs::statements::statements)),
    ("backups", Reconciler::Timed(backups::backups)),
    ("clones", Reconciler::Timed(clones::clones)),
    // Before `operate`, so that a cancellation makes the step that would inject the fault stale.
    ("drills", Reconciler::Timed(drill_schedule::drills)),
    ("procedure", Reconciler::Timed(operations::procedure::due)),
    ("restored-disk", Reconciler::Timed(members::restored_disk::restored_disk)),
    ("shutdown", Reconciler::Timed(hosts::shutdown::shutdown)),
    ("drain", Reconciler::Timed(hosts::drain::drain)),
    ("maintenance", Reconciler::Timed(hosts::maintenance::maintenance)),
    ("spread", Reconciler::Timed(members::spread::spread)),
    ("replaced-data", Reconciler::Timed(members::replaced_data::replaced_data)),
    ("repair", Reconciler::Timed(members::repair::repair)),
    ("rollout", Reconciler::OnChange(operations::rollout::rollout)),
    ("asked", Reconciler::Timed(operations::pending_restart::asked)),
    ("operate", Reconciler::Timed(operations::operate::operate)),
    ("unguard", Reconciler::Timed(members::unguard::unguard)),
    ("lease", Reconciler::OnChange(members::lease::lease)),
    ("authority", Reconciler::OnChange(hosts::ca_rotation::authority)),
    ("publish", Reconciler::OnChange(hosts::publish::publish)),
];

/// Runs all reconcilers.
///
/// The first command applied to a service makes the others for it stale. They are proposed again on the newer state, so
/// every decision sees the earlier ones.
#[must_use]
pub fn run(state: &State, now: Timestamp) -> Vec<Command> {
    if state.platform.is_none() {
        return Vec::new();
    }
    ALL.iter().flat_map(|(_, reconciler)| reconciler.look(state, now)).collect()
}

/// Runs only the time-dependent reconcilers, for a state in which [`run`] proposed nothing.
#[must_use]
pub fn run_again(state: &State, now: Timestamp) -> Vec<Command> {
    if state.platform.is_none() {
        return Vec::new();
    }
    let timed = ALL.iter().filter(|(_, reconciler)| matches!(reconciler, Reconciler::Timed(_)));
    timed.flat_map(|(_, reconciler)| reconciler.look(state, now)).collect()
}

/// A command for one service, fenced with the current state. `None` if there are no acts.
fn fenced(state: &State, service: &Name, acts: Vec<Act>) -> Option<Command> {
    let what = CommandKind::Service { service: service.clone(), seen: state.fence(service), acts };
    match &what {
        CommandKind::Service { acts, .. } if acts.is_empty() => None,
        _ => Some(Command::internal(what)),
    }
}
