//! Backups and verifications: schedules, lost runners, the stop of apps, and what is kept from expiring.

use muster_model::backup::{Archive, OrderState, Work};
use muster_model::ids::MemberId;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{HealthWord, ProblemKind};
use serde_json::{Value, json};

use super::runs::{is_at, members, with};
use super::{World, all_ready, host_id, name};
use crate::facts::backends::serves;
use crate::facts::backups::expired_lineages;
use crate::state::command::CommandKind;
use crate::state::format::{decode_state, encode_state};
use crate::state::{BackupChange, BackupRun, OperationKind, PauseStep, ServiceBackups, State};

pub(super) const DB: &str = "pg-main";
pub(super) const APP: &str = "wiki";

pub(super) fn database() -> Value {
    json!({ DB: { "kind": "postgres", "backup": true } })
}

pub(super) fn app(more: &Value) -> Value {
    let wiki = json!({ "kind": "app", "image": "wiki:1", "backup": true, "volumes": [{ "name": "data", "path": "/data" }] });
    json!({ APP: with(wiki, more) })
}

pub(super) fn row<'a>(state: &'a State, service: &str) -> &'a ServiceBackups {
    &state.backups[&name(service)]
}

fn run<'a>(state: &'a State, service: &str) -> Option<&'a BackupRun> {
    state.backups.get(&name(service))?.run.as_ref()
}

pub(super) fn last_id(state: &State, service: &str) -> Option<String> {
    Some(state.backups.get(&name(service))?.last.as_ref()?.id.clone())
}

pub(super) fn is_idle(state: &State, service: &str) -> bool {
    let row = row(state, service);
    let has_worker = state.services.contains_key(&name(&format!("{service}-verify")));
    !row.is_pending() && row.verify_request.is_none() && row.verify_run.is_none() && !has_worker
}

fn is_stopped(state: &State) -> bool {
    run(state, APP).and_then(|run| run.pause).is_some_and(|pause| pause.step == PauseStep::Stopped)
}

/// A platform whose service has its first backup.
pub(super) fn backed_up(service: &str, services: &Value, settings: &Value) -> World {
    let mut world = World::for_apps(3);
    world.programs.backups.stop_apps = service == APP;
    world.apply_with_backups(services, settings);
    world.save_backup_keys();
    world.run_until("the first backup", |state| last_id(state, service).is_some());
    world.rounds(8);
    world.run_until("idle", |state| is_idle(state, service) && all_ready(state));
    world
}

fn unverified(service: &str, services: &Value) -> World {
    backed_up(service, services, &json!({ "verify": "never" }))
}

impl World {
    pub(super) fn ask_backups(&mut self, service: &str, change: BackupChange) {
        self.must(CommandKind::RequestBackup { service: name(service), change });
    }

    fn start_backup(&mut self, service: &str, hang_at: OrderState) -> BackupRun {
        self.programs.backups.hang_at = Some(hang_at);
        self.ask_backups(service, BackupChange::Request { full: false });
        self.run_until("it starts", |state| {
            run(state, service).is_some_and(|run| !run.progress.mark.is_empty() || run.pause.is_some())
        });
        run(&self.state, service).unwrap().clone()
    }

    pub(super) fn finish_backup(&mut self, service: &str) {
        self.programs.backups.hang_at = None;
        self.run_until("it ends", |state| !row(state, service).is_pending());
    }

    fn backup_problems(&self, service: &str) -> Vec<ProblemKind> {
        self.shown(service).backup.unwrap().problems.iter().map(|problem| problem.kind).collect()
    }

    pub(super) fn skip(&mut self, seconds: u64) {
        self.now = self.now.after(Millis::seconds(seconds));
        self.rounds(2);
    }
}

#[test]
fn nothing_is_written_before_the_key_is_saved_and_then_a_full_backup_is_taken_and_verified() {
    let mut world = World::for_apps(3);
    world.apply_with_backups(&database(), &json!({}));
    world.run_until("all run", |state| members(state, "pg-main-backup").len() == 3 && all_ready(state));
    world.rounds(20);
    assert!(world.programs.backups.assignments.values().all(|it| it.lineage.is_none() && it.order.is_none()));
    world.save_backup_keys();
    world.run_until("verified", |state| row(state, DB).last_verified().is_some() && is_idle(state, DB));
    let shown = world.shown(DB).backup.unwrap();
    let last = shown.last.unwrap();
    assert_eq!((last.kind.as_str(), Some(last.lineage)), ("full", shown.lineage));
    assert_eq!((shown.last_verified.unwrap().backup, shown.problems), (last.id, Vec::new()));
}

