//! Follows the backup in progress: moves it when its runner is lost, enforces time limits and records its result.

use muster_model::backup::{BackupError, BackupInfo, OrderReport, OrderState};
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::{Backups, RESTARTS_MAX, STALL_LIMIT, app_stop, error, mark, only, reason};
use crate::facts::backups::{order_report, planned_stop, runners, warnings};
use crate::facts::restore;
use crate::model::backup::{BACKUP_ROLE, Method};
use crate::state::command::Act;
use crate::state::{BackupChange, BackupRun, Host, Member, OperationKind, RunProgress};

/// How long a container may take to report on its order.
const ACKNOWLEDGE_LIMIT: Millis = Millis::seconds(300);
/// A request whose runs were interrupted this often fails.
const INTERRUPTIONS_MAX: u32 = 5;
/// A failover breaks a backup before it is observed, so a failure is recorded only after this time.
const FAILURE_DELAY: Millis = Millis::seconds(3);
/// The progress mark of a failure that waits for [`FAILURE_DELAY`].
const FAILED: &str = "failed";

impl Backups<'_> {
    pub(super) fn follow(&self) -> Option<Vec<Act>> {
        let run = self.row.run.as_ref()?;
        let works = |member: &&Member| {
            member.is_planned() && self.state.hosts.get(&member.host).is_some_and(Host::works)
        };
        let Some(sidecar) = self.state.members.get(&run.runner.member).filter(works) else {
            return Some(self.interrupt(run, &reason::container_lost(run.runner.slot)));
        };
        let report = order_report(sidecar, run.number);
        if let Some(done) = report.as_ref().filter(|report| report.state == OrderState::Done) {
            return self.complete(run, done);
        }
        if self.state.disk_stop(run.runner.member).is_some() {
            let why = reason::disk_full(&self.state.host_name(&sidecar.host));
            return Some(self.fail(error(&why, self.see_status())));
        }
        if let Some(why) = self.disruption(run) {
            return Some(self.interrupt(run, &why));
        }
        let restarts =
            sidecar.observed.as_ref().map_or(0, |seen| seen.restarts.saturating_sub(run.runner.restarts));
        let has_log = sidecar.last_start.is_some() && sidecar.seen().is_some();
        let hint = || if has_log { self.see_logs(BACKUP_ROLE) } else { self.see_status() };
        if restarts >= RESTARTS_MAX {
            return Some(self.fail(error(&reason::container_crashed(restarts), hint())));
        }
        // An order that starts again would take a stop that is about to end for its own.
        if run.stopped_member().is_some() && report.is_none() {
            return Some(self.interrupt(run, &reason::container_lost(run.runner.slot)));
        }
        let Some(report) = report else {
            let has_reported = !run.progress.mark.is_empty();
            let since = if has_reported { run.progress.at.max(sidecar.observed_at) } else { run.progress.at };
            let why = reason::not_acknowledged(ACKNOWLEDGE_LIMIT);
            let is_late = self.now.since(since) >= ACKNOWLEDGE_LIMIT || self.is_stalled(&run.progress);
            return is_late.then(|| self.fail(error(&why, hint())));
        };
        match report.state {
            OrderState::Failed => self.failed(run, report),
            _ => self.app_stop(run, report.state).or_else(|| self.watch(run, &report)),
        }
    }

    /// Why the order cannot continue where it is.
    fn disruption(&self, run: &BackupRun) -> Option<Reason> {
        if self.is_stopped() {
            return Some(reason::service_stopped(self.name));
        }
        if restore::is_unavailable(self.state, self.name) {
            return Some(reason::awaits_restore(self.name));
        }
        if let Some(why) = self.has_key().err().or_else(|| self.conflicting_operation()) {
            return Some(why);
        }
        let (slot, subject) = (run.runner.slot, run.runner.subject?);
        let member = self.state.members_of(self.name).remove(&slot).filter(|(id, _)| *id == subject);
        let Some((_, member)) = member else { return Some(reason::member_restarted(slot)) };
        let started = member.observed.as_ref().and_then(|seen| seen.started_at);
        let has_restarted = started.zip(run.runner.subject_started).is_some_and(|(now, then)| now != then);
        match self.policy.method {
            Method::Volumes | Method::Redis | Method::S3 => None,
            _ if has_restarted || !member.started => Some(reason::member_restarted(slot)),
            Method::Mariadb => {
                (self.policy.binary_log && self.row.archiver != Some(subject)).then(reason::archiver_moved)
            }
            Method::Postgres => runners::primary(self.state, self.name, self.now)
                .filter(|it| *it != slot)
                .map(reason::primary_moved),
        }
    }

    fn complete(&self, run: &BackupRun, done: &OrderReport) -> Option<Vec<Act>> {
        if run.stopped_member().is_some() {
            return Some(self.resume());
        }
        // The next slot is not stopped, and nobody is told of the result, before this one serves again.
        if planned_stop(self.state, self.name, self.now).is_some() {
            return None;
        }
        let later = runners::slots(self.state, self.name).into_iter().find(|slot| *slot > run.runner.slot);
        if let Some(slot) = later.filter(|_| self.policy.method == Method::Volumes) {
            return Some(match runners::in_slot(self.state, self.name, slot, true) {
                Ok(runner) => only(BackupChange::NextSlot(runner)),
                Err(why) => self.interrupt(run, &why),
            });
        }
        Some(done.backup.clone().map_or_else(
            || self.fail(error(&reason::report_incomplete(), self.see_logs(BACKUP_ROLE))),
            |backup| {
                let backup = BackupInfo { warnings: warnings(self.state, &done.warnings), ..backup };
                only(BackupChange::Finish { backup: Box::new(backup), oldest: done.oldest })
            },
        ))
    }

    fn failed(&self, run: &BackupRun, report: OrderReport) -> Option<Vec<Act>> {
        if self.policy.method != Method::Volumes {
            if run.progress.mark != FAILED {
                return Some(only(BackupChange::Progress(FAILED.to_owned())));
            }
            if self.now.since(run.progress.at) < FAILURE_DELAY {
                return None;
            }
            if let Some(why) = self.disturbance(run).filter(|_| run.request.interruptions < INTERRUPTIONS_MAX)
            {
                return Some(self.interrupt(run, &why));
            }
        }
        let unexplained = || error(&reason::report_incomplete(), self.see_logs(BACKUP_ROLE));
        Some(self.fail(report.error.unwrap_or_else(unexplained)))
    }

    /// What else explains a failed backup of a database, so that it is repeated at once.
    fn disturbance(&self, run: &BackupRun) -> Option<Reason> {
        let restarts = |kind: &OperationKind| {
            kind.is_rollout()
                || matches!(
                    kind,
                    OperationKind::Restart { .. }
                        | OperationKind::Switchover { .. }
                        | OperationKind::Replace { .. }
                )
        };
        if let Some((id, operation)) = self.state.holder(self.name).filter(|(_, it)| restarts(&it.kind)) {
            return Some(reason::awaits_operation(id, operation.kind.title()));
        }
        let subject = run.runner.subject.and_then(|id| self.state.members.get(&id));
        let is_down = subject.is_some_and(|member| !member.seen().is_some_and(|seen| seen.running));
        (is_down || !runners::is_serving(self.state, self.name, self.now))
            .then(|| reason::service_not_ready(self.name))
    }

    fn watch(&self, run: &BackupRun, report: &OrderReport) -> Option<Vec<Act>> {
        let mark = mark(report);
        if self.has_progressed(&run.progress, &mark) {
            return Some(only(BackupChange::Progress(mark)));
        }
        let why = reason::stalled(STALL_LIMIT);
        self.is_stalled(&run.progress).then(|| self.fail(error(&why, self.see_logs(BACKUP_ROLE))))
    }

    pub(super) fn is_stalled(&self, progress: &RunProgress) -> bool {
        self.now.since(progress.at) >= STALL_LIMIT
    }

    pub(super) fn interrupt(&self, run: &BackupRun, why: &Reason) -> Vec<Act> {
        match run.request.interruptions < INTERRUPTIONS_MAX {
            true => self.with_restart(BackupChange::Interrupt(why.to_string())),
            false => self.fail(error(why, self.see_status())),
        }
    }

    pub(super) fn fail(&self, error: BackupError) -> Vec<Act> {
        self.with_restart(BackupChange::Fail(Box::new(error)))
    }

    /// The change, and the start of the app member that the run has stopped.
    pub(super) fn with_restart(&self, change: BackupChange) -> Vec<Act> {
        std::iter::once(Act::Backup(change))
            .chain(app_stop::restart(self.state, self.name, self.row))
            .collect()
    }
}
