//! Password rotation: which secrets change, in what order, and how long the old values are kept.

use muster_model::ids::MemberId;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{next_secret, previous_secret};
use muster_model::time::Millis;
use muster_model::view::OperationState;

use super::{World, host_id, name, spec};
use crate::kind::{MemberFacts, ProcedureStep, ServiceFacts, rotate};
use crate::kinds::golden::{facts, member};
use crate::kinds::kind;
use crate::model::procedure::Procedure;
use crate::plan::secrets::{list, rotation_of};
use crate::state::command::CommandKind;
use crate::state::{OperationKind, SecretRow, State};

const USER: &str = "pg-main/user-app";

fn rotate(world: &mut World, which: &str) -> u64 {
    let kind = rotation_of(&world.state, &name("pg-main"), which).unwrap();
    world
        .must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None })
        .operation
        .unwrap()
        .0
}

#[test]
fn a_users_password_changes_and_the_one_before_is_forgotten() {
    let mut world = World::with_postgres();
    let before = world.state.secrets[USER].clone();
    let counters = |world: &World| world.state.hosts.values().map(|host| host.plan_counter).min();
    let published = counters(&world);
    let id = rotate(&mut world, "app");
    world.run_until("the new one is the present one", |state| state.secrets[USER].version == 2);
    // An agent may still have to log in with it.
    assert_eq!(world.state.secrets[&previous_secret(USER)], before);
    assert_eq!(world.state.secrets[USER].sealed, format!("value of {}", next_secret(USER)));
    assert_eq!(world.await_end(id), OperationState::Done);
    assert!(world.state.secrets.keys().all(|secret| !secret.contains('@')));
    assert_eq!(world.state.secrets[USER].version, 2);
    assert!(world.state.secrets[USER].changed > before.changed);
    // Plans hold only the names of secrets, but a changed value still causes a new plan.
    world.run_until("published", |_| true);
    assert!(counters(&world) > published);
    let log: Vec<&str> = world.operation(id).log.iter().map(|(_, line)| line.as_str()).collect();
    let place = |what: &str| {
        log.iter().position(|line| line.contains(what)).unwrap_or_else(|| panic!("{what}: {log:?}"))
    };
    let verified = log.iter().rposition(|line| line.contains("the new passwords")).unwrap();
    assert!(place("changed pg-main/user-app") < place("the new passwords"));
    assert!(place("the new passwords") < place("deleted the previous secret values"));
    assert!(place("deleted the previous secret values") < verified);
    let tasks = world.operation(id).procedure.as_ref().unwrap();
    assert!(tasks.answers[0].0.contains("is given the new passwords"), "{tasks:?}");
    assert!(tasks.asked.as_ref().unwrap().contains("app logs in with the new password"), "{tasks:?}");
    // Nothing was restarted for it.
    let restarts = world.restarts.len();
    world.run_for(Millis::seconds(20));
    assert_eq!(world.restarts.len(), restarts);
}

#[test]
fn one_request_rotates_all_secrets_together_and_only_once() {
    let mut world = World::with_postgres();
    let id = rotate(&mut world, "");
    assert_eq!(world.await_end(id), OperationState::Done);
    let versions: Vec<u64> =
        list(&world.state, Some(&name("pg-main"))).iter().map(|one| one.version).collect();
    assert_eq!(versions, [2; 7], "superuser, replication, rewind, restapi, probe, tls, app");
    let OperationKind::Procedure(asked) = world.operation(id).kind.clone() else { panic!() };
    // A leader that sees the finished procedure again generates no further value.
    assert_eq!(rotate::next_values_needed(&asked, &world.state.secrets), Vec::<String>::new());
}

#[test]
fn a_removed_user_does_not_block_a_rotation() {
    let mut world = World::with_postgres();
    let users = serde_json::json!({ "pg-main": { "kind": "postgres", "users": [{ "name": "other" }] } });
    world.apply_spec(&spec(users));
    world.run_until("made", |state| state.secrets.contains_key("pg-main/user-other"));
    let shown: Vec<String> =
        list(&world.state, Some(&name("pg-main"))).into_iter().map(|secret| secret.name).collect();
    assert!(
        shown.contains(&"pg-main/user-other".to_owned()) && !shown.contains(&USER.to_owned()),
        "{shown:?}"
    );
    let refused = rotation_of(&world.state, &name("pg-main"), "app").unwrap_err();
    assert!(refused.contains("no user"), "{refused}");
    // Verifying the password of a removed user would fail until the operation paused.
    let id = rotate(&mut world, "");
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(world.state.secrets[USER].version, 1);
}

/// A database with a replica that has stopped streaming for longer than the grace period.
fn with_a_stuck_replica() -> World {
    let mut world = World::with_postgres();
    let leader = world.leaders[&name("pg-main")];
    let members = world.state.members_of(&name("pg-main"));
    let replica = members.values().map(|(id, _)| *id).find(|id| *id != leader).unwrap();
    let row = world.state.members.get_mut(replica).unwrap();
    let seen = row.observed.as_mut().unwrap();
    seen.ready = false;
    seen.flag(muster_model::reason::MemberFlag::NotStreaming);
    world.now = world.now.after(Millis::seconds(200));
    world
}

