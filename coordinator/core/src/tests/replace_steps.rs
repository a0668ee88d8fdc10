//! The steps of a replacement or restart: its orders, its guard checks, and when it is done.

use muster_model::plan::{Ask, Guard, Predicate, Probe};

use super::families::world_of;
use super::next_steps::{RESTART, next, seen, start, web};
use super::*;
use crate::reconcile::replace_refusal;
use crate::state::command::Act;
use crate::state::{Member, OperationKind, Outcome, Phase};

const REPLACE: OperationKind = OperationKind::Replace { slot: 1, confirm_lost: false };

muster_model::reasons! {
    "test-guard-failed" fn guard_failed() [RemovalGuardFailed] => "any wording";
}

/// A replacement that has already retired the old member of slot 1 and placed the new one.
fn refilled(world: &mut World) -> OperationId {
    let id = start(world, "web", REPLACE);
    world.state.operations.get_mut(&id).expect("it runs").todo.clear();
    id
}

/// Such a replacement, paused for an operator.
fn asked() -> World {
    let mut world = web(2);
    let id = refilled(&mut world);
    let asked = paused(test_reason("no host fits"));
    world.state.operations.get_mut(&id).expect("it runs").needs_operator = Some(asked);
    world
}

#[test]
fn a_stop_is_awaited_unless_the_host_is_down_and_confirmed_lost() {
    for (confirm_lost, is_down) in [(false, true), (true, false), (true, true)] {
        let mut world = web(2);
        world.join(3);
        let host = world.state.members_of(&name("web"))[&1].1.host.clone();
        if is_down {
            world.down((1..=2).find(|number| host_id(*number) == host).expect("it joined"));
        }
        start(&mut world, "web", OperationKind::Replace { slot: 1, confirm_lost });
        let orders = next(&world).expect("it goes").acts.into_iter().flat_map(|(_, acts)| acts);
        let lost = orders.map(|act| match act {
            Act::Retire { lost, .. } => lost,
            other => panic!("{other:?}"),
        });
        assert_eq!(lost.collect::<Vec<_>>(), [confirm_lost && is_down], "down: {is_down}");
    }
}

/// Two members with stop guards.
fn guarded() -> World {
    let mut world = web(2);
    let guard = Guard {
        name: "the others bear it".to_owned(),
        probe: Probe { timeout_ms: 1_000, ask: Ask::Tcp { port: 80 } },
        accept: Predicate::Ok,
    };
    for row in world.state.members.values_mut() {
        row.rendering.as_mut().expect("it runs").guard = Some(Arc::new(guard.clone()));
    }
    world
}

#[test]
fn a_guard_that_holds_at_last_is_not_looked_at_once_more() {
    let mut world = guarded();
    let id = start(&mut world, "web", REPLACE);
    let reason = guard_failed();
    let operation = world.state.operations.get_mut(&id).expect("it runs");
    (operation.needs_operator, operation.deadline) = (Some(paused(reason)), Some(world.now));
    world.must(CommandKind::Advance(Box::new(next(&world).expect("its agent looks again"))));
    let task = world.state.tasks.values_mut().next().expect("the look");
    task.answer = Some((world.now, TaskOutcome::Done { answer: String::new() }));
    world.must(CommandKind::Advance(Box::new(next(&world).expect("it goes on"))));
    let goes = next(&world).expect("the answer is there");
    assert!(goes.task.is_none() && !goes.acts.is_empty(), "{goes:?}");
}

#[test]
fn a_replacement_checks_the_guard_only_while_the_member_serves() {
    let mut world = guarded();
    start(&mut world, "web", REPLACE);
    let looks = next(&world).expect("its agent looks first");
    assert!(looks.task.is_some() && looks.acts.is_empty(), "{looks:?}");
    seen(&mut world, "web/1").ready = false;
    let goes = next(&world).expect("it takes nothing with it");
    assert!(goes.task.is_none() && !goes.acts.is_empty(), "{goes:?}");
}

/// An app never forms a cluster, so the exception for services that are still bootstrapping must not apply.
#[test]
fn a_replacement_is_done_when_the_new_member_serves_and_not_when_it_runs() {
    let volumes = serde_json::json!([{ "name": "data", "path": "/data" }]);
    let app = serde_json::json!({ "kind": "app", "image": "demo/web:1", "volumes": volumes });
    let mut world = world_of(1, serde_json::json!({ "web": app }));
    let id = refilled(&mut world);
    assert_eq!(next(&world).expect("it ends").outcome, Some(Outcome::Done));
    seen(&mut world, "web/1").ready = false;
    let waits = next(&world).expect("it waits");
    assert_eq!(waits.outcome, None);
    world.must(CommandKind::Advance(Box::new(waits)));
    world.now = world.operation(id.0).deadline.expect("not for ever");
    let asked = next(&world).and_then(|next| next.needs_operator).expect("it took too long");
    assert_eq!(asked.reason.text(), "waiting for web/1 on vps-1: not ready");
}

/// The member may become ready only through a bootstrap that waits for this operation to end.
#[test]
fn a_replacement_during_bootstrap_is_done_when_the_new_member_runs() {
    let mut world = world_of(1, serde_json::json!({ "web": { "kind": "redis", "mode": "single" } }));
    world.state.services.get_mut(&name("web")).expect("it is in the spec").formed = false;
    refilled(&mut world);
    seen(&mut world, "web/1").ready = false;
    assert_eq!(next(&world).expect("it ends").outcome, Some(Outcome::Done));
}

#[test]
fn a_paused_replacement_resumes_once_its_slot_serves() {
    let mut world = asked();
    seen(&mut world, "web/1").ready = false;
    assert_eq!(next(&world), None);
    seen(&mut world, "web/1").ready = true;
    seen(&mut world, "web/2").ready = false;
    assert!(next(&world).is_some());
}

#[test]
fn a_paused_replacement_does_not_resume_while_the_old_member_is_needed() {
    let mut world = asked();
    let (_, new) = world.state.members_of(&name("web"))[&1];
    let old = Member { phase: Phase::Outgoing, ..new.clone() };
    let id = world.state.next_member;
    world.state.members.insert(id, old);
    assert!(next(&world).is_some(), "all are in step: it may leave");
    seen(&mut world, "web/2").ready = false;
    assert_eq!(next(&world), None);
}

#[test]
fn no_hint_suggests_abandoning_a_live_host() {
    let mut world = web(2);
    seen(&mut world, "web/2").ready = false;
    let why = replace_refusal(&world.state, &name("web"), 1, false, world.now).expect("it is the last one");
    assert!(why.text().ends_with("is not ready"), "{why}");
}

#[test]
fn a_restart_waits_for_restarted_members_but_not_for_new_ones() {
    let mut world = web(2);
    let id = start(&mut world, "web", RESTART);
    world.state.operations.get_mut(&id).expect("it runs").todo.clear();
    seen(&mut world, "web/2").ready = false;
    assert_eq!(next(&world).expect("it ends").outcome, Some(Outcome::Done));
    let (member, _) = world.state.members_of(&name("web"))[&2];
    world.state.members.get_mut(member).expect("it is placed").restarts = 1;
    let waits = next(&world).expect("it waits for that one").step;
    assert_eq!(waits, Some(Step::Settle { member, good_since: None }));
}
