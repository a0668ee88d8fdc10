//! Each step of a drill on a fixed state: what it waits for, what it records, and how it ends.

use super::*;
use crate::model::drill::DrillStep;
use crate::state::command::{Act, Advance};
use crate::state::{OperationKind, Outcome};

const AT_ONCE: Millis = Millis(0);
/// The delay until health counts: 10 s of fault, and 5 s for earlier reports to arrive.
const COUNTS: Millis = Millis::seconds(15);

/// A drill that was just started, on a service of one member.
fn new_drill(fault: &str) -> World {
    let mut world = World::new(2);
    world.apply_spec(&spec(serde_json::json!({ "cache": { "kind": "redis", "mode": "single" } })));
    world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
    let file = serde_json::json!({
        "drill": 1, "name": "test", "service": "cache", "fault": fault, "hold": "10s" });
    let kind = OperationKind::Drill(Box::new(serde_json::from_value(file).expect("it is a drill file")));
    world.must(CommandKind::StartOperation { service: name("cache"), kind, seen: None });
    world
}

fn drill(world: &mut World) -> &mut Operation {
    world.state.operations.values_mut().next().expect("it was started")
}

/// A drill whose writer writes steadily.
fn warm(fault: &str) -> World {
    let mut world = new_drill(fault);
    world.run_until("the writer writes", |state| {
        state.operations.values().any(|drill| drill.step == Step::Drill(DrillStep::WarmUp))
    });
    world
}

/// A drill that has just reached this step.
fn brought_to(step: DrillStep) -> World {
    let mut world = warm("kill-container");
    let now = world.now;
    let drill = drill(&mut world);
    (drill.step, drill.step_since) = (Step::Drill(step), now);
    world
}

/// The observed status of the only member of the service with this name prefix.
fn seen<'a>(world: &'a mut World, service: &str) -> &'a mut Observed {
    let mut members = world.state.members.values_mut();
    let row = members.find(|row| row.slot.service.as_str().starts_with(service)).expect("it is placed");
    row.observed.as_mut().expect("it runs")
}

fn remove_writer(world: &mut World) {
    world.state.members.retain(|_, row| row.slot.service.as_str() == "cache");
    world.state.services.retain(|service, _| service.as_str() == "cache");
}

/// The drill's next step after `span`, if any.
fn next(world: &World, span: Millis) -> Option<Advance> {
    let commands = reconcile::run(&world.state, world.now.after(span));
    commands.into_iter().find_map(|command| match command.what {
        CommandKind::Advance(next) => Some(*next),
        _ => None,
    })
}

/// Applies the drill's next step.
fn take_step(world: &mut World) {
    let next = next(world, AT_ONCE).expect("it has a next step");
    world.must(CommandKind::Advance(Box::new(next)));
}

#[test]
fn a_drill_says_once_what_it_waits_for() {
    let mut world = new_drill("kill-container");
    take_step(&mut world);
    let waits = next(&world, AT_ONCE).expect("it has not said so yet");
    assert_eq!((waits.step, waits.status.code()), (None, "drill-awaits-writer-placement"));
    take_step(&mut world);
    assert_eq!(next(&world, AT_ONCE), None);
}

#[test]
fn a_drill_whose_writer_does_not_come_in_time_is_undone_and_remembers_why_it_failed() {
    let mut world = new_drill("kill-container");
    take_step(&mut world);
    let late = next(&world, Millis::seconds(180)).expect("its time is over");
    assert_eq!(late.step, Some(Step::Drill(DrillStep::CleanUp)));
    let failure = late.drill.and_then(|drill| drill.failure);
    assert_eq!(failure.as_ref().map(Reason::text), Some("timed out: waiting for the writer to be placed"));
}

#[test]
fn a_drill_remembers_its_target_and_the_targets_host() {
    let world = new_drill("kill-container");
    let (member, row) = world.state.members_of(&name("cache"))[&1];
    let placed = next(&world, AT_ONCE).and_then(|next| next.drill).expect("it places its writer");
    assert_eq!((placed.target, placed.target_host.as_ref()), (Some(member), Some(&row.host)));
}

#[test]
fn the_writer_may_be_on_the_targets_host_only_when_every_member_is_hit() {
    for (fault, anywhere) in [("kill-container", false), ("full-outage", true)] {
        let world = new_drill(fault);
        let (_, row) = world.state.members_of(&name("cache"))[&1];
        let placed = next(&world, AT_ONCE).expect("it places its writer");
        let [(_, acts)] = &placed.acts[..] else { panic!("{placed:?}") };
        let [Act::Create { spec, .. }] = &acts[..] else { panic!("{acts:?}") };
        let own = &world.state.hosts[&row.host].name;
        assert_eq!(spec.place.hosts.contains(own), anywhere, "{fault}");
    }
}

#[test]
fn a_writer_that_runs_but_does_not_write_steadily_is_waited_for() {
    let mut world = brought_to(DrillStep::Writer);
    seen(&mut world, "drill-").ready = false;
    let waits = next(&world, AT_ONCE).expect("it has not said so yet");
    assert_eq!(waits.step, None);
    assert!(waits.status.text().starts_with("waiting for the writer on "), "{}", waits.status);
}

