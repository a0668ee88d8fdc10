//! Applies changes to the backups of a service.

mod reason;
mod runs;
mod verifications;

use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::time::Timestamp;
use muster_model::view::Gap;

use super::acts::SERVICES_MAX;
use super::{Refusal, event, unfit};
use crate::state::command::LogMeta;
use crate::state::{BackupChange, BackupRun, Lineage, ServiceBackups, State};

/// Lineages remembered per service. Older ones stay in the repository.
const LINEAGES_KEPT: usize = 64;
/// Gaps remembered per lineage.
const GAPS_KEPT: usize = 16;
/// Rows kept, including those of removed services.
const ROWS_KEPT: usize = 2 * SERVICES_MAX;

/// The event that a change records, if any.
type Applied = Result<Option<Reason>, Refusal>;

/// One service's row while an entry is applied to it.
struct Edit<'a> {
    state: &'a State,
    name: &'a Name,
    row: &'a mut ServiceBackups,
    meta: LogMeta,
}

/// Applies one change. A refused one has no effect.
pub fn change(state: &mut State, name: &Name, change: &BackupChange, meta: LogMeta) -> Result<(), Refusal> {
    let mut row = state.backups.get(name).cloned().unwrap_or_default();
    let stopped = row.run.as_ref().and_then(BackupRun::stopped_member);
    let text = Edit { state, name, row: &mut row, meta }.apply(change)?;
    // However a run ends, it does not keep an app from starting.
    let released = stopped.filter(|_| row.run.as_ref().and_then(BackupRun::stopped_member).is_none());
    if let Some(member) = released.and_then(|id| state.members.get_mut(id)) {
        member.parked = false;
    }
    if row.lineages.is_empty()
        && !row.is_pending()
        && row.next.is_none()
        && !state.services.contains_key(name)
    {
        state.backups.remove(name);
    } else {
        state.backups.insert(name.clone(), row);
        forget_oldest(state);
    }
    if let Some(service) = state.services.get_mut(name) {
        service.version = meta.index;
    }
    if let Some(text) = text {
        event(state, meta, name.as_str(), &text);
    }
    Ok(())
}

/// A later service of the same name has other data, so it must not continue this lineage.
pub fn service_removed(state: &mut State, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    match state.backups.contains_key(name) {
        true => change(state, name, &BackupChange::CloseLineage, meta),
        false => Ok(()),
    }
}

fn forget_oldest(state: &mut State) {
    if state.backups.len() > ROWS_KEPT {
        let removed = state.backups.iter().filter(|(name, _)| !state.services.contains_key(*name));
        let oldest = removed.min_by_key(|(_, row)| row.orders).map(|(name, _)| name.clone());
        state.backups.retain(|name, _| Some(name) != oldest.as_ref());
    }
}

/// Drops the oldest entries beyond `limit`.
fn truncate<T>(entries: &mut Vec<T>, limit: usize) {
    entries.drain(..entries.len().saturating_sub(limit));
}

