//! Verifies backups by restoring them in a temporary child service, one at a time.

use muster_model::backup::{BackupError, OrderReport, OrderState, Source, Target};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::{Backups, RESTARTS_MAX, STALL_LIMIT, error, mark, only, reason};
use crate::facts::backups::{child, order_report, report, restores, warnings};
use crate::facts::{placed_layout, restore};
use crate::model::backup::VERIFY_ROLE;
use crate::placement::scheduler::choose;
use crate::state::command::Act;
use crate::state::{BackupChange, BackupRef, Host, Member, VerifyRequest, VerifyRun};

/// How long the worker may take to be placed and to start, or be unreachable.
const WORKER_PATIENCE: Millis = Millis::seconds(600);
/// How long it may be impossible to place the worker.
const PLACEMENT_PATIENCE: Millis = Millis::seconds(120);
/// The progress mark while a worker that had started is missing.
const MISSING: &str = "missing";

impl Backups<'_> {
    pub(super) fn schedule_verification(&self) -> Option<Vec<Act>> {
        let request = BackupChange::RequestVerification { backup: None, awaited: false };
        let schedule = self.policy.verify.as_ref().filter(|_| !self.is_stopped());
        let is_idle = self.row.verify_request.is_none() && self.row.verify_run.is_none();
        if let Some((is_due, next)) = self.tick(schedule, self.row.next_verify.as_ref()) {
            let due = (is_due && is_idle && self.newest().is_some()).then_some(request);
            return Some(
                due.into_iter().chain([BackupChange::ScheduleVerification(next)]).map(Act::Backup).collect(),
            );
        }
        (is_idle && schedule.is_some() && self.is_unproven()).then(|| only(request))
    }

    /// Whether the newest backup is verified outside the schedule: its lineage has none that passed, or the last one failed.
    fn is_unproven(&self) -> bool {
        self.newest().is_some_and(|newest| {
            let results = &self.row.verifications;
            let is_proven = self.row.last_verified().is_some_and(|passed| passed.lineage == newest.lineage)
                && results.last().is_some_and(|last| last.error.is_none());
            !is_proven && !results.iter().any(|result| result.is_of(&newest.lineage, &newest.id))
        })
    }

    /// The newest backup, if it is in the present repository.
    fn newest(&self) -> Option<BackupRef> {
        let last = self.row.last.as_ref()?;
        let is_readable = self.row.lineage(&last.lineage)?.is_in(&self.policy.repository);
        is_readable.then(|| BackupRef { lineage: last.lineage.clone(), id: last.id.clone() })
    }

    pub(super) fn verify(&self) -> Option<Vec<Act>> {
        if self.is_stopped() && (self.row.verify_run.is_some() || self.row.verify_request.is_some()) {
            return Some(only(BackupChange::CancelVerification));
        }
        if let Some(run) = &self.row.verify_run {
            return self.follow_verification(run).map(only);
        }
        let request = self.row.verify_request.as_ref()?;
        if request.backup.is_none() && self.newest().is_none() && !self.row.is_pending() {
            return Some(only(BackupChange::CancelVerification));
        }
        self.verification_source(request).ok().map(|source| only(BackupChange::BeginVerification(source)))
    }

    /// What the requested verification restores, or why it cannot start yet.
    pub(super) fn verification_source(&self, request: &VerifyRequest) -> Result<Source, Reason> {
        if self.is_restoring() {
            return Err(reason::verification_awaits_restore());
        }
        // A worker that is being removed still has its data. One on a lost host delays only its own service.
        let is_busy = |name| {
            let members = child(self.state, name, VERIFY_ROLE).map(|worker| self.state.members.of(worker));
            let works = |member: &Member| self.state.hosts.get(&member.host).is_some_and(Host::works);
            members.is_some_and(|mut members| name == self.name || members.any(|(_, member)| works(member)))
        };
        if let Some((name, _)) =
            self.state.backups.iter().find(|(name, row)| row.verify_run.is_some() || is_busy(name))
        {
            return Err(reason::verification_awaits_other(name));
        }
        // The newest backup is restored with the archived log that follows it, which tests that too.
        let target = if request.backup.is_some() { Target::Backup } else { Target::Latest };
        let backup = request.backup.clone().or_else(|| self.newest());
        let BackupRef { lineage, id } = backup.ok_or_else(|| reason::nothing_to_verify(self.name))?;
        Ok(Source { service: self.name.clone(), lineage, backup: Some(id), target })
    }

    fn is_restoring(&self) -> bool {
        restores(self.state).next().is_some() || restore::is_unavailable(self.state, self.name)
    }

    /// The worker's members, once all of them report.
    pub(super) fn workers(&self) -> Result<Vec<&Member>, Reason> {
        let worker =
            child(self.state, self.name, VERIFY_ROLE).ok_or_else(|| reason::worker_not_started(""))?;
        let members = self.state.members_of(worker);
        let layout = placed_layout(self.state, worker).ok_or_else(|| reason::worker_not_started(""))?;
        let running = layout.indexes().into_iter().map(|slot| {
            let Some((_, member)) = members.get(&slot) else {
                return Err(self.placement_problem().unwrap_or_else(|| reason::worker_not_started("")));
            };
            if self.state.hosts.get(&member.host).is_some_and(Host::works) && report(member).is_some() {
                return Ok(*member);
            }
            let seen = member.observed.as_ref().filter(|seen| !seen.detail.is_empty());
            Err(reason::worker_not_started(
                &seen.map(|seen| format!(": {}", seen.detail)).unwrap_or_default(),
            ))
        });
        running.collect()
    }

    fn placement_problem(&self) -> Option<Reason> {
        let worker = child(self.state, self.name, VERIFY_ROLE)?;
        let (layout, members) = (placed_layout(self.state, worker)?, self.state.members_of(worker));
        let empty = layout.indexes().into_iter().find(|slot| !members.contains_key(slot))?;
        choose(self.state, worker, &layout, empty).err().map(reason::worker_not_placed)
    }

    fn follow_verification(&self, run: &VerifyRun) -> Option<BackupChange> {
        if self.is_restoring() {
            return Some(BackupChange::PostponeVerification(
                reason::verification_awaits_restore().to_string(),
            ));
        }
        let failed = |why: &Reason| Some(self.failed_verification(run, error(why, self.see_status())));
        let mut members =
            child(self.state, self.name, VERIFY_ROLE).into_iter().flat_map(|it| self.state.members.of(it));
        if let Some((_, stopped)) = members.find(|(id, _)| self.state.disk_stop(*id).is_some()) {
            return failed(&reason::disk_full(&self.state.host_name(&stopped.host)));
        }
        let waited = self.now.since(run.progress.at);
        let workers = match self.workers() {
            Ok(workers) => workers,
            Err(_) if !["", MISSING].contains(&run.progress.mark.as_str()) => {
                return Some(BackupChange::VerificationProgress(MISSING.to_owned()));
            }
            Err(why) if waited >= WORKER_PATIENCE => return failed(&why),
            Err(why) if waited >= PLACEMENT_PATIENCE && self.placement_problem().is_some() => {
                return failed(&why);
            }
            Err(_) => return None,
        };
        let reports: Vec<OrderReport> =
            workers.iter().filter_map(|member| order_report(member, run.number)).collect();
        if let Some(report) = reports.iter().find(|report| report.state == OrderState::Failed) {
            let reported = report.error.clone().map(|error| self.failed_verification(run, error));
            return reported.or_else(|| failed(&reason::report_incomplete()));
        }
        if reports.len() == workers.len() && reports.iter().all(|report| report.state == OrderState::Done) {
            let taken = reports.iter().find_map(|report| Some(report.backup.as_ref()?.finished));
            let warnings = warnings(self.state, reports.iter().flat_map(|report| &report.warnings));
            let checks = reports.into_iter().flat_map(|report| report.checks).collect();
            return Some(BackupChange::EndVerification {
                taken: taken.or_else(|| self.taken(run)),
                checks,
                warnings,
                error: None,
            });
        }
        let restarts = workers.iter().filter_map(|member| Some(member.observed.as_ref()?.restarts)).max();
        if let Some(restarts) = restarts.filter(|restarts| *restarts >= RESTARTS_MAX) {
            return failed(&reason::container_crashed(restarts));
        }
        let mark = reports.iter().map(mark).collect::<Vec<_>>().join(", ");
        match mark.is_empty() {
            true if run.progress.mark.is_empty() && waited >= WORKER_PATIENCE => {
                failed(&reason::not_acknowledged(WORKER_PATIENCE))
            }
            false if self.has_progressed(&run.progress, &mark) => {
                Some(BackupChange::VerificationProgress(mark))
            }
            _ if self.is_stalled(&run.progress) => failed(&reason::stalled(STALL_LIMIT)),
            _ => None,
        }
    }

    fn failed_verification(&self, run: &VerifyRun, error: BackupError) -> BackupChange {
        BackupChange::EndVerification {
            taken: self.taken(run),
            checks: Vec::new(),
            warnings: Vec::new(),
            error: Some(Box::new(error)),
        }
    }

    /// When the backup was complete, if it is still the newest one.
    fn taken(&self, run: &VerifyRun) -> Option<Timestamp> {
        let last = self.row.last.as_ref().filter(|last| run.source.backup.as_ref() == Some(&last.id));
        last.map(|last| last.finished)
    }
}
