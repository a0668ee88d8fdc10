//! Apps claim users and databases in the services that they use.

use muster_model::ids::Revision;
use muster_model::view::{Diagnostic, PlanView};
use muster_spec::Parsed;

use super::*;
use crate::describe::connection;
use crate::model::claims::{self, KEY};
use crate::review::dry_run;
use crate::spec::spec_file;

/// The provider `db` on line 4, and one app on each following line.
pub fn file(provider: &str, uses: &[&str]) -> String {
    let app = |(index, uses): (usize, &&str)| {
        format!(
            "  app{index}: {{kind: app, image: 'a:1', networks: [dbnet, cachenet, stornet], uses: [{{service: db, {uses}}}]}}\n"
        )
    };
    let apps: String = uses.iter().enumerate().map(app).collect();
    format!("muster: 1\nplatform: demo\nservices:\n  db: {{{provider}}}\n{apps}")
}

pub fn parsed(yaml: &str) -> Parsed {
    spec_file::parse(yaml).unwrap_or_else(|found| panic!("{found:?}\n{yaml}"))
}

pub fn errors(yaml: &str) -> Vec<Diagnostic> {
    let Parsed { spec, places } = parsed(yaml);
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        let problems = crate::kinds::kind(service.kind.as_str()).unwrap().validate(name, service, &spec);
        found.extend(
            problems.into_iter().map(|one| crate::spec::claims::diagnostic(&spec, &places, name, one)),
        );
    }
    found
}

pub fn apply_file(world: &mut World, yaml: &str) {
    assert_eq!(errors(yaml), []);
    world.must(CommandKind::ApplySpec { spec: Arc::new(parsed(yaml).spec), yaml: yaml.into(), at: None });
}

pub fn plan_of(world: &World, yaml: &str) -> PlanView {
    let options = spec_file::Options { format: world.state.format, ..Default::default() };
    let Parsed { spec, places } = spec_file::parse_with(yaml, &options).unwrap();
    dry_run::plan(&world.state, &Arc::new(spec), &places, world.now, &[])
}

/// Three hosts, in the newest state format.
pub fn world() -> World {
    let mut world = World::new(3);
    world.state.format = crate::state::format::STATE_FORMAT;
    world
}

fn part(world: &World, user: Option<&str>, part: &str) -> Option<String> {
    connection::by_name(&world.state, &name("db"), user, false)?.parts.get(part).cloned()
}

#[test]
fn a_claim_adds_its_user_and_keeps_the_default_one() {
    for (kind, key, claimed, default) in [
        ("postgres", "database", "shop", "app"),
        ("mariadb", "database", "shop", "app"),
        ("s3", "bucket", "shop", "app"),
        ("redis", "database", "0", "0"),
        ("nats", "user", "shop", "app"),
    ] {
        let mut world = world();
        let yaml = file(&format!("kind: {kind}"), &["database: shop", "user: shop, database: shop"]);
        apply_file(&mut world, &yaml);
        assert_eq!(part(&world, Some("shop"), key).as_deref(), Some(claimed), "{kind}");
        assert_eq!(part(&world, None, "user").as_deref(), Some("app"), "{kind}");
        assert_eq!(part(&world, None, key).as_deref(), Some(default), "{kind}");
        assert!(crate::facts::needed_secrets(&world.state).contains(&"db/user-shop".to_owned()), "{kind}");
        // `muster service scale` validates the stored spec as if it were a file.
        let stored = serde_json::to_string(&**world.state.spec().unwrap()).unwrap();
        assert_eq!((errors(&stored), parsed(&stored).spec), (Vec::new(), parsed(&yaml).spec), "{kind}");
    }
}

