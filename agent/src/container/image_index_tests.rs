//! Tests of which images are removed and which are kept.

use super::*;
use crate::fixtures;

const GRACE: Retention = Retention { grace: Millis::seconds(60), pressure: false, operating: false };
const DAY: Retention = Retention { grace: Millis::seconds(86_400), ..GRACE };
const PRESSURE: Retention = Retention { pressure: true, operating: true, ..DAY };

fn image(id: &str, tags: &[&str]) -> EngineImage {
    let tags = tags.iter().map(ToString::to_string).collect();
    EngineImage { id: id.to_owned(), tags, bytes: 7, ..EngineImage::default() }
}

fn plan(images: &[&str]) -> HostPlan {
    let numbered = images.iter().zip(1..);
    let members = numbered.map(|(image, number)| {
        let mut member = fixtures::member(number);
        member.rendered.image = (*image).to_owned();
        member
    });
    fixtures::plan(1, members.collect())
}

const fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1000)
}

fn gone(index: &ImageIndex, images: &[EngineImage], now: u64) -> Vec<String> {
    gone_under(GRACE, index, images, now)
}

fn gone_under(retention: Retention, index: &ImageIndex, images: &[EngineImage], now: u64) -> Vec<String> {
    let idle = index.idle(images, &BTreeSet::new(), retention, at(now));
    idle.into_iter().flat_map(|idle| idle.names).collect()
}

/// Updated from 1 to 2 to 3, at 0, 10 and 20 s.
fn updated() -> (ImageIndex, Vec<EngineImage>) {
    let mut index = ImageIndex { format: FORMAT, ..ImageIndex::default() };
    for (version, seconds) in [("app:1", 0), ("app:2", 10), ("app:3", 20)] {
        index.see(&plan(&[version]), &[], at(seconds));
    }
    let all = ["app:1", "app:2", "app:3", "other:1"].iter().zip(1..);
    (index, all.map(|(tag, id)| image(&format!("sha256:{id}"), &[*tag])).collect())
}

#[test]
fn images_older_than_the_previous_revision_are_removed_after_the_grace_period() {
    let (index, images) = updated();
    assert!(gone(&index, &images, 69).is_empty(), "app:1 was needed until 10 s");
    assert_eq!(gone(&index, &images, 70), ["app:1"]);
    assert_eq!(gone(&index, &images, 1_000_000), ["app:1"], "app:2 is for a rollback, other:1 is not ours");
}

#[test]
fn a_superseded_image_is_settling_until_it_can_make_room() {
    let (index, images) = updated();
    for (now, is_settling) in [(29, true), (30, false)] {
        assert_eq!(index.is_settling(&images, at(now)), is_settling);
        let removed = gone_under(Retention { pressure: true, ..GRACE }, &index, &images, now);
        assert_eq!(removed.is_empty(), is_settling);
    }
}

#[test]
fn images_of_other_hosts_are_kept_for_failover() {
    let (mut index, images) = updated();
    index.see(&plan(&["app:3"]), &["app:1".to_owned(), "other:1".to_owned()], at(60));
    assert!(gone_under(PRESSURE, &index, &images, 1_000_000).is_empty());
    index.see(&plan(&["app:3"]), &[], at(61));
    assert!(gone(&index, &images, 119).is_empty());
    assert_eq!(gone(&index, &images, 120), ["app:1"], "other:1 is no more ours than before");
}

#[test]
fn a_rollback_keeps_what_it_came_from() {
    let (mut index, images) = updated();
    index.see(&plan(&["app:2"]), &[], at(30));
    assert_eq!(gone(&index, &images, 1_000), ["app:1"]);
}

#[test]
fn images_in_use_or_with_a_foreign_tag_are_kept() {
    let (index, mut images) = updated();
    let used: BTreeSet<String> = ["sha256:1".to_owned()].into();
    assert!(index.idle(&images, &used, GRACE, at(1_000)).is_empty());
    images[0].tags.push("mine:latest".to_owned());
    assert!(gone(&index, &images, 1_000).is_empty());
}

#[test]
fn one_slot_of_two_is_enough_to_keep_an_image() {
    let mut index = ImageIndex::default();
    index.see(&plan(&["app:1", "app:1"]), &[], at(0));
    index.see(&plan(&["app:2", "app:1"]), &[], at(10));
    index.see(&plan(&["app:3", "app:1"]), &[], at(20));
    assert!(gone(&index, &[image("a", &["app:1"])], 1_000).is_empty());
    index.see(&plan(&["app:3"]), &[], at(30));
    assert_eq!(gone(&index, &[image("a", &["app:1"])], 1_000), ["app:1"]);
}

