//! Opens and closes lineages, and follows the log archive of the open one.

use cronexpr::jiff;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::{Backups, only, reason};
use crate::facts::backups::{archive, origin, runners};
use crate::facts::{prerequisites, restore};
use crate::model::backup::Method;
use crate::state::command::Act;
use crate::state::{BackupChange, Lineage, OperationKind};

/// A lineage is not abandoned sooner, so that a persistent conflict does not open one every second.
const LINEAGE_AGE_MIN: Millis = Millis::seconds(30);
/// The binary log is archived from another member once the archiver has been unavailable for this long.
const ARCHIVER_PATIENCE: Millis = Millis::seconds(300);

/// The UTC time, such as `20260301T030000Z`.
fn lineage_id(at: Timestamp) -> Option<String> {
    let at = jiff::Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
    Some(at.strftime("%Y%m%dT%H%M%SZ").to_string())
}

impl Backups<'_> {
    pub(super) fn lineage(&self) -> Option<Vec<Act>> {
        if let Some(open) = self.row.open_lineage() {
            if self.must_close(open) {
                return Some(self.with_restart(BackupChange::CloseLineage));
            }
            let record = origin::record(self.state, self.name, open.origin());
            return record.filter(|_| !origin::is_broken(self.state, self.name)).map(|act| vec![act]);
        }
        self.may_open().ok()?;
        // Ids sort by time, also if this leader's clock is behind that of the last one.
        let earliest = self.row.lineages.last().map(|last| last.opened.after(Millis::seconds(1)));
        let id = lineage_id(self.now.max(self.state.at).max(earliest.unwrap_or_default()))?;
        let is_newest = self.row.lineages.last().is_none_or(|last| last.id < id);
        let continues = origin::present(self.state, self.name);
        let record = origin::record(self.state, self.name, continues.as_ref().unwrap_or(&id));
        let open = BackupChange::OpenLineage { id, repository: self.policy.repository.clone(), continues };
        is_newest.then(|| std::iter::once(Act::Backup(open)).chain(record).collect())
    }

    fn must_close(&self, open: &Lineage) -> bool {
        let is_spoiled = || archive(self.state, self.name, self.now).is_some_and(|it| it.needs_lineage);
        !open.is_in(&self.policy.repository)
            || self.state.held.contains(self.name)
            || !self.is_formed()
            || self.now.since(open.opened) >= LINEAGE_AGE_MIN && is_spoiled()
            // Not before a backup is due: until then, a restore of the newest backup brings the lost volume back.
            || self.row.is_pending() && origin::is_broken(self.state, self.name)
            || self.row.is_pending() && self.is_beyond_repair(open)
    }

    /// Apps form no cluster.
    fn is_formed(&self) -> bool {
        self.policy.method == Method::Volumes
            || self.state.services.get(self.name).is_some_and(|row| row.formed)
    }

    /// Why no lineage can be opened now.
    pub(super) fn may_open(&self) -> Result<(), Reason> {
        let holder = self.state.holder(self.name).map(|(_, operation)| &operation.kind);
        if restore::is_unavailable(self.state, self.name)
            || matches!(holder, Some(OperationKind::Restore(_) | OperationKind::Recall { .. }))
            || restore::worker(self.state, self.name).is_some()
        {
            return Err(reason::awaits_restore(self.name));
        }
        self.has_key()?;
        let is_ready = self.is_formed()
            && !prerequisites::is_dormant(self.state, self.name)
            && runners::is_serving(self.state, self.name, self.now);
        if is_ready { Ok(()) } else { Err(reason::service_not_ready(self.name)) }
    }

    pub(super) fn has_key(&self) -> Result<(), Reason> {
        let platform = &self.state.platform_backup;
        match &platform.failure {
            _ if platform.has_key(self.name) => Ok(()),
            Some(failure) => Err(reason::key_cannot_be_saved(&failure.error.message)),
            None => Err(reason::key_not_saved()),
        }
    }

    /// Keeps an archiver, and records gaps.
    pub(super) fn archive(&self) -> Option<Vec<Act>> {
        let open = self.row.open_lineage()?;
        if self.policy.binary_log && !self.has_archiver() {
            let member = runners::synced_member(self.state, self.name, self.now).ok()?.subject;
            return member.filter(|_| member != self.row.archiver).map(|id| only(BackupChange::Archiver(id)));
        }
        let lost = archive(self.state, self.name, self.now)?.gap_since?;
        // A report can lag behind the backup that ended its gap.
        let is_covered = self.row.last.as_ref().is_some_and(|last| last.started >= lost);
        let is_known = open.gaps.last().is_some_and(|gap| gap.to.is_none() || gap.from >= lost);
        (!is_covered && !is_known && open.oldest.is_some()).then(|| only(BackupChange::Gap(lost)))
    }

    fn has_archiver(&self) -> bool {
        let members = self.state.members_of(self.name);
        members.values().filter(|(id, _)| Some(*id) == self.row.archiver).any(|(_, member)| {
            let Some(host) = self.state.hosts.get(&member.host) else { return false };
            let runs = member.seen().is_some_and(|seen| seen.running);
            match host.works() {
                true => runs || self.now.since(member.observed_at.max(host.since)) < ARCHIVER_PATIENCE,
                false => self.now.since(host.since) < ARCHIVER_PATIENCE,
            }
        })
    }
}
