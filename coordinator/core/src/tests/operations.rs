//! Updates, switchovers, restarts, rollbacks, removals.

use muster_model::view::OperationState;

use super::*;
use crate::reconcile::rollback_of;
use crate::state::OperationKind;
use crate::state::command::Verb;

fn image(tag: &str) -> Arc<PlatformSpec> {
    spec(serde_json::json!({ "pg-main": { "kind": "postgres", "image": format!("muster/postgres:{tag}") } }))
}

fn slots_in_order(world: &World, since: usize) -> Vec<String> {
    world.restarts[since..].iter().map(|(id, _)| world.state.members[id].slot.to_string()).collect()
}

#[test]
fn an_update_takes_replicas_first_and_the_leader_last_after_a_switchover() {
    let mut world = World::with_postgres();
    let leader = world.leaders[&name("pg-main")];
    let since = world.restarts.len();
    world.apply_spec(&image("15-next"));
    world.run_until("an operation", |state| !state.operations.is_empty());
    assert_eq!(world.await_end(1), OperationState::Done);
    let order = slots_in_order(&world, since);
    assert_eq!(order.len(), 3, "{order:?}");
    assert_eq!(order[2], world.state.members[&leader].slot.to_string(), "the old leader last");
    assert_ne!(world.leaders[&name("pg-main")], leader);
    let all_new = world
        .state
        .members_of(&name("pg-main"))
        .into_values()
        .all(|(_, m)| m.rendering.as_ref().is_some_and(|r| r.rendered.image.ends_with("15-next")));
    assert!(all_new);
}

#[test]
fn a_member_promoted_meanwhile_switches_over_before_it_stops() {
    let mut world = World::with_postgres();
    (world.usurper, world.guards_lead) = (true, true);
    let since = world.restarts.len();
    world.apply_spec(&image("15-next"));
    world.run_until("refused", |s| {
        let mut members = s.members.values();
        members.any(|m| m.observed.as_ref().is_some_and(|seen| !seen.refused.is_empty()))
    });
    assert_eq!(world.restarts.len(), since, "nothing was stopped");
    assert_eq!(world.await_end(1), OperationState::Done);
    assert_eq!(slots_in_order(&world, since).len(), 3, "each once");
}

#[test]
fn an_image_that_never_becomes_healthy_pauses_after_one_member_and_rolls_back() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    let since = world.restarts.len();
    world.apply_spec(&image("broken"));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    assert_eq!(world.restarts.len() - since, 1, "one member only");
    let reason = world.operation(1).needs_operator.clone().unwrap();
    assert!(
        reason.reason.text().contains("pg-main/") && reason.reason.text().contains("not ready"),
        "{reason:?}"
    );
    assert!(reason.remedy.contains("muster service rollback pg-main"), "{reason:?}");
    let back = world.must(CommandKind::StartOperation {
        service: name("pg-main"),
        kind: OperationKind::Rollback,
        seen: None,
    });
    let id = back.operation.unwrap().0;
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(world.operation(1).state(), OperationState::Cancelled);
    assert!(all_ready(&world.state));
    assert_eq!(world.restarts.len() - since, 2, "only the broken member again");
    world.run_for(Millis::seconds(60));
    assert_eq!(world.restarts.len() - since, 2, "the broken revision is not deployed again");
}

#[test]
fn after_two_images_that_do_not_work_back_means_the_one_that_did() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    for tag in ["broken-1", "broken-2"] {
        world.apply_spec(&image(tag));
        let stuck = |state: &State| state.operations.values().any(|op| op.needs_operator.is_some());
        world.run_until("paused", stuck);
        assert_eq!(rollback_of(&world.state, &name("pg-main")).name(), "rollback");
    }
    let kind = rollback_of(&world.state, &name("pg-main"));
    assert_eq!(kind, OperationKind::RollbackTo { revision: revision(1), scope: Default::default() });
    let id = world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    assert_eq!(world.await_end(id.operation.unwrap().0), OperationState::Done);
    assert!(all_ready(&world.state));
    let spec = &world.state.services[&name("pg-main")].spec;
    assert!(!format!("{spec:?}").contains("broken"), "{spec:?}");
}

#[test]
fn a_failed_update_rolls_back_automatically_if_configured() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&spec(serde_json::json!({ "pg-main": {
        "kind": "postgres", "image": "muster/postgres:broken", "update": { "on_failure": "rollback", "deadline": "20s" }
    } })));
    world.run_until("rolled back", |s| s.operations.values().any(|op| op.kind == OperationKind::Rollback));
    assert_eq!(world.await_end(2), OperationState::Done);
    assert_eq!(world.operation(1).state(), OperationState::RolledBack);
    assert!(all_ready(&world.state));
    assert_eq!(world.state.operations.len(), 2);
}

