//! Days of disk reports: how many log entries they cause, and when a disk is expected to be full.

use muster_model::plan::Quarantined;
use muster_model::view::ProblemView;
use serde_json::json;

use super::disk_space::{GIB, member, platform, report, usage};
use super::health::status;
use super::*;

const HOUR: u64 = 60;
const DAY: u64 = 24 * HOUR;

fn web() -> World {
    platform(1, json!({ "web": { "kind": "app", "image": "web:1" } }))
}

fn problem(world: &World) -> Option<ProblemView> {
    status(&world.state).problems.into_iter().find(|it| it.id == "disk/vps-1")
}

/// Reports the app's size every ten minutes. Returns the hours in which the forecast began and ended. 85 GiB fill the disk.
fn follow(world: &mut World, minutes: u64, size: impl Fn(u64) -> u64) -> Vec<u64> {
    let ((id, host), mut changes) = (member(world, "web", 1), Vec::new());
    for minute in (0..minutes).step_by(10) {
        report(world, &host, usage(id, size(minute)));
        if world.state.hosts[&host].disk.as_ref().unwrap().forecast.is_some() != (changes.len() % 2 == 1) {
            changes.push(minute / HOUR);
        }
        world.now = world.now.after(Millis::seconds(600));
    }
    changes
}

#[test]
fn steady_growth_is_announced_once_days_ahead_and_names_its_cause() {
    let mut world = web();
    let changes = follow(&mut world, 12 * DAY, |minute| 10 * GIB + 5 * GIB * minute / DAY);
    assert!(matches!(changes[..], [hour] if hour / 24 == 8), "a week before day 15: {changes:?}");
    let found = problem(&world).unwrap();
    assert_eq!(
        found.summary,
        "the disk of host vps-1 will be full in about 3 days; the fastest growth is in web"
    );
    assert!(!found.urgent && found.line().contains("web 69.9 GiB (+5.0 GiB/day)"), "{}", found.line());

    world.up(1, "boot-1");
    let mut restarted = usage(MemberId(0), 70 * GIB);
    restarted.members.clear();
    world.now = world.now.after(Millis::seconds(3_600));
    assert_eq!(report(&mut world, &host_id(1), restarted), 1);
    assert!(problem(&world).unwrap().line().contains("GiB/day"), "it survives a report without measurements");

    follow(&mut world, HOUR, |_| 20 * GIB);
    assert_eq!(problem(&world), None, "space was freed");
    let history = &world.state.hosts[&host_id(1)].disk.as_ref().unwrap().history;
    assert_eq!((history.used[0].0.len(), history.kept.0.len()), (192, 96));
}

#[test]
fn fast_growth_is_announced_within_hours() {
    let mut world = web();
    let changes = follow(&mut world, 4 * DAY + 10 * HOUR, |minute| {
        GIB + 6 * GIB * minute.saturating_sub(4 * DAY) / HOUR
    });
    assert!(matches!(changes[..], [hour] if hour <= 4 * 24 + 7), "{changes:?}");
    assert!(problem(&world).unwrap().urgent);
}

#[test]
fn growth_below_a_daily_rotation_does_not_flap() {
    let size = |minute| 30 * GIB + GIB * minute / DAY + 30 * GIB * (minute % DAY) / DAY;
    let changes = follow(&mut web(), 24 * DAY, size);
    assert_eq!(changes.iter().filter(|hour| **hour > 24).count(), 1, "{changes:?}");
}

#[test]
fn imports_temporary_files_and_rotations_are_not_growth() {
    type Size = fn(u64) -> u64;
    let cases: [(&str, Size); 6] = [
        ("the first hour", |minute| minute.min(HOUR) * GIB),
        ("one import", |minute| GIB + minute.saturating_sub(4 * DAY).min(90) * GIB * 3 / 4),
        ("WAL", |minute| 60 * GIB + minute % 50 * GIB / 3),
        ("a nightly dump", |minute| 40 * GIB + if minute % DAY < 2 * HOUR { 40 * GIB } else { 0 }),
        ("a daily rotation", |minute| 50 * GIB + 10 * GIB * (minute % DAY) / DAY),
        ("a weekly rotation", |minute| 45 * GIB + 18 * GIB * (minute % (7 * DAY)) / (7 * DAY)),
    ];
    for (what, size) in cases {
        assert_eq!(follow(&mut web(), 16 * DAY, size), [0; 0], "{what}");
    }
    let changes = follow(&mut web(), 10 * DAY, |minute| 50 * GIB + 30 * GIB * (minute % DAY) / DAY);
    assert!(changes.iter().all(|hour| *hour <= 24), "only until it is known to recede: {changes:?}");
}

#[test]
fn a_busy_host_causes_one_entry_a_minute() {
    let mut world = web();
    let ((id, host), mut entries) = (member(&world, "web", 1), 0);
    for second in 0..600 {
        let mut disk = usage(id, 20 * GIB + second % 7 * GIB);
        disk.members[0].rate = (second % 2) << 30;
        entries += report(&mut world, &host, disk);
        world.now = world.now.after(Millis::seconds(1));
    }
    assert_eq!(entries, 10);
}

#[test]
fn kept_data_is_reported_when_it_is_a_material_share_of_a_disk_that_fills() {
    let kept_line = |kept: u64, is_filling: bool| {
        let mut world = web();
        let ((id, host), mut disk) = (member(&world, "web", 1), usage(MemberId(0), 77 * GIB));
        (disk.members[0].member, disk.other.kept) = (id, kept);
        let row = world.state.hosts.get_mut(&host).unwrap();
        let found = json!({ "member": 77, "since": 5, "foreign": false, "bytes": kept });
        Arc::make_mut(&mut row.facts).quarantine =
            vec![serde_json::from_value::<Quarantined>(found).unwrap()];
        let condition = json!({ "code": "disk-nearly-full", "text": "more than 85 % are in use" });
        row.conditions.extend(is_filling.then(|| serde_json::from_value(condition).unwrap()));
        report(&mut world, &host, disk);
        problem(&world)?.details.into_iter().find(|line| line.contains("muster data rm vps-1/"))
    };
    assert!(kept_line(9 * GIB, true).unwrap().starts_with("kept data uses 9.0 GiB"));
    assert_eq!([kept_line(GIB, true), kept_line(9 * GIB, false)], [None, None]);
}
