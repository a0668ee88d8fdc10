//! Declared secrets on a running platform: waiting for them, new values, plans and recovery.

use muster_model::spec::declared_secret;
use muster_model::view::{PlanSection, PlanView, SECRET_NOT_SET};
use muster_spec::Places;
use serde_json::{Value, json};

use super::*;
use crate::plan::secrets::{list_declared, removal_refusal, rotation_of};
use crate::recovery::state_copy::StateCopy;
use crate::review::{app_review, dry_run};
use crate::state::format::PINS_FORMAT;
use crate::status::view;

pub fn upgraded(hosts: usize) -> World {
    let mut world = World::new(hosts);
    world.must(CommandKind::RaiseFormat { to: PINS_FORMAT });
    world
}

pub fn app(mut settings: Value) -> Value {
    (settings["kind"], settings["image"]) = ("app".into(), "app:1".into());
    settings
}

/// A spec with these services, the generated secret `key` and the external secret `smtp`.
pub fn with_secrets(services: &Value) -> Arc<PlatformSpec> {
    let secrets = json!({ "key": { "generate": 32 }, "smtp": { "external": true } });
    let spec = json!({ "muster": 1, "platform": "demo", "secrets": secrets, "services": services });
    Arc::new(serde_json::from_value(spec).unwrap())
}

pub fn plan_of(world: &World, spec: &Arc<PlatformSpec>) -> PlanView {
    dry_run::plan(&world.state, spec, &Places::default(), world.now, &[])
}

pub fn serves(state: &State, service: &str) -> bool {
    let members = state.members_of(&name(service));
    let is_ready =
        |row: &crate::state::Member| row.pending.is_none() && row.seen().is_some_and(|seen| seen.ready);
    !members.is_empty() && members.values().all(|(_, row)| is_ready(row))
}

fn set(world: &mut World, secret: &str) {
    let name = declared_secret(&name(secret));
    let replaces = world.state.secrets.get(&name).map_or(0, |row| row.version);
    world.must(CommandKind::PutSecret { name, sealed: "value".to_owned(), replaces, certificate: None });
}

/// The services whose containers are created while `change` takes effect, once for each container.
fn recreated(world: &mut World, change: impl FnOnce(&mut World)) -> Vec<String> {
    world.restarts.clear();
    change(world);
    world.run_for(Millis::seconds(60));
    world.restarts.iter().map(|(id, _)| world.state.members[id].slot.service.to_string()).collect()
}

fn services() -> Value {
    json!({
        "mail": app(json!({ "env": { "SMTP_PASSWORD": "${secret:smtp}" } })),
        "web": app(json!({ "replicas": 2, "secrets": ["key"], "uses": ["mail"] })),
        "plain": app(json!({}))
    })
}

#[test]
fn an_unset_secret_holds_only_the_service_that_needs_it() {
    let (mut world, spec) = (upgraded(1), with_secrets(&services()));
    let plan = plan_of(&world, &spec);
    let waits = plan.sections.iter().find(|section| section.code == PlanSection::SECRETS_NOT_SET.0).unwrap();
    assert_eq!(waits.lines, ["mail: secret `smtp` is not set; run `muster secret set smtp`"]);
    assert!(plan.refusals.is_empty() && plan.changes.iter().any(|change| change.what == "secret key"));

    world.apply_spec(&spec);
    world.run_until("the others serve", |state| serves(state, "web") && serves(state, "plain"));
    let sent = plan::secret_names(&plan::published(&world.state, &host_id(1)).unwrap());
    assert_eq!(Vec::from_iter(sent), ["_secret/key"]);
    let mail = view::service(&world.state, &view::Local::default(), &name("mail")).unwrap();
    assert_eq!((mail.health.reasons[0].code(), mail.creating), (SECRET_NOT_SET, false));
    assert!(mail.members[0].detail.contains("muster secret set smtp"), "{:?}", mail.members);

    assert_eq!(recreated(&mut world, |world| set(world, "smtp")), ["mail"]);
    assert!(
        plan::secret_names(&plan::published(&world.state, &host_id(1)).unwrap()).contains("_secret/smtp")
    );
    assert_eq!(plan_of(&world, &spec).sections, []);
}

#[test]
fn a_running_app_keeps_its_container_until_the_secret_of_its_update_is_set() {
    let mut world = upgraded(1);
    world.apply_spec(&with_secrets(&json!({ "web": app(json!({})) })));
    world.run_until("it serves", |state| serves(state, "web"));
    let next = with_secrets(&json!({ "web": app(json!({ "secrets": ["smtp"] })) }));
    assert_eq!(plan_of(&world, &next).changes[0].mark, "+/-");
    assert_eq!(recreated(&mut world, |world| _ = world.apply_spec(&next)), [""; 0]);
    assert_eq!(recreated(&mut world, |world| set(world, "smtp")), ["web"]);
}

