//! Which problems are announced, and how often.

use muster_model::observed::{Condition, DISK_FULL, DISK_NEARLY_FULL, Failure, FailureCause};
use muster_model::view::{BackupProblem, Notification, PlatformBackupView, ProblemKind, ProblemType};
use muster_property::committed;
use serde_json::json;

use super::outages::{fixture, report, upgraded};
use super::*;
use crate::describe::certificates::Outside;
use crate::problems;
use crate::report::notifications::Tracker;
use crate::state::OperationKind;
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};
use crate::state::notifications::{NotifyChange, OUTBOX_MAX};
use crate::status::view::{self, Local};

fn set_receivers(world: &mut World, receivers: serde_json::Value) {
    let present = PlatformSpec::clone(world.state.spec().unwrap());
    world.apply_spec(&Arc::new(PlatformSpec {
        notify: serde_json::from_value(receivers).unwrap(),
        ..present
    }));
}

pub(super) fn add_receiver(world: &mut World) {
    set_receivers(world, json!({ "team": { "kind": "slack", "secret": "url" } }));
    let secret = muster_model::spec::declared_secret(&name("url"));
    world.must(CommandKind::PutSecret {
        name: secret,
        sealed: "x".to_owned(),
        replaces: 0,
        certificate: None,
    });
}

/// PostgreSQL with a receiver; its primary; and the number of a replica's host.
fn watched() -> (World, MemberId, usize) {
    let (mut world, primary) = upgraded();
    add_receiver(&mut world);
    let other = (1..=3).find(|number| host_id(*number) != world.state.members[&primary].host).unwrap();
    (world, primary, other)
}

fn outside(world: &World) -> Outside {
    Outside { now: world.now, ca_expires: None, certificate_life: Millis::seconds(86_400) }
}

/// The changes that a new leader makes in this time, during which nothing else happens.
fn changes(world: &mut World, seconds: u64) -> Vec<NotifyChange> {
    let mut tracker = Tracker::default();
    let check = |_| {
        world.now = world.now.after(Millis::seconds(2));
        let view = view::platform(&world.state, &Local { now: world.now, ..Local::default() }).unwrap();
        let change = tracker.check(
            &world.state,
            &problems::complete(&world.state, view, &outside(world)).problems,
            world.now,
        )?;
        world.must(CommandKind::Notify(Box::new(change.clone())));
        Some(change)
    };
    (0..seconds / 2).filter_map(check).collect()
}

/// The same as messages, such as `+HostDown` or `-CrashLoop`.
fn messages(world: &mut World, seconds: u64) -> Vec<String> {
    let before = world.state.notifications.outbox.len();
    changes(world, seconds);
    let summary = |(it, _): &(Notification, _)| {
        let started = it.started.iter().map(|problem| format!("+{:?}", problem.code));
        started.chain(it.resolved.iter().map(|problem| format!("-{:?}", problem.code))).collect()
    };
    world.state.notifications.outbox.iter().skip(before).map(summary).collect()
}

#[test]
fn a_lost_host_is_one_message_and_ends_when_its_members_are_back() {
    let (mut world, _, host) = watched();
    assert_eq!(messages(&mut world, 300), [""; 0]);
    world.down(host);
    assert_eq!(messages(&mut world, 12), ["+HostDown"]);
    assert!(
        world.state.notifications.outbox[0].0.started[0]
            .details
            .iter()
            .any(|line| line.starts_with("pg-main "))
    );
    assert_eq!(messages(&mut world, 400), [""; 0]);
    world.up(host, "boot-1");
    assert_eq!(messages(&mut world, 60), [""; 0]);
    world.run_until("ready", all_ready);
    assert_eq!(messages(&mut world, 300), ["-HostDown"]);
}

#[test]
fn a_lost_host_does_not_hide_a_later_outage() {
    let (mut world, primary, host) = watched();
    world.down(host);
    assert_eq!(messages(&mut world, 60), ["+HostDown"]);
    report(&mut world, primary, |seen| (seen.ready, seen.running, seen.role) = (false, false, None));
    assert_eq!(messages(&mut world, 300), ["+ServiceDown"]);
}

#[test]
fn a_slow_restart_is_silent_until_it_pauses() {
    let (mut world, primary, _) = watched();
    let kind = OperationKind::Restart { slot: None };
    let id = world
        .must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None })
        .operation
        .unwrap();
    let replica =
        world.state.members.of(&name("pg-main")).map(|(id, _)| id).find(|id| *id != primary).unwrap();
    report(&mut world, replica, |seen| seen.ready = false);
    assert_eq!(messages(&mut world, 300), [""; 0]);
    world.state.operations.get_mut(&id).unwrap().needs_operator =
        Some(paused(Reason::untyped("it is not ready")));
    assert_eq!(messages(&mut world, 20), ["+OperationPaused"]);
}

#[test]
fn a_restart_does_not_hide_a_long_outage() {
    let (mut world, primary, _) = watched();
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    report(&mut world, primary, |seen| (seen.ready, seen.running, seen.role) = (false, false, None));
    assert_eq!(messages(&mut world, 80), [""; 0]);
    assert_eq!(messages(&mut world, 50), ["+ServiceDown"]);
}

