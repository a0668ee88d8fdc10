//! The views of backups, and the problems that status and the alerts report.

use muster_model::backup::{Archive, BackupError, BackupInfo};
use muster_model::ids::Name;
use muster_model::spec::{BACKUP_SERVICE, Size};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{
    Activity, BackupProblem, BackupView, Health, HealthWord, PlatformBackupView, ProblemKind, ServiceView,
    Window,
};

use crate::facts::backends::serves;
use crate::facts::backups::{self, BackupPolicy, order_report, runners};
use crate::facts::restore;
use crate::model::backup::{Method, VERIFY_ROLE};
use crate::reconcile::{backup_blocker, backup_retry, verification_blocker};
use crate::state::{PauseStep, ServiceBackups, State};

/// A backup is late this long after it was due, plus twice the duration of the last one.
const LATE_AFTER: Millis = Millis::seconds(2 * 3600);
/// The same for a verification, which waits for those of all other services.
const UNVERIFIED_AFTER: Millis = Millis::seconds(24 * 3600);
/// The platform's snapshot is retried often, so a short failure is not reported.
const PLATFORM_FAILED_AFTER: Millis = Millis::seconds(15 * 60);
/// The platform's snapshot is renewed daily.
const PLATFORM_LATE_AFTER: Millis = Millis::seconds(26 * 3600);
/// An archive whose newest log is older than this lags.
const ARCHIVE_LAG_MAX: Millis = Millis::seconds(15 * 60);

/// The backups of a service; absent if it is not backed up.
#[must_use]
pub fn service(state: &State, name: &Name, now: Timestamp) -> Option<BackupView> {
    let policy = backups::policy(state, name)?;
    let empty = ServiceBackups::default();
    let row = state.backups.get(name).unwrap_or(&empty);
    let is_readable = |lineage: &str| row.lineage(lineage).is_some_and(|it| it.is_in(&policy.repository));
    let last = row.last.clone().filter(|last| is_readable(&last.lineage));
    let archive = backups::archive(state, name, now);
    let retry = backup_retry(state, name, now).filter(|_| !row.is_pending() && row.next.is_some());
    let retained = backups::retained_lineages(state, name, &policy.repository);
    let mut view = BackupView {
        lineage: row.open_lineage().map(|open| open.id.clone()),
        last_verified: row.last_verified().filter(|result| is_readable(&result.lineage)).cloned(),
        window: last.as_ref().and_then(|last| window(row, &policy, last, archive.as_ref())),
        gaps: last
            .as_ref()
            .and_then(|last| row.lineage(&last.lineage))
            .map(|it| it.gaps.clone())
            .unwrap_or_default(),
        last,
        retained: retained.iter().map(|lineage| lineage.id.clone()).collect(),
        failure: row.failure().cloned(),
        archive,
        running: running(state, name, row, now),
        verifying: verifying(state, name, row, now),
        next: row.next.iter().map(|next| next.at).chain(retry).min(),
        next_verification: row.next_verify.as_ref().map(|next| next.at),
        completed_request: row.attempt.as_ref().map(|attempt| attempt.request).unwrap_or_default(),
        verifications: row.verifications.clone(),
        planned_stop: backups::planned_stop(state, name, now).is_some(),
        problems: Vec::new(),
    };
    view.problems = problems(name, row, &view, now);
    if row.next.is_none() && policy.schedule.next(now).is_err() {
        let schedule = policy.schedule.as_str();
        let text = format!(
            "{name} has no scheduled backups: cannot evaluate `{schedule}`; install `tzdata` on the coordinators"
        );
        view.problems.push(BackupProblem { kind: ProblemKind::Late, text });
    }
    Some(view)
}

