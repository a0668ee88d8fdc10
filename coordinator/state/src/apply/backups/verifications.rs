//! Applies the steps of a verification, from its request to its result.

use muster_model::backup::{BackupError, Source};
use muster_model::time::Timestamp;
use muster_model::view::Verification;

use super::{Applied, Edit, reason};
use crate::apply::{Refusal, unfit};
use crate::state::{BackupRef, VerifyRequest, VerifyRun};

/// Results kept per service.
const VERIFICATIONS_KEPT: usize = 20;
/// Checks kept per result.
const CHECKS_KEPT: usize = 16;

impl Edit<'_> {
    pub(super) fn verify_run(&mut self) -> Result<&mut VerifyRun, Refusal> {
        let outdated = self.outdated();
        self.row.verify_run.as_mut().ok_or(outdated)
    }

    pub(super) fn request_verification(
        &mut self,
        backup: Option<&BackupRef>,
        awaited: bool,
    ) -> Result<(), Refusal> {
        if !awaited {
            self.row.verify_due.get_or_insert(self.meta.at);
        }
        match self.row.verify_request.as_ref().filter(|queued| queued.awaited) {
            Some(_) if !awaited => {}
            Some(queued) if queued.backup.as_ref() != backup => {
                return Err(unfit(&reason::verification_queued(self.name)));
            }
            _ => {
                let request = VerifyRequest { index: self.meta.index, backup: backup.cloned(), awaited };
                self.row.verify_request = Some(request);
            }
        }
        Ok(())
    }

    pub(super) fn begin_verification(&mut self, source: &Source) -> Applied {
        let is_free = self.state.backups.values().all(|row| row.verify_run.is_none());
        let request = self.row.verify_request.take().filter(|_| is_free).ok_or_else(|| self.outdated())?;
        let (number, started, progress) = (self.next_order(), self.meta.at, self.progress(""));
        self.row.verify_run = Some(VerifyRun { request, number, started, source: source.clone(), progress });
        Ok(Some(reason::verification_started(source.backup.as_deref().unwrap_or_default())))
    }

    pub(super) fn postpone_verification(&mut self, cause: &str) -> Applied {
        let run = self.row.verify_run.take().ok_or_else(|| self.outdated())?;
        self.row.verify_request.get_or_insert(run.request);
        Ok(Some(reason::verification_postponed(cause)))
    }

    pub(super) fn end_verification(
        &mut self,
        taken: Option<Timestamp>,
        checks: &[String],
        warnings: &[String],
        error: Option<&BackupError>,
    ) -> Applied {
        let run = self.row.verify_run.take().ok_or_else(|| self.outdated())?;
        let (backup, duration_ms) = (run.source.backup.unwrap_or_default(), self.meta.at.since(run.started));
        let text = error.map_or_else(
            || reason::verified(&backup, duration_ms),
            |error| reason::verification_failed(&backup, &error.message),
        );
        self.row.verify_due = self.row.verify_due.filter(|_| error.is_some());
        self.row.verifications.push(Verification {
            backup,
            lineage: run.source.lineage,
            taken,
            at: self.meta.at,
            duration_ms,
            checks: checks.iter().take(CHECKS_KEPT).cloned().collect(),
            warnings: warnings.to_vec(),
            error: error.cloned(),
            request: run.request.index,
        });
        if self.row.verifications.len() > VERIFICATIONS_KEPT {
            // The last verified backup is protected from expiry only while its result is here.
            let is_protected = self.row.last_verified() == self.row.verifications.first();
            self.row.verifications.remove(usize::from(is_protected));
        }
        Ok(Some(text))
    }
}
