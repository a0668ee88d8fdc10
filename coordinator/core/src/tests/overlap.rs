//! Apps keep a valid login while a password is rotated, also if the rotation is interrupted.

use muster_model::plan::{MemberPlan, TaskKind};
use muster_model::view::OperationState;
use muster_property::committed;
use serde_json::{Value, json};

use super::app_secrets::{app, serves};
use super::outages::fixture;
use super::*;
use crate::plan::secrets::{list, rotation_of};
use crate::state::OperationKind;
use crate::state::command::Verb;
use crate::state::format::{STATE_FORMAT, decode_state, encode_state};

const PASSWORD: &str = "pg-main/user-app";
const OLD: &str = "${secret:pg-main/user-app@retained}";

fn platform(db: &str, settings: Value, apps: &[(&str, Value)]) -> World {
    let mut world = World::new(3);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    let mut services = json!({});
    services[db] = settings;
    for (name, env) in apps {
        services[name] = app(json!({ "replicas": 2, "networks": ["dbnet"], "uses": [db], "env": env }));
    }
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(60));
    world
}

fn postgres() -> World {
    let apps = [
        ("web", json!({ "URL": "${uses:pg-main.url}" })),
        ("fixed", json!({ "PASSWORD": "${uses:pg-main.password}" })),
    ];
    platform("pg-main", json!({ "kind": "postgres", "pool": true }), &apps)
}

fn rotate(world: &mut World, db: &str) -> u64 {
    let kind = rotation_of(&world.state, &name(db), "app").unwrap();
    world.must(CommandKind::StartOperation { service: name(db), kind, seen: None }).operation.unwrap().0
}

/// How many members of a service have this text in their plans.
fn having(state: &State, service: &str, text: &str) -> usize {
    let plans = state.hosts.keys().filter_map(|host| crate::plan::published(state, host));
    let members = plans.flat_map(|plan| plan.members).filter(|it| it.slot.service.as_str() == service);
    members.filter(|it: &MemberPlan| serde_json::to_string(it).unwrap().contains(text)).count()
}

fn is_clean(state: &State) -> bool {
    state.secrets.keys().all(|secret| !secret.contains("@retained"))
}

fn removes_interim(state: &State) -> bool {
    state
        .tasks
        .values()
        .any(|it| matches!(&it.task.what, TaskKind::Exec { argv } if argv.contains(&"remove".to_owned())))
}

#[test]
fn apps_have_the_interim_login_while_the_password_changes() {
    let mut world = postgres();
    let effect = list(&world.state, None).into_iter().find(|it| it.name == PASSWORD).unwrap().rotation;
    assert!(
        effect.ends_with(
            "follow for web; a rolling update follows for fixed, whose new logins fail until then"
        ),
        "{effect}"
    );
    let id = rotate(&mut world, "pg-main");
    world.run_until("the password has changed", |state| {
        state.secrets[PASSWORD].version == 2 && having(state, "pg-main-pool", OLD) == 2
    });
    let login = format!("://muster_interim_app:{OLD}@");
    assert_eq!((having(&world.state, "web", &login), having(&world.state, "fixed", OLD)), (2, 0));
    assert!(world.state.members.of(&name("web")).all(|(_, it)| it.seen().is_some_and(|seen| seen.ready)));
    let bytes = committed(&fixture("state-6-rotation.json"), || encode_state(&world.state));
    assert_eq!(encode_state(&decode_state(&bytes).unwrap()), bytes);

    world.run_until("the interim login is removed", removes_interim);
    assert!(having(&world.state, "web", OLD) == 0 && serves(&world.state, "web"));
    assert_eq!(world.await_end(id), OperationState::Done);
    assert!(is_clean(&world.state));
}

#[test]
fn a_literal_user_name_beside_the_password_changes_to_the_interim_user() {
    const REFERENCE: &str = "${uses:pg-main.password}";
    let url = |path| format!("postgres://app:{REFERENCE}@pg-main:5432{path}");
    let apps = [
        ("pair", json!({ "DB_USER": "app", "DB_NAME": "app", "SMTP_USER": "app", "DB_PASSWORD": REFERENCE })),
        ("file", json!({ "db__username": "app", "db__password_file": "/muster/pg-main/password" })),
        ("url", json!({ "URL": url("/app") })),
        ("libpq", json!({ "PGUSER": "app", "PGPASSWORD": REFERENCE, "URL": url("?sslrootcert=/ca") })),
        ("silent", json!({})),
    ];
    let mut world = platform("pg-main", json!({ "kind": "postgres" }), &apps);
    let effect = list(&world.state, None).into_iter().find(|it| it.name == PASSWORD).unwrap().rotation;
    assert!(
        effect.ends_with(
            "follow for file, pair, silent, url; in between, silent can log in only with a URL from /muster; \
             a rolling update follows for libpq, whose new logins fail until then"
        ),
        "{effect}"
    );
    let id = rotate(&mut world, "pg-main");
    world.run_until("the password has changed", |state| state.secrets[PASSWORD].version == 2);
    for (app, text) in [
        ("pair", r#""DB_USER":"muster_interim_app""#),
        ("pair", r#""DB_NAME":"app""#),
        ("pair", r#""SMTP_USER":"app""#),
        ("pair", &format!(r#""DB_PASSWORD":"{OLD}""#)),
        ("file", r#""db__username":"muster_interim_app""#),
        ("url", &format!("postgres://muster_interim_app:{OLD}@pg-main:5432/app")),
    ] {
        // The host plans with the new password are not published yet.
        let renderings = world.state.members_of(&name(app)).into_values().map(|(_, it)| json!(it.rendering));
        assert_eq!(renderings.filter(|it| it.to_string().contains(text)).count(), 2, "{app}: {text}");
    }
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(having(&world.state, "pair", r#""DB_USER":"app""#), 2);
}

#[test]
fn a_user_has_both_passwords_until_its_apps_are_updated() {
    let mut world = platform("shop", json!({ "kind": "mariadb", "defaults": 2 }), &[("web", json!({}))]);
    world.restarts.clear();
    let id = rotate(&mut world, "shop");
    world.run_until("the servers have both", |state| having(state, "shop", "user-app@retained") == 3);
    world.run_until("the old password is gone", is_clean);
    assert_eq!(world.restarts.len(), 2);
    assert_eq!(world.await_end(id), OperationState::Done);
    world.run_for(Millis::seconds(60));
    assert_eq!(world.restarts.len(), 2, "each member of the app once");
}

#[test]
fn a_cancelled_rotation_leaves_nothing_behind() {
    for version in [1, 2] {
        let mut world = postgres();
        rotate(&mut world, "pg-main");
        world.run_until("it is under way", |state| {
            having(state, "web", OLD) > 0 && state.secrets[PASSWORD].version == version
        });
        world.steer_holder("pg-main", Verb::Cancel);
        world.run_until("the interim login is removed", removes_interim);
        assert_eq!(having(&world.state, "web", OLD), 0);
        world.run_until("the old password is gone", is_clean);
        assert_eq!(world.state.secrets[PASSWORD].version, version);
    }
}

#[test]
fn a_stopped_app_does_not_keep_the_old_password_valid() {
    let mut world = postgres();
    let id = rotate(&mut world, "pg-main");
    world.run_until("it has the interim login", |state| {
        having(state, "web", OLD) == 2 && state.holder(&name("web")).is_none()
    });
    world.request("web", OperationKind::Stop);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert!(is_clean(&world.state) && having(&world.state, "web", OLD) == 0);
}