#[test]
fn a_rotation_is_abandoned_for_an_urgent_procedure() {
    let mut world = with_a_stuck_replica();
    let id = rotate(&mut world, "app");
    for _ in 0..10 {
        // Skip the fake agents, which would report the replica as healthy.
        world.lead();
    }
    let ended = world.operation(id);
    assert_eq!(ended.state(), OperationState::Failed, "{}", ended.status);
    assert!(
        ended.status.text().contains("interrupted by the urgent procedure `reclone`"),
        "{}",
        ended.status
    );
    let runs = |op: &&crate::state::Operation| op.outcome.is_none();
    assert!(
        world.state.operations.values().find(runs).is_some_and(|op| op.status.code() == "postgres-recloning")
    );
}

#[test]
fn a_paused_rotation_does_not_complete_automatically() {
    let mut world = World::new(3);
    let shop = name("shop");
    world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb" } })));
    world.run_until("ready", |state| state.members_of(&shop).len() == 3 && super::all_ready(state));
    world.run_for(Millis::seconds(20));
    let kind = rotation_of(&world.state, &shop, "app").unwrap();
    let started = world.must(CommandKind::StartOperation { service: shop, kind, seen: None });
    let id = started.operation.unwrap().0;
    world.lead();
    let row = world.state.operations.get_mut(&muster_model::ids::OperationId(id)).unwrap();
    let waits = super::paused(super::test_reason("late"));
    row.needs_operator = Some(waits);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(world.state.secrets["shop/user-app"].version, 2, "an end without new passwords");
}

#[test]
fn what_cannot_be_changed_is_refused_with_the_reason() {
    let mut world = World::with_postgres();
    let refused = |world: &World, service: &str, which: &str| {
        rotation_of(&world.state, &name(service), which).unwrap_err()
    };
    assert!(refused(&world, "pg-main", "nobody").contains("muster secret ls pg-main"));
    assert!(refused(&world, "pg-main", "user-app@next").contains("no user"));
    assert!(refused(&world, "pg-main-etcd", "").contains("has no passwords"));
    world.apply_spec(&spec(
        serde_json::json!({ "pg-main": { "kind": "postgres" }, "bus": { "kind": "nats" } }),
    ));
    world.run_until("made", |state| state.secrets.contains_key("bus/user-app"));
    assert!(refused(&world, "bus", "app").contains("not supported for a service of kind `nats`"));
    assert!(refused(&world, "bus", "").contains("not supported for a service of kind `nats`"));
}

/// A service of a kind with its secrets, and what the procedure does next.
fn next(
    kind_name: &str,
    secrets: &[&str],
    arguments: &[&str],
    answers: &[(String, TaskOutcome)],
    stopped: bool,
) -> ProcedureStep {
    let members = (1..=3).map(|slot| {
        let mut member = member(slot, "", true);
        if stopped {
            member.started = false;
            member.stopped = true;
        }
        member
    });
    next_with(members.collect(), kind_name, secrets, arguments, answers)
}

fn next_with(
    members: Vec<MemberFacts>,
    kind_name: &str,
    secrets: &[&str],
    arguments: &[&str],
    answers: &[(String, TaskOutcome)],
) -> ProcedureStep {
    let service = name("svc");
    let settings = match kind_name {
        "redis" => serde_json::json!({ "kind": "redis", "mode": "cluster" }),
        other => serde_json::json!({ "kind": other, "users": [{ "name": "app", "policy": "readwrite" }] }),
    };
    let spec: muster_model::spec::ServiceSpec = serde_json::from_value(settings).unwrap();
    let row = |version| SecretRow {
        sealed: String::new(),
        version,
        changed: Default::default(),
        certificate: None,
    };
    let secrets = secrets.iter().map(|text| {
        let (name, version) = text.split_once('=').unwrap_or((text, "1"));
        (format!("svc/{name}"), row(version.parse().unwrap()))
    });
    let secrets = secrets.collect();
    let facts = ServiceFacts { secrets: &secrets, ..facts(&service, &spec, members) };
    let procedure = Procedure {
        name: rotate::NAME.to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: arguments.iter().map(|what| (format!("svc/{what}"), "1".to_owned())).collect(),
    };
    rotate::proceed(kind(kind_name).unwrap().require_rotation().unwrap(), &facts, &procedure, answers)
}

