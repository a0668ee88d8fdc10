//! The first part of a rollout: waits for dependencies, runs the before-rollout jobs, and clears the new revision.

use muster_model::ids::{Name, Revision};
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::reason::update as reason;
use super::step::Turn;
use crate::apply::run_end;
use crate::facts::prerequisites;
use crate::reconcile::jobs::launch_blocker;
use crate::reconcile::members::dependencies::{ACCOUNTS_MS, account_tasks, due_jobs, unmet};
use crate::state::command::{Act, Advance};
use crate::state::{JobChange, Outcome, Step, Trigger};

/// Time for the account tasks, including the round trip to the agents.
const ACCOUNTS_SPAN: Millis = Millis(2 * ACCOUNTS_MS);

/// The next step while the newest revision has not met its prerequisites.
pub fn prepare(turn: &Turn<'_>, revision: Revision) -> Option<Advance> {
    let name = &turn.operation.service;
    if let Some((dependency, why)) = unmet(turn.state, name, turn.now) {
        return await_dependency(turn, &dependency, &why);
    }
    let mut tasks = account_tasks(turn.state, name, turn.now).into_iter();
    let Some(first) = tasks.next() else { return proceed(turn, revision) };
    turn.backoff_elapsed().then(|| {
        let next = turn.to(Step::Accounts { revision }, Some(ACCOUNTS_SPAN), reason::checking_accounts());
        Advance { attempts: turn.operation.attempts, more_tasks: tasks.collect(), ..next.with_task(first) }
    })
}

/// Waits for a dependency. The deadline is suspended while that has an operation in progress. A late dependency is not
/// the revision's fault, so it never causes a rollback, and the pause ends automatically.
fn await_dependency(turn: &Turn<'_>, dependency: &Name, why: &Reason) -> Option<Advance> {
    if turn.state.holder(dependency).is_some_and(|(_, operation)| operation.needs_operator.is_none()) {
        return turn.show(why);
    }
    let next = turn.wait(turn.policy().deadline.0, why)?;
    let is_late = next.outcome.is_some() || next.needs_operator.is_some();
    Some(if is_late { turn.pause(&reason::rejected(why)) } else { next })
}

/// Waits for the answers to the account tasks.
pub fn await_accounts(turn: &Turn<'_>, revision: Revision, newest: Revision) -> Option<Advance> {
    let tasks = || turn.state.tasks.values().filter(|task| task.operation == Some(turn.id));
    if revision != newest || tasks().next().is_none() {
        return Some(turn.to(Step::Choose, None, reason::prerequisites_changed()));
    }
    let is_late = turn.operation.deadline.is_none_or(|deadline| turn.now >= deadline);
    let failure = tasks().find_map(|task| {
        let why = match &task.answer {
            Some((_, TaskOutcome::Done { .. })) => return None,
            Some((_, outcome)) => outcome.to_string(),
            None => is_late.then(|| "no answer from its agent".to_owned())?,
        };
        let member = turn.state.members.get(&task.task.member);
        Some(reason::accounts_failed(member.map_or_else(String::new, |member| member.slot.to_string()), &why))
    });
    match failure {
        Some(why) => Some(turn.retry(Step::Choose, &why)),
        None if tasks().all(|task| task.answer.is_some()) => proceed(turn, revision),
        None => None,
    }
}

/// Requests the next job, or clears the revision if none is due.
fn proceed(turn: &Turn<'_>, revision: Revision) -> Option<Advance> {
    let name = &turn.operation.service;
    let Some(job) = due_jobs(turn.state, name).into_iter().next() else {
        // A first start needs no rolling update: all members start together.
        let next = match prerequisites::block_start(turn.state, name) {
            true => turn.end(Outcome::Done, reason::prerequisites_met(revision)),
            false => turn.to(Step::Choose, None, reason::prerequisites_met(revision)),
        };
        return Some(next.with_acts(name, vec![Act::Clear { revision }]));
    };
    let Some(row) = turn.state.services.get(&job).filter(|row| row.removing.is_none()) else {
        return turn.wait(turn.policy().deadline.0, &reason::awaiting_configuration());
    };
    if row.job.run.is_some() {
        return turn.show(&reason::awaiting_earlier_run(&job));
    }
    let next = turn.to(Step::Job { service: job.clone(), revision }, None, reason::running_job(&job));
    Some(next.with_acts(&job, vec![Act::Job(JobChange::Request(Trigger::Rollout))]))
}

/// Waits for the end of a job. The job has its own time limits.
pub fn await_job(turn: &Turn<'_>, job: &Name, revision: Revision, newest: Revision) -> Option<Advance> {
    let row = turn.state.services.get(job);
    if let Some(run) = row.and_then(|row| row.job.run.as_ref()) {
        let member = run.member.and_then(|id| turn.state.members.get(&id));
        let detail = match member {
            Some(member) => {
                member.observed.as_ref().filter(|seen| !seen.running).map(|seen| seen.detail.clone())
            }
            None => launch_blocker(turn.state, job, turn.now).map(|why| why.to_string()),
        };
        return turn.show(&match detail.filter(|detail| !detail.is_empty()) {
            Some(detail) => reason::starting_job(job, &detail),
            None => reason::running_job(job),
        });
    }
    let Some(last) = row.and_then(|row| row.job.last.as_ref()).filter(|_| revision == newest) else {
        return Some(turn.to(Step::Choose, None, reason::prerequisites_changed()));
    };
    if last.end.is_success() {
        return proceed(turn, revision);
    }
    // Resuming chooses again, which requests a new run.
    let mut failed =
        Advance { step: Some(Step::Choose), ..turn.fail(&reason::job_failed(job, &run_end(&last.end))) };
    if let Some(paused) = failed.needs_operator.as_mut().filter(|_| last.end.has_log()) {
        paused.remedy = format!("read its log with `muster logs {job}/1`; {}", paused.remedy);
    }
    Some(failed)
}