#[test]
fn after_the_warm_up_the_writer_has_its_time_once_more_to_become_steady() {
    let world = brought_to(DrillStep::Writer);
    let warm_up = next(&world, AT_ONCE).expect("it writes");
    assert_eq!(warm_up.step, Some(Step::Drill(DrillStep::WarmUp)));
    assert_eq!(warm_up.deadline, Some(world.now.after(Millis::seconds(5 + 180))));
}

#[test]
fn the_fault_comes_at_the_end_of_the_warm_up() {
    let world = brought_to(DrillStep::WarmUp);
    assert_eq!(next(&world, Millis(4_999)), None);
    let fault = next(&world, Millis::seconds(5)).expect("the warm-up is over");
    assert_eq!(fault.task.map(|task| task.what), Some(TaskKind::Kill { hold_ms: 10_000 }));
}

#[test]
fn a_freeze_does_not_kill_its_target() {
    let fault = next(&warm("freeze"), Millis::seconds(5)).expect("the warm-up is over");
    assert_eq!(fault.task.map(|task| task.what), Some(TaskKind::Freeze { for_ms: 10_000 }));
}

#[test]
fn the_fault_is_done_when_its_agent_says_so_and_not_before() {
    let mut world = brought_to(DrillStep::WarmUp);
    world.now = world.now.after(Millis::seconds(5));
    take_step(&mut world);
    let waits = next(&world, AT_ONCE).expect("it has not said so yet");
    assert_eq!((waits.step, waits.status.code()), (None, "drill-awaits-agents"));
    let done = world.now.after(Millis::seconds(1));
    for row in world.state.tasks.values_mut() {
        row.answer = Some((done, TaskOutcome::Done { answer: String::new() }));
    }
    let observes = next(&world, Millis::seconds(2)).expect("the fault is done");
    assert_eq!(observes.step, Some(Step::Drill(DrillStep::Observe)));
    assert_eq!(observes.drill.and_then(|drill| drill.fault_at), Some(done));
}

#[test]
fn health_counts_once_the_fault_is_over_and_what_was_seen_before_it_has_come() {
    let world = brought_to(DrillStep::Observe);
    let early = next(&world, Millis(COUNTS.0 - 1)).expect("it has not said so yet");
    assert_eq!(early.step, None);
    assert_eq!(early.status.code(), "drill-healthy-too-early");
    let verify = next(&world, COUNTS).expect("it is healthy");
    assert_eq!(verify.step, Some(Step::Drill(DrillStep::Verify)));
}

#[test]
fn a_service_that_does_not_become_healthy_is_observed_until_the_time_for_that_is_over() {
    let mut world = brought_to(DrillStep::Observe);
    seen(&mut world, "cache").ready = false;
    let observes = next(&world, Millis(89_999)).expect("it has not said so yet");
    assert_eq!(observes.step, None);
    assert!(observes.status.text().starts_with("down: cache/1 on "), "{}", observes.status);
    let over = next(&world, Millis::seconds(90)).expect("the time is over");
    assert_eq!(over.step, Some(Step::Drill(DrillStep::Verify)));
    assert_eq!(over.drill.and_then(|drill| drill.healthy_at), None);
}

#[test]
fn the_writer_has_half_of_the_steps_time_to_compare() {
    let world = brought_to(DrillStep::Observe);
    let verify = next(&world, COUNTS).expect("it is healthy");
    let task = verify.task.expect("the writer is asked");
    let asked = world.now.after(COUNTS);
    assert_eq!(verify.deadline, Some(asked.after(Millis(2 * task.timeout_ms))));
}

#[test]
fn a_drill_ends_when_its_writer_is_gone_or_was_waited_for_long_enough() {
    let mut world = brought_to(DrillStep::CleanUp);
    let span = Millis::seconds(60);
    let deadline = world.now.after(span);
    drill(&mut world).deadline = Some(deadline);
    let ends = |world: &World, span: Millis| next(world, span).is_some_and(|next| next.outcome.is_some());
    assert!(!ends(&world, Millis(span.0 - 1)));
    assert!(ends(&world, span));
    remove_writer(&mut world);
    assert!(ends(&world, AT_ONCE));
}

#[test]
fn a_drill_has_passed_unless_a_threshold_was_missed() {
    let mut world = brought_to(DrillStep::CleanUp);
    remove_writer(&mut world);
    for (lost, outcome, status) in
        [(0, Outcome::Done, "passed"), (1, Outcome::Failed, "a threshold was missed")]
    {
        let progress = drill(&mut world).drill.as_mut().expect("it is a drill");
        progress.summary = Some(serde_json::json!({ "lost": lost }));
        let end = next(&world, AT_ONCE).expect("its writer is gone");
        assert_eq!((end.outcome, end.status.text()), (Some(outcome), status));
    }
}
