//! Scheduled drills: once per window, one at a time, skipped when unsafe, and shown in plans, views and metrics.

use muster_model::backup::OrderState;
use muster_model::view::{DrillScheduleView, DrillVerdict, PlanSection, PlanView};
use serde_json::json;

use super::*;
use crate::describe::certificates::Outside;
use crate::describe::drill_schedules;
use crate::model::drill::DrillStep;
use crate::report::metrics;
use crate::review::{dry_run, platform_export};
use crate::spec::spec_file;
use crate::state::command::Verb;
use crate::state::format::{STATE_FORMAT, decode_command, decode_state, encode_command, encode_state};
use crate::state::{BackupChange, OperationKind};

pub(super) const MINUTE: u64 = 60_000;
pub(super) const HOUR: u64 = 60 * MINUTE;

/// An entry whose windows open at every full hour and last ten minutes.
fn hourly(name: &str, more: &str) -> String {
    format!("  {name}: {{ run: kill-primary, service: pg-main, schedule: hourly, window: 10m, {more} }}\n")
}

fn file(settings: &str, drills: &str) -> muster_spec::Parsed {
    let services = format!("services:\n  pg-main: {{ kind: postgres, {settings} }}\n");
    spec_file::parse(&format!("muster: 1\nplatform: demo\n{services}drills:\n{drills}")).unwrap()
}

/// The spec in force with these drills.
fn with_drills(world: &World, drills: &str) -> Arc<PlatformSpec> {
    let present = PlatformSpec::clone(world.state.spec().unwrap());
    Arc::new(PlatformSpec { drills: file("", drills).spec.drills, ..present })
}

pub(super) fn schedule(world: &mut World, drills: &str) {
    world.apply_spec(&with_drills(world, drills));
    world.rounds(2);
}

fn scheduled(drills: &str) -> World {
    let mut world = World::with_postgres();
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    world.rounds(8);
    schedule(&mut world, drills);
    world
}

/// One round of the leader at this time.
pub(super) fn lead_at(world: &mut World, time: u64) {
    world.now = Timestamp(time);
    world.lead();
}

fn shown(world: &World, drill: &str) -> DrillScheduleView {
    let mut views = drill_schedules::views(&world.state, world.now).into_iter();
    views.find(|view| view.name.as_str() == drill).unwrap()
}

fn skip_code(world: &World) -> String {
    shown(world, "a").skipped.unwrap().code
}

fn runs(state: &State) -> Vec<&Operation> {
    state.operations.values().filter(|operation| operation.drill.is_some()).collect()
}

pub(super) fn finish(world: &mut World) {
    world.run_until("the run is recorded", |state| {
        state.drill_schedules.values().all(|row| row.run.is_none())
            && runs(state).iter().all(|run| run.outcome.is_some())
    });
}

fn metric(world: &World, metric: &str, label: &str) -> f64 {
    let outside = Outside { now: world.now, ca_expires: None, certificate_life: Millis(HOUR) };
    let mut samples = metrics::platform(&world.state, &outside).into_iter();
    let found = samples.find(|it| it.metric.name == metric && it.labels.iter().any(|(_, has)| has == label));
    found.unwrap().value
}

fn plan(world: &World, spec: &Arc<PlatformSpec>) -> PlanView {
    dry_run::plan(&world.state, spec, &muster_spec::Places::default(), world.now, &[])
}

#[test]
fn a_drill_runs_once_per_window_whichever_coordinator_leads() {
    let mut world = scheduled(&hourly("a", ""));
    lead_at(&mut world, HOUR - 1);
    assert_eq!((shown(&world, "a").next, runs(&world.state).len()), (Some(Timestamp(HOUR)), 0));

    world.now = Timestamp(HOUR);
    let mut decided = reconcile::run(&world.state, world.now).into_iter();
    let start = decided.find(|command| matches!(command.what, CommandKind::DrillSchedule(_))).unwrap();
    world.command(&decode_command(&encode_command(&start)).unwrap()).unwrap();
    world.state = decode_state(&encode_state(&world.state)).unwrap();
    finish(&mut world);
    assert!(matches!(world.command(&start), Err(Rejected::Stale { .. })));
    lead_at(&mut world, HOUR + 5 * MINUTE);

    let (view, runs) = (shown(&world, "a"), runs(&world.state));
    let last = view.last.unwrap();
    assert_eq!((last.result, last.rto_ms, last.lost), (DrillVerdict::Passed, Some(900), Some(0)));
    assert_eq!((runs.len(), runs[0].actor.as_str()), (1, "schedule a"));
    assert_eq!((view.next, view.skipped), (Some(Timestamp(2 * HOUR)), None));
}