#[test]
fn redis_accepts_both_passwords_everywhere_before_the_new_one_is_used() {
    let mut answers = Vec::new();
    let secrets = ["replica", "replica@next", "user-app", "user-app@next"];
    let mut labels = Vec::new();
    let last = loop {
        match next("redis", &secrets, &["replica", "user-app"], &answers, false) {
            ProcedureStep::Task { label, task, .. } => {
                let text = format!("{:?}", task.what);
                assert!(text.contains("${secret:svc/replica@next}"), "{text}");
                assert!(!text.contains("masterauth"), "it is in no file yet: {text}");
                answers.push((label.clone(), TaskOutcome::Done { answer: String::new() }));
                labels.push(label.split(" @").next().unwrap_or_default().to_owned());
            }
            other => break other,
        }
    };
    let accepts = |slot| format!("svc/{slot} accepts the new passwords");
    assert_eq!(labels, [1, 2, 3].map(accepts));
    assert_eq!(last, ProcedureStep::Promote(vec!["svc/replica".to_owned(), "svc/user-app".to_owned()]));
}

#[test]
fn a_task_that_keeps_failing_pauses_the_rotation() {
    let secrets = ["user-app", "user-app@next"];
    let mut answers = Vec::new();
    for _ in 0..20 {
        let ProcedureStep::Task { label, .. } = next("redis", &secrets, &["user-app"], &answers, false)
        else {
            panic!()
        };
        answers.push((label, TaskOutcome::Failed { why: "NOPERM".to_owned() }));
    }
    let last = next("redis", &secrets, &["user-app"], &answers, false);
    assert!(matches!(last, ProcedureStep::NeedsOperator { reason, .. } if reason.text().contains("NOPERM")));
}

#[test]
fn the_login_of_an_s3_deployment_changes_while_all_members_are_stopped() {
    assert!(
        matches!(next("s3", &["root", "root@next"], &["root"], &[], false), ProcedureStep::Stop(all) if all.len() == 3)
    );
    let promoted = next("s3", &["root", "root@next"], &["root"], &[], true);
    assert_eq!(promoted, ProcedureStep::Promote(vec!["svc/root".to_owned()]));
    let changed = ["root=2", "root@previous"];
    assert!(
        matches!(next("s3", &changed, &["root"], &[], true), ProcedureStep::Start(all) if all.len() == 3)
    );
    assert!(matches!(next("s3", &changed, &["root"], &[], false), ProcedureStep::ForgetPrevious(_)));
    assert!(matches!(next("s3", &["root=2"], &["root"], &[], false), ProcedureStep::Done(_)));
}

#[test]
fn the_key_of_an_s3_user_changes_without_a_stop() {
    let secrets = ["user-app", "user-app@next"];
    let ProcedureStep::Task { label, task, .. } = next("s3", &secrets, &["user-app"], &[], false) else {
        panic!()
    };
    assert!(format!("{:?}", task.what).contains("svc/user-app@next"));
    let answers = [(label, TaskOutcome::Done { answer: String::new() })];
    assert!(matches!(next("s3", &secrets, &["user-app"], &answers, false), ProcedureStep::Promote(_)));
}

/// The other servers may already require the new key while clients still get the old one.
#[test]
fn a_key_that_may_have_been_changed_is_changed_again_through_a_member_that_is_left() {
    let secrets = ["user-app", "user-app@next"];
    let lost = MemberFacts { host_up: false, seen: None, ..member(1, "", false) };
    let left = vec![lost, member(2, "", true), member(3, "", true)];
    let next =
        |answers: &[(String, TaskOutcome)]| next_with(left.clone(), "s3", &secrets, &["user-app"], answers);
    assert!(matches!(next(&[]), ProcedureStep::Wait(_)), "nothing was begun");
    let unknown = ("the users get their new keys".to_owned(), TaskOutcome::Interrupted);
    let ProcedureStep::Task { label, task, .. } = next(std::slice::from_ref(&unknown)) else {
        panic!("it waits")
    };
    assert_eq!((&label, task.member), (&unknown.0, MemberId(2)));
    let answers = [unknown, (label, TaskOutcome::Done { answer: String::new() })];
    assert!(matches!(next(&answers), ProcedureStep::Promote(_)));
}

/// Otherwise its container would keep the old credentials, which its peers reject.
#[test]
fn a_member_lost_before_its_stop_restarts_with_the_new_credentials() {
    let mut world = super::shut_out::files();
    let files = name("files");
    let kind = rotation_of(&world.state, &files, "root").unwrap();
    world.must(CommandKind::StartOperation { service: files.clone(), kind, seen: None });
    let started = |state: &State| state.members_of(&files).values().filter(|(_, m)| m.started).count();
    let all = started(&world.state);
    while started(&world.state) == all {
        world.lead();
    }
    let (lost, host) =
        world.state.members_of(&files).values().map(|(id, m)| (*id, m.host.clone())).next().unwrap();
    world.down((1..=9).find(|number| host_id(*number) == host).unwrap());
    world.run_until("the new login is the present one", |state| state.secrets["files/root"].version == 2);
    let asked: Vec<MemberId> =
        world.state.members_of(&files).values().filter(|(_, m)| m.restarts > 0).map(|(id, _)| *id).collect();
    assert_eq!(asked, [lost]);
}