impl Edit<'_> {
    fn apply(&mut self, change: &BackupChange) -> Applied {
        match change {
            BackupChange::OpenLineage { id, repository, continues } => {
                return self.open(id, repository, continues.as_ref());
            }
            BackupChange::DiscardLineage { id } => return self.discard(id),
            BackupChange::CloseLineage => return Ok(self.close()),
            BackupChange::ForgetLineage { id } => return Ok(self.forget(id)),
            BackupChange::Gap(from) => return self.gap(*from),
            BackupChange::Begin { full, runner } => return self.begin(*full, *runner),
            BackupChange::Interrupt(cause) => return self.interrupt(cause),
            BackupChange::Finish { backup, oldest } => return self.finish(backup, *oldest),
            BackupChange::Fail(error) => return self.fail(error),
            BackupChange::BeginVerification(source) => return self.begin_verification(source),
            BackupChange::PostponeVerification(cause) => return self.postpone_verification(cause),
            BackupChange::EndVerification { taken, checks, warnings, error } => {
                return self.end_verification(*taken, checks, warnings, error.as_deref());
            }
            BackupChange::Request { full } => self.request(*full, true),
            BackupChange::Due => self.request(false, false),
            BackupChange::Schedule(next) => self.row.next.clone_from(next),
            BackupChange::Archiver(member) => {
                // Another member's binary log does not continue the archive.
                if self.row.archiver.replace(*member).is_some() {
                    self.request(false, false);
                }
            }
            BackupChange::NextSlot(runner) => self.next_slot(*runner)?,
            BackupChange::Progress(mark) => self.run()?.progress = self.progress(mark),
            BackupChange::Pause(step) => self.pause(*step)?,
            BackupChange::Cancel => (self.row.request, self.row.run, self.row.due) = (None, None, None),
            BackupChange::RequestVerification { backup, awaited } => {
                self.request_verification(backup.as_ref(), *awaited)?;
            }
            BackupChange::ScheduleVerification(next) => {
                self.row.next_verify.clone_from(next);
                self.row.verify_due = self.row.verify_due.filter(|_| next.is_some());
            }
            BackupChange::VerificationProgress(mark) => self.verify_run()?.progress = self.progress(mark),
            BackupChange::CancelVerification => {
                (self.row.verify_request, self.row.verify_run, self.row.verify_due) = (None, None, None);
            }
        }
        Ok(None)
    }

    fn outdated(&self) -> Refusal {
        unfit(&reason::outdated(self.name))
    }

    /// The next order number. Two differ by at least a second, because backup ids are derived from them.
    fn next_order(&mut self) -> u64 {
        self.row.orders = self.meta.at.0.max(self.row.orders + 1000);
        self.row.orders
    }

    fn open_lineage(&mut self) -> Result<&mut Lineage, Refusal> {
        let outdated = self.outdated();
        self.row.lineages.last_mut().filter(|lineage| lineage.closed.is_none()).ok_or(outdated)
    }

    fn open(&mut self, id: &str, repository: &str, continues: Option<&String>) -> Applied {
        let is_free = self.row.open_lineage().is_none() && self.row.lineage(id).is_none();
        let service =
            self.state.services.get(self.name).filter(|_| is_free).ok_or_else(|| self.outdated())?;
        self.row.lineages.push(Lineage {
            id: id.to_owned(),
            opened: self.meta.at,
            closed: None,
            spec: Arc::clone(&service.spec),
            repository: repository.to_owned(),
            oldest: None,
            last_full: None,
            gaps: Vec::new(),
            continues: continues.cloned(),
            discarded: false,
        });
        truncate(&mut self.row.lineages, LINEAGES_KEPT);
        self.request(false, false);
        Ok(Some(reason::lineage_opened(id)))
    }

    fn close(&mut self) -> Option<Reason> {
        let at = self.meta.at;
        let lineage = self.open_lineage().ok()?;
        lineage.closed = Some(at);
        let text = reason::lineage_closed(&lineage.id);
        self.row.archiver = None;
        self.requeue();
        Some(text)
    }

    fn discard(&mut self, id: &str) -> Applied {
        let outdated = self.outdated();
        let mut closed = self.row.lineages.iter_mut().filter(|lineage| lineage.closed.is_some());
        closed.find(|lineage| lineage.id == id).ok_or(outdated)?.discarded = true;
        Ok(Some(reason::lineage_discarded(id)))
    }

    fn forget(&mut self, id: &str) -> Option<Reason> {
        self.row.lineage(id)?.closed?;
        self.row.lineages.retain(|lineage| lineage.id != id);
        self.row.verifications.retain(|result| result.lineage != id);
        Some(reason::lineage_expired(id))
    }

    fn gap(&mut self, from: Timestamp) -> Applied {
        let gaps = &mut self.open_lineage()?.gaps;
        gaps.push(Gap { from, to: None });
        truncate(gaps, GAPS_KEPT);
        Ok(Some(reason::archive_gap()))
    }
}
