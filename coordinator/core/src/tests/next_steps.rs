//! An operation's next step on a fixed state: which member it stops, what it waits for, and its status.

use super::*;
use crate::state::command::{Act, Advance};
use crate::state::{Member, OperationKind};

/// A rolling restart of all members.
pub const RESTART: OperationKind = OperationKind::Restart { slot: None };

fn app(image: &str, replicas: usize) -> Arc<PlatformSpec> {
    spec(serde_json::json!({ "web": { "kind": "app", "image": image, "replicas": replicas } }))
}

/// A converged app with one member on each host.
pub fn web(replicas: usize) -> World {
    let mut world = World::new(replicas);
    world.apply_spec(&app("demo/web:1", replicas));
    world.run_until("ready", |state| state.members.len() == replicas && all_ready(state));
    world.run_for(Millis::seconds(5));
    world
}

pub fn start(world: &mut World, service: &str, kind: OperationKind) -> OperationId {
    let what = CommandKind::StartOperation { service: name(service), kind, seen: None };
    world.must(what).operation.expect("it starts one")
}

/// Starts an operation in the step that waits for this slot's member to become ready.
fn settles(world: &mut World, kind: OperationKind, slot: u32) {
    let id = start(world, "web", kind);
    let (member, _) = world.state.members_of(&name("web"))[&slot];
    let operation = world.state.operations.get_mut(&id).expect("it runs");
    operation.step = Step::Settle { member, good_since: None };
}

fn row<'a>(world: &'a mut World, slot: &str) -> &'a mut Member {
    world.state.members.values_mut().find(|row| row.slot.to_string() == slot).expect("it is placed")
}

/// The member's last observed status.
pub fn seen<'a>(world: &'a mut World, slot: &str) -> &'a mut Observed {
    row(world, slot).observed.as_mut().expect("it was seen")
}

/// Gives the member a pending rendering.
fn renew(world: &mut World, slot: &str) {
    let row = row(world, slot);
    row.pending = row.rendering.clone();
}

/// Marks the member's container as exited.
fn fail(world: &mut World, slot: &str) {
    let seen = seen(world, slot);
    (seen.running, seen.ready) = (false, false);
}

/// Marks the member as having a pending stop that its agent refuses.
fn refuse(world: &mut World, slot: &str) {
    seen(world, slot).refused = "another member leads".to_owned();
}

/// The running operation's next step, if any.
pub fn next(world: &World) -> Option<Advance> {
    reconcile::run(&world.state, world.now).into_iter().find_map(|command| match command.what {
        CommandKind::Advance(next) => Some(*next),
        _ => None,
    })
}

fn told(world: &World) -> String {
    next(world).expect("it has something to tell").status.to_string()
}

/// Whether the next step stops a member.
fn takes(world: &World) -> bool {
    matches!(next(world).and_then(|next| next.step), Some(Step::Settle { .. }))
}

/// Whether the next step is a switchover.
fn switches(world: &World) -> bool {
    matches!(next(world).and_then(|next| next.step), Some(Step::Switching { .. }))
}

#[test]
fn an_update_does_not_end_before_members_were_compared_with_the_newest_spec() {
    let mut world = web(1);
    world.apply_spec(&app("demo/web:2", 1));
    start(&mut world, "web", OperationKind::Update);
    assert_eq!(told(&world), "waiting for the members' configuration to be generated");
}

#[test]
fn a_member_with_a_pending_stop_goes_before_a_serving_one() {
    let mut world = web(3);
    start(&mut world, "web", OperationKind::Update);
    renew(&mut world, "web/1");
    refuse(&mut world, "web/2");
    assert_eq!(told(&world), "re-creating web/2");
}

#[test]
fn an_unobserved_member_waits_for_a_pending_stop() {
    let mut world = web(3);
    start(&mut world, "web", OperationKind::Update);
    renew(&mut world, "web/1");
    row(&mut world, "web/1").observed = None;
    refuse(&mut world, "web/2");
    assert_eq!(told(&world), "web/2 cannot be stopped: guard `another member leads` failed");
}

