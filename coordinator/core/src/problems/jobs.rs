//! The problems of what runs on a schedule or on request: jobs, refreshes of clones, and drills.

use muster_model::ids::Name;
use muster_model::time::Millis;
use muster_model::view::{DrillVerdict, ProblemType};

use super::check::{Found, Platform, checks};
use crate::apply::run_end;
use crate::describe::warnings;
use crate::facts::clones::{last_refresh, schedule};
use crate::facts::jobs;
use crate::kind::clone::CloneSettings;
use crate::reconcile::scheduled_refresh;
use crate::state::{Outcome, RunEnd, Service, State, Trigger};

const REFRESH_DELAY_MAX: Millis = Millis::seconds(3_600);

fn status(name: &Name) -> String {
    format!("muster status {name}")
}

fn not_evaluated(schedule: &str) -> String {
    format!("cannot evaluate `{schedule}`; install `tzdata` on the coordinators")
}

/// `muster run` reports the result of its own job.
fn lasting_jobs(state: &State) -> impl Iterator<Item = (&Name, &Service)> {
    let is_job = |row: &Service| jobs::policy(row).is_some() && !jobs::is_one_off(row);
    state.services.iter().filter(move |(_, row)| row.removing.is_none() && is_job(row))
}

checks!(
    /// A paused or failed rollout reports the run that it started.
    fn job(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (name, row) in lasting_jobs(state) {
            let last =
                row.job.last.as_ref().filter(|last| last.trigger != Trigger::Rollout || row.parent.is_none());
            let Some(last) = last.filter(|last| !last.end.is_success() && last.end != RunEnd::Cancelled)
            else {
                continue;
            };
            let command =
                if last.end.has_log() { format!("muster logs {name}/1") } else { status(state.root(name)) };
            found
                .problem(ProblemType::JobFailed, name, format!("job {name} failed"), command)
                .since(last.at)
                .details([format!("it {}", run_end(&last.end))]);
        }
    }

    fn job_schedule(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for (name, row) in lasting_jobs(state).filter(|(_, row)| row.job.next.is_none()) {
            let schedule = jobs::policy(row).and_then(|policy| policy.schedule.as_ref());
            let Some(schedule) = schedule.filter(|schedule| schedule.next(now).is_err()) else { continue };
            found
                .problem(
                    ProblemType::JobFailed,
                    name,
                    format!("job {name} is not scheduled"),
                    status(state.root(name)),
                )
                .details([not_evaluated(schedule.as_str())]);
        }
    }

    fn abandoned_statement(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for app in state.services.keys() {
            let statements = Vec::from_iter(warnings::abandoned_statements(state, app));
            if !statements.is_empty() {
                let summary = format!("a statement of {app} may still be running in its database");
                found.problem(ProblemType::EngineWarning, app, summary, status(app)).details(statements);
            }
        }
    }

    fn refresh(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for (name, row) in state.services.iter().filter(|(_, row)| !row.stopped) {
            let Some(((_, next), clone)) = schedule(state, row).zip(CloneSettings::of(&row.spec)) else {
                continue;
            };
            let original = &clone.original;
            let overdue = || {
                let due = next.filter(|next| now.since(*next) > REFRESH_DELAY_MAX)?;
                Some(("is overdue", due, scheduled_refresh(state, name, original, now).err()?))
            };
            let fault = match last_refresh(state, name).map(|(_, it)| (it.outcome, &it.status)) {
                Some((None, _)) => None,
                Some((Some((at, Outcome::Failed)), status)) => Some(("failed", at, status.clone())),
                _ => overdue(),
            };
            let Some((what, since, why)) = fault else { continue };
            let (summary, command) =
                (format!("the refresh of {name} {what}"), format!("muster restore {original} --into {name}"));
            found.problem(ProblemType::JobFailed, name, summary, command).since(since).details([why]);
        }
    }

    fn drill(platform: &Platform<'_>, found: &mut Found) {
        for drill in &platform.view.drills {
            let (name, failed) =
                (&drill.name, drill.last.as_ref().filter(|last| last.result != DrillVerdict::Passed));
            let (what, detail) = match failed {
                Some(run) if run.result == DrillVerdict::Missed => ("missed a threshold", Some(&run.detail)),
                Some(run) => ("failed", Some(&run.detail)),
                None if drill.next.is_none() => ("is not scheduled", None),
                None if drill.overdue => ("is overdue", drill.skipped.as_ref().map(|skip| &skip.text)),
                None => continue,
            };
            let command = failed
                .map_or_else(|| status(&drill.service), |run| format!("muster drill show {}", run.operation));
            found
                .problem(ProblemType::Drill, name, format!("drill {name} {what}"), command)
                .since(failed.map(|run| run.ended))
                .details(detail)
                .details(drill.next.is_none().then(|| not_evaluated(&drill.schedule)));
        }
    }
);
