//! The worker that serves a clone of a database, for as long as a job of a rehearsal needs it.

use muster_model::backup::{Order, Source, Work};
use muster_model::ids::{MemberId, Name};

use super::backups;
use crate::kind::Child;
use crate::kinds::{Rehearsal, backup};
use crate::model::backup::{REHEARSAL_ROLE, WorkerNeed};
use crate::state::{Member, State};

fn wanted<'a>(state: &'a State, database: &Name) -> Option<(u64, &'a Source)> {
    state.backups.get(database)?;
    let all = state
        .services
        .values()
        .filter(|row| row.removing.is_none())
        .filter_map(|row| Rehearsal::of(&row.spec));
    all.filter_map(|it| Some((it.number, it.sources.get(database)?))).min_by_key(|(number, _)| *number)
}

/// The child `SVC-rehearsal`.
#[must_use]
pub fn worker(state: &State, database: &Name) -> Option<Child> {
    let spec = &state.backups.get(database)?.lineage(&wanted(state, database)?.1.lineage)?.spec;
    let need = WorkerNeed { source: database, spec, upgrade_from: None, mounts_slot: None, loads: false };
    Some(backup::worker(database, REHEARSAL_ROLE, &need))
}

/// Its order. Rehearsals of one database take turns, and each gets a new restore.
#[must_use]
pub fn order(state: &State, database: &Name) -> Option<Order> {
    wanted(state, database)
        .map(|(number, source)| Order { number, work: Work::Serve { source: source.clone() } })
}

/// Its member.
#[must_use]
pub fn member<'a>(state: &'a State, database: &'a Name) -> Option<(MemberId, &'a Member)> {
    state.members_of(backups::child(state, database, REHEARSAL_ROLE)?).into_values().next()
}
