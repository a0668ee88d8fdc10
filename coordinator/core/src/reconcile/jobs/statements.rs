//! Cancels the SQL statements that a failed job or deploy has left running in the databases that its app uses.
//!
//! A statement is cancelled only if its connection is closed, so a wrong verdict about a job costs no client anything.

use std::collections::BTreeMap;

use muster_model::ids::{Name, TaskId};
use muster_model::observed::TaskOutcome;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use crate::facts::{kind_of, service_facts};
use crate::kind::statements::remaining;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command, TaskDraft};
use crate::state::{CleanupChange, Host, Member, State, StatementCleanup};

/// The limit of a pass, and the pause after it, during which `muster deploy` reads its result. The second pass finds a
/// connection that only keepalives have closed.
const PERIOD: Millis = Millis::seconds(15);
const TASK_TIMEOUT: Millis = Millis::seconds(10);

muster_model::reasons! {
    "statement-not-cancelled" fn not_cancelled(member: &str, session: u64) =>
        "the statement of session {session} on {member} cannot be cancelled, and may still take effect";
    "statements-not-checked" fn not_checked(member: &str) =>
        "{member} could not be checked for abandoned statements, which may still take effect";
}

/// At most one command per app.
pub fn statements(state: &State, now: Timestamp) -> Vec<Command> {
    let command = |(app, row)| fenced(state, app, vec![Act::Statements(next(state, app, row, now)?)]);
    state.statements.iter().filter_map(command).collect()
}

fn next(state: &State, app: &Name, row: &StatementCleanup, now: Timestamp) -> Option<CleanupChange> {
    let is_due = now.since(row.started) >= PERIOD;
    if row.tasks.is_empty() {
        let tasks = is_due.then(|| tasks(state, app, row.since, now))?;
        return match tasks.is_empty() {
            true => Some(CleanupChange::Finish),
            false => (!has_failed_member(state, app)).then_some(CleanupChange::Start(tasks)),
        };
    }
    let is_answered = |id: &TaskId| state.tasks.get(id).is_none_or(|task| task.answer.is_some());
    if !is_due && !row.tasks.iter().all(is_answered) {
        return None;
    }
    let (mut found, mut is_running) = (Vec::<Reason>::new(), false);
    for task in row.tasks.iter().filter_map(|id| state.tasks.get(id)) {
        let Some(member) = state.members.get(&task.task.member).map(|it| it.slot.to_string()) else {
            continue;
        };
        match &task.answer {
            Some((_, TaskOutcome::Done { answer })) if let Some(sessions) = remaining(answer) => {
                is_running |= !sessions.is_empty();
                found.extend(sessions.first().map(|session| not_cancelled(&member, *session)));
            }
            _ => found.push(not_checked(&member)),
        }
    }
    Some(if row.remaining.is_some() && !is_running {
        CleanupChange::Finish
    } else {
        CleanupChange::Record(found)
    })
}

/// Whether a rollback is yet to stop a container of the failed revision.
fn has_failed_member(state: &State, app: &Name) -> bool {
    let Some(service) = state.services.get(app).filter(|service| !service.is_held()) else { return false };
    let may_run = |member: &Member| {
        let seen = member
            .observed
            .as_ref()
            .filter(|seen| !seen.stopped && service.history.is_reverted(seen.revision));
        // A container keeps its revision's number through later revisions that did not change it.
        let is_current = member.is_planned()
            && member.seen().is_some()
            && member.rendering.as_ref().is_some_and(|it| it.revision == service.revision);
        seen.is_some() && !is_current && state.hosts.get(&member.host).is_some_and(Host::works)
    };
    state.members.of(app).any(|(_, member)| may_run(member))
}

/// One task for the primary of each database, or for all of its members if none is known to be that.
fn tasks(state: &State, app: &Name, since: Timestamp, now: Timestamp) -> Vec<TaskDraft> {
    let mut databases: BTreeMap<Name, Vec<String>> = BTreeMap::new();
    let logins = state.services.get(app).and_then(|row| Some(kind_of(row)?.logins(&row.spec)));
    for (database, user) in logins.unwrap_or_default() {
        databases.entry(database).or_default().extend(user);
    }
    let of_database = |(name, users): (&Name, &Vec<String>)| {
        let (kind, facts) = (kind_of(state.services.get(name)?)?, service_facts(state, name, now)?);
        let what = kind.monitor()?.sessions()?.cancel_abandoned(users, now.after(TASK_TIMEOUT).since(since));
        let running = facts.members.iter().filter(|it| it.seen.as_ref().is_some_and(|seen| seen.running));
        let has_primary = running.clone().any(|it| kind.leads(&facts, it.slot));
        let asked = running.filter(|it| !has_primary || kind.leads(&facts, it.slot));
        let task = |member| TaskDraft { member, guard: None, what: what.clone(), timeout_ms: TASK_TIMEOUT.0 };
        Some(Vec::from_iter(asked.map(|it| task(it.member))))
    };
    databases.iter().filter_map(of_database).flatten().collect()
}