#[test]
fn scheduled_backups_are_differential_until_the_full_one_is_a_week_old() {
    let mut world = unverified(DB, &database());
    let kinds: Vec<String> = (0..8)
        .map(|_| {
            world.now = row(&world.state, DB).next.as_ref().unwrap().at;
            world.rounds(2);
            world.finish_backup(DB);
            row(&world.state, DB).last.as_ref().unwrap().kind.clone()
        })
        .collect();
    // The first run is three hours after the first backup.
    assert_eq!(kinds[..7], ["differential"; 7]);
    assert_eq!(kinds[7], "full");
}

#[test]
fn a_new_leader_continues_the_order_and_so_does_a_restarted_container() {
    let mut world = unverified(DB, &database());
    let (before, begun) = (last_id(&world.state, DB), world.start_backup(DB, OrderState::Running));
    world.state = decode_state(&encode_state(&world.state)).unwrap();
    world.programs.backups.killed = true;
    world.rounds(20);
    assert_eq!(last_id(&world.state, DB), before);
    world.programs.backups.killed = false;
    world.finish_backup(DB);
    assert_eq!(last_id(&world.state, DB), Some(begun.number.to_string()));
}

#[test]
fn a_container_that_stays_dead_fails_the_backup_and_it_is_retried_with_growing_delays() {
    let mut world = unverified(DB, &database());
    let before = last_id(&world.state, DB);
    world.start_backup(DB, OrderState::Running);
    world.programs.backups.killed = true;
    world.finish_backup(DB);
    assert_eq!(row(&world.state, DB).failure().unwrap().code, "backup-not-acknowledged");
    assert_eq!((last_id(&world.state, DB), world.backup_problems(DB)), (before, vec![ProblemKind::Failed]));
    (world.programs.backups.killed, world.programs.backups.fail_backups) = (false, true);
    for minutes in [1, 2, 4] {
        let failed = row(&world.state, DB).attempt.as_ref().unwrap().at;
        world.run_until("a retry", |state| row(state, DB).is_pending());
        assert_eq!(world.state.at.since(failed).0 / 60_000, minutes);
        world.finish_backup(DB);
    }
    world.now = world.now.after(Millis::seconds(2 * 3600));
    assert_eq!(world.backup_problems(DB), [ProblemKind::Failed, ProblemKind::Late]);
    world.programs.backups.fail_backups = false;
    world.run_until("it succeeds", |state| row(state, DB).failure().is_none());
    assert_eq!(world.backup_problems(DB), []);
}

#[test]
fn the_order_follows_the_primary_under_a_new_number() {
    let mut world = unverified(DB, &database());
    let first = world.start_backup(DB, OrderState::Running);
    let others = world.state.members_of(&name(DB)).into_values().map(|(id, _)| id);
    let candidate: MemberId = others.filter(|id| Some(*id) != first.runner.subject).min().unwrap();
    world.leaders.insert(name(DB), candidate);
    world.run_until("it moves", |state| {
        run(state, DB).is_some_and(|run| run.runner.subject == Some(candidate))
    });
    let second = run(&world.state, DB).unwrap().number;
    world.finish_backup(DB);
    assert!(second > first.number && row(&world.state, DB).failure().is_none());
    assert_eq!(last_id(&world.state, DB), Some(second.to_string()));
    assert_eq!(world.programs.backups.assignments[&first.runner.member].order, None);
}

#[test]
fn a_gap_is_reported_and_ended_by_a_backup_and_a_conflict_opens_a_lineage() {
    let mut world = unverified(DB, &database());
    let lost = world.now;
    world.programs.backups.archive =
        Some(Archive { gap_since: Some(lost), needs_backup: true, ..Archive::default() });
    world.run_until("the gap", |state| !row(state, DB).lineages[0].gaps.is_empty());
    assert_eq!(world.backup_problems(DB), [ProblemKind::ArchiveGap]);
    world.run_until("its end", |state| row(state, DB).lineages[0].gaps[0].to.is_some());
    assert_eq!(world.backup_problems(DB), []);
    world.programs.backups.archive = Some(Archive { needs_lineage: true, ..Archive::default() });
    world.run_until("a second lineage", |state| row(state, DB).lineages.len() == 2);
    world.programs.backups.archive = None;
    world.finish_backup(DB);
    let (row, last) = (row(&world.state, DB), row(&world.state, DB).last.as_ref().unwrap());
    assert_eq!((last.kind.as_str(), &last.lineage), ("full", &row.lineages[1].id));
}