#[test]
fn a_cancelled_update_restarts_only_on_request() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&image("broken"));
    world.run_until("an operation", |state| !state.operations.is_empty());
    world.must(CommandKind::SteerOperation { operation: OperationId(1), verb: Verb::Cancel });
    assert_eq!(world.await_end(1), OperationState::Cancelled);
    world.run_for(Millis::seconds(60));
    assert_eq!(world.state.operations.len(), 1);
    world.must(CommandKind::StartOperation {
        service: name("pg-main"),
        kind: OperationKind::Update,
        seen: None,
    });
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
}

#[test]
fn a_switchover_is_believed_when_the_new_leader_was_seen() {
    let mut world = World::with_postgres();
    let service = name("pg-main");
    let kind = OperationKind::Switchover { to: Some(3) };
    let id = world
        .must(CommandKind::StartOperation { service: service.clone(), kind, seen: None })
        .operation
        .unwrap();
    assert_eq!(world.await_end(id.0), OperationState::Done);
    assert_eq!(world.leaders[&service], world.state.members_of(&service)[&3].0);
}

#[test]
fn a_refused_switchover_is_tried_a_few_times_and_then_waits_for_an_operator() {
    let mut world = World::with_postgres();
    world.refuse_switch = Some("lag 5 MiB".to_owned());
    let kind = OperationKind::Switchover { to: Some(3) };
    let id = world
        .must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None })
        .operation
        .unwrap();
    world.run_until("paused", |s| s.operations[&id].needs_operator.is_some());
    let operation = world.operation(id.0);
    assert!(operation.needs_operator.as_ref().unwrap().reason.text().contains("lag 5 MiB"));
    let tries = operation.log.iter().filter(|(_, line)| line.starts_with("switchover to")).count();
    assert_eq!(tries, 5);
    world.refuse_switch = None;
    world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Continue });
    assert_eq!(world.await_end(id.0), OperationState::Done);
}

#[test]
fn a_restart_takes_every_member_once_the_leader_last() {
    let mut world = World::with_postgres();
    let since = world.restarts.len();
    let kind = OperationKind::Restart { slot: None };
    let id = world
        .must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None })
        .operation
        .unwrap();
    assert_eq!(world.await_end(id.0), OperationState::Done);
    let order = slots_in_order(&world, since);
    assert_eq!(order, ["pg-main/2", "pg-main/3", "pg-main/1"]);
}

#[test]
fn a_resumed_restart_ends_only_when_its_member_is_back() {
    let mut world = World::with_postgres();
    // The member's agent ignores its plan.
    world.silent.insert(world.state.members_of(&name("pg-main"))[&2].1.host.clone());
    let kind = OperationKind::Restart { slot: Some(2) };
    let id = world
        .must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None })
        .operation
        .unwrap();
    world.run_until("paused", |s| s.operations[&id].needs_operator.is_some());
    world.must(CommandKind::SteerOperation { operation: id, verb: Verb::Continue });
    world.run_for(Millis::seconds(20));
    assert_eq!(world.operation(id.0).outcome, None);
    world.silent.clear();
    assert_eq!(world.await_end(id.0), OperationState::Done);
}

#[test]
fn one_operation_at_a_time_holds_a_service_and_its_children() {
    let mut world = World::with_postgres();
    let restart = |service: &str| CommandKind::StartOperation {
        service: name(service),
        kind: OperationKind::Restart { slot: None },
        seen: None,
    };
    world.must(restart("pg-main-etcd"));
    let held = world.propose(restart("pg-main")).unwrap_err();
    assert!(matches!(held, Rejected::Held { .. }), "{held}");
}

#[test]
fn an_advance_on_an_older_epoch_is_refused() {
    let mut world = World::with_postgres();
    let kind = OperationKind::Restart { slot: None };
    world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
    let advance = reconcile::run(&world.state, world.now)
        .into_iter()
        .find(|command| matches!(command.what, CommandKind::Advance(_)))
        .unwrap();
    world.command(&advance).unwrap();
    assert!(world.command(&advance).is_err());
}

#[test]
fn a_removed_service_goes_with_its_children_and_is_forgotten() {
    let mut world = World::with_postgres();
    let id = world
        .must(CommandKind::RemoveService { service: name("pg-main"), destroy: false })
        .operation
        .unwrap();
    assert_eq!(world.await_end(id.0), OperationState::Done);
    assert!(world.state.services.is_empty());
    assert!(world.state.members.is_empty());
    world.apply_spec(&spec(serde_json::json!({})));
}

#[test]
fn a_change_that_only_reloads_files_reaches_all_members_without_an_operation() {
    let mut world = World::with_postgres();
    let since = world.restarts.len();
    world.apply_spec(&spec(serde_json::json!({ "pg-main": { "kind": "postgres", "replace_after": "1h" } })));
    world.run_for(Millis::seconds(10));
    assert_eq!(world.restarts.len(), since);
    assert!(world.state.operations.is_empty());
    let at_newest = world
        .state
        .members_of(&name("pg-main"))
        .into_values()
        .all(|(_, m)| m.rendering.as_ref().is_some_and(|r| r.revision == revision(2)));
    assert!(at_newest);
}

