//! Restarts members one at a time. The primary is last, after a switchover if one is possible.

use std::ops::ControlFlow;

use muster_model::ids::MemberId;

use super::reason::update as reason;
use super::step::Turn;
use super::{redundancy, surge, switchover};
use crate::apply::PLATFORM;
use crate::kind::{Kind, MemberFacts, ServiceFacts, why_not_ready};
use crate::reconcile::members::unguard::order;
use crate::state::command::{Act, Advance};
use crate::state::{Outcome, Step};

/// The operation `restart`, of one slot or of all.
pub fn restart(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    slot: Option<u32>,
) -> Option<Advance> {
    let policy = turn.policy();
    let leads = |slot: u32| kind.leads(facts, slot);
    // A member that is not ready has nothing to hand over or wait for, if an operator names it or it is in no cluster.
    let is_stuck = |member: &MemberFacts| {
        (slot.is_some() || kind.policy(facts.spec).independent_members)
            && turn.operation.actor != PLATFORM
            && member.host_up
            && member.seen.as_ref().is_some_and(|seen| !seen.ready)
    };
    let known = facts.members.iter().filter(|m| turn.operation.todo.contains(&m.member));
    let Some(next) = known.min_by_key(|m| (!is_stuck(m), leads(m.slot), m.slot)) else {
        // After a resume, a restarted member may still not be ready. Members that were never restarted are new.
        let was_restarted = |id: MemberId| turn.state.members.get(&id).is_some_and(|row| row.restarts > 0);
        let mut requested = facts
            .members
            .iter()
            .filter(|m| slot.is_none_or(|slot| slot == m.slot) && was_restarted(m.member));
        let Some(unsettled) = requested.find(|m| !kind.settled(facts, m.member)) else {
            return Some(turn.end(Outcome::Done, reason::restart_done()));
        };
        let step = Step::Settle { member: unsettled.member, good_since: None };
        return Some(turn.to(step, Some(policy.deadline.0), why_not_ready(facts, unsettled)));
    };
    if !next.host_up {
        // The agent may only be unreachable, and the member may be needed by the time the restart arrives.
        return turn.wait(policy.deadline.0, &why_not_ready(facts, next));
    }
    let is_stuck = is_stuck(next);
    let candidate = kind.switchover_candidate(facts, next.slot);
    if !is_stuck && leads(next.slot) && kind.switchover(facts, candidate).is_ok() {
        return if turn.backoff_elapsed() { switchover::begin(turn, facts, kind, candidate) } else { None };
    }
    if !is_stuck && let Err(why) = kind.may_stop(facts, next.member) {
        return turn.wait(policy.deadline.0, &why);
    }
    if kind.stops_on_purpose(facts, next.member) {
        // Its peers are waiting for its update. A restart does not update it, and blocks updates while it runs.
        let why = reason::restart_blocked(facts.name, next.slot, turn.root());
        return Some(turn.end(Outcome::Failed, why));
    }
    if !is_stuck && let Err(blocked) = redundancy::may_disrupt(turn, facts.name, next.member) {
        return blocked.wait(turn);
    }
    if let ControlFlow::Break(wait) = surge::drain(turn, next.member) {
        return wait;
    }
    let todo: Vec<MemberId> =
        turn.operation.todo.iter().copied().filter(|member| *member != next.member).collect();
    let step = Step::Settle { member: next.member, good_since: None };
    let status = reason::restarting(facts.name, next.slot);
    let advance = turn.to(step, Some(policy.deadline.0), status);
    let restart = Act::Restart { member: next.member };
    let acts = match is_stuck {
        true => vec![restart, Act::Unguard { member: next.member }],
        false => order(turn, facts, kind, next.member, Some(restart)),
    };
    Some(Advance { todo: Some(todo), ..advance.with_acts(facts.name, acts) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::facts::{kind_of, service_facts};
    use crate::state::command::{CommandKind, Verb};
    use crate::state::{Member, OperationKind, State};
    use crate::tests::{World, all_ready, name, spec};

    /// Five S3 servers whose update was cancelled after the second. Those two wait for a third with their version.
    fn cancelled() -> World {
        let files = |tag: &str| {
            let image = format!("demo/minio:{tag}");
            spec(json!({ "files": { "kind": "s3", "hosts": 5, "image": image } }))
        };
        let mut world = World::new(5);
        world.apply_spec(&files("old"));
        let formed = |s: &State| s.services.get(&name("files")).is_some_and(|row| row.formed);
        world.run_until("ready", |s| formed(s) && all_ready(s));
        world.apply_spec(&files("new"));
        world.run_until("two are changed", |s| {
            let is_new = |row: &Member| {
                row.rendering.as_ref().is_some_and(|made_of| made_of.rendered.image.ends_with("new"))
            };
            s.members_of(&name("files")).values().filter(|(_, row)| is_new(row)).count() == 2
        });
        let (operation, _) = world.state.holder(&name("files")).expect("it is updated");
        world.must(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
        world.run_until("cancelled", |s| s.operations[&operation].outcome.is_some());
        for slot in [1, 2] {
            let (member, _) = world.state.members_of(&name("files"))[&slot];
            let row = world.state.members.get_mut(member).expect("there is one");
            let seen = row.observed.as_mut().expect("it was seen");
            (seen.ready, seen.caught_up) = (false, false);
            seen.facts.insert("waiting".to_owned(), "yes".to_owned());
        }
        world
    }

    #[test]
    fn a_restart_refuses_a_member_that_only_an_update_may_stop() {
        let mut world = cancelled();
        let service = name("files");
        let kind = OperationKind::Restart { slot: Some(3) };
        let what = CommandKind::StartOperation { service: service.clone(), kind, seen: None };
        let id = world.must(what).operation.expect("it starts one");
        let turn = Turn { state: &world.state, id, operation: world.operation(id.0), now: world.now };
        let facts = service_facts(&world.state, &service, world.now).expect("it is there");
        let kind = kind_of(&world.state.services[&service]).expect("a known kind");
        let (third, _) = world.state.members_of(&service)[&3];
        assert_eq!(kind.may_stop(&facts, third), Ok(()), "an update takes it next");
        let next = restart(&turn, &facts, kind, Some(3)).expect("it ends");
        assert_eq!((next.outcome, next.acts), (Some(Outcome::Failed), Vec::new()));
        assert_eq!(next.status.code(), "restart-blocked-by-update");
        assert!(next.status.text().contains("`muster service update files`"), "{}", next.status);
    }
}