#[test]
fn the_last_verified_backup_does_not_expire_while_newer_ones_fail_verification() {
    let mut world = backed_up(DB, &database(), &json!({ "retention": "1h" }));
    let verified = last_id(&world.state, DB).unwrap();
    world.programs.backups.fail_stages = true;
    for _ in 0..25 {
        world.ask_backups(DB, BackupChange::Request { full: false });
        world.finish_backup(DB);
        world.ask_backups(DB, BackupChange::RequestVerification { backup: None, awaited: true });
        world.run_until("it fails", |state| is_idle(state, DB));
    }
    assert_eq!(world.backup_problems(DB), [ProblemKind::VerificationFailed]);
    world.skip(2 * 3600);
    let begun = world.start_backup(DB, OrderState::Running);
    let order = world.programs.backups.assignments[&begun.runner.member].order.clone().unwrap();
    let expire_before = Timestamp(begun.started.0 - 3_600_000);
    assert_eq!(order.work, Work::Backup { full: true, expire_before, keep: vec![verified], stopped: false });
}

#[test]
fn a_closed_lineage_expires_only_once_its_successor_is_verified() {
    let mut world = backed_up(DB, &database(), &json!({ "retention": "1h" }));
    let old = row(&world.state, DB).lineages[0].id.clone();
    world.programs.backups.fail_stages = true;
    world.ask_backups(DB, BackupChange::CloseLineage);
    world.run_until("a failed verification", |state| row(state, DB).verifications.len() == 2);
    let later = world.now.after(Millis::seconds(2 * 3600));
    assert_eq!(expired_lineages(&world.state, later), []);
    world.programs.backups.fail_stages = false;
    world.ask_backups(DB, BackupChange::Request { full: false });
    world.run_until("a passed one", |state| row(state, DB).verifications.len() == 3);
    assert_eq!(expired_lineages(&world.state, world.now), []);
    assert_eq!(expired_lineages(&world.state, later), [(name(DB), old)]);
}

#[test]
fn only_one_verification_runs_at_a_time() {
    let mut world = World::for_apps(3);
    world.apply_with_backups(&with(database(), &app(&json!({ "backup": { "live": true } }))), &json!({}));
    world.save_backup_keys();
    world.run_until("both are verified", |state| {
        assert!(
            state.members.values().filter(|member| member.slot.service.as_str().ends_with("-verify")).count()
                <= 1
        );
        state.backups.values().filter(|row| row.last_verified().is_some()).count() == 2
    });
}

#[test]
fn an_app_is_stopped_one_member_at_a_time_and_stays_healthy() {
    let mut world = unverified(APP, &app(&json!({ "replicas": 2 })));
    world.ask_backups(APP, BackupChange::Request { full: false });
    let mut stopped = Vec::new();
    for _ in 0..200 {
        world.round();
        let state = &world.state;
        assert!(members(state, APP).iter().any(|member| serves(state, member)));
        assert_eq!(world.shown(APP).health.word, HealthWord::Healthy);
        if let Some(run) = run(state, APP).filter(|_| is_stopped(state)) {
            assert!(state.members[&run.runner.subject.unwrap()].is_halted());
            stopped.push((run.number, run.runner.slot));
        }
    }
    stopped.dedup();
    let number = row(&world.state, APP).orders;
    assert_eq!(
        (stopped, last_id(&world.state, APP)),
        (vec![(number, 1), (number, 2)], Some(number.to_string()))
    );
    assert!(is_at(&world.state, APP, "wiki:1", 2));
}

#[test]
fn a_routed_member_leaves_the_gateways_before_it_is_stopped() {
    let routed = app(&json!({ "replicas": 2, "routes": [{ "host": "wiki.example.com", "port": 3000 }] }));
    let mut world = unverified(APP, &with(routed, &json!({ "edge": { "kind": "gateway" } })));
    world.start_backup(APP, OrderState::AwaitingStop);
    let withdrawn = |state: &State| members(state, APP)[0].drain.and_then(|drain| drain.withdrawn);
    world.run_until("it gets no requests", |state| withdrawn(state).is_some());
    let since = withdrawn(&world.state).unwrap();
    world.run_until("it is stopped", |state| !members(state, APP)[0].started);
    assert!(world.state.at.since(since) >= Millis::seconds(5));
    world.finish_backup(APP);
    assert!(
        members(&world.state, APP)
            .iter()
            .all(|member| member.drain.is_none() && serves(&world.state, member))
    );
}