#[test]
fn a_missed_threshold_is_reported_until_a_run_passes() {
    let mut world = scheduled(&hourly("a", "thresholds: { rto: 500ms }"));
    lead_at(&mut world, HOUR);
    finish(&mut world);
    assert_eq!(metric(&world, "muster_drill_result", "missed"), 1.0);
    assert_eq!(metric(&world, "muster_drill_rto_seconds", "a"), 0.9);
    let notices = world.shown_notices();
    assert!(
        notices.iter().any(|it| it.starts_with("drill a missed a threshold: RTO of 900ms")),
        "{notices:?}"
    );

    schedule(&mut world, &hourly("a", ""));
    assert_eq!(metric(&world, "muster_drill_result", "missed"), 1.0);
    lead_at(&mut world, 2 * HOUR);
    finish(&mut world);
    assert_eq!(["passed", "missed"].map(|result| metric(&world, "muster_drill_result", result)), [1.0, 0.0]);
}

#[test]
fn a_degraded_service_is_skipped_and_the_second_skip_makes_the_drill_overdue() {
    let mut world = scheduled(&hourly("a", ""));
    let (replica, _) = world.state.members_of(&name("pg-main"))[&3];
    world.state.members.get_mut(replica).unwrap().observed.as_mut().unwrap().caught_up = false;
    world.settled = None;
    lead_at(&mut world, HOUR);
    let why = shown(&world, "a").skipped.unwrap().text;
    let event = world.state.events.iter().find(|event| event.code == "scheduled-drill-skipped").unwrap();
    assert!(why.contains("pg-main/3") && event.text.ends_with(&why), "{event:?}");

    world.rounds(20);
    assert!(all_ready(&world.state) && runs(&world.state).is_empty(), "the window is used up");
    assert_eq!(metric(&world, "muster_drill_skipped", "a"), 1.0);
    lead_at(&mut world, 2 * HOUR - 1);
    assert_eq!(metric(&world, "muster_drill_overdue", "a"), 0.0);
    lead_at(&mut world, 2 * HOUR + 11 * MINUTE);
    assert_eq!(metric(&world, "muster_drill_overdue", "a"), 1.0);

    lead_at(&mut world, 3 * HOUR);
    finish(&mut world);
    let view = shown(&world, "a");
    assert!(!view.overdue && view.skipped.is_none(), "{view:?}");
}

#[test]
fn after_an_outage_a_drill_runs_only_if_a_window_is_open() {
    let mut world = scheduled(&hourly("a", ""));
    lead_at(&mut world, 3 * HOUR + 30 * MINUTE);
    world.rounds(4);
    assert_eq!((skip_code(&world).as_str(), runs(&world.state).len()), ("drill-window-missed", 0));
    assert_eq!(shown(&world, "a").next, Some(Timestamp(4 * HOUR)));

    lead_at(&mut world, 7 * HOUR + 5 * MINUTE);
    world.rounds(4);
    finish(&mut world);
    assert_eq!((runs(&world.state).len(), shown(&world, "a").next), (1, Some(Timestamp(8 * HOUR))));
}

#[test]
fn drills_with_the_same_window_run_one_after_the_other() {
    let mut world = scheduled(&(hourly("a", "") + &hourly("b", "")));
    lead_at(&mut world, HOUR);
    world.run_until("both ran", |state| state.drill_schedules.values().all(|row| row.last.is_some()));
    let [first, second] = runs(&world.state)[..] else { panic!("{:?}", runs(&world.state)) };
    assert!(second.started.since(first.outcome.unwrap().0) >= Millis::seconds(30));
}

/// A change during the warm-up cancels the drill before its fault. Returns the code of the skip, if it still has a row.
fn interrupted(change: impl Fn(&mut World)) -> Option<String> {
    let mut world = scheduled(&hourly("a", ""));
    lead_at(&mut world, HOUR);
    world.run_until("the warm-up", |state| runs(state)[0].step == Step::Drill(DrillStep::WarmUp));
    change(&mut world);
    world.round();
    finish(&mut world);
    let run = runs(&world.state)[0];
    assert_eq!((run.state(), run.drill.as_ref().unwrap().fault_at), (OperationState::Cancelled, None));
    let row = world.state.drill_schedules.get(&name("a"))?;
    assert_eq!(row.last, None);
    Some(skip_code(&world))
}

#[test]
fn no_fault_is_injected_after_the_window_or_against_the_spec() {
    let late = interrupted(|world| world.now = Timestamp(HOUR + 10 * MINUTE));
    assert_eq!(late.as_deref(), Some("drill-window-closed"));
    let changed = interrupted(|world| schedule(world, &hourly("a", "target: replica")));
    assert_eq!(changed.as_deref(), Some("drill-definition-changed"));
    let cancelled = interrupted(|world| world.steer_holder("pg-main", Verb::Cancel));
    assert_eq!(cancelled.as_deref(), Some("drill-run-cancelled"));
    assert_eq!(interrupted(|world| schedule(world, "")), None);
}