#[test]
fn a_new_value_rolls_its_users_and_no_other_service() {
    let mut world = upgraded(3);
    set(&mut world, "smtp");
    world.apply_spec(&with_secrets(&services()));
    world.run_for(Millis::seconds(30));
    assert_eq!(recreated(&mut world, |world| set(world, "key")), ["web", "web"]);
    assert!(world.restarts[0].1 < world.restarts[1].1, "one at a time");
    assert_eq!(recreated(&mut world, |world| set(world, "unused")), [""; 0]);

    let listed = list_declared(&world.state, None);
    let listed: Vec<_> = listed
        .iter()
        .map(|it| (it.name.as_str(), it.version, it.declared.clone().unwrap().used_by))
        .collect();
    assert_eq!(
        listed,
        [("key", 2, vec![name("web")]), ("smtp", 1, vec![name("mail")]), ("unused", 1, Vec::new())]
    );
}

#[test]
fn a_rotated_password_rolls_an_app_only_after_the_database_accepts_it() {
    let mut world = upgraded(3);
    world.must(CommandKind::RaiseFormat { to: crate::state::format::STATE_FORMAT });
    let client = |env: Value| app(json!({ "networks": ["dbnet"], "uses": ["pg-main"], "env": env }));
    let services = json!({
        "pg-main": { "kind": "postgres" },
        "web": client(json!({ "DATABASE_URL": "${uses:pg-main.url}" })),
        "reads-file": client(json!({ "HOST": "${uses:pg-main.host}" }))
    });
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(60));
    let all = crate::plan::secrets::list(&world.state, None);
    let effect = &all.iter().find(|it| it.name == "pg-main/user-app").unwrap().rotation;
    assert!(effect.contains("follow for reads-file, web; in between, reads-file can"), "{effect}");
    let mut held = world.state.clone();
    held.services.get_mut(&name("web")).into_iter().for_each(|row| row.held = Some(row.revision));
    assert!(rotation_of(&held, &name("pg-main"), "app").unwrap_err().contains("`web`"));
    assert!(rotation_of(&held, &name("pg-main"), "probe").is_ok());
    let rolled = recreated(&mut world, |world| {
        let kind = rotation_of(&world.state, &name("pg-main"), "app").unwrap();
        world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
        world.run_until("the password has changed", |state| state.secrets["pg-main/user-app"].version == 2);
        assert!(serves(&world.state, "web"));
        world.run_until("the update begins", |state| !serves(state, "web"));
        assert!(
            world.state.secrets.keys().all(|secret| !secret.contains('@') || secret.ends_with("@retained")),
            "the database has not confirmed the new password"
        );
    });
    assert_eq!(BTreeSet::from_iter(rolled), ["reads-file", "web"].map(str::to_owned).into());
    assert!(app_review::removal_refusal(&world.state, &name("pg-main")).is_some());
    assert_eq!(app_review::removal_refusal(&world.state, &name("web")), None);
}

#[test]
fn a_service_is_in_use_without_a_reference_to_it() {
    let mut world = World::new(3);
    let web = json!({ "kind": "app", "image": "web:1", "networks": ["dbnet"], "uses": ["pg-main"] });
    world.apply_spec(&spec(json!({ "pg-main": { "kind": "postgres" }, "web": web })));
    assert!(app_review::removal_refusal(&world.state, &name("pg-main")).unwrap().contains("`web`"));
}

#[test]
fn a_value_is_deleted_only_when_nothing_declares_or_uses_it() {
    let mut world = upgraded(1);
    world.apply_spec(&with_secrets(&json!({ "web": app(json!({ "env": { "A": "${secret:key}" } })) })));
    world.run_until("it serves", |state| serves(state, "web"));
    let key = name("key");
    assert!(removal_refusal(&world.state, &key).unwrap().contains("declared"));
    world.apply_spec(&spec(json!({ "web": app(json!({})) })));
    assert!(removal_refusal(&world.state, &key).unwrap().contains("web/1"));
    world.run_for(Millis::seconds(30));
    assert_eq!(removal_refusal(&world.state, &key), None);
    world.must(CommandKind::RemoveSecret { name: key.clone() });
    assert!(world.propose(CommandKind::RemoveSecret { name: key }).is_err());
    assert_eq!(list_declared(&world.state, None), []);
}

