//! The series of backups. The platform's own snapshots have the label `service="muster-backup"`.

use muster_model::spec::BACKUP_SERVICE;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{BackupProblem, BackupView, ProblemKind};

use super::{Labelled, Samples};
use crate::describe::backups;
use crate::state::State;

pub fn add(samples: &mut Samples, state: &State, now: Timestamp) {
    let Some(platform) = backups::platform(state, now) else { return };
    add_common(samples, BACKUP_SERVICE, platform.saved, &platform.problems);
    for name in state.services.keys() {
        let Some(view) = backups::service(state, name, now) else { continue };
        add_common(samples, name.as_str(), view.last.as_ref().map(|last| last.finished), &view.problems);
        add_service(&mut samples.with(&[("service", name.as_str())]), &view);
    }
}

fn add_common(samples: &mut Samples, service: &str, last: Option<Timestamp>, problems: &[BackupProblem]) {
    for (kind, name) in ProblemKind::ALL {
        let is_present = problems.iter().any(|problem| problem.kind == kind);
        let mut of = samples.with(&[("service", service), ("problem", name)]);
        of.flag("muster_backup_problem", "Whether the service's backups have this problem.", is_present);
    }
    if let Some(last) = last {
        let mut of = samples.with(&[("service", service)]);
        of.time("muster_backup_last_success_timestamp_seconds", "When the newest backup was complete.", last);
    }
}

fn add_service(of: &mut Labelled<'_>, view: &BackupView) {
    let seconds = |span: Millis| span.0 as f64 / 1_000.0;
    if let Some(last) = &view.last {
        let duration = seconds(last.finished.since(last.started));
        of.value("muster_backup_duration_seconds", "How long the newest backup took.", duration);
        of.value("muster_backup_size_bytes", "The size of the newest backup's data.", last.bytes as f64);
    }
    if let Some(verified) = &view.last_verified {
        of.time(
            "muster_backup_last_verified_timestamp_seconds",
            "When a backup last passed verification.",
            verified.at,
        );
        let help = "How long restoring and checking it took.";
        of.value("muster_backup_verification_duration_seconds", help, seconds(verified.duration_ms));
    }
    if let Some(window) = view.window {
        of.time(
            "muster_backup_window_start_timestamp_seconds",
            "The oldest restorable instant.",
            window.from,
        );
        of.time("muster_backup_window_end_timestamp_seconds", "The newest restorable instant.", window.to);
    }
    if let Some(archive) = &view.archive {
        of.value(
            "muster_backup_archive_queued_bytes",
            "Log that waits for the repository.",
            archive.queued_bytes as f64,
        );
    }
}