#[test]
fn errors_point_at_the_claim() {
    let owned = "kind: postgres, users: [{name: a}], databases: [{name: shop}]";
    for (provider, uses, line, path) in [
        ("kind: postgres", &["database: Shop"][..], 5, "app0.uses.0.database"),
        ("kind: postgres", &["database: template1"], 5, "app0.uses.0.database"),
        ("kind: postgres", &["user: pg_x, database: shop"], 5, "app0.uses.0.user"),
        ("kind: mariadb", &["user: a, database: shop", "user: b, database: shop"], 6, "app1.uses.0.database"),
        ("kind: mariadb", &["user: a, database: one", "user: a, database: two"], 6, "app1.uses.0.user"),
        ("kind: postgres", &["user: app, database: shop"], 5, "app0.uses.0.user"),
        (owned, &["database: shop"], 5, "app0.uses.0.database"),
        ("kind: s3", &["database: a_b"], 5, "app0.uses.0.database"),
        ("kind: s3", &["user: app, database: shop"], 5, "app0.uses.0.user"),
        ("kind: redis", &["user: a, database: '3'"], 5, "app0.uses.0.database"),
        ("kind: nats", &["database: system"], 5, "app0.uses.0.user"),
    ] {
        let found = errors(&file(provider, uses));
        let places: Vec<_> = found.iter().map(|one| (one.line, one.path.clone())).collect();
        assert_eq!(places, [(line, format!("services.{path}"))], "{provider} {uses:?}: {found:?}");
    }
    assert_eq!(errors(&file(owned, &["user: a, database: shop"])), []);
    let found = errors(&file("kind: app, image: 'a:1', networks: [dbnet]", &["database: shop"]));
    assert!(!found.is_empty() && found.iter().all(|one| one.line == 5), "{found:?}");
}

#[test]
fn removing_a_claim_warns_that_its_user_loses_access() {
    let mut world = world();
    let claimed = file("kind: postgres", &["database: shop"]);
    apply_file(&mut world, &claimed);
    assert!(plan_of(&world, &claimed).changes.is_empty());
    let warnings = plan_of(&world, &file("kind: postgres", &["user: app"])).warnings;
    assert!(warnings.iter().any(|line| line.contains("user `shop` will lose access")), "{warnings:?}");
    assert!(!warnings.iter().any(|line| line.contains("by a command")), "{warnings:?}");
}

#[test]
fn claims_survive_the_rollback_of_either_service() {
    let roll_back = |world: &mut World, service: &str| {
        let (service, acts) = (name(service), vec![crate::state::command::Act::GoBack]);
        world.must(CommandKind::Service { seen: world.state.fence(&service), service, acts });
    };
    let mut world = world();
    apply_file(&mut world, &file("kind: postgres", &["database: old"]));
    apply_file(&mut world, &file("kind: postgres, synchronous: false", &["database: new"]));
    roll_back(&mut world, "db");
    assert!(!world.state.services[&name("db")].spec.settings.contains_key("synchronous"));
    assert_eq!(
        (part(&world, Some("old"), "user"), part(&world, Some("new"), "user")),
        (None, Some("new".into()))
    );
    roll_back(&mut world, "app0");
    assert_eq!(part(&world, Some("old"), "database").as_deref(), Some("old"));
    let stored = &world.state.spec().unwrap().services[&name("db")];
    assert_eq!(*stored, *world.state.services[&name("db")].spec);
    assert_eq!(claims::stored(stored).unwrap().len(), 2, "{:?}", stored.settings.get(KEY));
}

#[test]
fn an_adopted_app_brings_its_claim_and_an_adopted_provider_keeps_its_claims() {
    let mut before = world();
    apply_file(&mut before, &file("kind: postgres", &["database: shop"]));
    for (adopted, provider_exists) in [("app0", true), ("db", false)] {
        let mut world = world();
        if provider_exists {
            apply_file(&mut world, &file("kind: postgres", &[]));
        }
        world.must(CommandKind::AdoptService(Box::new(crate::state::command::Adoption {
            declared: Default::default(),
            service: name(adopted),
            services: BTreeMap::from([(name(adopted), before.state.services[&name(adopted)].clone())]),
            networks: BTreeMap::new(),
            blocks: Vec::new(),
            secrets: BTreeMap::new(),
            members: BTreeMap::new(),
        })));
        assert_eq!(part(&world, Some("shop"), "database").as_deref(), Some("shop"), "{adopted}");
    }
}

#[test]
fn a_new_claim_neither_resumes_a_cancelled_update_nor_hides_it_from_a_rollback() {
    let (mut world, db) = (world(), name("db"));
    apply_file(&mut world, &file("kind: postgres", &[]));
    let changed = "kind: postgres, resources: {memory: 2GiB}";
    apply_file(&mut world, &file(changed, &[]));
    world.state.services.get_mut(&db).unwrap().held = Some(Revision(2));
    apply_file(&mut world, &file(changed, &["database: shop"]));
    let row = &world.state.services[&db];
    assert_eq!((row.revision, row.is_held()), (Revision(3), true));
    let target = crate::reconcile::rollback_of(&world.state, &db);
    assert_eq!(
        target,
        crate::state::OperationKind::RollbackTo { revision: Revision(1), scope: Default::default() }
    );
}