#[test]
fn a_plan_warns_of_a_literal_password_and_never_shows_it() {
    let mut world = upgraded(1);
    let with = |settings: Value| spec(json!({ "web": app(settings) }));
    let env = |password: &str| json!({ "env": { "DB_PASS": password, "DATABASE_URL": format!("postgres://a:{password}@db") } });
    for (before, now) in
        [(json!({}), env("hunter2")), (env("hunter1"), env("hunter2")), (env("hunter1"), json!({}))]
    {
        world.apply_spec(&with(before));
        let plan = plan_of(&world, &with(now.clone()));
        assert!(
            !plan.changes.is_empty() && !serde_json::to_string(&plan).unwrap().contains("hunter"),
            "{plan:?}"
        );
        let warned = plan.warnings.iter().filter(|line| line.contains("appears to contain a secret"));
        assert_eq!(warned.count(), now["env"].as_object().map_or(0, serde_json::Map::len));
    }
}

#[test]
fn what_0_1_would_misread_waits_for_the_upgrade() {
    let (old, new) = (World::new(3), upgraded(3));
    let refused_at = |world: &World, spec: &Arc<PlatformSpec>| {
        plan_of(world, spec).refusals.into_iter().map(|refusal| refusal.path).collect::<Vec<_>>()
    };
    assert_eq!(refused_at(&old, &with_secrets(&json!({}))), ["secrets"]);
    for (key, value) in [
        ("user", json!("root")),
        ("user", json!(0)),
        ("read_only", json!(false)),
        ("command", json!("sleep 1")),
        ("ports", json!([80])),
        ("volumes", json!([{ "name": "a", "path": "/a", "nocopy": false }])),
        ("env", json!({ "A": "${uses:it.host}" })),
        ("stop", json!({ "timeout": "1m30s" })),
    ] {
        let spec = spec(json!({ "it": app(json!({ key: value, "uses": [{ "service": "it" }] })) }));
        assert_eq!(refused_at(&old, &spec), [format!("services.it.{key}")]);
        assert_eq!(refused_at(&new, &spec), [""; 0]);
    }
    for (service, key) in [
        (json!({ "kind": "gateway" }), "kind"),
        (app(json!({ "routes": [{ "host": "a.example", "port": 80 }] })), "routes"),
        (app(json!({ "update": { "drain": "1s" } })), "update.drain"),
        (json!({ "kind": "postgres", "publish": {} }), "publish"),
        (json!({ "kind": "postgres", "users": ["app"] }), "users"),
        (json!({ "kind": "redis", "maxmemory": "64m" }), "maxmemory"),
    ] {
        assert!(
            refused_at(&old, &spec(json!({ "it": service }))).contains(&format!("services.it.{key}")),
            "{key}"
        );
    }
    let of_0_1 = app(json!({
        "command": ["a"], "env": { "A": "b" }, "user": 33, "ports": [{ "port": 80 }], "stop": { "timeout": "90s" },
        "probe": { "exec": { "argv": ["a"] }, "every": "500ms" }, "files": [{ "path": "/a", "content": "", "mode": "0644" }]
    }));
    assert_eq!(refused_at(&old, &spec(json!({ "it": of_0_1 }))), [""; 0]);
}

#[test]
fn a_rebuilt_or_adopted_app_keeps_its_secrets_and_its_containers() {
    let mut world = upgraded(3);
    let snapshot = world.state.clone();
    set(&mut world, "smtp");
    set(&mut world, "smtp");
    world.apply_spec(&with_secrets(&services()));
    world.run_for(Millis::seconds(30));
    let plans =
        world.state.hosts.keys().map(|host| (host.clone(), plan::published(&world.state, host).unwrap()));
    let rebuilt = StateCopy::of(&world.state).unwrap().rebuild(&plans.collect()).state;
    let render = reconcile::ALL.iter().find(|(name, _)| *name == "render").unwrap().1;
    assert_eq!(render.look(&rebuilt, world.now), []);

    (world.state, world.settled) = (snapshot, None);
    world.state.hosts.values_mut().for_each(|host| host.inventory = Some(Vec::new()));
    let found = crate::recovery::adoption::of(&world.state, &rebuilt, &name("mail")).unwrap();
    assert_eq!(Vec::from_iter(found.secrets.keys()), ["_secret/smtp"]);
    world.must(CommandKind::AdoptService(Box::new(found)));
    assert!(world.state.spec().unwrap().secrets[&name("smtp")].external);
    assert_eq!(render.look(&world.state, world.now), []);
}

/// Makes a host report an agent of 0.1.
fn report_old_agent(world: &mut World, number: usize) {
    let (host, row) = world.state.hosts.clone().into_iter().nth(number).unwrap();
    let facts = HostFacts { agent_version: "0.1.0".to_owned(), features: Vec::new(), ..(*row.facts).clone() };
    let (facts, boot, engine) = (Arc::new(facts), row.boot.clone().unwrap(), row.engine);
    world.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
}