#[test]
fn a_pending_stop_is_reissued_only_for_a_newer_revision() {
    let mut world = web(3);
    start(&mut world, "web", OperationKind::Update);
    refuse(&mut world, "web/2");
    let orders = |world: &World| -> Vec<Act> {
        next(world).expect("it is taken").acts.into_iter().flat_map(|(_, acts)| acts).collect()
    };
    assert_eq!(orders(&world), Vec::new());
    renew(&mut world, "web/2");
    let (member, _) = world.state.members_of(&name("web"))[&2];
    assert_eq!(orders(&world), [Act::Adopt { member }]);
}

#[test]
fn of_several_that_are_not_ready_one_is_taken_only_if_it_surely_does_not_serve() {
    let mut world = web(3);
    start(&mut world, "web", OperationKind::Update);
    renew(&mut world, "web/1");
    seen(&mut world, "web/2").ready = false;
    let before = row(&mut world, "web/1").observed.take();
    assert!(!takes(&world), "nothing is known of it");
    row(&mut world, "web/1").observed = before;
    fail(&mut world, "web/1");
    assert!(takes(&world));
}

/// No other member may be stopped while that stop is pending. Slot 1 is the primary.
#[test]
fn a_leader_that_is_to_go_already_gives_its_role_away_first() {
    let mut world = World::with_postgres();
    start(&mut world, "pg-main", OperationKind::Restart { slot: Some(2) });
    refuse(&mut world, "pg-main/3");
    assert!(!switches(&world), "a replica has no role to give away");
    seen(&mut world, "pg-main/3").refused.clear();
    refuse(&mut world, "pg-main/1");
    assert!(switches(&world));
}

#[test]
fn a_failed_switchover_is_retried_after_a_delay() {
    let mut world = World::with_postgres();
    let id = start(&mut world, "pg-main", OperationKind::Update);
    refuse(&mut world, "pg-main/1");
    world.state.operations.get_mut(&id).expect("it runs").attempts = 1;
    assert!(!switches(&world));
    world.now = world.now.after(Millis::seconds(2));
    assert!(switches(&world));
}

#[test]
fn a_member_that_serves_again_must_stay_so_for_a_while() {
    let mut world = web(2);
    settles(&mut world, RESTART, 1);
    let soaks = next(&world).expect("it serves");
    assert_eq!(soaks.status.code(), "member-soaking");
    world.must(CommandKind::Advance(Box::new(soaks)));
    assert_eq!(next(&world), None);
    world.now = world.now.after(Millis::seconds(2));
    assert_eq!(next(&world).and_then(|next| next.step), Some(Step::Choose));
}

#[test]
fn the_status_names_the_awaited_member_and_the_reason() {
    let mut world = web(1);
    settles(&mut world, RESTART, 1);
    for (running, ready, lacks) in
        [(false, false, "not running"), (true, false, "not ready"), (true, true, "has not caught up")]
    {
        let seen = seen(&mut world, "web/1");
        (seen.running, seen.ready, seen.caught_up) = (running, ready, false);
        assert_eq!(told(&world), format!("waiting for web/1 on vps-1: {lacks}"));
    }
    world.down(1);
    assert_eq!(told(&world), "waiting for web/1 on vps-1: host is down");
}

#[test]
fn a_member_that_comes_up_gets_a_newer_revision_only_if_it_surely_does_not_serve() {
    let mut world = web(3);
    settles(&mut world, OperationKind::Update, 1);
    fail(&mut world, "web/1");
    assert!(!takes(&world), "there is nothing newer");
    renew(&mut world, "web/1");
    assert!(takes(&world));
    row(&mut world, "web/1").observed = None;
    assert!(!takes(&world), "nothing is known of it");
}

