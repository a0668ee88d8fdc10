//! What each backup container is told: its lineage and its order.

use std::collections::BTreeSet;

use muster_model::backup::{Assignment, Order, Work};
use muster_model::ids::Name;
use muster_model::time::Timestamp;

use crate::facts::{backups, rehearsal, restore};
use crate::model::backup::{BACKUP_ROLE, REHEARSAL_ROLE, RESTORE_ROLE, VERIFY_ROLE};
use crate::state::{Operation, OperationKind, PauseStep, State};

/// The assignment of a slot of `service`, which is the backup container's own service, such as `db-backup`.
#[must_use]
pub fn assignment(state: &State, service: &Name, slot: u32) -> Assignment {
    let Some(parent) = state.services.get(service).and_then(|row| row.parent.as_ref()) else {
        return Assignment::default();
    };
    let order = match parent.role.as_str() {
        BACKUP_ROLE => return sidecar(state, &parent.owner, slot).unwrap_or_default(),
        VERIFY_ROLE => verification(state, &parent.owner),
        RESTORE_ROLE => return restorer(state, &parent.owner, slot),
        REHEARSAL_ROLE => rehearsal::order(state, &parent.owner),
        _ => None,
    };
    Assignment { order, ..Assignment::default() }
}

fn restorer(state: &State, owner: &Name, slot: u32) -> Assignment {
    let order = restore::order(state, owner, slot);
    let is_live = order.as_ref().is_some_and(|order| {
        let (Work::Stage { source, .. } | Work::Clone { source, .. }) = &order.work else { return false };
        backups::writable_lineage(state, &source.service).is_some_and(|open| open.id == source.lineage)
    });
    let flush = state.holder(owner).map(|(_, operation)| operation).filter(|it| is_live && is_restore(it));
    Assignment { lineage: None, order, flush: flush.map(|operation| operation.started) }
}

const fn is_restore(operation: &Operation) -> bool {
    matches!(operation.kind, OperationKind::Restore(_))
}

fn sidecar(state: &State, owner: &Name, slot: u32) -> Option<Assignment> {
    let (policy, row) = (backups::policy(state, owner)?, state.backups.get(owner)?);
    let lineage = backups::writable_lineage(state, owner)?;
    if policy.binary_log && state.members_of(owner).get(&slot).map(|(id, _)| *id) != Some(row.archiver?) {
        return None;
    }
    let order = row.run.as_ref().filter(|run| run.runner.slot == slot).map(|run| {
        // A restore to a time chooses its backup itself, so nothing expires until it ends.
        let expire_before = match backups::is_being_restored(state, owner, &lineage.id) {
            true => Timestamp(0),
            false => Timestamp(run.started.0.saturating_sub(policy.retention.0)),
        };
        let keep: BTreeSet<String> = backups::protected_backups(row, &lineage.id).cloned().collect();
        let stopped = run.pause.is_some_and(|pause| pause.step == PauseStep::Stopped);
        let work = Work::Backup { full: run.full, expire_before, keep: keep.into_iter().collect(), stopped };
        Order { number: run.number, work }
    });
    let restores = backups::readers(state, owner, &lineage.id).filter(|operation| is_restore(operation));
    let flush = restores.map(|operation| operation.started).max();
    Some(Assignment { lineage: Some(lineage.id.clone()), order, flush })
}

fn verification(state: &State, owner: &Name) -> Option<Order> {
    let run = state.backups.get(owner)?.verify_run.as_ref()?;
    let work = Work::Stage { source: run.source.clone(), thorough: true, upgrade_to: None };
    Some(Order { number: run.number, work })
}
