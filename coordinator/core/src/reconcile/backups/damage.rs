//! Keeps new backups from building on data that is damaged in the repository.

use muster_model::backup::BackupError;
use muster_model::time::Timestamp;

use super::Backups;
use crate::facts::restore;
use crate::model::backup::Method;
use crate::state::{Lineage, Operation, OperationKind};

fn is_damage(error: Option<&BackupError>) -> bool {
    error.is_some_and(|error| error.code == "backup-damaged")
}

impl Backups<'_> {
    /// When a verification or a restore last found damage in a lineage.
    pub(super) fn damage_found(&self, lineage: &Lineage) -> Option<Timestamp> {
        let verifications = self.row.verifications.iter().filter(|it| it.lineage == lineage.id);
        let verified = verifications.filter(|it| is_damage(it.error.as_ref())).map(|it| it.at);
        let restored = |operation: &Operation| {
            let OperationKind::Restore(restore) = &operation.kind else { return None };
            let (at, _) = operation.outcome?;
            let reads = restore.source.service == *self.name && restore.source.lineage == lineage.id;
            (reads && is_damage(restore::result(operation).error.as_ref())).then_some(at)
        };
        verified.chain(self.state.operations.values().filter_map(restored)).max()
    }

    /// Whether the next backup needs a new lineage. Snapshots share their data, but a full backup of PostgreSQL does not, and
    /// staying in the lineage keeps its WAL archive continuous.
    pub(super) fn is_beyond_repair(&self, open: &Lineage) -> bool {
        open.oldest.is_some() && is_damage(self.row.failure())
            || self.policy.method != Method::Postgres && self.damage_found(open).is_some()
    }

    /// Whether damage calls for a backup now. If the replacement is damaged too, the next one waits for the schedule.
    pub(super) fn needs_replacement(&self, open: &Lineage) -> bool {
        let repeats = matches!(&self.row.verifications[..], [.., before, last]
            if is_damage(before.error.as_ref()) && is_damage(last.error.as_ref()));
        !repeats && self.damage_found(open) > open.last_full
    }
}