#[test]
fn a_restart_that_goes_wrong_is_no_update() {
    let mut world = web(3);
    settles(&mut world, RESTART, 1);
    renew(&mut world, "web/1");
    fail(&mut world, "web/1");
    assert!(!takes(&world));
}

/// Its agent cannot create the updated container.
#[test]
fn a_member_that_serves_as_before_is_not_stopped_while_another_one_does_not_serve() {
    let mut world = web(3);
    settles(&mut world, OperationKind::Update, 1);
    renew(&mut world, "web/1");
    let kept = row(&mut world, "web/1");
    (kept.told, kept.seen_under) = (Some(1), 1);
    let before = seen(&mut world, "web/1");
    (before.container_hash, before.successor) = ("older".to_owned(), "image missing".to_owned());
    assert!(row(&mut world, "web/1").is_kept());
    seen(&mut world, "web/2").ready = false;
    assert!(!takes(&world));
    seen(&mut world, "web/2").ready = true;
    assert!(takes(&world));
}

#[test]
fn a_refused_stop_is_left_for_another_member_only_if_that_one_does_not_serve() {
    let mut world = web(3);
    settles(&mut world, OperationKind::Update, 2);
    refuse(&mut world, "web/2");
    let goes_on = |world: &World| next(world).and_then(|next| next.step) == Some(Step::Choose);
    assert!(!goes_on(&world), "nobody else has anything newer");
    renew(&mut world, "web/1");
    assert!(!goes_on(&world), "the other one serves");
    fail(&mut world, "web/1");
    assert!(goes_on(&world));
}

#[test]
fn a_restart_does_not_skip_a_member_whose_stop_is_refused() {
    let mut world = web(3);
    settles(&mut world, RESTART, 2);
    refuse(&mut world, "web/2");
    renew(&mut world, "web/1");
    fail(&mut world, "web/1");
    assert_eq!(told(&world), "web/2 cannot be stopped: guard `another member leads` failed");
    assert_eq!(next(&world).and_then(|next| next.step), None);
}

#[test]
fn a_removal_reports_the_remaining_members_once() {
    let mut world = web(1);
    world.must(CommandKind::RemoveService { service: name("web"), destroy: false });
    let left = next(&world).expect("it has something to tell");
    assert_eq!(left.status.text(), "waiting for members to be removed: web/1 on vps-1");
    world.must(CommandKind::Advance(Box::new(left)));
    assert_eq!(next(&world), None);
}

#[test]
fn of_two_that_are_to_go_already_neither_gets_another_order() {
    let mut world = web(3);
    start(&mut world, "web", OperationKind::Update);
    for slot in ["web/1", "web/2"] {
        renew(&mut world, slot);
        refuse(&mut world, slot);
    }
    assert_eq!(told(&world), "web/2 cannot be stopped: guard `another member leads` failed");
}

/// The first server has a new image, and waits for peers with the same one. Two of five hosts are down.
#[test]
fn an_intended_outage_still_waits_for_another_members_pending_stop() {
    let mut world =
        super::families::world_of(5, serde_json::json!({ "files": { "kind": "s3", "hosts": 5 } }));
    world.run_for(Millis::seconds(120));
    start(&mut world, "files", OperationKind::Update);
    let first = row(&mut world, "files/1").rendering.as_mut().expect("it runs");
    Arc::make_mut(&mut first.rendered).image = "another:1".to_owned();
    let waits = seen(&mut world, "files/1");
    waits.ready = false;
    waits.facts.insert("waiting".to_owned(), "yes".to_owned());
    for slot in ["files/4", "files/5"] {
        let host = row(&mut world, slot).host.clone();
        world.down((1..=5).find(|number| host_id(*number) == host).expect("it joined"));
    }
    renew(&mut world, "files/2");
    assert_eq!(told(&world), "re-creating files/2");
    refuse(&mut world, "files/3");
    assert_eq!(told(&world), "files/3 cannot be stopped: guard `another member leads` failed");
}
