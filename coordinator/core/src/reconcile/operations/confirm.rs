//! The last part of a database's update: confirms that the servers loaded the new settings, or rolls them back.

use muster_model::ids::Revision;
use muster_model::observed::TaskOutcome;
use muster_model::time::Millis;

use super::reason::{settings as reason, update};
use super::rollback::{rollback_of, rollback_refusal};
use super::step::Turn;
use crate::apply::PLATFORM;
use crate::facts::service_facts;
use crate::facts::settings::{self, CHANGED, UNCONFIRMED};
use crate::kind::check::quote;
use crate::kind::{Kind, MemberFacts, ServiceFacts, parts, rotate};
use crate::state::command::{Act, Advance, TaskDraft};
use crate::state::{OperationKind, Outcome, Step, TaskRow, restarted_key};

/// Timeout of the step, including the round trip to the agents.
const SPAN: Millis = Millis::seconds(180);
/// A step lasts this long before a failed start is blamed on the settings.
const FAILURE_GRACE: Millis = Millis::seconds(15);
/// The longest wait for that member's log lines, which arrive later if its container was slow to start.
const LOG_WAIT: Millis = Millis::seconds(30);

/// The next step once all members are at the newest revision.
pub fn finish(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Option<Advance> {
    let service = turn.state.services.get(facts.name)?;
    if settings::unconfirmed(service).is_none() || !facts.formed {
        return Some(turn.end(Outcome::Done, update::done()));
    }
    // Restarts are operations of their own. Another update follows them: an extension may need a preloaded library.
    if !settings::awaiting_restart(service, facts).is_empty() {
        return Some(turn.end(Outcome::Done, reason::need_restart()));
    }
    let mut tasks = tasks(turn, facts, kind).into_iter();
    let Some(first) = tasks.next() else { return Some(confirmed(turn)) };
    turn.backoff_elapsed().then(|| {
        let next = turn.to(Step::Confirm { revision: facts.revision }, Some(SPAN), reason::confirming());
        Advance { attempts: turn.operation.attempts, more_tasks: tasks.collect(), ..next.with_task(first) }
    })
}

/// The actions that load the settings, on each ready member that has to run them.
fn tasks(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind) -> Vec<TaskDraft> {
    let Some(check) = kind.settings_check() else { return Vec::new() };
    let loads = |member: &&MemberFacts| {
        parts::is_ready(member) && (check.shared().is_none() || kind.leads(facts, member.slot))
    };
    let mut tasks = Vec::new();
    for member in facts.members.iter().filter(loads) {
        let rendering = turn.state.members.get(&member.member).and_then(|row| row.rendering.as_ref());
        let actions = rendering.into_iter().flat_map(|rendering| &rendering.rendered.actions);
        let loading = actions.filter(|(name, _)| check.actions().contains(&name.as_str()));
        tasks.extend(loading.map(|(name, action)| rotate::action(member.member, name, action.timeout_ms)));
    }
    tasks
}

/// Waits for the actions, and then long enough for every member to report a pending restart.
pub fn await_actions(turn: &Turn<'_>, facts: &ServiceFacts<'_>, revision: Revision) -> Option<Advance> {
    let service = turn.state.services.get(facts.name)?;
    let tasks: Vec<&TaskRow> =
        turn.state.tasks.values().filter(|task| task.operation == Some(turn.id)).collect();
    let member = |task: &TaskRow| facts.members.iter().find(|it| it.member == task.task.member && it.host_up);
    if revision != facts.revision || tasks.is_empty() || tasks.iter().any(|task| member(task).is_none()) {
        return Some(turn.to(Step::Choose, None, reason::check_restarted()));
    }
    if !settings::awaiting_restart(service, facts).is_empty() {
        return Some(turn.end(Outcome::Done, reason::need_restart()));
    }
    let is_late = turn.operation.deadline.is_none_or(|deadline| turn.now >= deadline);
    let failure = tasks.iter().find_map(|task| {
        let error = match &task.answer {
            Some((_, TaskOutcome::Done { .. })) => return None,
            Some((_, outcome)) => quote(&outcome.to_string()),
            None => is_late.then(|| "no answer from its agent".to_owned())?,
        };
        Some(reason::not_loaded(&parts::title(facts, member(task)?), &error))
    });
    if let Some(why) = failure {
        return Some(turn.retry(Step::Choose, &why));
    }
    let answered: Option<Vec<_>> = tasks.iter().map(|task| task.answer.as_ref().map(|(at, _)| *at)).collect();
    let loaded = answered?.into_iter().chain([turn.operation.step_since]).max()?;
    let shared =
        settings::check_of(service)?.shared().filter(|_| settings::unconfirmed(service) == Some(CHANGED));
    shared.is_none_or(|shared| turn.now.since(loaded) >= shared.delay()).then(|| confirmed(turn))
}

fn confirmed(turn: &Turn<'_>) -> Advance {
    let record = Act::Record { key: UNCONFIRMED.to_owned(), value: String::new() };
    turn.end(Outcome::Done, update::done()).with_acts(&turn.operation.service, vec![record])
}

/// Rolls back shared settings with which a server does not start, whatever `update.on_failure` says: every other member has
/// them too, and would fail at its next restart. This also ends a paused operation.
pub fn roll_back_failed_settings(turn: &Turn<'_>) -> Option<Advance> {
    let (name, operation) = (&turn.operation.service, turn.operation);
    let service = turn.state.services.get(name).filter(|row| settings::unconfirmed(row).is_some())?;
    let applies = matches!(operation.kind, OperationKind::Update | OperationKind::Restart { .. })
        || operation.is_housekeeping();
    let is_newest = service.rolled_back != Some(service.revision) && !settings::are_held(turn.state, name);
    // No wait outlasts the deadline, because `apply` would report a pause instead of the rollback.
    let is_late = operation.deadline.is_some_and(|deadline| turn.now >= deadline);
    let waits = |span: Millis| !is_late && turn.now.since(operation.step_since) < span;
    if !applies || !is_newest || waits(FAILURE_GRACE) {
        return None;
    }
    let facts = service_facts(turn.state, name, turn.now)?;
    // Until the primary has the revision, nothing was published, and the update stops at this member like any other.
    let is_published = facts.members.iter().any(|member| member.revision == facts.revision && member.current)
        && facts.members.iter().all(|member| member.current || !parts::has_role(member, "leader"));
    let failed = settings::failed_member(service, &facts).filter(|_| is_published)?;
    let result = turn.evidence_of(Some(failed.member));
    if result.is_none() && waits(LOG_WAIT) {
        return None;
    }
    let back = rollback_of(turn.state, name);
    let revision = match back {
        OperationKind::RollbackTo { revision, .. } => revision,
        _ => *service.previous.keys().next_back()?,
    };
    let check = settings::check_of(service)?;
    let helps = check.subject(service.spec_at(revision)?) != check.subject(&service.spec);
    (helps && rollback_refusal(turn.state, name, &back).is_none()).then(|| {
        let end = turn.end(Outcome::RolledBack, reason::taken_back(&parts::title(&facts, failed), revision));
        Advance { result, ..end.with_acts(name, vec![Act::GoBackTo { revision }]) }
    })
}

/// Ends a restart that the platform began for an earlier revision and whose member does not come back. The newer revision may
/// correct its settings, and no update begins while the restart holds the service.
pub fn superseded_restart(turn: &Turn<'_>) -> Option<Advance> {
    let operation = turn.operation;
    let OperationKind::Restart { slot: Some(slot) } = operation.kind else { return None };
    let service = turn.state.services.get(&operation.service).filter(|_| operation.actor == PLATFORM)?;
    let is_outdated = service.records.get(&restarted_key(slot)) != Some(&service.revision.to_string());
    let is_stuck = operation.needs_operator.is_some() || {
        let facts = service_facts(turn.state, &operation.service, turn.now)?;
        settings::failed_member(service, &facts).is_some()
    };
    let is_waiting = matches!(operation.step, Step::Choose | Step::Settle { .. });
    (is_outdated && is_stuck && is_waiting).then(|| turn.end(Outcome::Done, reason::restart_superseded()))
}
