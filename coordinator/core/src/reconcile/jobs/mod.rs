//! Runs jobs: follows their schedules, starts requested runs, enforces time limits and records results.

mod launch;
pub mod one_off;
mod reason;
pub mod rehearsal;
pub mod statements;

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::Scheduling;

use self::launch::launch;
use super::fenced;
use crate::facts::{jobs, prerequisites, soak};
use crate::kind::prerequisites::JobPolicy;
use crate::kinds::JOB_EXIT;
use crate::state::command::{Act, Command};
use crate::state::{
    Host, JobChange, JobRun, JobState, Member, NextRun, RunEnd, Service, State, Step, Trigger,
};

/// A run is not given up before its host has been down for this long.
const HOST_PATIENCE: Millis = Millis::seconds(60);

/// One job at one time.
struct Job<'a> {
    state: &'a State,
    name: &'a Name,
    service: &'a Service,
    policy: &'a JobPolicy,
    now: Timestamp,
}

/// At most one command per job.
pub fn jobs(state: &State, now: Timestamp) -> Vec<Command> {
    let children = state.services.iter().filter(|(_, row)| row.parent.is_some() && row.removing.is_none());
    let commands = children.filter_map(|(name, service)| {
        let job = Job { state, name, service, policy: jobs::policy(service)?, now };
        let acts = match &service.job.run {
            Some(run) => job.follow(run),
            None if rehearsal::is_leased(service, now) => Vec::new(),
            None if job.policy.one_off.is_some() => vec![one_off::REMOVE],
            None => job.tidy(),
        };
        fenced(state, name, if acts.is_empty() { job.schedule() } else { acts })
    });
    commands.collect()
}

/// Why the requested run of a job has no member yet.
#[must_use]
pub fn launch_blocker(state: &State, name: &Name, now: Timestamp) -> Option<Reason> {
    launch(state, name, now).err()
}

/// Why an operator cannot run this service as a job.
#[must_use]
pub fn run_refusal(state: &State, name: &Name) -> Option<Reason> {
    if jobs::is_job(state, name) {
        return None;
    }
    let own = state.children(name).filter(|(child, _)| jobs::is_job(state, child));
    let own: Vec<&str> = own.map(|(child, _)| child.as_str()).collect();
    let hint = match own.is_empty() {
        true => "jobs are defined under `jobs:` of an app".to_owned(),
        false => format!("its jobs are {}", own.join(", ")),
    };
    Some(reason::not_a_job(name, &hint))
}

/// The act that makes a job's run end like this, unless there is no run or it is being stopped already.
pub fn abort(job: &JobState, end: RunEnd) -> Option<Act> {
    let run = job.run.as_ref().filter(|run| run.aborted.is_none())?;
    Some(Act::Job(if run.member.is_some() { JobChange::Abort(end) } else { JobChange::End(end) }))
}

fn retire(member: MemberId, why: &str) -> Act {
    Act::Retire { member, why: why.to_owned(), destroy: true, lost: false }
}

const fn end(end: RunEnd) -> Act {
    Act::Job(JobChange::End(end))
}