#[test]
fn a_pushed_image_is_kept_for_a_while_and_an_untagged_one_is_removed_by_id() {
    let mut index = ImageIndex::default();
    index.pushed(&["app:9".to_owned()], at(100));
    assert!(gone(&index, &[image("a", &["app:9"])], 159).is_empty());
    assert_eq!(gone(&index, &[image("a", &["app:9"])], 160), ["app:9"]);
    index.pushed(&["muster/x@abc".to_owned()], at(0));
    let labelled = EngineImage { label: Some("muster/x@abc".to_owned()), ..image("sha256:5", &[]) };
    assert_eq!(gone(&index, &[labelled], 160), ["sha256:5"]);
    assert!(gone(&index, &[image("sha256:6", &[])], 160).is_empty(), "without a name it is nobody's we know");
    let inherited =
        EngineImage { label: Some("muster/base@def".to_owned()), ..image("sha256:7", &["app:9"]) };
    assert_eq!(gone(&index, &[inherited], 160), ["app:9"]);
}

#[test]
fn the_index_survives_a_restart_and_a_damaged_one_is_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (mut index, images) = updated();
    index.store(dir.path()).unwrap();
    assert_eq!(ImageIndex::load(dir.path()), index);
    let before = index.clone();
    index.see(&plan(&["app:3"]), &[], at(40));
    assert!(!index.changed_since(&before), "only the time moved on");
    index.sync(&images[1..], at(40));
    assert!(index.changed_since(&before) && gone(&index, &images, 1_000).is_empty());
    std::fs::write(dir.path().join("images.json"), "{").unwrap();
    assert!(gone(&ImageIndex::load(dir.path()), &images, 1_000).is_empty());
}

/// Ten images that were pushed ten seconds apart and, if `used`, deployed on another host.
fn ten_pushes(repository: &str, used: bool) -> (ImageIndex, Vec<EngineImage>, Vec<String>) {
    let mut index = ImageIndex::default();
    let names: Vec<String> = (0..10).map(|number| format!("{repository}:{number}")).collect();
    for (name, number) in names.chunks(1).zip(0..) {
        index.pushed(name, at(10 * number));
        index.see(&plan(&[]), if used { name } else { &[] }, at(10 * number + 1));
    }
    (index, names.iter().map(|name| image(name, &[name])).collect(), names)
}

#[test]
fn five_unused_images_stay_for_a_day_and_deployed_ones_until_the_disk_fills() {
    for (repository, after_a_day) in [("app", 9), ("deploy.invalid/web", 4)] {
        let (index, images, names) = ten_pushes(repository, true);
        assert_eq!(gone_under(DAY, &index, &images, 120), names[..4]);
        assert_eq!(gone_under(DAY, &index, &images, 100_000), names[..after_a_day]);
        assert_eq!(gone_under(PRESSURE, &index, &images, 120), names[..9], "the oldest first");
    }
}

#[test]
fn a_push_waits_an_hour_for_its_use_unless_five_builds_supersede_it() {
    for (repository, superseded) in [("app", 0), ("deploy.invalid/web", 5)] {
        let (index, images, names) = ten_pushes(repository, false);
        assert_eq!(gone_under(PRESSURE, &index, &images, 3_000), names[..superseded]);
        assert_eq!(gone_under(PRESSURE, &index, &images, 4_000), names);
    }
}

#[test]
fn own_images_stay_during_an_operation() {
    let (index, images, names) = ten_pushes("muster/upgrade", true);
    assert!(gone_under(PRESSURE, &index, &images, 120).is_empty());
    assert_eq!(gone_under(DAY, &index, &images, 120), names[..4]);
}

#[test]
fn an_image_whose_tag_was_pushed_again_is_still_removed() {
    let (mut index, latest) = (ImageIndex::default(), ["app:latest".to_owned()]);
    index.pushed(&latest, at(0));
    index.sync(&[image("old", &["app:latest"])], at(0));
    let images = [image("old", &[]), image("new", &["app:latest"]), image("foreign", &[])];
    index.sync(&images, at(10));
    index.see(&plan(&[]), &latest, at(10));
    assert_eq!(gone(&index, &images, 1_000), ["old"]);
}
