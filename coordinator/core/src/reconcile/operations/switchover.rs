//! Performs a switchover with a guarded task. It is complete only once the new primary is reported.

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::Reason;
use muster_model::time::Millis;

use super::reason::switchover as reason;
use super::step::Turn;
use crate::apply::PLATFORM;
use crate::facts::entry::EntryPoint;
use crate::facts::kind_of;
use crate::kind::{Kind, ServiceFacts};
use crate::reconcile::entry;
use crate::state::command::{Act, Advance, TaskDraft};
use crate::state::{OperationKind, Outcome, State, Step};

/// Time for the task to run and for the new primary to be reported.
const SWITCH_SPAN: Millis = Millis::seconds(60);

/// Why this service does not support switchovers; `None` if it does.
#[must_use]
pub fn refusal(state: &State, service: &Name) -> Option<Reason> {
    if let Some(point) = EntryPoint::of(state, service) {
        return point.floating().is_none().then(|| entry::not_floating(service));
    }
    let row = state.services.get(service)?;
    kind_of(row)?.role_moves(&row.spec).err()
}

/// The operation `switchover`.
pub fn switchover(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    to: Option<u32>,
) -> Option<Advance> {
    if let Some(point) = EntryPoint::of(turn.state, facts.name) {
        return entry::switchover(turn, &point, to);
    }
    if let Some(slot) = to.filter(|slot| kind.leads(facts, *slot)) {
        return Some(turn.end(Outcome::Done, reason::done(facts.name, slot)));
    }
    let leading = facts.members.iter().filter(|member| kind.leads(facts, member.slot)).count();
    if to.is_none()
        && leading > 1
        && let Err(why) = kind.switchover(facts, None)
    {
        return Some(turn.end(Outcome::Failed, why));
    }
    if turn.backoff_elapsed() { begin(turn, facts, kind, to) } else { None }
}

/// Sends the switchover task to the agent, or waits until the kind allows it.
pub fn begin(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind, to: Option<u32>) -> Option<Advance> {
    match kind.switchover(facts, to) {
        Err(why) => turn.wait(SWITCH_SPAN, &why),
        Ok(task) => {
            let from = kind.leader(facts);
            let status = to.map_or_else(reason::started_to_best, |slot| reason::started(facts.name, slot));
            let next = turn.to(Step::Switching { from, to }, Some(SWITCH_SPAN), status);
            let draft = TaskDraft {
                member: task.member,
                guard: task.guard,
                what: task.what,
                timeout_ms: task.timeout_ms,
            };
            Some(Advance { attempts: turn.operation.attempts, ..next.with_task(draft) })
        }
    }
}

/// Waits for the task's result, then for the new primary to be reported.
pub fn switching(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    from: Option<u32>,
    to: Option<u32>,
) -> Option<Advance> {
    if let Some(leader) = moved(facts, kind, from, to).filter(|_| !is_script_running(turn, facts)) {
        return Some(complete(turn, facts, kind, leader));
    }
    match turn.answer() {
        Some(Some(TaskOutcome::Refused { why })) => Some(turn.retry(Step::Choose, &reason::refused(why))),
        Some(Some(TaskOutcome::Failed { why })) => Some(turn.retry(Step::Choose, &reason::failed(why))),
        Some(Some(TaskOutcome::Interrupted)) => Some(turn.retry(Step::Choose, &reason::interrupted())),
        Some(Some(TaskOutcome::Done { .. })) => turn.wait(SWITCH_SPAN, &reason::awaiting_primary()),
        Some(None) | None => turn.wait(SWITCH_SPAN, &reason::awaiting_agent()),
    }
}

/// Whether the switchover's script still runs. After the role has moved, it resumes the poolers or lets the proxies follow,
/// and the next step may stop its container.
fn is_script_running(turn: &Turn<'_>, facts: &ServiceFacts<'_>) -> bool {
    let mut open =
        turn.state.tasks.values().filter(|row| row.operation == Some(turn.id) && row.answer.is_none());
    let is_up = |id| facts.members.iter().any(|member| member.member == id && member.host_up);
    turn.operation.deadline.is_some_and(|deadline| turn.now < deadline)
        && open.any(|row| matches!(row.task.what, TaskKind::Exec { .. }) && is_up(row.task.member))
}

/// The new primary's slot, if the requested switchover has taken effect.
pub fn moved(facts: &ServiceFacts<'_>, kind: &dyn Kind, from: Option<u32>, to: Option<u32>) -> Option<u32> {
    match to {
        Some(to) => Some(to).filter(|to| kind.leads(facts, *to)),
        None => kind.leader(facts).filter(|leader| Some(*leader) != from),
    }
}