/// Adds the backups to the view of a service. A member that a backup has stopped lowers its health only if it is the only one.
pub fn complete(state: &State, mut view: ServiceView, now: Timestamp) -> ServiceView {
    view.backup = service(state, &view.name, now).map(Box::new);
    if restore::refuses_clients(state, &view.name) {
        view.health.word = HealthWord::Down;
        view.health.reasons.insert(0, restore::closed_to_clients());
    }
    let Some(stopped) = backups::planned_stop(state, &view.name, now) else { return view };
    for member in view.members.iter_mut().filter(|member| member.member == stopped) {
        if state.members.get(&stopped).is_some_and(|row| !row.started) {
            "stopped".clone_into(&mut member.state);
            "for the final pass of a backup".clone_into(&mut member.detail);
        }
        view.details.insert(0, format!("{} was stopped for a backup", member.slot));
    }
    let members = state.members_of(&view.name);
    let is_fine =
        |slot: &u32| members.get(slot).is_some_and(|(id, member)| *id == stopped || serves(state, member));
    let slots = runners::slots(state, &view.name);
    if slots.len() == 1 {
        view.health =
            Health { word: HealthWord::Down, reasons: vec![backups::reason::only_member_stopped()] };
    } else if slots.iter().all(is_fine) {
        view.health = Health { word: HealthWord::Healthy, reasons: Vec::new() };
    }
    view
}

fn window(
    row: &ServiceBackups,
    policy: &BackupPolicy,
    last: &BackupInfo,
    archive: Option<&Archive>,
) -> Option<Window> {
    let lineage = row.lineage(&last.lineage)?;
    let archived =
        archive.filter(|archive| archive.lineage == lineage.id).and_then(|archive| archive.archived_to);
    let gap = lineage.gaps.last().filter(|gap| gap.to.is_none()).map(|gap| gap.from);
    let to = archived.map(|to| gap.map_or(to, |gap| gap.min(to))).unwrap_or_default().max(last.finished);
    let continuous = policy.method == Method::Postgres || policy.binary_log;
    Some(Window { from: lineage.oldest?.min(to), to, continuous })
}

fn waiting(why: Option<impl std::fmt::Display>, started: Option<Timestamp>) -> Activity {
    let phase = why.map_or_else(|| "starting".to_owned(), |why| format!("waiting: {why}"));
    Activity { started, phase, percent: None }
}

fn running(state: &State, name: &Name, row: &ServiceBackups, now: Timestamp) -> Option<Activity> {
    let Some(run) = &row.run else {
        return row.request.map(|_| waiting(backup_blocker(state, name, now), None));
    };
    let report = state.members.get(&run.runner.member).and_then(|member| order_report(member, run.number));
    let (slot, step) = (run.runner.slot, run.pause.map(|pause| pause.step));
    let (phase, percent) = match (step, report) {
        (Some(PauseStep::Draining | PauseStep::Stopping), _) => (format!("stopping {name}/{slot}"), None),
        (Some(PauseStep::Resumed), _) if backups::planned_stop(state, name, now).is_some() => {
            (format!("starting {name}/{slot}"), None)
        }
        (_, Some(report)) if !report.phase.is_empty() => (report.phase, report.percent),
        _ => ("starting".to_owned(), None),
    };
    Some(Activity { started: Some(run.started), phase, percent })
}

fn verifying(state: &State, name: &Name, row: &ServiceBackups, now: Timestamp) -> Option<Activity> {
    let blocked = |started| waiting(verification_blocker(state, name, now), started);
    let Some(run) = &row.verify_run else { return row.verify_request.as_ref().map(|_| blocked(None)) };
    let members =
        backups::child(state, name, VERIFY_ROLE).map(|worker| state.members_of(worker)).unwrap_or_default();
    let reports = members.values().filter_map(|(_, member)| order_report(member, run.number));
    let slowest = reports.filter(|report| !report.phase.is_empty()).min_by_key(|report| report.percent);
    Some(slowest.map_or_else(
        || blocked(Some(run.started)),
        |report| Activity { started: Some(run.started), phase: report.phase, percent: report.percent },
    ))
}

fn describe(error: &BackupError) -> String {
    if error.hint.is_empty() { error.message.clone() } else { format!("{}; {}", error.message, error.hint) }
}