#[test]
fn a_crash_loop_is_one_message_without_its_log() {
    let (mut world, primary, _) = watched();
    let failure = Failure {
        cause: FailureCause::Exited { exit_code: 3, out_of_memory: false },
        log: vec!["private".to_owned()],
    };
    report(&mut world, primary, |seen| {
        (seen.ready, seen.running, seen.role, seen.restarts, seen.failure) =
            (false, false, None, 5, Some(failure.clone()));
    });
    assert_eq!(messages(&mut world, 300), ["+CrashLoop"]);
    assert!(!json!(world.state.notifications).to_string().contains("private"));
    let view = view::platform(&world.state, &Local { now: world.now, ..Local::default() }).unwrap();
    assert!(
        problems::complete(&world.state, view, &outside(&world)).problems.iter().all(|it| it.since.is_some())
    );
}

#[test]
fn a_warning_is_repeated_when_it_becomes_urgent() {
    let (mut world, ..) = watched();
    for (code, expected) in [
        (DISK_NEARLY_FULL, &["+DiskFull"][..]),
        (DISK_FULL, &["+DiskFull"]),
        (DISK_NEARLY_FULL, &[]),
        ("", &["-DiskFull"]),
    ] {
        world.state.hosts.get_mut(&host_id(1)).unwrap().conditions =
            vec![Condition { code: code.to_owned(), text: String::new() }];
        assert_eq!(messages(&mut world, 100), expected, "{code}");
    }
}

#[test]
fn a_brief_refusal_of_writes_is_announced() {
    let mut world = super::restrictions::outgrown();
    add_receiver(&mut world);
    assert_eq!(messages(&mut world, 2), ["+DiskFull"]);
}

#[test]
fn late_backups_overdue_drills_and_expiring_certificates_are_problems() {
    let (world, ..) = watched();
    let mut view = view::platform(&world.state, &Local { now: world.now, ..Local::default() }).unwrap();
    let problems = vec![BackupProblem { kind: ProblemKind::Late, text: String::new() }];
    view.backup = Some(Box::new(PlatformBackupView { problems, ..PlatformBackupView::default() }));
    view.drills = serde_json::from_value(
        json!([{ "name": "weekly", "service": "pg-main", "schedule": "", "overdue": true }]),
    )
    .unwrap();
    let types = |days: u64| {
        let outside =
            Outside { ca_expires: Some(world.now.after(Millis::seconds(days * 86_400))), ..outside(&world) };
        Vec::from_iter(
            problems::complete(&world.state, view.clone(), &outside)
                .problems
                .iter()
                .map(|problem| problem.code),
        )
    };
    assert_eq!(types(15), [ProblemType::Backup, ProblemType::Drill]);
    assert_eq!(types(13), [ProblemType::Backup, ProblemType::Drill, ProblemType::Certificate]);
}

#[test]
fn the_outbox_ignores_repeats_is_bounded_and_follows_the_spec() {
    let (mut world, _, host) = watched();
    world.down(host);
    let NotifyChange::Problems { changed, message, .. } = changes(&mut world, 20).remove(0) else {
        unreachable!()
    };
    for version in 0..60 {
        world.must(CommandKind::Notify(Box::new(NotifyChange::Problems {
            version,
            changed: changed.clone(),
            message: message.clone(),
        })));
        assert_eq!(world.state.notifications.outbox.len(), OUTBOX_MAX.min(version as usize + 1));
    }
    set_receivers(&mut world, json!({}));
    assert!(world.state.notifications.outbox.is_empty() && world.state.notifications.open.is_empty());
}

#[test]
fn stored_notifications_are_read() {
    let (mut world, _, host) = watched();
    world.down(host);
    let failure =
        NotifyChange::Delivery { receiver: name("team"), done: None, error: Some("timed out".to_owned()) };
    let commands = [changes(&mut world, 20).remove(0), failure]
        .map(|it| encode_command(&Command::internal(CommandKind::Notify(Box::new(it)))));
    let mut world = World::new(0);
    set_receivers(&mut world, json!({ "team": { "kind": "telegram", "secret": "bot", "chat": "-5" } }));
    world.must(CommandKind::RaiseFormat { to: 4 });
    for line in committed(&fixture("commands-4-notifications.jsonl"), || commands.join(&b'\n'))
        .split(|byte| *byte == b'\n')
    {
        let command = decode_command(line).unwrap();
        assert_eq!(encode_command(&command), line);
        world.command(&command).unwrap();
    }
    let bytes = committed(&fixture("state-4-notifications.json"), || encode_state(&world.state));
    let state = decode_state(&bytes).unwrap();
    assert!(encode_state(&state) == bytes && state.notifications.errors.len() == 1);
    assert_eq!(state.notifications.waiting(&name("team")).count(), 1);
}

#[test]
fn a_failing_receiver_is_announced() {
    let (mut world, ..) = watched();
    for (error, message) in
        [(Some("it responded with 400".to_owned()), "+ReceiverFailing"), (None, "-ReceiverFailing")]
    {
        world.must(CommandKind::Notify(Box::new(NotifyChange::Delivery {
            receiver: name("team"),
            done: None,
            error,
        })));
        assert_eq!(messages(&mut world, 130), [message]);
    }
}