impl Job<'_> {
    /// The next step of a run.
    fn follow(&self, run: &JobRun) -> Vec<Act> {
        let abort = |end| abort(&self.service.job, end).into_iter().collect();
        let step = self.state.holder(self.name).map(|(_, operation)| &operation.step);
        let is_awaited = matches!(step, Some(Step::Job { service, .. }) if service == self.name);
        let is_cancelled = run.trigger == Trigger::Rollout && !is_awaited;
        let starts_late = self.now.since(run.requested) >= self.service.spec.update.deadline.0;
        let Some(id) = run.member else {
            return match launch(self.state, self.name, self.now) {
                _ if is_cancelled => abort(RunEnd::Cancelled),
                Ok(acts) => acts,
                Err(why) if starts_late => abort(RunEnd::NotStarted { why: why.to_string() }),
                Err(_) => Vec::new(),
            };
        };
        let member = self.state.members.get(&id).filter(|member| member.is_planned());
        let found = member.and_then(|member| Some((member, self.state.hosts.get(&member.host)?)));
        let Some((member, host)) = found else { return vec![end(RunEnd::Vanished)] };
        if !host.is_up() {
            let lost = RunEnd::HostLost { host: host.name.to_string() };
            return if self.is_lost(run, member, host) { vec![end(lost)] } else { Vec::new() };
        }
        match (&run.aborted, exit(member)) {
            (None, Some(exited)) => vec![end(exited)],
            (Some(aborted), _) if member.is_halted() => vec![end(aborted.clone())],
            (Some(_), _) => Vec::new(),
            (None, None) if is_cancelled || !member.started => abort(RunEnd::Cancelled),
            (None, None) if self.is_overdue(member) => abort(RunEnd::TimedOut { after: self.policy.timeout }),
            (None, None) => {
                let seen = member.observed.as_ref().filter(|_| member.last_start.is_none());
                let seen = seen.filter(|seen| {
                    let cannot_start = seen.restarts >= soak::RESTARTS_MAX && !seen.detail.is_empty();
                    starts_late || cannot_start && run.trigger == Trigger::Rollout
                });
                seen.map_or_else(Vec::new, |seen| abort(RunEnd::NotStarted { why: seen.detail.clone() }))
            }
        }
    }

    fn is_overdue(&self, member: &Member) -> bool {
        let started = member.last_start.map(|start| start.first_seen.max(start.counts_from));
        started.is_some_and(|started| self.now.since(started) >= self.policy.timeout)
    }

    /// The run may continue on an unreachable host. A job with a schedule therefore waits for its timeout, because its next
    /// run would start without an operator.
    fn is_lost(&self, run: &JobRun, member: &Member, host: &Host) -> bool {
        let started = member.last_start.map_or(host.since, |start| start.first_seen);
        let has_time = run.aborted.is_none() && self.now.since(started) < self.policy.timeout;
        self.now.since(host.since) >= HOST_PATIENCE && !(self.policy.schedule.is_some() && has_time)
    }

    /// The member of the last run is kept for its log, but holds up neither a drain nor the removal of a host.
    fn tidy(&self) -> Vec<Act> {
        let why = |member: &Member| match self.state.hosts.get(&member.host)? {
            _ if member.started => Some("it belongs to no run"),
            host if !host.is_up() && !host.is_in_maintenance() => Some("its host is down"),
            host => (host.scheduling == Scheduling::Draining).then_some("its host is being drained"),
        };
        let members = self.state.members_of(self.name).into_values();
        members.filter_map(|(id, member)| Some(retire(id, why(member)?))).collect()
    }

    /// Requests a run that is due. The next time is always computed from now, so missed times lead to one run.
    fn schedule(&self) -> Vec<Act> {
        let (job, owner) = (&self.service.job, self.state.root(self.name));
        let is_held = self.state.is_drill_copy() || prerequisites::is_dormant(self.state, owner);
        let Some(schedule) = self.policy.schedule.as_ref().filter(|_| !is_held) else {
            return job.next.iter().map(|_| Act::Job(JobChange::Schedule(None))).collect();
        };
        let known = job.next.as_ref().filter(|next| next.schedule == schedule.as_str());
        if known.is_some_and(|next| self.now < next.at || !self.is_cleared()) {
            return Vec::new();
        }
        let next =
            schedule.next(self.now).ok().map(|at| NextRun { schedule: schedule.as_str().to_owned(), at });
        let due = known
            .map(|_| if job.run.is_some() { JobChange::Skip } else { JobChange::Request(Trigger::Schedule) });
        let changed = (next != job.next).then_some(JobChange::Schedule(next));
        due.into_iter().chain(changed).map(Act::Job).collect()
    }

    /// Whether the job is part of a revision that has met its prerequisites.
    fn is_cleared(&self) -> bool {
        self.service.parent.as_ref().is_some_and(|parent| {
            let source = jobs::source(self.state, &parent.owner, &parent.role);
            source.map(|(revision, _)| revision) == prerequisites::cleared_revision(self.state, &parent.owner)
        })
    }
}

/// How the member's run ended, once its agent has reported that.
fn exit(member: &Member) -> Option<RunEnd> {
    let seen = member.observed.as_ref()?;
    let code = seen.facts.get(JOB_EXIT)?.parse().ok();
    Some(code.map_or(RunEnd::Vanished, |code| RunEnd::Exited { code, hint: seen.detail.clone() }))
}
