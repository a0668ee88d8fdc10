//! Applies the steps of a backup, from its request to its result.

use std::sync::Arc;

use muster_model::backup::{BackupError, BackupInfo};
use muster_model::time::Timestamp;

use super::{Applied, Edit, reason};
use crate::apply::Refusal;
use crate::state::{AppPause, BackupAttempt, BackupRequest, BackupRun, PauseStep, RunProgress, Runner};

impl Edit<'_> {
    pub(super) fn run(&mut self) -> Result<&mut BackupRun, Refusal> {
        let outdated = self.outdated();
        self.row.run.as_mut().ok_or(outdated)
    }

    pub(super) fn progress(&self, mark: &str) -> RunProgress {
        RunProgress { mark: mark.to_owned(), at: self.meta.at }
    }

    pub(super) fn request(&mut self, full: bool, awaited: bool) {
        self.row.due.get_or_insert(self.meta.at);
        self.queue(BackupRequest {
            index: self.meta.index,
            since: self.meta.at,
            full,
            awaited,
            interruptions: 0,
        });
    }

    fn queue(&mut self, new: BackupRequest) {
        self.row.request = Some(self.row.request.map_or(new, |old| BackupRequest {
            index: old.index.max(new.index),
            // An awaited request gets the full time limit.
            since: if new.awaited { new.since } else { old.since },
            full: old.full || new.full,
            awaited: old.awaited || new.awaited,
            interruptions: old.interruptions.max(new.interruptions),
        }));
    }

    /// Withdraws the order, if there is one, and queues its request again.
    pub(super) fn requeue(&mut self) {
        if let Some(BackupRun { request, .. }) = self.row.run.take() {
            self.queue(BackupRequest {
                since: self.meta.at,
                interruptions: request.interruptions + 1,
                ..request
            });
        }
    }

    pub(super) fn begin(&mut self, full: bool, runner: Runner) -> Applied {
        let is_free = self.row.run.is_none() && self.row.open_lineage().is_some();
        let request = self.row.request.take().filter(|_| is_free).ok_or_else(|| self.outdated())?;
        let (number, started, progress) = (self.next_order(), self.meta.at, self.progress(""));
        self.row.run = Some(BackupRun { request, number, started, full, runner, progress, pause: None });
        Ok(Some(reason::started(runner.slot)))
    }

    pub(super) fn next_slot(&mut self, runner: Runner) -> Result<(), Refusal> {
        let progress = self.progress("");
        let run = self.run()?;
        (run.runner, run.progress, run.pause) = (runner, progress, None);
        Ok(())
    }

    pub(super) fn pause(&mut self, step: PauseStep) -> Result<(), Refusal> {
        let at = self.meta.at;
        let run = self.run()?;
        let since = run.pause.filter(|_| step == PauseStep::Stopped).map_or(at, |pause| pause.since);
        run.pause = Some(AppPause { step, since });
        Ok(())
    }

    pub(super) fn interrupt(&mut self, cause: &str) -> Applied {
        self.run()?;
        self.requeue();
        Ok(Some(reason::interrupted(cause)))
    }

    pub(super) fn finish(&mut self, backup: &BackupInfo, oldest: Option<Timestamp>) -> Applied {
        let run = self.row.run.take().ok_or_else(|| self.outdated())?;
        let (at, spec) = (self.meta.at, self.state.services.get(self.name).map(|row| Arc::clone(&row.spec)));
        let lineage = self.open_lineage()?;
        lineage.oldest = oldest.or(lineage.oldest).or(Some(backup.finished));
        if run.full {
            lineage.last_full = Some(at);
        }
        if let Some(spec) = spec {
            lineage.spec = spec;
        }
        // Log that was lost after the backup began may be missing after its end too.
        for gap in lineage.gaps.iter_mut().filter(|gap| gap.from <= backup.started) {
            gap.to.get_or_insert(backup.finished);
        }
        lineage.gaps.retain(|gap| gap.to.is_none() || gap.to > oldest);
        self.row.last = Some(BackupInfo { lineage: lineage.id.clone(), ..backup.clone() });
        self.row.due = self.row.request.map(|request| request.since);
        self.row.attempt = Some(BackupAttempt { request: run.request.index, at, error: None, failures: 0 });
        Ok(Some(reason::finished(&backup.id, &backup.kind, at.since(run.started))))
    }

    pub(super) fn fail(&mut self, error: &BackupError) -> Applied {
        let request = self.row.run.take().map(|run| run.request).or_else(|| self.row.request.take());
        let request = request.ok_or_else(|| self.outdated())?.index;
        let failures = self.row.attempt.as_ref().map_or(0, |attempt| attempt.failures).saturating_add(1);
        self.row.attempt =
            Some(BackupAttempt { request, at: self.meta.at, error: Some(error.clone()), failures });
        Ok(Some(reason::failed(&error.message)))
    }
}