#[test]
fn a_pending_restart_runs_once_per_revision() {
    let mut world = World::with_postgres();
    world.asks_for_restart = true;
    world.run_for(Millis::seconds(120));
    // Each member restarts once, the primary last and after a switchover, although the pending restart never clears.
    let restarts =
        world.state.operations.values().filter(|op| matches!(op.kind, OperationKind::Restart { .. }));
    assert_eq!(restarts.count(), 3);
    world.run_for(Millis::seconds(600));
    assert_eq!(world.state.operations.len(), 3);
}

#[test]
fn an_update_to_another_major_version_stops_after_the_first_member() {
    let mut world = World::with_postgres();
    world.versions = ("15.20".to_owned(), "16.1".to_owned());
    world.run_for(Millis::seconds(5));
    // The tag does not reveal the major version.
    world.apply_spec(&image("newest"));
    world.run_until("paused", |s| s.operations.values().any(|op| op.needs_operator.is_some()));
    let reason = world.operation(1).needs_operator.clone().unwrap().reason;
    assert!(reason.text().contains("PostgreSQL 15.20 and 16.1 are different major versions"), "{reason}");
    let local = crate::status::view::Local { now: world.now, ..Default::default() };
    let page = crate::status::view::service(&world.state, &local, &name("pg-main")).unwrap().details;
    assert!(page.iter().any(|line| line.starts_with("versions: ")), "{page:?}");
    assert!(page.contains(&"backup: none".to_owned()), "{page:?}");
}

#[test]
fn only_an_automatic_rollback_is_reported_as_one() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&spec(serde_json::json!({ "pg-main": {
        "kind": "postgres", "image": "muster/postgres:broken", "update": { "on_failure": "rollback", "deadline": "20s" }
    } })));
    let calm = |s: &State| !s.operations.is_empty() && s.operations.values().all(|op| op.outcome.is_some());
    world.run_until("rolled back", |s| calm(s) && all_ready(s));
    world.run_for(Millis::seconds(5));
    let said = |world: &World| {
        let local = crate::status::view::Local { now: world.now, ..Default::default() };
        let page = crate::status::view::service(&world.state, &local, &name("pg-main")).unwrap().details;
        page.iter().any(|line| line.starts_with("rolled back automatically"))
    };
    assert!(said(&world));
    world.apply_spec(&image("15-next"));
    world.run_until("updated", |s| calm(s) && all_ready(s));
    assert!(!said(&world));
    let kind = OperationKind::Rollback;
    let back = CommandKind::StartOperation { service: name("pg-main"), kind, seen: None };
    let id = world.command(&Command::from_actor("admin", None, back)).unwrap().operation.unwrap();
    assert_eq!(world.await_end(id.0), OperationState::Done);
    assert!(!said(&world), "an operator wanted that");
}

#[test]
fn what_does_not_fit_is_known_before_it_ends_any_housekeeping() {
    let mut world = World::with_postgres();
    let housekeeping = crate::model::procedure::Procedure {
        name: "heal".to_owned(),
        why: String::new(),
        can_wait: true,
        arguments: BTreeMap::new(),
    };
    let start = |kind| CommandKind::StartOperation { service: name("pg-main"), kind, seen: None };
    world.must(start(OperationKind::Procedure(housekeeping)));
    let refusal = |kind| {
        let command = Command::from_actor("admin", None, start(kind));
        crate::apply::refusal(&world.state, &command, world.now)
    };
    assert!(
        matches!(refusal(OperationKind::Rollback), Some(Rejected::Unfit { .. })),
        "there is no revision before"
    );
    assert_eq!(refusal(OperationKind::Restart { slot: None }), None);
    assert!(world.operation(1).outcome.is_none());
}

#[test]
fn secrets_are_destroyed_with_the_data_unless_still_needed() {
    let user = |service: &str| serde_json::json!({ "kind": "app", "image": "demo/web:1", "networks": ["dbnet"], "uses": [{ "service": service }] });
    for (destroy, used) in [(true, false), (true, true), (false, false)] {
        let mut world = World::with_postgres();
        let mut services = postgres();
        if used {
            services["web"] = user("pg-main");
            world.apply_spec(&spec(services));
            world.run_until("the app runs", |s| s.members.len() == 9 && all_ready(s));
        }
        assert!(!world.state.secrets.is_empty());
        world.must(CommandKind::RemoveService { service: name("pg-main"), destroy });
        world.run_until("removed", |s| !s.services.contains_key(&name("pg-main")));
        assert_eq!(world.state.secrets.is_empty(), destroy && !used, "{:?}", world.state.secrets.keys());
    }
}