#[test]
fn an_operation_on_any_service_skips_the_drill() {
    let mut world = scheduled("");
    world.apply_spec(&spec(
        json!({ "pg-main": { "kind": "postgres" }, "web": { "kind": "app", "image": "web:1" } }),
    ));
    world.run_until("ready", |state| state.members.len() == 9 && all_ready(state));
    schedule(&mut world, &hourly("a", ""));
    world.now = Timestamp(HOUR);
    world.request("web", OperationKind::Restart { slot: None });
    world.lead();
    assert_eq!(skip_code(&world), "drill-operation-running");
}

#[test]
fn a_running_backup_skips_the_drill() {
    let mut world = World::for_apps(3);
    let services = json!({ "pg-main": { "kind": "postgres", "backup": true } });
    world.apply_with_backups(&services, &json!({ "verify": "never" }));
    world.save_backup_keys();
    let service = name("pg-main");
    world.run_until("the first backup", |state| {
        state.backups.get(&service).is_some_and(|row| row.last.is_some())
    });
    world.rounds(8);
    schedule(&mut world, &hourly("a", ""));
    (world.now, world.programs.backups.hang_at) = (Timestamp(HOUR - 20_000), Some(OrderState::Running));
    world.must(CommandKind::RequestBackup { service, change: BackupChange::Request { full: false } });
    world.run_until("the window opens", |state| {
        state.drill_schedules[&name("a")].next != Some(Timestamp(HOUR))
    });
    assert_eq!(skip_code(&world), "drill-backup-running");
}

#[test]
fn a_plan_shows_added_changed_and_removed_drills_and_their_next_run() {
    let world = scheduled(&(hourly("a", "") + &hourly("b", "")));
    let view =
        plan(&world, &with_drills(&world, &(hourly("b", "thresholds: { rto: 2s }") + &hourly("c", ""))));
    let changes: Vec<_> = view.changes.iter().map(|it| (it.mark.as_str(), it.what.as_str())).collect();
    assert_eq!(changes, [("-", "drill a"), ("~", "drill b: thresholds.rto"), ("+", "drill c")]);
    let section = view.sections.iter().find(|it| it.code == PlanSection::SCHEDULED_DRILLS.0).unwrap();
    assert_eq!(section.lines[1], "c: next run Thu 1970-01-01 01:00 UTC, in a window of 10m");

    let upgrading = World::with_postgres();
    let refusals = plan(&upgrading, &with_drills(&upgrading, &hourly("a", ""))).refusals;
    assert_eq!(refusals.iter().map(|it| it.path.as_str()).collect::<Vec<_>>(), ["drills"]);
}

#[test]
fn a_new_drill_that_could_never_run_or_lacks_consent_is_refused() {
    let world = World::for_apps(3);
    let refusals = |settings: &str, drills: &str| {
        let parsed = file(settings, drills);
        dry_run::plan(&world.state, &Arc::new(parsed.spec), &parsed.places, world.now, &[]).refusals
    };
    assert_eq!(refusals("", &hourly("a", "")), []);
    assert_eq!(refusals("synchronous: false", &hourly("a", "accept_data_loss: true")), []);
    let found = refusals("synchronous: false", &hourly("a", "")).remove(0);
    assert!(found.line == 6 && found.help.contains("accept_data_loss"), "{found:?}");
    let frozen = refusals("", "  freeze: { service: pg-main, schedule: weekly }\n");
    assert_eq!(frozen[0].path, "drills.freeze");
}

#[test]
fn consent_is_checked_again_before_each_run() {
    let mut world = World::for_apps(3);
    world.apply_spec(&spec(json!({ "pg-main": { "kind": "postgres", "synchronous": false } })));
    world.run_until("ready", |state| state.members.len() == 8 && all_ready(state));
    world.run_for(Millis::seconds(5));
    schedule(&mut world, &hourly("a", ""));
    let view = plan(&world, world.state.spec().unwrap());
    assert!(
        view.refusals.is_empty() && view.warnings.iter().any(|it| it.starts_with("drill a will be skipped"))
    );
    lead_at(&mut world, HOUR);
    assert_eq!(skip_code(&world), "drill-needs-consent");

    schedule(&mut world, &hourly("a", "accept_data_loss: true"));
    lead_at(&mut world, 2 * HOUR);
    assert!(shown(&world, "a").running.is_some());
}

#[test]
fn drills_are_exported_with_the_spec_and_removed_with_their_service() {
    let mut world = scheduled(&hourly("a", ""));
    let export =
        serde_json::to_value(platform_export::outline(&world.state, world.now).unwrap().spec).unwrap();
    assert_eq!(
        serde_json::from_value::<PlatformSpec>(export).unwrap().drills,
        file("", &hourly("a", "")).spec.drills
    );
    world.must(CommandKind::RemoveService { service: name("pg-main"), destroy: true });
    world.lead();
    assert!(world.state.spec().unwrap().drills.is_empty() && world.state.drill_schedules.is_empty());
}
