//! Requests the backups that are due, and starts the requested one.

use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::{Backups, error, only, reason};
use crate::facts::backups::{archive, origin, runners, writable_lineage};
use crate::facts::prerequisites::is_dormant;
use crate::kinds::backup::has_volumes_of;
use crate::model::backup::Method;
use crate::state::command::Act;
use crate::state::{BackupChange, BackupRequest, Lineage, Runner};

/// A little under a week, so that a daily schedule has its full backup on the same weekday.
const FULL_PERIOD: Millis = Millis::seconds(7 * 24 * 3600 - 12 * 3600);
/// The delay after the first failure. It doubles with each further one.
const RETRY_MIN: Millis = Millis::seconds(60);
const RETRY_MAX: Millis = Millis::seconds(3600);
/// Each retry may stop the app, so after this many failures it waits for its schedule.
const APP_FAILURES_MAX: u32 = 4;
/// The archive's report needs this long to reflect a finished backup.
const REPORT_DELAY: Millis = Millis::seconds(30);
/// How long a backup that nobody waits for yields to operations, and waits for a runner.
const PATIENCE: Millis = Millis::seconds(3600);
/// How long an operator's backup waits for a runner.
const AWAITED_PATIENCE: Millis = Millis::seconds(300);
/// How long it waits while the repository rejects the platform's snapshot.
const REPOSITORY_PATIENCE: Millis = Millis::seconds(30);

impl Backups<'_> {
    pub(super) fn schedule(&self) -> Option<Vec<Act>> {
        let lacks_data = self.state.held.contains(self.name) || self.state.is_incomplete(self.name);
        let is_active = !is_dormant(self.state, self.name) && !lacks_data;
        if let Some((is_due, next)) =
            self.tick(is_active.then_some(&self.policy.schedule), self.row.next.as_ref())
        {
            let due = (is_due && !self.row.is_pending()).then_some(BackupChange::Due);
            return Some(due.into_iter().chain([BackupChange::Schedule(next)]).map(Act::Backup).collect());
        }
        if !is_active {
            let is_awaited = self.row.request.is_some_and(|request| request.awaited);
            let is_idle = !self.row.is_pending() && self.row.due.is_none();
            return (!is_idle && !is_awaited && self.row.run.is_none()).then(|| only(BackupChange::Cancel));
        }
        (!self.row.is_pending() && self.is_needed()).then(|| only(BackupChange::Due))
    }

    /// Whether a backup is needed outside the schedule.
    fn is_needed(&self) -> bool {
        if self.row.failure().is_some() {
            return self.retry_at().is_some_and(|at| self.now >= at);
        }
        let is_settled = self.row.attempt.as_ref().is_none_or(|last| self.now.since(last.at) >= REPORT_DELAY);
        self.row.open_lineage().is_some_and(|open| {
            open.oldest.is_none()
                || self.needs_replacement(open)
                || self.has_grown(open)
                || is_settled && open.gaps.last().is_some_and(|gap| gap.to.is_none())
                || is_settled && archive(self.state, self.name, self.now).is_some_and(|it| it.needs_backup)
        })
    }

    /// Whether an app has slots or volumes that its newest backup lacks, and has lost none.
    fn has_grown(&self, open: &Lineage) -> bool {
        let service = self.state.services.get(self.name);
        service.is_some_and(|service| !has_volumes_of(self.name, &open.spec, &service.spec))
            && !origin::is_broken(self.state, self.name)
    }

    pub(super) fn retry_at(&self) -> Option<Timestamp> {
        let failed = self.row.attempt.as_ref().filter(|attempt| attempt.error.is_some())?;
        let delay = Millis(RETRY_MIN.0 << failed.failures.saturating_sub(1).min(16)).min(RETRY_MAX);
        (!self.policy.stops_app || failed.failures < APP_FAILURES_MAX).then(|| failed.at.after(delay))
    }

    pub(super) fn start(&self) -> Option<Vec<Act>> {
        let request = self.row.request.as_ref().filter(|_| self.row.run.is_none())?;
        if self.postponement(request).is_some() {
            return None;
        }
        match self.runner() {
            Ok(runner) => {
                let full = request.full || self.needs_full(self.row.open_lineage()?);
                Some(only(BackupChange::Begin { full, runner }))
            }
            Err(why) => self.give_up(request, &why).map(only),
        }
    }

    /// What a backup that nobody waits for lets finish first.
    pub(super) fn postponement(&self, request: &BackupRequest) -> Option<Reason> {
        if request.awaited || self.now.since(request.since) >= PATIENCE {
            return None;
        }
        if let Some((id, operation)) = self.state.holder(self.name) {
            return operation
                .needs_operator
                .is_none()
                .then(|| reason::awaits_operation(id, operation.kind.title()));
        }
        let is_held = self.state.services.get(self.name)?.is_held();
        let is_outdated =
            self.state.members_of(self.name).values().any(|(_, member)| member.pending.is_some());
        (is_outdated && !is_held).then(reason::awaits_update)
    }

    /// The container that can start a backup now, or why none can.
    pub(super) fn runner(&self) -> Result<Runner, Reason> {
        if self.is_stopped() {
            return Err(reason::service_stopped(self.name));
        }
        if writable_lineage(self.state, self.name).is_none() {
            return Err(self.may_open().err().unwrap_or_else(|| reason::service_not_ready(self.name)));
        }
        if let Some(why) = self.conflicting_operation() {
            return Err(why);
        }
        runners::choose(self.state, self.name, &self.policy, self.now)
    }

    /// An operation that must not meet a member that a backup has stopped.
    pub(super) fn conflicting_operation(&self) -> Option<Reason> {
        let (id, operation) = self.state.holder(self.name).filter(|_| self.policy.stops_app)?;
        Some(reason::awaits_operation(id, operation.kind.title()))
    }

    fn give_up(&self, request: &BackupRequest, why: &Reason) -> Option<BackupChange> {
        let waited = self.now.since(request.since);
        let platform = self.state.platform_backup.failure.as_ref().filter(|_| self.has_key().is_err());
        if let Some(failure) = platform.filter(|_| request.awaited && waited >= REPOSITORY_PATIENCE) {
            return Some(BackupChange::Fail(Box::new(failure.error.clone())));
        }
        let limit = if request.awaited { AWAITED_PATIENCE } else { PATIENCE };
        (waited >= limit).then(|| BackupChange::Fail(Box::new(error(why, self.see_status()))))
    }

    /// A backup that failed verification is not built upon. Only PostgreSQL needs a periodic full backup: the others are
    /// independent snapshots, for which a full one only repeats the upload.
    fn needs_full(&self, open: &Lineage) -> bool {
        let Some(last_full) = open.last_full else { return true };
        let failed = self.row.verifications.last().filter(|result| result.error.is_some());
        failed.is_some_and(|result| result.lineage == open.id && result.at >= last_full)
            || self.damage_found(open) >= Some(last_full)
            || self.policy.method == Method::Postgres && self.now.since(last_full) >= FULL_PERIOD
    }
}
