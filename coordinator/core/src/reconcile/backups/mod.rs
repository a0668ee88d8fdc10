//! Takes and verifies backups: opens lineages, follows the schedules, gives orders to backup containers and records results.

mod app_stop;
mod damage;
mod follow;
mod lineage;
mod reason;
mod start;
mod verify;

use std::collections::BTreeSet;

use muster_model::backup::{BackupError, OrderReport};
use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::fenced;
use crate::facts::backups::{BackupPolicy, policy};
use crate::kind::prerequisites::Schedule;
use crate::state::command::{Act, Command};
use crate::state::{BackupChange, NextRun, RunProgress, ServiceBackups, State};

/// A backup or a verification whose phase and percentage stay the same for this long has failed.
const STALL_LIMIT: Millis = Millis::seconds(6 * 3600);
/// Progress is recorded at most this often.
const PROGRESS_PERIOD: Millis = Millis::seconds(60);
/// A container that restarts this often during one order has failed.
const RESTARTS_MAX: u32 = 3;

/// The backups of one service at one time.
struct Backups<'a> {
    state: &'a State,
    name: &'a Name,
    row: &'a ServiceBackups,
    policy: BackupPolicy,
    now: Timestamp,
}

/// At most one command per service.
pub fn backups(state: &State, now: Timestamp) -> Vec<Command> {
    if !state.pins_images() {
        return Vec::new();
    }
    let covered = state.services.iter().filter(|(_, row)| row.spec.is_backed_up()).map(|(name, _)| name);
    let names: BTreeSet<&Name> = covered.chain(state.backups.keys()).collect();
    let empty = ServiceBackups::default();
    let commands = names.into_iter().filter_map(|name| {
        let row = state.backups.get(name).unwrap_or(&empty);
        let acts =
            Backups::of(state, name, row, now).map_or_else(|| wind_down(state, name, row), |it| it.next());
        fenced(state, name, acts)
    });
    commands.collect()
}

/// Why the requested backup of a service has not started.
#[must_use]
pub fn backup_blocker(state: &State, name: &Name, now: Timestamp) -> Option<Reason> {
    let backups = Backups::of(state, name, state.backups.get(name)?, now)?;
    let request = backups.row.request.as_ref()?;
    backups.postponement(request).or_else(|| backups.runner().err())
}

/// When the failed backup of a service is tried again.
#[must_use]
pub fn backup_retry(state: &State, name: &Name, now: Timestamp) -> Option<Timestamp> {
    Backups::of(state, name, state.backups.get(name)?, now)?.retry_at()
}

/// Why the verification of a service, requested or begun, is not running.
#[must_use]
pub fn verification_blocker(state: &State, name: &Name, now: Timestamp) -> Option<Reason> {
    let backups = Backups::of(state, name, state.backups.get(name)?, now)?;
    match backups.row.verify_run {
        Some(_) => backups.workers().err(),
        None => backups.verification_source(backups.row.verify_request.as_ref()?).err(),
    }
}

/// Ends everything for a service that is not backed up any more. Its history stays.
fn wind_down(state: &State, name: &Name, row: &ServiceBackups) -> Vec<Act> {
    let changes = [
        row.is_pending().then_some(BackupChange::Cancel),
        (row.verify_request.is_some() || row.verify_run.is_some())
            .then_some(BackupChange::CancelVerification),
        row.open_lineage().map(|_| BackupChange::CloseLineage),
        row.next.as_ref().map(|_| BackupChange::Schedule(None)),
        row.next_verify.as_ref().map(|_| BackupChange::ScheduleVerification(None)),
    ];
    changes.into_iter().flatten().map(Act::Backup).chain(app_stop::restart(state, name, row)).collect()
}

fn only(change: BackupChange) -> Vec<Act> {
    vec![Act::Backup(change)]
}

fn error(why: &Reason, hint: String) -> BackupError {
    BackupError { code: why.code().to_owned(), message: why.to_string(), hint }
}

/// What [`RunProgress::mark`] stores of a report.
fn mark(report: &OrderReport) -> String {
    format!("{} {}", report.phase, report.percent.unwrap_or_default())
}

impl<'a> Backups<'a> {
    fn of(state: &'a State, name: &'a Name, row: &'a ServiceBackups, now: Timestamp) -> Option<Self> {
        Some(Self { state, name, row, policy: policy(state, name)?, now })
    }

    /// The acts of the first step that has something to do.
    fn next(&self) -> Vec<Act> {
        let steps = [
            Self::lineage,
            Self::follow,
            Self::archive,
            Self::schedule,
            Self::start,
            Self::schedule_verification,
            Self::verify,
        ];
        steps.iter().find_map(|step| step(self)).unwrap_or_default()
    }

    /// Whether the stored time of a schedule is due, and its new value; absent if it stays. The next time is computed from
    /// now, so missed times lead to one run.
    fn tick(&self, schedule: Option<&Schedule>, stored: Option<&NextRun>) -> Option<(bool, Option<NextRun>)> {
        let known = stored.filter(|next| schedule.is_some_and(|schedule| next.schedule == schedule.as_str()));
        if known.is_some_and(|next| self.now < next.at) {
            return None;
        }
        let next = schedule
            .and_then(|it| Some(NextRun { schedule: it.as_str().to_owned(), at: it.next(self.now).ok()? }));
        (next.as_ref() != stored).then_some((known.is_some(), next))
    }

    /// Whether new progress is to be recorded now.
    fn has_progressed(&self, recorded: &RunProgress, mark: &str) -> bool {
        recorded.mark != mark && (recorded.mark.is_empty() || self.now.since(recorded.at) >= PROGRESS_PERIOD)
    }

    fn is_stopped(&self) -> bool {
        self.state.services.get(self.name).is_some_and(|service| service.stopped)
    }

    fn see_logs(&self, role: &str) -> String {
        format!("see `muster logs {}-{role}`", self.name)
    }

    fn see_status(&self) -> String {
        format!("see `muster status {}`", self.name)
    }
}
