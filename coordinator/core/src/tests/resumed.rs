//! Paused operations: which resume automatically, and when.

use super::next_steps::{RESTART, next, seen, start, web};
use super::*;
use crate::kind::reason::{host_down, member_not_ready, not_caught_up, not_ready, not_running};
use crate::model::procedure::Procedure;
use crate::reconcile::woken;
use crate::state::OperationKind;

muster_model::reasons! {
    "test-stop-refused" fn stop_refused() [StopGuardFailed] => "any wording";
}

fn operation(world: &mut World, id: OperationId) -> &mut Operation {
    world.state.operations.get_mut(&id).expect("it runs")
}

/// Pauses the operation in this step, with this reason.
fn asked(world: &mut World, id: OperationId, step: Step, reason: Reason) {
    let operation = operation(world, id);
    operation.step = step;
    operation.needs_operator = Some(paused(reason));
}

/// The step with which the operation resumes, if it does.
fn resumed_step(world: &World) -> Option<Step> {
    next(world).and_then(|next| next.step)
}

#[test]
fn a_new_spec_resumes_only_a_paused_update() {
    let mut world = web(1);
    let id = start(&mut world, "web", OperationKind::Update);
    let before = world.state.clone();
    world.state.services.get_mut(&name("web")).expect("it is there").revision = revision(99);
    let woken = |world: &World| woken(&before, &world.state, world.now).len();
    assert_eq!(woken(&world), 0);
    asked(&mut world, id, Step::Choose, member_not_ready("web/1 on vps-1", &not_ready()));
    assert_eq!(woken(&world), 1);
}

#[test]
fn a_retired_member_is_not_awaited() {
    let mut world = web(2);
    let id = start(&mut world, "web", RESTART);
    let (member, _) = world.state.members_of(&name("web"))[&2];
    asked(&mut world, id, Step::Settle { member, good_since: None }, not_ready());
    assert_eq!(resumed_step(&world), None);
    world.state.members.remove(member);
    assert_eq!(resumed_step(&world), Some(Step::Choose));
}

#[test]
fn a_new_member_that_was_slow_and_one_whose_host_was_down_need_no_operator_once_they_serve() {
    let replace = OperationKind::Replace { slot: 1, confirm_lost: false };
    for (kind, reason, needs_none) in [
        (replace, not_caught_up(), true),
        (OperationKind::Update, host_down(), true),
        (OperationKind::Update, test_reason("a quoted text: host is down"), false),
        (OperationKind::Update, not_ready(), false),
    ] {
        let mut world = web(2);
        let id = start(&mut world, "web", kind);
        let (member, _) = world.state.members_of(&name("web"))[&1];
        let step = Step::Settle { member, good_since: None };
        asked(&mut world, id, step.clone(), reason.clone());
        assert_eq!(resumed_step(&world), needs_none.then_some(step), "{reason}");
    }
}

#[test]
fn an_update_paused_by_a_lost_host_resumes_once_all_members_serve() {
    let mut world = web(2);
    let id = start(&mut world, "web", OperationKind::Update);
    asked(&mut world, id, Step::Choose, member_not_ready("web/1 on vps-1", &host_down()));
    seen(&mut world, "web/1").ready = false;
    assert_eq!(resumed_step(&world), None, "its host is up, and it only starts");
    seen(&mut world, "web/1").ready = true;
    assert_eq!(resumed_step(&world), Some(Step::Choose));
}

#[test]
fn an_update_paused_for_another_reason_waits_for_an_operator() {
    let mut world = web(2);
    let id = start(&mut world, "web", OperationKind::Update);
    asked(&mut world, id, Step::Choose, test_reason("web/1 runs an incompatible version"));
    assert_eq!(resumed_step(&world), None);
}

/// Gives web/2 a pending restart that its agent refuses. Returns the hash of the container that it should run.
fn refuse(world: &mut World) -> String {
    let other = seen(world, "web/2");
    other.refused = "it is needed".to_owned();
    std::mem::replace(&mut other.container_hash, "older".to_owned())
}

