//! Selects earlier revisions from a service's history.

use muster_model::ids::{Name, Revision};
use muster_model::spec::ServiceSpec;

use crate::model::rollback::Scope;
use crate::state::{OperationKind, Service, State};

/// The spec that an operation restores; absent unless it is a rollback that creates a revision.
#[must_use]
pub fn restored_by(state: &State, name: &Name, kind: &OperationKind) -> Option<ServiceSpec> {
    let row = state.services.get(name)?;
    match kind {
        OperationKind::Rollback if row.rolled_back != Some(row.revision) => {
            state.restored(name, *row.previous.keys().next_back()?, Scope::default())
        }
        OperationKind::RollbackTo { revision, scope } => state.restored(name, *revision, *scope),
        _ => None,
    }
}

/// Whether a revision served; absent if that was not recorded.
#[must_use]
pub fn has_served(row: &Service, revision: Revision) -> Option<bool> {
    let is_last = row.served().is_some_and(|served| served.revision == revision);
    is_last.then_some(true).or_else(|| Some(row.history.get(revision)?.served))
}

/// Whether a rollback to this revision changes anything.
#[must_use]
pub fn differs(state: &State, name: &Name, to: Revision, scope: Scope) -> bool {
    let Some(row) = state.services.get(name) else { return false };
    let changes_spec = match scope {
        Scope::Image => row.spec_at(to).is_some_and(|spec| spec.image() != row.spec.image()),
        _ => state.restored(name, to, scope).is_some_and(|spec| spec != *row.spec),
    };
    changes_spec || row.pins.replaced(to) != row.pins.replaced(row.revision)
}

/// The newest revision up to `newest` that served, was not rolled back, and differs from the present one.
#[must_use]
pub fn last_good(state: &State, name: &Name, newest: Revision, scope: Scope) -> Option<Revision> {
    let row = state.services.get(name)?;
    let is_good = |revision: &Revision| {
        has_served(row, *revision) != Some(false) && !row.history.is_reverted(*revision)
    };
    let mut candidates = row.previous.range(..=newest).rev().map(|(revision, _)| *revision).filter(is_good);
    candidates.find(|to| differs(state, name, *to, scope))
}