fn complete(turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind, leader: u32) -> Advance {
    let status = reason::done(facts.name, leader);
    if matches!(turn.operation.kind, OperationKind::Switchover { .. }) {
        // Only an operator's choice is recorded. After an automatic switchover, the role may move back.
        let by_operator = turn.operation.actor != PLATFORM;
        let chosen = by_operator.then(|| kind.failover()?.operators_choice(facts, leader)).flatten();
        let acts = chosen.into_iter().map(|(key, value)| Act::Record { key, value }).collect();
        return turn.end(Outcome::Done, status).with_acts(facts.name, acts);
    }
    turn.to(Step::Choose, None, status)
}

#[cfg(test)]
mod tests {
    use muster_model::ids::{HostId, TaskId};
    use muster_model::plan::Task;

    use super::*;
    use crate::kind::MemberFacts;
    use crate::kinds::golden::{facts, member, name};
    use crate::state::TaskRow;
    use crate::state::command::{Command, CommandKind};
    use crate::tests::{World, spec};

    /// A Redis Cluster master with a third of the hash slots.
    fn master(slot: u32) -> MemberFacts {
        let mut master = member(slot, "master", true);
        let seen = master.seen.as_mut().expect("it runs");
        for (key, value) in [("at", "10.0.0.1"), ("slot_count", "5461"), ("knows", "")] {
            seen.facts.insert(key.to_owned(), value.to_owned());
        }
        master
    }

    /// Runs one step of a switchover that `actor` requested, with masters in the given slots.
    fn next(
        actor: &str,
        masters: &[u32],
        step: impl FnOnce(&Turn<'_>, &ServiceFacts<'_>, &dyn Kind) -> Option<Advance>,
    ) -> Advance {
        let mut world = World::new(0);
        world.apply_spec(&spec(serde_json::json!({ "cache": { "kind": "redis", "mode": "cluster" } })));
        let (service, kind) = (name("cache"), OperationKind::Switchover { to: None });
        let what = CommandKind::StartOperation { service: service.clone(), kind, seen: None };
        let reply = world.command(&Command::from_actor(actor, None, what)).expect("nothing holds it");
        let id = reply.operation.expect("it starts one");
        let turn = Turn { state: &world.state, id, operation: world.operation(id.0), now: world.now };
        let row = &world.state.services[&service];
        let facts = facts(&service, &row.spec, masters.iter().copied().map(master).collect());
        step(&turn, &facts, kind_of(row).expect("a known kind")).expect("the operation advances")
    }

    #[test]
    fn a_switchover_needs_a_primary_role_and_several_members() {
        let mut world = World::new(0);
        world.apply_spec(&spec(serde_json::json!({
            "cluster": { "kind": "redis", "mode": "cluster" },
            "single": { "kind": "redis", "mode": "single" },
            "web": { "kind": "app", "image": "web:1" },
        })));
        let why = |service| refusal(&world.state, &name(service));
        assert_eq!(why("cluster"), None);
        assert_eq!(why("single"), Some(crate::kind::reason::single_member()));
        assert_eq!(why("web"), Some(crate::kind::reason::no_primary_role("app")));
    }

    #[test]
    fn without_a_target_it_fails_with_several_primaries_and_waits_with_one() {
        let outcome = |masters: &[u32]| {
            next("admin", masters, |turn, facts, kind| switchover(turn, facts, kind, None)).outcome
        };
        assert_eq!(outcome(&[11, 21]), Some(Outcome::Failed));
        assert_eq!(outcome(&[11]), None, "the others may not be seen yet");
    }

    #[test]
    fn it_completes_only_after_its_script_has_ended() {
        let outcome = |answer: Option<TaskOutcome>| {
            let step = |turn: &Turn<'_>, facts: &ServiceFacts<'_>, kind: &dyn Kind| {
                let (mut state, mut operation) = (turn.state.clone(), turn.operation.clone());
                let what = TaskKind::Exec { argv: Vec::new() };
                let task =
                    Task { id: TaskId(1), member: facts.members[0].member, guard: None, what, timeout_ms: 1 };
                let (host, answer) =
                    (HostId::new("0000000000000001").unwrap(), answer.map(|it| (turn.now, it)));
                state.tasks.insert(task.id, TaskRow { host, task, operation: Some(turn.id), answer });
                operation.deadline = Some(turn.now.after(SWITCH_SPAN));
                switching(
                    &Turn { state: &state, operation: &operation, ..*turn },
                    facts,
                    kind,
                    Some(11),
                    Some(12),
                )
            };
            next("admin", &[12], step).outcome
        };
        assert_eq!(outcome(None), None);
        assert_eq!(outcome(Some(TaskOutcome::Interrupted)), Some(Outcome::Done));
    }

    #[test]
    fn the_new_primary_is_recorded_only_if_an_operator_chose_it() {
        let recorded = |actor| {
            let next =
                next(actor, &[12], |turn, facts, kind| switching(turn, facts, kind, Some(11), Some(12)));
            next.acts.into_iter().flat_map(|(_, acts)| acts).collect::<Vec<Act>>()
        };
        let choice = Act::Record { key: "master-1".to_owned(), value: "12".to_owned() };
        assert_eq!(recorded("admin"), [choice]);
        assert!(recorded(PLATFORM).is_empty());
    }
}
