//! Applies changes to the runs of a job.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::spec::Span;

use super::{Refusal, event, reason, refusals, unfit, unknown};
use crate::state::command::LogMeta;
use crate::state::{JobChange, JobResult, JobRun, Pins, RunEnd, State, Trigger};

/// An operator's request for a run.
pub fn request(state: &mut State, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    change(state, name, &JobChange::Request(Trigger::Manual), meta)
}

pub fn change(state: &mut State, name: &Name, change: &JobChange, meta: LogMeta) -> Result<(), Refusal> {
    let service = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    let (job, no_run) = (&mut service.job, || unfit(&refusals::job_not_running(name)));
    let (mut stopped, mut failed_since) = (None, None);
    let text = match change {
        JobChange::Request(_) if job.run.is_some() => {
            return Err(unfit(&refusals::job_already_running(name)));
        }
        JobChange::Request(trigger) => {
            job.runs += 1;
            let (trigger, requested) = (*trigger, meta.at);
            job.run = Some(JobRun { trigger, requested, member: None, release: None, aborted: None });
            Some(reason::job_requested(job.runs, cause(trigger)))
        }
        JobChange::Launch { member, revision, release, pin } => {
            let run = job.run.as_mut().ok_or_else(no_run)?;
            (run.member, run.release) = (Some(*member), release.clone());
            // A job's own image is looked up again for each revision of its owner.
            if job.revision.replace(*revision) != Some(*revision) {
                service.pins = Pins::default();
            }
            if let Some(pin) = pin {
                service.pins.set(&pin.image, service.revision, pin.content.clone(), None);
            }
            None
        }
        JobChange::Abort(end) => {
            let run = job.run.as_mut().ok_or_else(no_run)?;
            (run.aborted, stopped) = (Some(end.clone()), run.member);
            None
        }
        JobChange::End(end) => {
            let run = job.run.take().ok_or_else(no_run)?;
            if end.is_success() {
                job.passed = run.release;
            } else {
                failed_since = run.member.map(|_| run.requested);
            }
            job.last = Some(JobResult { run: job.runs, trigger: run.trigger, at: meta.at, end: end.clone() });
            stopped = run.member;
            Some(reason::job_ended(job.runs, &run_end(end)))
        }
        JobChange::Schedule(next) => {
            job.next.clone_from(next);
            None
        }
        JobChange::Skip => Some(reason::job_skipped(job.runs)),
    };
    service.version = meta.index;
    if let Some(member) = stopped {
        stop(state, member);
    }
    if let Some(since) = failed_since {
        super::statements::request(state, name, since);
    }
    if let Some(text) = text {
        event(state, meta, name.as_str(), &text);
    }
    Ok(())
}

fn stop(state: &mut State, member: MemberId) {
    if let Some(row) = state.members.get_mut(member).filter(|row| row.started) {
        (row.started, row.told) = (false, None);
    }
}

const fn cause(trigger: Trigger) -> &'static str {
    match trigger {
        Trigger::Rollout => "a rollout",
        Trigger::Schedule => "its schedule",
        Trigger::Manual => "an operator",
    }
}

/// Describes how a run ended.
#[must_use]
pub fn run_end(end: &RunEnd) -> Reason {
    match end {
        RunEnd::Exited { code: 0, .. } => reason::job_succeeded(),
        RunEnd::Exited { code, hint } if hint.is_empty() => reason::job_exited(*code),
        RunEnd::Exited { code, hint } => reason::job_exited_with_hint(*code, hint),
        RunEnd::TimedOut { after } => reason::job_timed_out(Span(*after)),
        RunEnd::NotStarted { why } => reason::job_not_started(why),
        RunEnd::HostLost { host } => reason::job_host_lost(host),
        RunEnd::Vanished => reason::job_vanished(),
        RunEnd::Cancelled => reason::job_cancelled(),
    }
}
