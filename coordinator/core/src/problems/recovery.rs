//! The problems of backups, standby volumes, images, drills and certificates.

use muster_model::time::{Millis, Timestamp};
use muster_model::view::{
    BackupProblem, CertificateView, DrillScheduleView, DrillVerdict, PlatformView, ProblemType, ProblemView,
};

use super::hosts;
use crate::describe::certificates;
use crate::describe::certificates::Outside;
use crate::images::holders;
use crate::state::State;

/// The notice for a certificate that an operator must replace.
const EXPIRY_NOTICE: Millis = Millis::seconds(14 * 86_400);
const EXPIRY_URGENT: Millis = Millis::seconds(2 * 86_400);

pub fn all(state: &State, view: &PlatformView, outside: &Outside) -> Vec<ProblemView> {
    let mut problems = Vec::new();
    for service in &view.services {
        let name = service.name.as_str();
        problems.extend(service.backup.as_ref().and_then(|it| backup("backup", name, &it.problems)));
        problems.extend(holders::shortage(state, &service.name).map(|detail| {
            let summary = format!("the image of {name} is on too few hosts");
            let problem = ProblemView::new(
                ProblemType::ImageAtRisk,
                "image",
                name,
                summary,
                "muster image ls".to_owned(),
            );
            ProblemView { details: vec![detail], ..problem }
        }));
        problems.extend(service.standby.iter().find(|standby| standby.stale).map(|standby| {
            let summary = format!("the standby copy of {} is outdated", standby.slot);
            let target = state
                .hosts
                .values()
                .find(|host| standby.host.as_deref() == Some(host.name.as_str()) && hosts::has_failed(host));
            ProblemView {
                since: standby.as_of,
                details: standby.problem.iter().cloned().collect(),
                cause: hosts::lost_by(state, &service.name).or(target).map(hosts::id),
                ..ProblemView::new(
                    ProblemType::StandbyStale,
                    "standby",
                    name,
                    summary,
                    format!("muster status {name}"),
                )
            }
        }));
    }
    problems.extend(
        view.backup.as_ref().and_then(|it| backup("platform-backup", view.platform.as_str(), &it.problems)),
    );
    problems.extend(view.drills.iter().filter_map(drill));
    problems.extend(certificates::all(state, outside).iter().filter_map(|it| certificate(it, view.at)));
    problems
}

fn backup(group: &str, name: &str, problems: &[BackupProblem]) -> Option<ProblemView> {
    (!problems.is_empty()).then(|| ProblemView {
        details: problems.iter().map(|problem| problem.text.clone()).collect(),
        ..ProblemView::new(
            ProblemType::Backup,
            group,
            name,
            format!("the backups of {name} need attention"),
            "muster backup ls".to_owned(),
        )
    })
}

fn drill(drill: &DrillScheduleView) -> Option<ProblemView> {
    let (name, failed) =
        (drill.name.as_str(), drill.last.as_ref().filter(|last| last.result != DrillVerdict::Passed));
    let (what, detail) = match failed {
        Some(run) if run.result == DrillVerdict::Missed => ("missed a threshold", Some(&run.detail)),
        Some(run) => ("failed", Some(&run.detail)),
        None if drill.overdue => ("is overdue", drill.skipped.as_ref().map(|skip| &skip.text)),
        None => return None,
    };
    let command = failed.map_or_else(
        || format!("muster status {}", drill.service),
        |run| format!("muster drill show {}", run.operation),
    );
    Some(ProblemView {
        since: failed.map(|run| run.ended),
        details: detail.into_iter().cloned().collect(),
        ..ProblemView::new(ProblemType::Drill, "drill", name, format!("drill {name} {what}"), command)
    })
}

fn certificate(
    CertificateView { what, name, expires, renews }: &CertificateView,
    now: Timestamp,
) -> Option<ProblemView> {
    // An automatic renewal gets half of the remaining lifetime for its retries.
    let notice = renews.map_or(EXPIRY_NOTICE, |renews| Millis(expires.since(renews).0 / 2));
    let left = Some(expires.since(now)).filter(|left| *left <= notice)?;
    let when = if left == Millis(0) { "has expired".to_owned() } else { format!("expires in {left}") };
    let (why, command) = match renews {
        Some(_) => ("its automatic renewal is overdue", "muster status"),
        None if what == "ca" => ("a CA is not renewed automatically", "muster ca rotate"),
        None => ("it was supplied as a secret; store a new one with `muster secret set`", "muster secret ls"),
    };
    let (group, summary) =
        (format!("certificate/{what}"), format!("the certificate of {what} {name} {when}"));
    Some(ProblemView {
        urgent: left < EXPIRY_URGENT,
        details: vec![why.to_owned()],
        ..ProblemView::new(ProblemType::Certificate, &group, name, summary, command.to_owned())
    })
}