#[test]
fn a_later_member_with_options_is_not_placed_on_an_agent_of_0_1() {
    let mut world = upgraded(1);
    world.apply_spec(&spec(json!({ "web": app(json!({ "init": true })), "plain": app(json!({})) })));
    world.run_until("both serve", |state| serves(state, "web") && serves(state, "plain"));
    let fits = |state: &State, service: &str| {
        let service = name(service);
        let layout = crate::facts::layout_of(&service, &state.services[&service]).unwrap();
        crate::placement::scheduler::choose(state, &service, &layout, 2).is_ok()
    };
    assert!(fits(&world.state, "web"));
    report_old_agent(&mut world, 0);
    assert!(!fits(&world.state, "web") && fits(&world.state, "plain"));
}

#[test]
fn a_published_port_is_refused_on_an_agent_of_0_1() {
    let mut world = upgraded(1);
    report_old_agent(&mut world, 0);
    let publish = json!({ "port": 6000, "allow": ["192.0.2.0/24"] });
    let cache = json!({ "kind": "redis", "mode": "single", "tls": "required", "publish": publish });
    let refusals = plan_of(&world, &spec(json!({ "cache": cache }))).refusals;
    assert!(refusals.iter().any(|one| one.message.contains("need a newer agent on host")), "{refusals:?}");
}

#[test]
fn a_rollback_to_a_reference_to_a_removed_service_is_refused() {
    let mut world = upgraded(1);
    let client = app(json!({ "uses": ["api"], "env": { "API": "${uses:api.host}" } }));
    for web in [client, app(json!({}))] {
        world.apply_spec(&spec(json!({ "api": app(json!({})), "web": web })));
        world.run_for(Millis::seconds(30));
    }
    let refusal = |state: &State| {
        crate::reconcile::rollback_refusal(state, &name("web"), &crate::state::OperationKind::Rollback)
    };
    assert_eq!(refusal(&world.state), None);
    world.state.services.remove(&name("api"));
    assert!(refusal(&world.state).unwrap().contains("`api`"));
}

#[test]
fn a_rollback_to_a_reference_to_a_removed_user_is_refused() {
    let mut world = upgraded(1);
    let web = |user: &str| {
        let uses = json!([{ "service": "cache", "user": user }]);
        app(json!({ "networks": ["cachenet"], "uses": uses, "env": { "URL": "${uses:cache.url}" } }))
    };
    let (both, one) = (json!([{ "name": "old" }, { "name": "new" }]), json!([{ "name": "new" }]));
    let mut refusals = Vec::new();
    for (user, users) in [("old", &both), ("new", &both), ("new", &one)] {
        let cache = json!({ "kind": "redis", "mode": "single", "users": users });
        world.apply_spec(&spec(json!({ "cache": cache, "web": web(user) })));
        let kind = crate::state::OperationKind::Rollback;
        refusals.push(crate::reconcile::rollback_refusal(&world.state, &name("web"), &kind).is_some());
    }
    assert_eq!(refusals, [false, false, true]);
}

#[test]
fn no_rollback_of_an_app_or_of_its_database_empties_a_reference() {
    let services = |pool: bool, part: &str, user: &str| {
        let mut db = json!({ "kind": "postgres", "users": [{ "name": user }], "databases": [{ "name": "shop", "owner": user }] });
        if pool {
            db["pool"] = json!({});
        }
        let (uses, url) = (json!([{ "service": "db", "user": user }]), format!("${{uses:db.{part}}}"));
        spec(
            json!({ "db": db, "web": app(json!({ "networks": ["dbnet"], "uses": uses, "env": { "URL": url } })) }),
        )
    };
    let (pooled, direct) = (services(true, "pool-url", "old"), services(false, "url", "old"));
    let (unused_pool, renamed) = (services(true, "url", "old"), services(false, "url", "new"));
    for (first, second, service, missing) in [
        (&pooled, &direct, "web", Some("`${uses:db.pool-url}`")),
        (&direct, &pooled, "db", Some("`web` refers to `${uses:db.pool-url}`")),
        (&direct, &renamed, "db", Some("user `new` of `db`")),
        (&direct, &pooled, "web", None),
        (&direct, &unused_pool, "db", None),
    ] {
        let mut world = upgraded(3);
        world.apply_spec(first);
        world.apply_spec(second);
        let kind = crate::state::OperationKind::Rollback;
        let refusal = crate::reconcile::rollback_refusal(&world.state, &name(service), &kind);
        assert_eq!(refusal.is_some(), missing.is_some(), "{service}: {refusal:?}");
        assert!(refusal.zip(missing).is_none_or(|(why, what)| why.contains(what)));
    }
}