fn problems(name: &Name, row: &ServiceBackups, view: &BackupView, now: Timestamp) -> Vec<BackupProblem> {
    let overdue = |due: Option<Timestamp>, grace: Millis, duration: Option<Millis>| {
        let limit = Millis(grace.0.saturating_add(duration.unwrap_or_default().0.saturating_mul(2)));
        due.map(|due| now.since(due)).filter(|waited| *waited > limit)
    };
    let failed =
        view.failure.as_ref().map(|error| format!("the last backup of {name} failed: {}", describe(error)));
    let late = overdue(row.due, LATE_AFTER, view.last.as_ref().map(|last| last.finished.since(last.started)))
        .map(|waited| format!("the backup of {name} is {waited} late; see `muster status {name}`"));
    let unverified = overdue(
        row.verify_due,
        UNVERIFIED_AFTER,
        view.last_verified.as_ref().map(|it| it.duration_ms),
    )
    .map(|waited| format!("the verification of {name} is {waited} late; run `muster backup verify {name}`"));
    let refuted = row.verifications.last().and_then(|last| {
        let error = describe(last.error.as_ref()?);
        Some(format!("backup {} of {name} failed verification: {error}", last.backup))
    });
    let lagging = view.archive.as_ref().and_then(|archive| lag(archive, now));
    let gap = row.open_lineage().and_then(|open| open.gaps.last()).filter(|gap| gap.to.is_none()).map(|gap| {
        let age = now.since(gap.from);
        format!("the log archive of {name} has had a gap for {age}; later writes cannot be restored until a backup succeeds")
    });
    let found = [
        (ProblemKind::Failed, failed),
        (ProblemKind::Late, late),
        (ProblemKind::Unverified, unverified),
        (ProblemKind::VerificationFailed, refuted),
        (ProblemKind::ArchiveLagging, lagging.map(|why| format!("the log archive of {name} lags: {why}"))),
        (ProblemKind::ArchiveGap, gap),
    ];
    found.into_iter().filter_map(|(kind, text)| Some(BackupProblem { kind, text: text? })).collect()
}

/// Why the archive does not keep up, if it does not.
fn lag(archive: &Archive, now: Timestamp) -> Option<String> {
    let age = archive.archived_to.map(|to| now.since(to)).filter(|age| *age > ARCHIVE_LAG_MAX);
    let cause =
        archive.error.as_ref().map(describe).or_else(|| Some(format!("its newest log is {} old", age?)))?;
    Some(match archive.queued_bytes {
        0 => cause,
        bytes => format!("{} are queued; {cause}", Size(bytes)),
    })
}

/// The snapshots of the platform; absent without `backup:`.
#[must_use]
pub fn platform(state: &State, now: Timestamp) -> Option<PlatformBackupView> {
    let repository = state.spec()?.backup.as_ref()?.repository.clone();
    let row = &state.platform_backup;
    // Before the first snapshot, a failure is a mistake in the set-up, and keeps all backups from starting.
    let failed =
        row.failure.as_ref().filter(|it| row.last.is_none() || now.since(it.since) >= PLATFORM_FAILED_AFTER);
    let failed = failed.map(|failure| BackupProblem {
        kind: ProblemKind::Failed,
        text: format!("{} cannot be backed up: {}", failure.subject(), describe(&failure.error)),
    });
    let age = row.last.as_ref().map(|last| now.since(last.at)).filter(|age| *age > PLATFORM_LATE_AFTER);
    let late = age.map(|age| BackupProblem {
        kind: ProblemKind::Late,
        text: format!("the platform's newest snapshot is {age} old; see `muster status {BACKUP_SERVICE}`"),
    });
    Some(PlatformBackupView {
        repository,
        snapshot: row.last.as_ref().map(|last| last.id.clone()),
        saved: row.last.as_ref().map(|last| last.at),
        requested: row.is_requested(),
        failure: row.failure.as_ref().map(|failure| failure.error.clone()),
        problems: failed.into_iter().chain(late).collect(),
        passed_drill: row.passed_drill.clone(),
        failed_drill: row.failed_drill.clone(),
    })
}