#[test]
fn an_app_starts_again_however_its_backup_ends() {
    type Ending = (&'static str, u64, fn(&mut World));
    let endings: [Ending; 7] = [
        ("the time limit", 605, |_| {}),
        ("a failure", 5, |world| {
            (world.programs.backups.hang_at, world.programs.backups.fail_backups) = (None, true);
        }),
        ("a frozen container", 25, |world| world.programs.backups.frozen = true),
        ("a dead container", 5, |world| world.programs.backups.killed = true),
        ("an operation", 5, |world| _ = world.request(APP, OperationKind::Restart { slot: None })),
        ("an opt-out", 5, |world| world.apply_with_backups(&app(&json!({ "backup": false })), &json!({}))),
        ("a lost host", 5, |world| {
            let host = world.host_of_first(APP);
            world.down(host);
            assert!(!world.state.hosts[&host_id(host)].is_up());
        }),
    ];
    for (what, seconds, end) in endings {
        let mut world = unverified(APP, &app(&json!({})));
        let before = last_id(&world.state, APP);
        world.start_backup(APP, OrderState::AwaitingStop);
        world.run_until("it is stopped", is_stopped);
        let since = world.now;
        end(&mut world);
        world.run_until(what, |state| members(state, APP).iter().all(|member| member.started));
        assert!(world.now.since(since) <= Millis::seconds(seconds), "{what}");
        assert_eq!(last_id(&world.state, APP), before, "{what}");
    }
}

#[test]
fn a_new_image_reaches_a_stopped_app_only_through_a_rollout() {
    let mut world = unverified(APP, &app(&json!({})));
    world.start_backup(APP, OrderState::AwaitingStop);
    world.run_until("it is stopped", is_stopped);
    world.apply_with_backups(&app(&json!({ "image": "wiki:2" })), &json!({ "verify": "never" }));
    world.run_until("it is updated", |state| is_at(state, APP, "wiki:2", 1));
    assert!(world.state.operations.values().any(|operation| operation.kind == OperationKind::Update));
    world.finish_backup(APP);
    assert_eq!(row(&world.state, APP).failure(), None);
}

#[test]
fn another_repository_or_a_new_service_of_the_same_name_gets_a_new_lineage() {
    let services = app(&json!({}));
    let mut world = unverified(APP, &services);
    let settings = |repository: &str| json!({ "verify": "never", "repository": repository });
    world.apply_with_backups(&services, &settings("https://S3.example.com:443/backups/"));
    world.save_backup_keys();
    world.rounds(10);
    assert_eq!(row(&world.state, APP).lineages.len(), 1, "only the spelling changed");
    world.apply_with_backups(&services, &settings("https://s3.example.com/other"));
    world.save_backup_keys();
    world.run_until("a second lineage", |state| row(state, APP).lineages.len() == 2 && is_idle(state, APP));
    world.must(CommandKind::RemoveService { service: name(APP), destroy: true });
    world.run_until("it is gone", |state| !state.services.contains_key(&name(APP)));
    assert_eq!(row(&world.state, APP).open_lineage(), None);
    world.apply_with_backups(&services, &settings("https://s3.example.com/other"));
    world.run_until("a third lineage", |state| row(state, APP).lineages.len() == 3);
}

#[test]
fn an_app_whose_only_member_is_stopped_is_not_healthy() {
    let mut world = unverified(APP, &app(&json!({})));
    world.start_backup(APP, OrderState::AwaitingStop);
    world.run_until("it is stopped", is_stopped);
    let shown = world.shown(APP);
    assert_eq!(shown.health.word, HealthWord::Down);
    assert!(shown.backup.unwrap().planned_stop && shown.details[0].contains("stopped for a backup"));
}

#[test]
fn an_app_is_backed_up_after_it_gains_a_member_or_a_volume() {
    for more in [json!({ "replicas": 2 }), json!({ "volumes": ["data:/data", "files:/files"] })] {
        let mut world = unverified(APP, &app(&json!({})));
        let before = last_id(&world.state, APP);
        world.apply_with_backups(&app(&more), &json!({ "verify": "never" }));
        world.run_until("another backup", |state| last_id(state, APP) != before);
        let orders = row(&world.state, APP).orders;
        world.rounds(200);
        assert_eq!((row(&world.state, APP).orders, row(&world.state, APP).lineages.len()), (orders, 1));
    }
}

pub(super) fn with_warning() -> World {
    let mut world = unverified(DB, &database());
    world.programs.backups.warnings = vec!["unlogged tables are restored empty: cache".to_owned()];
    world.ask_backups(DB, BackupChange::Request { full: false });
    world.finish_backup(DB);
    world
}

#[test]
fn the_warnings_of_a_backup_and_of_its_verification_are_shown() {
    let mut world = with_warning();
    let warnings = world.programs.backups.warnings.clone();
    world.ask_backups(DB, BackupChange::RequestVerification { backup: None, awaited: true });
    world.run_until("it is verified", |state| is_idle(state, DB));
    let shown = world.shown(DB).backup.unwrap();
    assert_eq!(shown.last.unwrap().warnings, warnings);
    assert_eq!(shown.last_verified.unwrap().warnings, warnings);
    let notices = world.shown_notices();
    assert!(matches!(&notices[..], [one] if one.contains(&warnings[0])), "{notices:?}");
}
