//! Adds jobs, stopped services, prerequisites and drains to the views.

use muster_model::ids::Name;
use muster_model::time::Timestamp;
use muster_model::view::{Health, HealthWord, JobResultView, JobView, ServiceView};

use crate::apply::run_end;
use crate::facts::{jobs, prerequisites};
use crate::reconcile::{awaited_prerequisite, launch_blocker};
use crate::state::{Host, JobResult, Member, Phase, RunEnd, Service, State};

/// Completes the view of a service.
pub fn complete(state: &State, mut view: ServiceView, now: Timestamp) -> ServiceView {
    let Some(service) = state.services.get(&view.name).filter(|row| row.removing.is_none()) else {
        return view;
    };
    if jobs::policy(service).is_some() {
        (view.job, view.creating) = (Some(job(service)), false);
    } else if service.stopped {
        (view.stopped, view.creating) = (true, false);
        view.health = Health { word: HealthWord::Healthy, reasons: Vec::new() };
        view.promises.clear();
        view.details.insert(0, format!("stopped; start it with `muster service start {}`", view.name));
    } else if let Some(why) = awaited_prerequisite(state, &view.name, now) {
        match prerequisites::block_start(state, &view.name) {
            true => view.health.reasons.insert(0, why),
            false => view.details.insert(0, format!("revision {} has not started: {why}", service.revision)),
        }
    }
    view.details.extend(state.children(&view.name).filter_map(|(name, row)| detail(state, name, row, now)));
    view
}

fn job(service: &Service) -> JobView {
    let result = |last: &JobResult| {
        let reason = run_end(&last.end);
        JobResultView {
            run: last.run,
            ended: last.at,
            succeeded: last.end.is_success(),
            exit_code: if let RunEnd::Exited { code, .. } = last.end { Some(code) } else { None },
            code: reason.code().to_owned(),
            text: reason.to_string(),
        }
    };
    let job = &service.job;
    JobView {
        runs: job.runs,
        running: job.run.is_some(),
        last: job.last.as_ref().map(result),
        next: job.next.as_ref().map(|next| next.at),
    }
}

/// One line for a job: what it is doing, its last result and its next run.
fn detail(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<String> {
    let (policy, job) = (jobs::policy(service)?, &service.job);
    let running = job.run.as_ref().map(|run| {
        let blocker = run.member.is_none().then(|| launch_blocker(state, name, now)).flatten();
        let doing =
            blocker.map_or_else(|| "is in progress".to_owned(), |why| format!("has not started: {why}"));
        format!("run {} {doing}", job.runs)
    });
    let last = job
        .last
        .as_ref()
        .map(|last| format!("run {} {} {} ago", last.run, run_end(&last.end), now.since(last.at)));
    let next = match (&job.next, &policy.schedule) {
        (Some(next), _) => format!("next run in {} ({})", next.at.since(now), next.schedule),
        (None, Some(_)) => "its schedule is suspended".to_owned(),
        (None, None) if policy.one_off.is_some() => "started by `muster run`".to_owned(),
        (None, None) if policy.before_rollout => "runs before each rollout".to_owned(),
        (None, None) => format!("runs with `muster service run {name}`"),
    };
    let never = (job.runs == 0).then(|| "has not run yet".to_owned());
    let parts: Vec<String> = [never, running, last, Some(next)].into_iter().flatten().collect();
    Some(format!("job {name}: {}", parts.join("; ")))
}

/// A member's state and detail, where these differ from those of an ordinary member.
pub fn condition(state: &State, member: &Member) -> Option<(&'static str, String)> {
    let service = state.services.get(&member.slot.service)?;
    if !member.is_planned() || !state.hosts.get(&member.host).is_some_and(Host::works) {
        return None;
    }
    if jobs::is_finished(state, member) {
        return Some(match (&service.job.run, &service.job.last) {
            (None, Some(last)) => ("finished", run_end(&last.end).to_string()),
            _ => ("stopping", String::new()),
        });
    }
    if service.stopped && !member.started {
        let runs = member.observed.as_ref().is_some_and(|seen| seen.running);
        return Some((if runs { "stopping" } else { "stopped" }, String::new()));
    }
    if member.drain.is_some() {
        return Some(("running", "draining: it gets no new requests".to_owned()));
    }
    let seen = member.seen().filter(|seen| seen.ready && member.phase == Phase::Incoming);
    seen.map(|_| ("running", "takes over its slot after the soak time".to_owned()))
}
