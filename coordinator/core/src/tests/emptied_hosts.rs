//! Draining hosts: which members stay and why, and when a replacement is retried.

use muster_model::view::Scheduling;

use super::families::{begins, leaving, world_of};
use super::*;
use crate::reconcile::{Turn, stays};
use crate::state::{OperationKind, Outcome};

#[test]
fn a_replacement_that_was_cancelled_is_tried_again_after_ten_minutes() {
    let mut world = leaving(Scheduling::Draining);
    let kind = OperationKind::Replace { slot: 1, confirm_lost: false };
    let begun = world.must(CommandKind::StartOperation { service: name("one"), kind, seen: None });
    let id = begun.operation.expect("it starts one");
    let turn = Turn { state: &world.state, id, operation: &world.state.operations[&id], now: world.now };
    let end = turn.end(Outcome::Cancelled, test_reason("cancelled"));
    world.must(CommandKind::Advance(Box::new(end)));
    let cancelled = world.now;
    for (passed, next) in [(599_999, "two: replace"), (600_000, "one: replace")] {
        world.now = cancelled.after(Millis(passed));
        assert_eq!(begins(&world, "drain"), [next]);
    }
}

#[test]
fn a_member_for_which_its_own_host_is_the_only_one_stays() {
    let world = world_of(1, serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1" } }));
    let why = stays(&world.state, &name("web"), 1, &host_id(1), world.now);
    assert_eq!(why.as_ref().map(Reason::code), Some("no-other-eligible-host"));
}

#[test]
fn the_only_copy_stays_and_is_not_reported_as_lost() {
    let volumes = serde_json::json!([{ "name": "data", "path": "/data" }]);
    let web = serde_json::json!({ "kind": "app", "image": "demo/web:1", "volumes": volumes });
    let world = world_of(2, serde_json::json!({ "web": web }));
    let host = &world.state.members_of(&name("web"))[&1].1.host;
    let why = stays(&world.state, &name("web"), 1, host, world.now).expect("it stays");
    assert_eq!((why.code(), why.data()["member"].as_str()), ("replace-only-copy", "web/1"));
}