#[test]
fn an_operation_paused_by_a_pending_stop_resumes_once_it_completes() {
    let mut world = web(2);
    let id = start(&mut world, "web", RESTART);
    let ordered = refuse(&mut world);
    let waits = next(&world).expect("it says what it waits for");
    world.must(CommandKind::Advance(Box::new(waits)));
    world.now = operation(&mut world, id).deadline.expect("it does not wait for ever");
    let asks = next(&world).expect("that was long enough");
    world.must(CommandKind::Advance(Box::new(asks)));
    assert!(operation(&mut world, id).needs_operator.is_some());
    assert_eq!(resumed_step(&world), None);
    seen(&mut world, "web/2").refused.clear();
    assert_eq!(resumed_step(&world), None, "its agent restarted, and is about to refuse it again");
    seen(&mut world, "web/2").container_hash = ordered;
    assert_eq!(resumed_step(&world), Some(Step::Choose));
}

#[test]
fn a_replacement_that_missed_another_members_stop_does_not_wait_for_whom_it_replaces() {
    let mut world = web(2);
    let id = start(&mut world, "web", OperationKind::Replace { slot: 1, confirm_lost: false });
    let ordered = refuse(&mut world);
    asked(&mut world, id, Step::Choose, stop_refused());
    let lost = world.state.members_of(&name("web"))[&1].1.host.clone();
    world.down((1..=2).find(|number| host_id(*number) == lost).expect("there are two"));
    assert_eq!(resumed_step(&world), None);
    let other = seen(&mut world, "web/2");
    (other.refused, other.container_hash) = (String::new(), ordered);
    assert_eq!(resumed_step(&world), Some(Step::Choose));
}

#[test]
fn a_replacement_is_not_complete_before_the_old_member_is_retired() {
    let mut world = web(2);
    let id = start(&mut world, "web", OperationKind::Replace { slot: 1, confirm_lost: false });
    asked(&mut world, id, Step::Choose, member_not_ready("web/2 on vps-2", &not_ready()));
    assert_eq!(resumed_step(&world), None, "who serves in the slot is the old one");
    operation(&mut world, id).todo.clear();
    assert_eq!(resumed_step(&world), Some(Step::Choose));
}

/// Pauses a procedure that waits for pg-main-etcd/2, which is "starting": after a timeout if `late`, otherwise at its kind's
/// request.
fn asks_on(reason: impl Fn(&str) -> Reason, late: bool) -> Option<(String, Option<String>)> {
    let mut world = World::with_postgres();
    let (why, arguments) = (String::new(), BTreeMap::new());
    let procedure = Procedure { name: "defragment".to_owned(), why, can_wait: false, arguments };
    let id = start(&mut world, "pg-main-etcd", OperationKind::Procedure(procedure));
    let behind = seen(&mut world, "pg-main-etcd/2");
    (behind.ready, behind.caught_up, behind.detail) = (false, false, "starting".to_owned());
    let waits = next(&world).expect("it says what it waits for").status;
    let who = waits.text().strip_suffix(": starting").expect("for that member");
    let signal = late.then_some(Signal::StepFailed);
    operation(&mut world, id).needs_operator = Some(NeedsOperator { signal, ..paused(reason(who)) });
    let told = |reason: Reason| reason.text().replace(who, "it");
    next(&world).map(|next| (told(next.status), next.needs_operator.map(|asked| told(asked.reason))))
}

#[test]
fn a_timed_out_wait_stays_paused_and_updates_its_detail() {
    let now = "it: starting".to_owned();
    assert_eq!(asks_on(|who| member_not_ready(who, &not_running()), true), Some((now.clone(), Some(now))));
    assert_eq!(
        asks_on(|who| member_not_ready(who, &crate::kind::reason::member_condition("starting")), true),
        None,
        "nothing is new"
    );
    assert_eq!(asks_on(|_| member_not_ready("another one", &not_running()), true), None);
    assert_eq!(asks_on(|who| member_not_ready(who, &not_running()), false), None, "its kind asked");
}
